"""The test environment has every extra, so no test is skipped for a missing one."""

import tomllib
from importlib import metadata
from pathlib import Path

import pytest
from packaging.requirements import Requirement

PROJECT = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
EXTRAS = PROJECT["optional-dependencies"]


def missing(requirements, extra=""):
    """Yield the names of the packages that are not installed, including those of their own extras."""
    for one in map(Requirement, requirements):
        if one.name == PROJECT["name"] or (one.marker and not one.marker.evaluate({"extra": extra})):
            continue
        try:
            needed = metadata.requires(one.name) or []
        except metadata.PackageNotFoundError:
            yield one.name
            continue
        for name in one.extras:
            yield from missing(needed, name)


@pytest.mark.parametrize("extra", sorted(EXTRAS.keys() - {"integration"}))
def test_the_extra_is_installed(extra):
    assert not list(missing(EXTRAS[extra])), f"add `{extra}` to the Makefile's .installed-dev; run make test"


def test_a_missing_package_is_found():
    assert list(missing(["pytest", "no-such-package", "other; python_version < '3'"])) == ["no-such-package"]
