"""A keyed queue counts one client's batches in the order sent, whatever delays or refuses them."""

from __future__ import annotations

import asyncio
import os
import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace

import numpy as np
import orjson
import pytest

from pubsub_cluster import AsyncClient, Cluster
from pubsub_cluster.base.errors import BusyError, LimitError, ReplyTimeoutError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.client.session import UNREAD_S_MAX
from pubsub_cluster.client.transport.connection import Connection
from pubsub_cluster.gateway.http.publishing import PublishingClient
from pubsub_cluster.protocol.messages import Answer
from tests.support.clusters import WAIT_S_MAX, wait_until

pytestmark = pytest.mark.cluster
MATCHES_MAX = 100
FILLER = {"thing": -1, "price": 0, "n": -1, "noise": 0}
TOO_MANY = [FILLER | {"noise": 1}] * (MATCHES_MAX + 1)


@contextmanager
def started(shards):
    limits = replace(DEFAULT_LIMITS, matches_per_batch_max=MATCHES_MAX)
    with (
        Cluster(shards=shards, replicas=2, slab_chunks=4, limits=limits, pin=False) as cluster,
        cluster.client() as client,
    ):
        client.subscribe("price > 100", owner="ann")
        client.subscribe("noise = 1", owner="bob")
        yield cluster


@pytest.fixture(scope="module")
def cluster():
    with started(shards=1) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client(timeout_s=WAIT_S_MAX) as client:
        client.queue_put("alerts", key="thing", owners=["ann"])
        yield client
        client.queue_delete("alerts")


def reading(n, price=200, thing=0):
    return FILLER | {"thing": thing, "price": price, "n": n}


def generated(seed):
    """Return batches of mixed sizes. Some have so many matches that they cannot be coalesced."""
    rng = random.Random(seed)
    return [
        [reading(2 * n + at, rng.choice((0, 200)), rng.randrange(3)) for at in range(2)]
        + [FILLER] * rng.choice((0, 0, 0, 100, 5_000))
        + TOO_MANY[: rng.choice((0, 0, 60))]
        for n in range(60)
    ]


def rises(batches):
    prices, found = {}, []
    for event in (event for batch in batches for event in batch):
        if event["price"] > prices.get(event["thing"], 0):
            found.append(event["n"])
        prices[event["thing"]] = event["price"]
    return found


def told(client):
    found = []
    while client.queue_get("alerts")["backlog"]:
        items = client.queue_receive("alerts", wait_s=WAIT_S_MAX)
        found += [item.event["n"] for item in items]
        client.queue_ack("alerts", items)
    return found


def as_stream(_cluster, client, batches):
    list(client.publish_stream(iter(batches), in_flight=16))


def as_columns(_cluster, client, batches):
    columns = [{name: np.array([event[name] for event in batch]) for name in FILLER} for batch in batches]
    assert [len(one) for one in client.publish_stream(columns, in_flight=16)] == list(map(len, batches))


def as_pending(_cluster, client, batches):
    for pending in [client.publish_soon(batch) for batch in batches]:
        pending.result()


def as_tasks(cluster, _client, batches):
    async def publish():
        async with AsyncClient(cluster.data_dir, timeout_s=WAIT_S_MAX) as client:
            await asyncio.gather(*map(client.publish, batches))

    asyncio.run(publish())


@pytest.mark.parametrize(
    ("backlog_max", "publish"),
    [*((size, one) for size in (1_000, 4) for one in (as_stream, as_columns, as_pending)), (1_000, as_tasks)],
)
def test_every_rise_is_told_in_order(cluster, client, publish, backlog_max):
    client.queue_put("alerts", key="thing", owners=["ann"], backlog_max=backlog_max, on_full="refuse")
    batches, found = generated(backlog_max), []
    with ThreadPoolExecutor(1) as pool:
        publishing = pool.submit(publish, cluster, client, batches)
        wait_until(lambda: found.extend(told(client)) or publishing.done(), "all batches are published")
        publishing.result()
    assert found + told(client) == rises(batches)


def test_order_outlasts_kills():
    with started(shards=2) as cluster, cluster.client(timeout_s=WAIT_S_MAX) as client:
        client.queue_put("alerts", key="thing", owners=["ann"])
        batches = generated(1)
        worker = client.status()["workers"][0]["pid"]
        for count, _ in enumerate(client.publish_stream(iter(batches), in_flight=16)):
            if count == 10:
                os.kill(worker, signal.SIGKILL)
            elif count == 30:
                cluster.kill()
                cluster.start()
        assert told(client) == rises(batches)


def test_a_client_that_names_no_batch_gets_the_order_of_arrival(client, monkeypatch):
    monkeypatch.setattr(Connection, "knows_order", False)
    for n in range(10):
        list(client.publish_stream([[FILLER] * 20_000 + [reading(n, 0)], [reading(n)]]))
    assert told(client) == list(range(10))


def test_nothing_counts_after_the_rejected_batch_of_a_stream(client):
    with pytest.raises(LimitError):
        list(client.publish_stream([[reading(0)], TOO_MANY, [reading(1, thing=1)], [reading(2, thing=2)]]))
    client.publish([reading(3, thing=3)])
    assert told(client) == [0, 3]


def test_a_batch_that_is_given_up_holds_back_no_other(client):
    client.queue_put("alerts", key="thing", owners=["ann"], backlog_max=2, on_full="refuse")
    client.publish([reading(0)])
    client._session.timeout_s = 1.0
    refused = client.publish_soon([reading(1, thing=1), reading(2, thing=2)])
    client._session.timeout_s = WAIT_S_MAX
    client.publish([reading(3, thing=3)])
    assert refused.done
    with pytest.raises((BusyError, ReplyTimeoutError)):
        refused.result()
    assert told(client) == [0, 3]


def test_the_gateways_callers_do_not_wait_for_each_other(cluster, client):
    async def publish():
        async with PublishingClient(cluster.data_dir, timeout_s=WAIT_S_MAX) as gateway:
            await gateway.status()
            bodies = map(orjson.dumps, (TOO_MANY, [reading(0)]))
            sent = [gateway.start_publish(body, Answer.NONE, {}, (1 << 20, 1_000), None) for body in bodies]
            await gateway.finish(sent[1])
            assert sent[1].refusal is None

    asyncio.run(publish())
    assert told(client) == [0]


def test_a_caller_that_only_sends_gets_past_a_rejected_batch(cluster, client):
    with cluster.client(timeout_s=WAIT_S_MAX) as sender:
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
    yield [reading(0) | {"noise": 1}]
    client.queue_delete("full")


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
    try:
        pending = [client.publish_soon(blocked), client.publish_soon([FILLER] * 900)]
        unblock(client)
        assert [len(one.result()) for one in pending] == [1, 900]
    finally:
        client.quota("default", event_rate=None)


def test_a_batch_outlasts_the_one_before_it_although_the_caller_was_away(cluster, client, blocked):
    with cluster.client(timeout_s=2) as sender:
        sender.status()
        first, second = sender.publish_soon(blocked), sender.publish_soon([reading(1)])
        sender.receive(0.1)
        deadline_s = time.monotonic() + 2
        wait_until(lambda: time.monotonic() > deadline_s, "both are overdue")
        second.result()
        with pytest.raises((BusyError, ReplyTimeoutError)):
            first.result()
    assert told(client) == [1]
