"""`manual` finds a page by its name, and by each path that a message quotes."""

import json
import re
from pathlib import Path

from click.testing import CliRunner

from pubsub_cluster.cli.main import cli

ROOT = Path(__file__).parents[2]


def page_found(name: str) -> str:
    result = CliRunner().invoke(cli, ["manual", name, "--json"])
    assert result.exit_code == 0, (name, result.output, result.exception)
    found = json.loads(result.stdout)
    assert found["text"] == (ROOT / found["page"]).read_text()
    return found["page"]


def test_a_page_is_found_by_its_name_with_or_without_its_folder():
    assert page_found("testing") == "docs/guides/testing.md"
    assert page_found("guides/testing.md") == "docs/guides/testing.md"


def test_the_paths_and_names_that_messages_quote_are_those_of_current_pages():
    package = ROOT / "pubsub_cluster"
    folders = [file.parent for file in package.glob("*/__init__.py")]
    files = [*package.glob("*.py"), *(file for file in (ROOT / "deploy").rglob("*") if file.is_file())]
    files += [
        file for folder in folders for kind in ("py", "js", "html") for file in folder.rglob(f"*.{kind}")
    ]
    text = "\n".join(file.read_text() for file in files)
    paths = set(re.findall(r"\bdocs/[\w/-]+\.md", text))
    names = set(re.findall(r"pubsub-cluster manual ([\w/.-]+)", text))
    assert "docs/guides/rules.md" in paths and "deploy" in names
    assert [path for path in paths if page_found(path) != path] == []
    assert all(page_found(name) for name in names)


def test_each_listed_page_is_found_by_its_path():
    pages = json.loads(CliRunner().invoke(cli, ["manual", "--json"]).stdout)["pages"]
    assert "docs/guides/testing.md" in pages and [page_found(page) for page in pages] == pages
