"""The tests' own tools: forked clusters, and the record of CPU time."""

import csv
import os
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from pubsub_cluster import Cluster
from tests.support.forking import SERVER_NAME
from tests.support.processes import Usage

BURNING_TESTS = """
import subprocess, sys, time
import pytest

BURN = "import time\\nwhile time.process_time() < 0.5: pass\\nprint(flush=True); input()"

@pytest.fixture(scope="module")
def child():
    with subprocess.Popen([sys.executable, "-c", BURN], stdin=-1, stdout=-1) as process:
        yield process.stdout.readline()
        process.stdin.write(b"\\n")

def test_running(child): pass
def test_reaped(child): subprocess.run([sys.executable, "-c", BURN], input=b"\\n")
def test_idle(child): time.sleep(0.5)
"""


@pytest.mark.cluster
@pytest.mark.parametrize("is_forked", [True, pytest.param(False, marks=pytest.mark.real_start)])
def test_a_cluster_is_forked_unless_its_test_needs_a_real_start(is_forked):
    with Cluster() as cluster:
        coordinator = psutil.Process(cluster.pids()["coordinator"])
        assert coordinator.ppid() == os.getpid()
        assert psutil.Process(cluster.pids()["workers"][0]).ppid() == coordinator.pid
        has_server = any(SERVER_NAME in child.cmdline() for child in coordinator.children())
        assert has_server == (is_forked and os.environ.get("PUBSUB_CLUSTER_TESTS_FORK") != "0")


@pytest.mark.long
def test_the_cpu_time_of_children_counts_once_and_sleeping_does_not(tmp_path):
    (tmp_path / "test_it.py").write_text(BURNING_TESTS)
    command = [sys.executable, "-m", "pytest", "-n1", "-p", "tests.support.costs", "--costs=costs.csv"]
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[2])}
    output = subprocess.check_output(command, cwd=tmp_path, env=environment, text=True)
    rows = csv.DictReader((tmp_path / "costs.csv").read_text().splitlines())
    has_burnt = {row["test"].rpartition("_")[2]: float(row["cpu_s"]) > 0.45 for row in rows}
    assert has_burnt == {"running": True, "reaped": True, "idle": False}
    assert "test_it.py::test_reaped" in output and "most expensive folders" in output


def test_a_child_that_is_never_reaped_takes_no_time_back():
    assert Usage(own_s=3).since(Usage(own_s=1, running={7: Usage(own_s=10)})) == 2
