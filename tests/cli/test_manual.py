"""`manual` finds a page by each name and path that 0.6.0 knew, and by each path that a message quotes."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from pubsub_cluster.cli.main import cli

ROOT = Path(__file__).parents[2]
FOLDERS_OF_0_6 = {
    "docs": """benchmarks concepts contents index performance semantics tutorial""",
    "docs/guides": """alerts checking console delivery dialects embedding envelopes files highlighting
        http kafka logs publishing python-values queues rule-costs rule-sets saved-searches
        search-recipes shared-index sigma spark-alerts spark-input spark sql-table timed-alarms
        typescript webhooks""",
    "docs/internals": """architecture catalogue checks extending indexing kernels messaging outbox
        packing planner scanner shared-memory simulation testing words""",
    "docs/operations": """backup deploy erase monitor precompile reliability security spark troubleshoot
        tune upgrade""",
    "docs/papers": """README htree lesub riabov rr4089 topss""",
    "docs/reference": """alarms cli configuration console engine envelope-handling errors file-formats
        filter-dialects glossary http-api kafka language listeners matching-costs protocol
        publishing python queues rule-files rule-sets search sigma spark-input spark stored-formats
        typescript-client warnings webhooks""",
}
PAGES_OF_0_6 = [f"{folder}/{name}.md" for folder, names in FOLDERS_OF_0_6.items() for name in names.split()]
QUOTED_BY_0_6 = """
    benchmarks guides/checking guides/dialects guides/http guides/rule-sets internals/checks
    internals/shared-memory internals/testing operations/deploy operations/erase operations/precompile
    reference/alarms reference/configuration reference/language reference/protocol reference/sigma
    semantics
"""
PARTS = {
    "guides/checking": "guides/rule-costs reference/matching-costs reference/warnings",
    "guides/console": "reference/console",
    "guides/delivery": "reference/listeners",
    "guides/dialects": "reference/filter-dialects",
    "guides/embedding": "guides/shared-index reference/engine",
    "guides/files": "guides/envelopes reference/envelope-handling reference/file-formats",
    "guides/http": "reference/http-api",
    "guides/kafka": "reference/kafka",
    "guides/publishing": "guides/python-values reference/publishing",
    "guides/queues": "reference/queues",
    "guides/rule-sets": "guides/sql-table reference/rule-files reference/rule-sets",
    "guides/search": "guides/highlighting guides/search-recipes reference/search",
    "guides/sigma": "guides/logs reference/sigma",
    "guides/spark": "guides/spark-input reference/spark reference/spark-input",
    "guides/typescript": "reference/typescript-client",
    "guides/webhooks": "reference/webhooks",
    "index": "contents",
    "operations/deploy": "operations/precompile",
    "operations/security": "operations/erase",
    "operations/sizing": "operations/tune",
    "operations/troubleshoot": "operations/reliability",
}
NEW_PAGE = {f"docs/{old}.md": f"docs/{new}.md" for new, olds in PARTS.items() for old in olds.split()}


def page_found(name: str) -> str:
    result = CliRunner().invoke(cli, ["manual", name, "--json"])
    assert result.exit_code == 0, (name, result.output, result.exception)
    found = json.loads(result.stdout)
    assert found["text"] == (ROOT / found["page"]).read_text()
    return found["page"]


def found_by_0_6(name: str) -> str:
    found = [page for page in PAGES_OF_0_6 if f"/{page}".endswith(f"/{name.removesuffix('.md')}.md")]
    [page] = [page for page in found if page.startswith("docs/guides/")] or found
    return page


def test_the_list_has_all_pages_of_0_6():
    assert len(set(PAGES_OF_0_6)) == 96 and set(NEW_PAGE) <= set(PAGES_OF_0_6)


@pytest.mark.parametrize("path", PAGES_OF_0_6)
def test_each_ending_of_an_old_path_finds_the_page_that_has_its_text(path):
    parts = path.split("/")
    for ending in ("/".join(parts[start:]) for start in range(len(parts))):
        for name in ending, ending.removesuffix(".md"):
            old = found_by_0_6(name)
            assert page_found(name) == NEW_PAGE.get(old, old), name


@pytest.mark.parametrize("path", [f"docs/{name}.md" for name in QUOTED_BY_0_6.split()])
def test_a_path_that_0_6_quotes_finds_its_page(path):
    assert page_found(path) == NEW_PAGE.get(path, path)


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
    assert "docs/reference/language.md" in paths and "deploy" in names
    assert [path for path in paths if page_found(path) != path] == []
    assert all(page_found(name) for name in names)


def test_each_listed_page_is_found_by_its_path():
    pages = json.loads(CliRunner().invoke(cli, ["manual", "--json"]).stdout)["pages"]
    assert "docs/guides/testing.md" in pages and [page_found(page) for page in pages] == pages
