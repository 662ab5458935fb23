"""The simulated cluster behaves as a real one, repeats itself, and leaves nothing behind."""

import gc
import os
import threading
import time

import pytest

from pubsub_cluster.base.errors import AuthenticationError, StoreError
from tests.simulation.cluster import SimulatedCluster


@pytest.fixture
def cluster():
    with SimulatedCluster() as cluster:
        yield cluster


def alarms(cluster, **settings):
    client = cluster.client()
    client.queue_put("alarms", key="room", **settings)
    client.subscribe("celsius > 8", clear_when="celsius < 6", id="warm", owner="ann")
    return client


def readings(*values):
    return [{"room": 1, "celsius": value} for value in values]


def received(client):
    return [item.event["celsius"] for item in client.queue_receive("alarms")]


@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.parametrize("fate", ["answer", "slow", "park", "die"])
def test_workers_match_and_test_conditions(fate, shards):
    with SimulatedCluster(shards=shards) as cluster:
        client = alarms(cluster, notify_cleared=True)
        cluster.workers.next_fates.append(fate)
        client.publish(readings(9, 7, 10, 5))
        assert received(client) == [9, 5]


@pytest.mark.parametrize(("end", "left"), [("crash", [9]), ("stop", [])])
def test_only_a_crash_loses_what_is_not_written(cluster, end, left):
    client = alarms(cluster)
    client.publish(readings(9))
    items = client.queue_receive("alarms")
    cluster.disk.is_paused = True
    client.queue_ack("alarms", items)
    getattr(cluster, end)()
    cluster.disk.is_paused = False
    cluster.start()
    assert cluster.parts.store.was_interrupted == (end == "crash")
    assert received(client) == left


@pytest.mark.parametrize("fault", ["is_full", "failure_rate"])
def test_writes_fail_and_recover(cluster, fault):
    client = alarms(cluster)
    setattr(cluster.disk, fault, 1)
    with pytest.raises(StoreError):
        client.publish(readings(9))
    setattr(cluster.disk, fault, 0)
    client.publish(readings(10))
    assert received(client) == [10]


def test_hours_pass_in_few_turns(cluster):
    client = alarms(cluster, digest_s=7_200)
    client.publish(readings(9))
    with cluster.counting_calls() as turns:
        cluster.advance(7_190)
    assert 0 < len(turns) < 500 and min(turns) > 0
    assert received(client) == []
    cluster.advance(20)
    assert received(client) == [9]
    assert client.status()["watchdog"]["killed"] == 0


def test_tokens_and_tenants(cluster):
    account = cluster.client().account_add("eva", roles=["subscriber"], tenant="acme")
    cluster.client(token=account["token"]).subscribe("a = 1")
    assert len(list(cluster.client(tenant="acme").subscriptions())) == 1
    with pytest.raises(AuthenticationError):
        cluster.client(token="wrong").ping()


def test_jobs_builds_and_resizes(cluster, tmp_path):
    client = alarms(cluster)
    client.backup(tmp_path / "backup", full=False)
    client.unsubscribe("warm")
    client.restore(tmp_path / "backup")
    client.tune_now()
    client.resize(shards=2)
    client.send(*readings(9))
    client.flush()
    assert received(client) == [9]


def history(seed):
    with SimulatedCluster(seed=seed) as cluster:
        cluster.network.loss_rate = 0.1
        client = alarms(cluster)
        client.publish(readings(9), valid_until=time.time_ns() // 1_000 + 10**9)
        cluster.crash()
        cluster.start()
        client.subscribe("celsius > 1")
        assert len(client.publish(readings(10))[0]) == 2
        return client.publisher, time.monotonic()


def test_a_seed_repeats():
    assert history(1) == history(1) != history(2)


def test_nothing_is_left_behind():
    def state():
        return (
            os.listdir("/dev/fd"),
            threading.active_count(),
            gc.get_threshold(),
            time.time,
            os.urandom,
        )

    gc.collect()
    before = state()
    history(0)
    assert state() == before
