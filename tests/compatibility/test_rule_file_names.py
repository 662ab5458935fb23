"""One release read rule files whatever their names, and the next skipped documentation and configuration."""

import pytest
from click.testing import CliRunner

from pubsub_cluster import read_subscriptions
from pubsub_cluster.cli.data.apply import RuleFiles
from pubsub_cluster.cli.main import cli
from pubsub_cluster.readers import ReadOptions

pytestmark = pytest.mark.filterwarnings("ignore::UserWarning")

RULES = {
    "comparisons": '# alerts\nprice > 100\ncountry = "NO"\n',
    "equalities": 'price = 100\ncountry = "NO"\n',
    "lines of JSON": '{"id": "a", "expr": "price > 100"}\n{"attr": "b", "op": "=", "value": 1}\n',
    "a JSON list": '[\n {"expr": "price > 100"},\n {"expr": "b = 1"}\n]\n',
    "a table": "id,expr\na,price > 100\nb,b = 1\n",
}
PROJECT = {
    "README.md": "# Rules\n\nFor example:\n\n    price > 100\n    price < 5\n",
    "usage.md": "# Usage\n\n```\nprice > 100\nprice < 5\nprice < 6\n```\n",
    "design.md": "<!-- draft -->\n# Design\n\nEach team has one file.\n\n- orders\n- refunds\n",
    "pyproject.toml": '[project]\nname = "rules"\nversion = "1.0"\n',
    "ruff.toml": "line_length = 100\n",
    "deploy.ini": '[prod]\nregion = "eu"\nretries = 3\n',
    "setup.cfg": "[metadata]\nname = rules\n",
    "gradle.properties": "version=1\n",
    "requirements.txt": "numpy>=2.0\nclick >= 8\n",
    "settings.py": "retries = 3\n",
    "__init__.py": "",
    ".env": "PORT=8080\n",
    ".gitkeep": "",
    "package.json": '{\n "name": "rules",\n "dependencies": {"expr": "1"}\n}\n',
    "renovate.json": '{"extends": ["config:base"]}\n',
}


@pytest.mark.parametrize("kind", RULES)
@pytest.mark.parametrize("ending", ["ini", "cfg", "toml", "md", "properties"])
def test_rules_are_read_whatever_their_ending(tmp_path, ending, kind):
    (path := tmp_path / f"alerts.{ending}").write_text(RULES[kind])
    bad = []
    assert (
        len(list(read_subscriptions(path))) == len(list(read_subscriptions(tmp_path, on_bad=bad.append))) == 2
    )
    assert len(bad) == (kind == "equalities" and ending != "md"), "in a folder, these may be settings"


@pytest.mark.parametrize("name", ["alerts.py", "requirements.txt", "setup.cfg", "README.md", "package.json"])
def test_a_well_known_name_does_not_hide_rules(tmp_path, name):
    (tmp_path / name).write_text(RULES["lines of JSON"])
    assert len(list(read_subscriptions(tmp_path))) == 2


@pytest.mark.parametrize(("dialect", "text"), [("eventbridge", '{"a": [1]}'), ("sql", "a > 1")])
def test_filters_of_a_dialect_are_read_whatever_their_ending(tmp_path, dialect, text):
    (tmp_path / "filter.cfg").write_text(text)
    assert len(list(read_subscriptions(tmp_path, dialect=dialect))) == 1


def test_a_mistake_among_such_rules_is_reported(tmp_path):
    (tmp_path / "alerts.ini").write_text("a > 1\nb >\nc > 3\n")
    done = CliRunner().invoke(cli, ["load", "--dry-run", str(tmp_path)])
    assert done.exit_code == 1 and "Line 2" in done.output


@pytest.mark.parametrize("dialect", [None, "eventbridge", "sql"])
def test_the_other_files_of_a_project_are_skipped(tmp_path, dialect):
    for name, text in PROJECT.items():
        (tmp_path / name).write_text(text)
    (tmp_path / "rule.json").write_text('{"id": "a", "dialect": "sql", "expr": "a > 1"}')
    files = RuleFiles((str(tmp_path),), "s", ReadOptions(), dialect)
    assert ([rule["id"] for rule in files.rules], files.bad, files.omissions.without_rules) == (["a"], [], {})


def test_an_empty_json_file_fails_the_load_of_a_folder(tmp_path):
    (tmp_path / "empty.json").touch()
    (tmp_path / "rules.txt").write_text("a > 1\n")
    done = CliRunner().invoke(cli, ["load", "--dry-run", str(tmp_path)])
    assert done.exit_code == 1 and "the file is empty" in done.output
