"""A keyed queue counts one client's batches in the order sent, whatever delays or refuses them."""

import itertools
import time

import numpy as np
import pytest

from pubsub_cluster.base.errors import BusyError, LimitError, ReplyTimeoutError
from pubsub_cluster.client.queue_items import items_of
from pubsub_cluster.client.session import UNREAD_S_MAX
from pubsub_cluster.client.transport.send_order import Place
from pubsub_cluster.protocol.messages import Op, parse_message, request_frames
from tests.simulation.cluster import SimulatedCluster
from tests.support.clusters import WAIT_S_MAX, wait_until
from tests.support.publisher_order import (
    FILLER,
    TOO_MANY,
    generated,
    reading,
    rises,
    started,
    told,
)

LARGE_COUNT = 300  # events of a batch that is not coalesced


@pytest.fixture
def cluster():
    with started(SimulatedCluster, shards=1, has_tuner=False) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client() as client:
        client.queue_put("alerts", key="listing", owners=["ann"])
        yield client


def as_stream(client, batches):
    list(client.publish_stream(iter(batches), in_flight=16))


def as_columns(client, batches):
    columns = [{name: np.array([event[name] for event in batch]) for name in FILLER} for batch in batches]
    assert [len(one) for one in client.publish_stream(columns, in_flight=16)] == list(map(len, batches))


def as_pending(client, batches):
    for pending in [client.publish_soon(batch) for batch in batches]:
        pending.result()


def consume_slowly(cluster):
    """Empty the queue now and then, while the test waits in a call; return the growing list of numbers."""
    link, numbers, found = cluster.network.connect(), itertools.count(), []

    def send(op, **fields):
        link.request(request_frames(op, f"consumer-{next(numbers)}", {"name": "alerts", **fields}))

    def on_change():
        if link.is_lost:
            return
        reply = parse_message(link.inbox.popleft())
        assert reply.header["ok"], reply.header
        if receipts := reply.header.get("receipts"):
            found.extend(item.event["n"] for item in items_of(reply))
            send(Op.SETTLE, action="ack", receipts=receipts)
        else:
            cluster.clock.after(0.1, send, Op.RECEIVE)

    link.on_change = on_change
    send(Op.RECEIVE)
    return found


@pytest.mark.long
@pytest.mark.parametrize("publish", [as_stream, as_columns, as_pending])
@pytest.mark.parametrize("backlog_max", [1_000, 4])
def test_every_rise_is_told_in_order(cluster, client, publish, backlog_max):
    client.queue_put("alerts", key="listing", owners=["ann"], backlog_max=backlog_max, on_full="refuse")
    cluster.workers.rates, cluster.workers.slow_s = {"slow": 0.2}, 0.01  # so that later batches overtake
    batches, found = generated(backlog_max, LARGE_COUNT), consume_slowly(cluster)
    publish(client, batches)
    wait_until(lambda: not client.queue_get("alerts")["backlog"], "all is consumed")
    assert found == rises(batches)
    assert bool(client.queue_get("alerts")["refused"]) == (backlog_max == 4)


def test_a_client_that_names_no_batch_gets_the_order_of_arrival(cluster, client, monkeypatch):
    monkeypatch.setattr(Place, "current_header", lambda place: place.header)
    for n in range(10):
        cluster.workers.next_fates.append("slow")
        list(client.publish_stream([[FILLER] * LARGE_COUNT + [reading(n, 0)], [reading(n)]]))
    assert told(client) == list(range(10))


def test_nothing_counts_after_the_rejected_batch_of_a_stream(client):
    with pytest.raises(LimitError):
        list(
            client.publish_stream([[reading(0)], TOO_MANY, [reading(1, listing=1)], [reading(2, listing=2)]])
        )
    client.publish([reading(3, listing=3)])
    assert told(client) == [0, 3]


def test_a_batch_that_is_given_up_holds_back_no_other(client):
    client.queue_put("alerts", key="listing", owners=["ann"], backlog_max=2, on_full="refuse")
    client.publish([reading(0)])
    client._session.timeout_s = 1.0
    refused = client.publish_soon([reading(1, listing=1), reading(2, listing=2)])
    client._session.timeout_s = WAIT_S_MAX
    client.publish([reading(3, listing=3)])
    assert refused.done
    with pytest.raises((BusyError, ReplyTimeoutError)):
        refused.result()
    assert told(client) == [0, 3]


def test_a_caller_that_only_sends_gets_past_a_rejected_batch(cluster, client):
    with cluster.client() as sender:
        rejected = sender.publish_soon(TOO_MANY)

        def has_arrived():
            sender.publish_soon([reading(0)])
            time.sleep(2 * UNREAD_S_MAX)
            return told(client) == [0]

        wait_until(has_arrived, "a later batch is delivered")
        with pytest.raises(LimitError):
            rejected.result()


@pytest.fixture
def blocked(client):
    """A batch that a full queue refuses."""
    client.queue_put("full", owners=["bob"], backlog_max=1)
    client.publish(TOO_MANY[:1])
    return [reading(0) | {"noise": 1}]


def unblock(client, refusal_count=3):
    wait_until(lambda: client.queue_get("full")["refused"] >= refusal_count, "the batch is retried")
    client.queue_discard("full", all_owners=True)


@pytest.mark.parametrize("repeat_count", [1, 2])
def test_a_repeated_batch_does_not_let_the_next_overtake(client, blocked, repeat_count):
    names = [f"old {at}" for at in range(repeat_count)]
    for name in names:
        client.publish([FILLER], batch_id=name)
    pending = [client.publish_soon(blocked)]
    pending += [client.publish_soon([FILLER], batch_id=name) for name in names]
    pending.append(client.publish_soon([reading(1)]))
    unblock(client)
    assert all(len(one.result()) == 1 for one in pending)
    assert told(client) == [0]


def test_a_batch_that_waits_for_another_spends_its_quota_once(client, blocked):
    client.quota("default", event_rate=1_000)
    pending = [client.publish_soon(blocked), client.publish_soon([FILLER] * 900)]
    unblock(client)
    assert [len(one.result()) for one in pending] == [1, 900]


def test_a_batch_outlasts_the_one_before_it_although_the_caller_was_away(cluster, client, blocked):
    with cluster.client(timeout_s=2) as sender:
        sender.status()
        first, second = sender.publish_soon(blocked), sender.publish_soon([reading(1)])
        sender.receive(0.1)
        cluster.advance(2)  # both are overdue
        second.result()
        with pytest.raises((BusyError, ReplyTimeoutError)):
            first.result()
    assert told(client) == [1]
