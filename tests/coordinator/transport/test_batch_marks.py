"""A client's own retry has no second effect, although its reply has been evicted."""

import tracemalloc

import pytest

from pubsub_cluster.base.errors import BusyError, DuplicateIdError
from pubsub_cluster.coordinator.transport import batch_marks, reply_cache
from pubsub_cluster.coordinator.transport.batch_marks import BLOCK_BITS, BatchMarks, mark_of
from pubsub_cluster.coordinator.transport.peers import identity_of
from pubsub_cluster.coordinator.transport.reply_cache import Reply, ReplyCache
from tests.simulation.cluster import SimulatedCluster

CLIENT = "0123456789abcdef"


@pytest.fixture
def cluster(monkeypatch):
    monkeypatch.setattr(reply_cache, "REPLIES_MAX", 0)  # as on a tenant that is busy without limit
    with SimulatedCluster(has_tuner=False) as cluster:
        yield cluster


def lose_replies(cluster):
    cluster.network.loss_rate = 1.0
    cluster.clock.at(cluster.clock.now_s + 1, setattr, cluster.network, "loss_rate", 0.0)


@pytest.mark.parametrize("tenant", ["default", "shop"])
@pytest.mark.parametrize(
    "publish",
    [
        lambda client, events: [client.publish(one) for one in events],
        lambda client, events: [client.publish(one, batch_id=str(one)) for one in events],
        lambda client, events: [client.publish_soon(one) for one in events],
        lambda client, events: [client.send(one) for one in events],
    ],
    ids=["publish", "batch_id", "publish_soon", "send"],
)
def test_a_retry_notifies_once(cluster, tenant, publish):
    clients = [cluster.client(tenant=tenant, publisher="shared", timeout_s=120) for _ in range(2)]
    clients[0].queue_put("q")
    clients[0].subscribe("n >= 0", owner="ann")
    for first, client in zip((0, 3), clients, strict=True):
        client.ping()
        lose_replies(cluster)
        publish(client, [{"n": first + number} for number in range(3)])
        client.flush()
    assert sorted(item.event["n"] for item in clients[0].queue_receive("q")) == list(range(6))


def test_a_resent_subscription_without_an_id_is_made_once(cluster):
    client = cluster.client(timeout_s=120)
    client.ping()
    lose_replies(cluster)
    made = client.subscribe("n > 0", owner="ann")
    assert client.publish({"n": 1}).match_count == 1
    with pytest.raises(DuplicateIdError):
        client.subscribe("n > 1", id=made.id)


def test_batches_do_not_evict_the_replies_to_changes():
    cache, reply, change = ReplyCache(), Reply({}), ("change", "update", "r")
    for key in change, *(("batch", "p", str(number)) for number in range(reply_cache.REPLIES_MAX)):
        cache.begin(key, b"c", "r")
        cache.finish(key, reply)
    assert cache.begin(change, b"c", "r") is reply


def test_only_the_same_senders_success_under_a_counted_id_makes_a_repeat(monkeypatch):
    def is_repeat(batch_id, request, credential=b"ann", error=None):
        key = "batch", "p", batch_id
        cache.begin(key, identity_of(credential, request.encode()), request)
        found = cache.was_answered(key)
        cache.finish(key, Reply({}, error=error))
        return found

    monkeypatch.setattr(reply_cache, "REPLIES_MAX", 0)
    cache, counted = ReplyCache(), f"b-{CLIENT}-1"
    assert not is_repeat(counted, "1", error=BusyError("busy"))
    assert not is_repeat(counted, "1", b"bob")
    assert not is_repeat(counted, "1") and is_repeat(counted, "2")  # as through the gateway
    assert not is_repeat("own", f"{CLIENT}-1") and is_repeat("own", f"{CLIENT}-1")
    assert not is_repeat("own", "script-1") and not is_repeat("own", "script-1")


def test_the_largest_tenant_loses_its_idlest_block_and_memory_is_bounded(monkeypatch):
    monkeypatch.setattr(batch_marks, "BLOCKS_MAX", 1_000)
    marks = BatchMarks()
    quiet, steady, *others = [mark_of(at, f"b-{CLIENT}-{BLOCK_BITS - 1}", "") for at in range(3_000)]
    marks.add("quiet", quiet)
    tracemalloc.start()
    try:
        for mark in others:
            marks.add("busy", steady)
            marks.add("busy", (mark[0] + 1 - 1, mark[1]))  # a key of its own, which is counted
        held_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert marks.has("quiet", quiet) and marks.has("busy", steady) and not marks.has("busy", quiet)
    assert [marks.has("busy", mark) for mark in others] == [False] * 2_000 + [True] * 998
    assert held_bytes < 400 * 1_000
