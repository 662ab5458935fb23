"""The wheel lacks the programs that need a checkout, and their released names still lead to them."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("wheel")]

ROOT = Path(__file__).parents[2]
MOVED = {
    "benchmarks.figures": "benchmarks.figures",
    "benchmarks.peers": "benchmarks.peers",
    "cli.configuration": "docgen.configuration",
    "cli.python_reference": "docgen.python_reference",
    "cli.reference": "docgen.commands",
    "shm.columns": "docgen.shared_memory",
}


def run(name: str, path: Path, folder: Path) -> subprocess.CompletedProcess[str]:
    flag = "--help" if name == "benchmarks.peers" else "--check"
    command, environment = [sys.executable, "-m", f"pubsub_cluster.{name}", flag], {"PYTHONPATH": str(path)}
    return subprocess.run(
        command, cwd=folder, env=os.environ | environment, capture_output=True, text=True, timeout=100
    )


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The package without the repository around it. `.ci/wheel-check` looks at the real wheel."""
    folder = tmp_path_factory.mktemp("site-packages")
    shutil.copytree(
        ROOT / "pubsub_cluster", folder / "pubsub_cluster", ignore=shutil.ignore_patterns("__pycache__")
    )
    (folder / "benchmarks").mkdir()
    (folder / "benchmarks" / "figures.py").write_text("print('another project')")
    return folder


@pytest.fixture(scope="module")
def linked(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """As in an editable install, only the package is in this folder. The tests share its bytecode."""
    folder = tmp_path_factory.mktemp("editable")
    (folder / "pubsub_cluster").symlink_to(ROOT / "pubsub_cluster")
    return folder


@pytest.mark.parametrize("name", MOVED)
def test_a_released_name_runs_from_a_checkout_in_any_folder(name: str, linked: Path, tmp_path: Path) -> None:
    done = run(name, linked, tmp_path)
    assert (done.returncode, done.stderr) == (0, "")
    assert ("--baseline" in done.stdout) == (name == "benchmarks.peers")


@pytest.mark.parametrize("name", MOVED)
def test_without_a_checkout_it_says_so_in_one_line(name: str, installed: Path, tmp_path: Path) -> None:
    done = run(name, installed, tmp_path)
    [line] = done.stderr.splitlines()
    assert (done.returncode, done.stdout) == (1, "")
    assert "needs a checkout" in line and f"`python -m {MOVED[name]}`" in line
