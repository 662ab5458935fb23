"""Batches with very many matches, in a live cluster."""

import orjson
import pytest

from pubsub_cluster import Cluster, LimitError
from pubsub_cluster.gateway.kafka.matching import MatchRequest
from tests.support.clusters import wait_until

OWNER_COUNT = 500


@pytest.fixture(scope="module")
def cluster():
    with Cluster(routing_bytes_max=3 << 20) as found:
        yield found


@pytest.fixture
def client(cluster, request):
    with cluster.client(tenant=request.node.name[-20:].strip("_"), timeout_s=120) as made:
        made.subscribe_many({"id": f"s{n}", "owner": f"o{n}", "expr": "n >= 0"} for n in range(OWNER_COUNT))
        made.queue_put("one", owners=["o7"], include=["expr"])
        yield made


def ticks(*bounds):
    return [{"symbol": "BTC", "n": n} for n in range(*bounds)]


def received(client, name):
    items = client.queue_receive(name, max=10_000, wait_s=30)
    client.queue_ack(name, items)
    return [one.event["n"] for one in items]


def test_every_kind_of_consumer_gets_a_storm_once_and_in_order(client):
    client.queue_put("digest", key="symbol", digest_s=1e-3, owners=["o1"])
    client.queue_put("keyed", key="symbol")
    live, durable = [], []
    with (
        client.listen("o8", on_notification=live.append),
        client.listen("o9", on_notification=durable.append, durable="d"),
    ):
        for _ in range(2):
            assert client.publish(ticks(300), batch_id="storm").match_count == 300 * OWNER_COUNT
        client.publish(ticks(300, 301))

        def has_heard_all():
            client.receive(0.1)
            return min(len(live), len(durable)) >= 301

        wait_until(has_heard_all, "both listeners have all notifications")
    assert [one.event["n"] for one in live] == [one.event["n"] for one in durable] == list(range(301))
    assert received(client, "one") == list(range(301))
    assert (received(client, "keyed"), received(client, "digest")) == ([0] * OWNER_COUNT, [300])


def test_a_batch_that_cannot_fit_is_split_by_send_and_the_bridge(client):
    with pytest.raises(LimitError, match="routing_bytes_max"):
        client.publish(ticks(1_200), answer="none")
    for one in ticks(1_200):
        client.send(one)
    client.flush()
    request = MatchRequest(client, list(map(orjson.dumps, ticks(1_200, 2_100))))
    wait_until(lambda: request.outcomes(0.1), "the bridge has split the batch")
    assert received(client, "one") == list(range(2_100))


def test_a_long_digest_is_retested_after_an_edit(client):
    client.queue_put("digest", key="m", digest_s=1e-3, owners=["ann"])
    client.subscribe_many({"id": name, "owner": "ann", "expr": "m >= 0"} for name in "abc")
    client.publish([{"m": m} for m in range(600)])
    client.update("a", "m < 100")
    client.update("b", "m >= 450")
    client.unsubscribe("c")
    items = client.queue_receive("digest", wait_s=30)
    expected = [(m, "a") for m in range(100)] + [(m, "b") for m in range(450, 600)]
    assert [(one.event["m"], *one.ids) for one in items] == expected
