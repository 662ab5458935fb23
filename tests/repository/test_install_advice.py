"""Installation advice agrees with pyproject.toml and works outside a checkout."""

import re
import shlex
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from pubsub_cluster.base import extras

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
DECLARED = PROJECT["optional-dependencies"]


def expanded(requirements):
    """Yield the requirements for this Python, with the project's own extras replaced by their contents."""
    for text in requirements:
        requirement = Requirement(text)
        if requirement.name == PROJECT["name"]:
            for extra in requirement.extras:
                yield from expanded(DECLARED[extra])
        elif requirement.marker is None or requirement.marker.evaluate():
            yield text.partition(";")[0]


def test_tables_equal_pyproject():
    assert set(expanded(PROJECT["dependencies"])) == set(extras.REQUIRED)
    for_users = DECLARED.keys() - {"dev", "docs", "integration"}
    assert {name: tuple(expanded(DECLARED[name])) for name in for_users} == extras.EXTRAS


def test_advice_ends_with_a_quoted_command_for_this_interpreter(monkeypatch):
    monkeypatch.setattr(sys, "executable", "/my apps/python")
    monkeypatch.setattr("importlib.util.find_spec", lambda _: object())
    command = extras.install_advice("sigma").partition(": ")[2]
    assert shlex.split(command) == ["/my apps/python", "-m", "pip", "install", *extras.EXTRAS["sigma"]]
    assert "'pysigma>=" in command


@pytest.mark.parametrize(
    ("uv", "expected"),
    [("/bin/uv", "uv pip install --python /env/python a"), (None, "pip --python /env/python install a")],
)
def test_environment_without_pip_uses_an_outside_installer(monkeypatch, uv, expected):
    monkeypatch.setattr(sys, "executable", "/env/python")
    monkeypatch.setattr("importlib.util.find_spec", lambda _: None)
    monkeypatch.setattr("shutil.which", lambda _: uv)
    assert extras.install_command("a") == expected


def test_no_other_module_writes_its_own_pip_command():
    folders = ("pubsub_cluster", "cli", "coordinator", "shm", "tuner", "workers")
    sources = (path for folder in folders for path in (ROOT / folder).rglob("*.py"))
    assert [path.name for path in sources if re.search(r"pip3? install", path.read_text())] == ["extras.py"]
