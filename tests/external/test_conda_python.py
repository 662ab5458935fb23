"""A cluster on conda-forge's Python, which lacks `pidfd_open` and `memfd_create`. Requires micromamba."""

import os
import signal
import subprocess
import sys
import sysconfig

import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.system.child_process import child_environment
from tests.external.downloads import cached
from tests.support.clusters import wait_until

pytestmark = [pytest.mark.external, pytest.mark.cluster]
VERSION = sysconfig.get_python_version()


def install(folder):
    create = f"micromamba create -q -y --override-channels -c conda-forge python={VERSION} -p"
    subprocess.run([*create.split(), folder / "env"], check=True)


def test_a_cluster_starts_replaces_a_worker_and_makes_a_backup(tmp_data_dir, tmp_path, monkeypatch):
    python = cached(f"conda-python-{VERSION}", install) / "env/bin/python"
    monkeypatch.setattr(sys, "executable", str(python))
    monkeypatch.setenv("PYTHONPATH", sysconfig.get_path("platlib"))  # the same wheels fit both builds
    doctor = [python, "-m", "pubsub_cluster.cli", "doctor", "--data", tmp_data_dir]
    assert b"pidfd_open is unavailable" in subprocess.check_output(doctor, env=child_environment())
    with Cluster(tmp_data_dir, pin=False) as cluster, cluster.client() as client:
        assert python.samefile(f"/proc/{cluster.started['pid']}/exe")
        client.subscribe("x = 1")
        os.kill(cluster.started["workers"][0]["pid"], signal.SIGKILL)
        wait_until(lambda: client.status()["counters"]["worker_restarts"] == 1, "the exit is noticed")
        assert client.publish([{"x": 1}, {"x": 2}]).match_count == 1
        client.backup(tmp_path / "backup", full=False)
        assert (tmp_path / "backup").exists()
