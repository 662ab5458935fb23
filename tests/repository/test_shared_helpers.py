"""Shared helpers live in `tests/support`, so that a test module can change without breaking another."""

import re
from pathlib import Path

TESTS = Path(__file__).parents[1]
IMPORT = re.compile(r"^ *(?:from [\w.]+ )?import (?:\([^)]*\)|[^#\n]*)", re.MULTILINE)


def test_no_module_imports_a_test_module():
    modules = {path.stem for path in TESTS.rglob("test_*.py")}
    found = [
        f"{path.relative_to(TESTS)}: {statement}"
        for path in TESTS.rglob("*.py")
        for statement in IMPORT.findall(path.read_text())
        if modules.intersection(re.findall(r"\w+", statement)) and "from pubsub_cluster" not in statement
    ]
    assert not found, "move what is shared to tests/support"
