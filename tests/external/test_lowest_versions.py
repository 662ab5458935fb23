"""A cross-section of the tests, with the lowest version of each library that pyproject.toml allows."""

import shutil
import subprocess
import sys
import tomllib
from importlib import metadata
from pathlib import Path

import pytest

pytestmark = pytest.mark.external
ROOT = Path(__file__).parents[2]
EXTRAS = ("http", "arrow", "sql")  # test_spark_versions.py has the oldest Spark
TOOLS = ("pytest", "pytest-timeout", "pytest-xdist", "hypothesis", "httpx", "polars", "standardwebhooks")
OLD_PANDAS = "pandas==1.5.3"  # that of Databricks 16.4, which cannot be imported beside NumPy 2
TESTS = (
    "base",
    "cli/output",
    "cli/test_arguments.py",
    "compatibility/test_released_queues.py",  # stored hashes must not depend on NumPy's promotion of types
    "coordinator/queues/test_outbox_losses.py",
    "coordinator/events/test_event_keys.py",
    "gateway/test_api.py",
    "gateway/test_prometheus.py",
    "integration/test_alerts.py",
    "protocol/batch",
    "readers/test_files.py",
    "tuner/multicast/test_groups.py",
    "vectors",
)


def run(*command):
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=1_500)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.timeout(1_800)  # the kernels are compiled again for these versions
def test_the_lowest_versions_work(tmp_path, monkeypatch):
    oldest = sys.executable if sys.version_info[:2] == (3, 11) else shutil.which("python3.11")
    assert oldest, "the lowest versions need Python 3.11: put python3.11 on the PATH"
    monkeypatch.delenv("PYTHONPATH", raising=False)
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    optional = [one for extra in EXTRAS for one in project["optional-dependencies"][extra]]
    lowest = [one.replace(">=", "==", 1) for one in (*project["dependencies"], *optional)]
    tools = [f"{name}=={metadata.version(name)}" for name in TOOLS]
    run(oldest, "-m", "venv", tmp_path / "venv")
    python = tmp_path / "venv/bin/python"
    run(python, "-m", "pip", "install", "--no-compile", "--editable", ROOT, *lowest, OLD_PANDAS, *tools)
    run(
        python,
        "-m",
        "pytest",
        "-q",
        "--tb=short",
        "-m",
        "not (long or slow)",
        *(f"tests/{one}" for one in TESTS),
    )
