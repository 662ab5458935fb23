"""Floods of refusals and large batches take much memory, and must be freed without a full collection."""

import os
import signal

import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import PubSubError, QuotaError, StoreError
from tests.support.clusters import wait_until
from tests.support.small_disks import fill, items

pytestmark = pytest.mark.cluster
PROBE = """
import gc, pathlib, signal, sys

def report(*_):
    gc.collect()
    ours = [kind.__name__ for kind in map(type, gc.garbage) if kind.__module__.startswith("pubsub_cluster")]
    path = pathlib.Path(__file__).with_name("partial")
    path.write_text("\\n".join(ours))
    path.rename(path.with_name("garbage"))

if "pubsub_cluster.coordinator.main" in sys.orig_argv:
    gc.set_debug(gc.DEBUG_SAVEALL)
    signal.signal(signal.SIGUSR2, report)
"""


@pytest.fixture
def objects_in_cycles(tmp_path, monkeypatch):
    """A function that names the package's objects that reference counting has not freed in a coordinator."""
    (tmp_path / "sitecustomize.py").write_text(PROBE)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)

    def read(client):
        os.kill(client.status()["pid"], signal.SIGUSR2)
        wait_until((tmp_path / "garbage").exists, "the coordinator reports")
        return (tmp_path / "garbage").read_text().splitlines()

    return read


def test_refused_requests_leave_no_reference_cycles(objects_in_cycles):
    with Cluster(shards=1, replicas=1) as cluster, cluster.client() as client:
        client.subscribe("x = 1", id="one", owner="ann")
        client.queue_put("all")
        for call in (
            lambda: client.subscribe("x ="),
            lambda: client.subscribe("x = 2", id="one"),
            lambda: client.update("unknown", "x = 2"),
            lambda: client.apply("set", [{"id": "bad", "expr": "x ="}]),
            lambda: client.queue_receive("unknown"),
            lambda: client.tune_set("unknown", 1),
        ):
            with pytest.raises(PubSubError):
                call()
        for quota in ("durable_backlog", "event_rate"):
            client.quota("default", **{quota: 1})
            with pytest.raises(QuotaError):
                for _ in range(3):
                    client.publish([{"x": 1}] * 1_000)
            client.quota("default", **{quota: None})
        assert objects_in_cycles(client) == []


@pytest.mark.parametrize("settings", [{}, {"key": "symbol"}, {"key": "symbol", "digest_s": 60}])
def test_batches_of_any_size_leave_no_reference_cycles(objects_in_cycles, settings):
    with Cluster(shards=1, replicas=1) as cluster, cluster.client() as client:
        client.subscribe_many({"expr": f"price > {n % 99}", "owner": f"u{n}"} for n in range(2_000))
        client.queue_put("mail", **settings)
        for count in 1, 10, 100:  # the last is a large batch
            client.publish([{"symbol": n % 50, "price": 100} for n in range(count)])
        assert client.queue_get("mail")["backlog"]
        assert objects_in_cycles(client) == []


def test_writes_to_a_full_disk_leave_no_reference_cycles(objects_in_cycles, small_disk):
    with Cluster(small_disk / "data", shards=1, replicas=1) as cluster, cluster.client() as client:
        client.subscribe("x = 1", owner="ann")
        client.queue_put("all")
        fill(small_disk)
        for _ in range(3):  # the latest error is kept for the status
            assert isinstance(client.subscribe_many(items(0, 4_000), strict=False)[-1], StoreError)
            with pytest.raises(StoreError):
                client.publish([{"x": 1, "text": os.urandom(5_000).hex()} for _ in range(200)])
        assert objects_in_cycles(client) == []
