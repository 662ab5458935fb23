"""`make test-released` keeps a release's public tests, and only those."""

import ast
import re

import pytest
import run_released
from public_tests import OF_TODAY, Pruner, public_names
from record_release import RELEASES

FILES = {
    "conftest.py": "",
    "helpers.py": """
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.shm.catalogue import CatalogueWriter
def public(): return LimitError
def internal(): return CatalogueWriter
""",
    "part/conftest.py": """
from tests.helpers import internal
def writer(): return internal()
""",
    "part/test_it.py": """
from pubsub_cluster.moved.since import Engine
from pubsub_cluster.shm.catalogue import NewRow
from tests.helpers import internal, public
ROWS = [NewRow]
def test_moved_public_name(): Engine()
def test_public_helper(): public()
def test_local_name(): ROWS = 1; assert ROWS
def test_internal_name(): NewRow()
def test_internal_constant(): assert ROWS
def test_internal_helper(): internal()
def test_internal_fixture(writer): pass
def test_internal_import():
    from pubsub_cluster.tuner import builder
def test_generator_of_pages():
    from docgen import commands
def test_patch(monkeypatch): monkeypatch.setattr("pubsub_cluster.tuner.builder.PARTITION_COUNT", 1)
""",
}


def test_only_public_tests_are_kept_and_import_from_documented_modules(tmp_path):
    (tmp_path / "tests" / "part").mkdir(parents=True)
    for name, text in FILES.items():
        (tmp_path / "tests" / name).write_text(text)
    path = tmp_path / "tests" / "part" / "test_it.py"
    Pruner(tmp_path, public_names((RELEASES / "0.2.0.api.txt").read_text().splitlines())).prune(path)
    kept = [node.name for node in ast.parse(path.read_text()).body if isinstance(node, ast.FunctionDef)]
    assert kept == ["test_moved_public_name", "test_public_helper", "test_local_name"]
    assert "from pubsub_cluster import Engine" in path.read_text()
    assert "from pubsub_cluster import LimitError" in (tmp_path / "tests" / "helpers.py").read_text()


def test_tests_go_with_the_autouse_fixture_that_sets_them_up(tmp_path):
    path = tmp_path / "test_it.py"
    path.write_text(
        "from pubsub_cluster.shm.catalogue import NewRow\n"
        "@pytest.fixture(autouse=True)\ndef files(): NewRow()\ndef test_it(): pass\n"
    )
    Pruner(tmp_path, {}).prune(path)
    assert not path.read_text()


def test_an_expected_failure_needs_one_of_the_reasons(monkeypatch):
    for commit in ("89f4a9a0", "c594799f"):
        run_released.expected_failures(commit)
    monkeypatch.setattr(
        run_released, "release", lambda _: {"failures": {"test_it": "intended: it is better"}}
    )
    with pytest.raises(SystemExit, match="corrected result"):
        run_released.expected_failures("89f4a9a0")


def test_todays_conftest_is_copied_with_the_modules_that_it_imports():
    imported = re.findall(r"^from (tests\.\S+)", (run_released.ROOT / "tests/conftest.py").read_text(), re.M)
    assert imported and {f"{name.replace('.', '/')}.py" for name in imported} <= set(OF_TODAY)
