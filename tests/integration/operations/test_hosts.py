"""Clusters on ordinary hosts: IPv6, and the namespaces and limits of a container."""

import json
import socket
import subprocess
import sys
from contextlib import contextmanager, suppress
from unittest.mock import Mock

import psutil
import pytest
from click.testing import CliRunner

from pubsub_cluster import Client
from pubsub_cluster.base.errors import SegmentError
from pubsub_cluster.cli.main import cli
from pubsub_cluster.coordinator.listeners.multicast.sender import Multicast
from pubsub_cluster.system.child_process import child_environment
from tests.support.clusters import next_generation, wait_until
from tests.support.proxy import tcp_cluster

CLI = [sys.executable, "-m", "pubsub_cluster.cli"]
OWN_PIDS = ["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"]
SMALL_SHM = ["unshare", "--mount", "sh", "-c", 'mount -t tmpfs -o size=64m shm /dev/shm && exec "$@"', "sh"]
SWEEP = "from pubsub_cluster.shm.segments.lease import *; sweep_dead(); print(len(list_segments()))"


def command(*arguments):
    result = CliRunner().invoke(cli, list(map(str, arguments)))
    assert result.exit_code == 0, result.output
    return result.stdout


def assert_notifies(client, owner):
    client.subscribe(f'to = "{owner}"', owner=owner)
    with client.listen(owner, timeout_s=60) as inbox:
        client.publish([{"to": owner}])
        assert next(iter(inbox)).event == {"to": owner}


def free_ipv6_port():
    with suppress(OSError), socket.create_server(("::1", 0), family=socket.AF_INET6) as free:
        return free.getsockname()[1]
    pytest.skip("no IPv6 loopback")


def keepalive_sockets(port):
    with open("/proc/net/tcp6") as table:
        rows = [line.split() for line in table if f":{port:04X} " in line]
    return sum(row[3] == "01" and row[5].startswith("02:") for row in rows)  # established, timer running


@pytest.mark.cluster
def test_cluster_on_ipv6(monkeypatch):
    endpoint = f"tcp://[::1]:{(port := free_ipv6_port())}"
    with tcp_cluster(endpoint, pin=False) as cluster:
        with Client(endpoint=endpoint, credentials=cluster.config.site_credentials, timeout_s=60) as client:
            assert_notifies(client, "ann")
            wait_until(lambda: keepalive_sockets(port) >= 2, "keepalive at both ends", 30)
            assert endpoint in command("status", "--data", cluster.data_dir)
        metrics = command("status", "--prometheus", "--data", cluster.data_dir)
        assert "_storage_damaged 0.0" in metrics and "_builds_failed_total 0.0" in metrics
        monkeypatch.setattr("pubsub_cluster.system.process.pid_namespace", lambda: "another host")
        command("stop", "--data", cluster.data_dir)
        assert not psutil.pid_exists(cluster.started["workers"][0]["pid"])


def test_a_ring_that_does_not_fit_means_unicast(caplog):
    multicast = Multicast(Mock(), Mock(side_effect=SegmentError("no space")))
    assert multicast.listens(b"a", 0, 0.0) is None and multicast.listens(b"b", 1, 0.0) is None
    assert multicast.status()["unavailable"] == "no space" and len(caplog.records) == 1


@contextmanager
def running(arguments):
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, env=child_environment()) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.fixture
def container():
    """A command prefix. Each command is pid 1 of its own namespace; all share a private /dev/shm of 64 MB."""
    if subprocess.run([*SMALL_SHM, *OWN_PIDS, "true"], capture_output=True).returncode:
        pytest.skip("cannot create namespaces here")
    with running([*SMALL_SHM, "sh", "-c", "echo mounted; exec sleep 600"]) as holder:
        assert holder.stdout.readline() == b"mounted\n"
        yield ["nsenter", "--mount", f"--target={holder.pid}", *OWN_PIDS]


@pytest.mark.cluster
def test_cluster_runs_in_a_container(container, tmp_data_dir, tmp_path):
    def output(*arguments):
        return subprocess.check_output([*container, *arguments], env=child_environment(), timeout=120)

    tmp_data_dir.chmod(0o755)
    options = ["--workers=1", f"--data={tmp_data_dir}", "--json"]
    start = [*container, "prlimit", f"--data={2 << 30}", *CLI, "start", "--no-pin", *options]
    assert json.loads(output(*CLI, "doctor", *options))["can_start"]
    with running(start) as cluster, Client(tmp_data_dir, timeout_s=120) as client:
        assert json.loads(cluster.stdout.readline())["pids"]["coordinator"] == 1
        assert_notifies(client, "ann")
        assert client.status()["multicast"]["unavailable"] is None
        assert int(output(sys.executable, "-c", SWEEP)) > 0, "a neighbour's start keeps the segments"
        next_generation(client)
        client.backup(tmp_path / "backup", full=False)
    wait_until(lambda: int(output(sys.executable, "-c", SWEEP)) == 0, "a killed cluster is swept")
    with running(start) as cluster, Client(tmp_data_dir, timeout_s=120) as client:
        assert json.loads(cluster.stdout.readline())["ready"]
        client.restore(tmp_path / "backup")
        assert client.publish([{"to": "ann"}]).match_count == 1
        command("stop", "--data", tmp_data_dir)
        assert not (tmp_data_dir / "cluster.json").exists()
        assert cluster.wait(60) == 0
