"""Our ranges admit the libraries of the platforms, so installing the package replaces none of them."""

import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement

from pubsub_cluster.base.extras import EXTRAS, REQUIRED

# The extra that must fit, and the platform's published versions of the libraries that we share.
PLATFORMS = {
    "Databricks 16.4 LTS": (
        "arrow",
        "numpy=1.26.4 pyarrow=15.0.2 pyzmq=25.1.2 psutil=5.9.0 click=8.1.7 pyyaml=6.0.1",
    ),
    "Databricks 17.3 LTS": (
        "spark",
        "numpy=2.1.3 pandas=2.2.3 pyarrow=19.0.1 pyzmq=26.2.0 psutil=5.9.0 click=8.1.7 rich=13.9.4",
    ),
    "Databricks 19": (
        "spark",
        "numpy=2.3.4 pandas=2.3.3 pyarrow=21.0.0 pyzmq=27.1.0 psutil=7.0.0 click=8.2.1 rich=14.2.0",
    ),
    "Airflow 3.3": ("arrow", "psutil=7.2.2 click=8.5.0 rich=15.0.0 msgspec=0.21.1"),
}


@pytest.mark.parametrize(("extra", "pins"), PLATFORMS.values(), ids=PLATFORMS)
def test_the_ranges_admit_the_platform(extra, pins):
    ranges = {one.name: one.specifier for one in map(Requirement, (*REQUIRED, *EXTRAS[extra]))}
    versions = dict(pin.split("=") for pin in pins.split())
    assert not [name for name, version in versions.items() if version not in ranges[name]]


def test_windows_gets_a_numpy_whose_default_integer_has_64_bits():
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    ranges = [one for one in map(Requirement, project["dependencies"]) if one.name == "numpy"]
    on_windows = [one for one in ranges if not one.marker or one.marker.evaluate({"sys_platform": "win32"})]
    assert not all("1.26.4" in one.specifier for one in on_windows)
