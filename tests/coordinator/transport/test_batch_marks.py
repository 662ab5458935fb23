"""A client's own retry has no second effect, although its reply has been evicted."""

import random
import tracemalloc

import pytest

from pubsub_cluster.base.errors import BusyError, DuplicateIdError, ProtocolError
from pubsub_cluster.coordinator.events.intake import SAMPLED_BYTES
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
    assert not is_repeat(counted, "1") and is_repeat(counted, "2")
    assert not is_repeat("own", f"{CLIENT}-1") and is_repeat("own", f"{CLIENT}-1")
    assert not is_repeat("own", "script-1") and not is_repeat("own", "script-1")


def test_the_largest_tenant_loses_its_idlest_block_and_memory_is_bounded(monkeypatch):
    monkeypatch.setattr(batch_marks, "BLOCKS_MAX", 1_000)
    marks = BatchMarks()
    quiet, steady, *others = [mark_of(at, "p", "own", f"{CLIENT}-{BLOCK_BITS - 1}", 0) for at in range(3_000)]
    marks.add("quiet", quiet)
    tracemalloc.start()
    try:
        for mark in others:
            marks.add("busy", steady)
            marks.add("busy", (mark[0] + 1 - 1, *mark[1:]))  # a key of its own, which is counted
        held_bytes, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert marks.has("quiet", quiet) and marks.has("busy", steady) and not marks.has("busy", quiet)
    assert [marks.has("busy", mark) for mark in others] == [False] * 2_000 + [True] * 998
    assert held_bytes < 400 * 1_000


@pytest.mark.parametrize("publisher", [None, "sensor", "http:sensors"])
@pytest.mark.parametrize("own_id", ["dev7-3", f"{CLIENT}-3", f"b-{CLIENT}-3"])
def test_new_events_under_a_forgotten_id_of_the_caller_notify(cluster, own_id, publisher):
    client = cluster.client(publisher=publisher)
    client.queue_put("q")
    client.subscribe("n >= 0", owner="ann")
    for n in range(3):
        client.publish({"text": "x" * 2 * SAMPLED_BYTES, "n": n}, batch_id=own_id)
    assert [item.event["n"] for item in client.queue_receive("q")] == [0, 1, 2]


@pytest.mark.parametrize("own_id", ["dev7-3", f"{CLIENT}-3", f"b-{CLIENT}-3", "b-{}-1"])
def test_a_python_callers_id_is_forgotten_with_its_reply_whatever_its_form(cluster, own_id):
    client = cluster.client()
    client.subscribe("n >= 0", owner="ann")
    with client.listen("ann", timeout_s=1) as listener:
        for _ in range(2):
            client.publish({"n": 1}, batch_id=own_id.format(client.publisher))
        assert len(list(listener)) == 2


def test_the_whole_of_a_large_batch_is_compared_under_an_id_that_only_looks_generated():
    with SimulatedCluster(has_tuner=False) as cluster:
        client, text = cluster.client(), "x" * 2 * SAMPLED_BYTES
        client.publish({"text": text, "n": 1}, batch_id=f"b-{CLIENT}-3")
        with pytest.raises(ProtocolError, match="already used"):
            client.publish({"text": text, "n": 2}, batch_id=f"b-{CLIENT}-3")


def test_an_http_key_is_a_repeat_exactly_if_its_latest_batch_had_the_same_content():
    marks, latest, draw = BatchMarks(), {}, random.Random(1).randrange
    for number in range(1, 5_000):
        count, content = 1 + draw(100), (draw(3), "handles")
        mark = mark_of(b"ann", "http:ann", f"b-{CLIENT}-{count}", f"{'f' * 16}-{number}", content)
        assert marks.has("default", mark) == (latest.get(count) == content)
        marks.add("default", mark)
        latest[count] = content
