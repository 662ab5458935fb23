"""Fault points do nothing without the variable, and kill once at the right place with it."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from killer import POINTS, RESTORE_POINTS

from pubsub_cluster.system import fault_points
from pubsub_cluster.system.fault_points import VARIABLE, fault_point

ROOT = Path(__file__).parent.parent.parent
SCRIPT = """
import sys
from pubsub_cluster.system.fault_points import fault_point

@fault_point("test.step")
def step(number):
    print(number, flush=True)

step(1)
step(2)
"""


def run(points_dir: Path) -> subprocess.CompletedProcess[str]:
    """Run the script with fault points in a directory."""
    return subprocess.run(
        [sys.executable, "-c", SCRIPT],
        env={**os.environ, VARIABLE: str(points_dir)},
        capture_output=True,
        text=True,
        timeout=60,
    )


def test_fault_point_is_inert_without_the_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(fault_points, "_directory", None)

    def step() -> None:
        """Do nothing."""

    assert fault_point("test.step")(step) is step


@pytest.mark.parametrize(("point", "output"), [("before.test.step", ""), ("after.test.step", "1\n")])
def test_armed_fault_point_kills_once(tmp_path: Path, point: str, output: str) -> None:
    (tmp_path / point).touch()
    first = run(tmp_path)
    assert first.returncode == -signal.SIGKILL
    assert first.stdout == output
    second = run(tmp_path)
    assert (second.returncode, second.stdout) == (0, "1\n2\n")


def test_runner_lists_exactly_the_existing_fault_points() -> None:
    lists = [names for kinds in POINTS.values() for names in kinds] + list(RESTORE_POINTS.values())
    named = {name for names in lists for name in names.split()}
    folders = ("coordinator", "registry", "shm", "storage", "system", "tuner", "workers")
    sources = (path for folder in folders for path in (ROOT / "pubsub_cluster" / folder).rglob("*.py"))
    text = "\n".join(path.read_text() for path in sources)
    marked = {part.split('"')[0] for part in text.split('fault_point("')[1:]}
    assert named <= marked
    rare = {"schema.write", "poison.write", "site.write"}
    assert marked - named <= rare, "a new fault point must be listed in killer.POINTS"
