"""The `bookmarks` request, with which a publisher keeps its place in the cluster."""

import contextlib
import sqlite3

import pytest

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.client.following import exchange_bookmarks
from pubsub_cluster.coordinator.queues.store import bookmarks
from tests.simulation.cluster import SimulatedCluster


def simulated(data_dir):
    return SimulatedCluster(data_dir, has_tuner=False, workers=1)


def exchange(client, epoch="", **values):
    client.ping()
    return exchange_bookmarks(client, epoch, values, 60)


def store(client, **values):
    exchange(client, exchange(client)["epoch"], **values)


def stored(client, *names):
    return exchange(client, **dict.fromkeys(names))["values"]


@pytest.fixture
def cluster(tmp_data_dir):
    with simulated(tmp_data_dir / "data") as cluster:
        yield cluster


def test_each_tenant_has_its_own(cluster):
    ours, theirs = cluster.client(), cluster.client(tenant="acme")
    store(ours, a="1", b="2")
    store(theirs, a="3")
    assert (stored(ours, "a", "b"), stored(theirs, "a", "b")) == ({"a": "1", "b": "2"}, {"a": "3"})


def test_a_recovery_takes_them_back_and_ignores_a_sender_that_has_missed_it(cluster, tmp_data_dir):
    store(client := cluster.client(), a="1")
    client.backup(tmp_data_dir / "backup")
    before = exchange(client)
    store(client, a="2")
    with simulated(tmp_data_dir / "backup") as recovered:
        after = exchange(client := recovered.client(), before["epoch"], a="3")
        assert after["cluster"] == before["cluster"] and after["epoch"] != before["epoch"]
        assert after["values"] == stored(client, "a") == {"a": "1"}


def test_a_scrub_and_a_restore_of_the_rules_change_nothing(cluster, tmp_data_dir):
    store(client := cluster.client(), a="1")
    before = exchange(client)
    client.scrub()
    client.backup(tmp_data_dir / "rules", full=False)
    client.restore(tmp_data_dir / "rules")
    assert exchange(client)["epoch"] == before["epoch"] and stored(client, "a") == {"a": "1"}


def test_their_number_and_size_are_bounded(cluster, monkeypatch):
    monkeypatch.setattr(bookmarks, "BOOKMARKS_MAX", 2)
    client = cluster.client()
    for value, name in enumerate("abac"):
        store(client, **{name: str(value)})
    assert stored(client, *"abc") == {"a": "2", "c": "3"}
    with pytest.raises(CallerError, match="invalid bookmarks"):
        store(client, a="x" * 65)


def test_damaged_ones_count_as_missing(cluster):
    store(cluster.client(), a="first")
    cluster.kill()
    with contextlib.closing(sqlite3.connect(cluster.data_dir / "outbox.sqlite")) as file, file:
        file.execute("UPDATE meta SET value = replace(value, 'first', 'wrong') WHERE key LIKE 'bookmarks %'")
    cluster.start()
    assert stored(cluster.client(), "a") == {}
