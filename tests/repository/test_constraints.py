"""constraints.txt pins every declared dependency within its range, on every supported Python."""

import itertools
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
PYTHONS = [line.split()[-1] for line in PROJECT["classifiers"] if "Python :: 3." in line]


@pytest.mark.parametrize("python", PYTHONS)
def test_every_dependency_is_pinned_within_its_range(python: str) -> None:
    text = (ROOT / "constraints.txt").read_text()
    assert "://" not in text
    environment = {"python_version": python, "python_full_version": f"{python}.0"}
    pins = {
        pin.name: str(pin.specifier).removeprefix("==")
        for pin in (Requirement(line) for line in text.splitlines() if not line.startswith("#"))
        if pin.marker is None or pin.marker.evaluate(environment)
    }
    declared = itertools.chain(PROJECT["dependencies"], *PROJECT["optional-dependencies"].values())
    for wanted in map(Requirement, declared):
        if wanted.name != PROJECT["name"] and (wanted.marker is None or wanted.marker.evaluate(environment)):
            pinned = pins.get(canonicalize_name(wanted.name))
            assert pinned and pinned in wanted.specifier, f"{wanted}: run `make constraints UPGRADE=`"
