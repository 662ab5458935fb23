"""Refusals come in floods, so they must be freed without the coordinator's rare full collection."""

from __future__ import annotations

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
    errors = [repr(one) for one in gc.garbage if isinstance(one, Exception) and hasattr(one, "remedy")]
    path = pathlib.Path(__file__).with_name("partial")
    path.write_text("\\n".join(errors))
    path.rename(path.with_name("garbage"))

if "pubsub_cluster.coordinator.main" in sys.orig_argv:
    gc.set_debug(gc.DEBUG_SAVEALL)
    signal.signal(signal.SIGUSR2, report)
"""


@pytest.fixture
def errors_in_cycles(tmp_path, monkeypatch):
    """A function that returns the errors that reference counting has not freed in a client's coordinator."""
    (tmp_path / "sitecustomize.py").write_text(PROBE)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)

    def read(client):
        os.kill(client.status()["pid"], signal.SIGUSR2)
        wait_until((tmp_path / "garbage").exists, "the coordinator reports")
        return (tmp_path / "garbage").read_text().splitlines()

    return read


def test_refused_requests_leave_no_reference_cycles(errors_in_cycles):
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
        assert errors_in_cycles(client) == []


def test_writes_to_a_full_disk_leave_no_reference_cycles(errors_in_cycles, small_disk):
    with Cluster(small_disk / "data", shards=1, replicas=1) as cluster, cluster.client() as client:
        client.subscribe("x = 1", owner="ann")
        client.queue_put("all")
        fill(small_disk)
        for _ in range(3):  # the latest error is kept for the status
            assert isinstance(client.subscribe_many(items(0, 4_000))[-1], StoreError)
            with pytest.raises(StoreError):
                client.publish([{"x": 1, "text": os.urandom(5_000).hex()} for _ in range(200)])
        assert errors_in_cycles(client) == []
