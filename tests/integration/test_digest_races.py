"""An update that races with the lease of its digest and with an edit is neither lost nor repeated."""

from itertools import permutations

import pytest

from pubsub_cluster.base.errors import ReplyTimeoutError
from pubsub_cluster.coordinator.queues.deduplication import memory
from pubsub_cluster.coordinator.queues.deduplication.retest import Retest
from tests.simulation.cluster import SimulatedCluster


@pytest.fixture(params=["small", "storm"])
def cluster(request):
    with SimulatedCluster() as cluster:
        if request.param == "storm":
            cluster.patch.setattr(memory, "AT_ONCE_ALERTS_MAX", 0)
        yield cluster


@pytest.fixture
def client(cluster):
    client = cluster.client()
    client.queue_put("q", key="id", digest_s=1)
    client.subscribe("price < 100", id="cheap", owner="ann")
    client.publish({"id": 1, "price": 90})
    cluster.advance(2)
    return client


def delay_retests(cluster, seconds):
    run = Retest.run

    def delayed(*arguments):
        yield seconds
        return (yield from run(*arguments))

    cluster.patch.setattr(Retest, "run", delayed)


def told(cluster, client):
    prices = []
    for _ in range(3):
        client.queue_ack("q", items := client.queue_receive("q"))
        prices += [one.event["price"] for one in items]
        cluster.advance(2)
    return prices


@pytest.mark.parametrize("slow", ["workers", "disk"])  # the lease precedes the decision, or only the commit
@pytest.mark.parametrize(
    ("updates", "limit", "expected"),
    [([40], 50, [40]), ([40, 30], 50, [30]), ([40, 30], 95, [90]), ([60], 50, []), ([40, 200], 50, [])],
)
def test_an_update_arrives_only_if_the_lease_leaves_the_key_out(
    cluster, client, slow, updates, limit, expected
):
    delay_retests(cluster, 2.0)
    cluster.workers.is_paused = True
    for price in updates:  # large, so that each is scheduled at once, with the old rule
        client.publish_soon([{"id": 1, "price": price}] + [{"id": 2}] * 100)
    client.update("cheap", f"price < {limit}")
    cluster.workers.is_paused = False
    getattr(cluster, slow).is_paused = True
    cluster.advance(0.1)
    cluster.clock.after(0.5, setattr, getattr(cluster, slow), "is_paused", False)
    assert told(cluster, client) == expected


@pytest.mark.parametrize("cause", ["edit", "consumer gone"])
def test_an_update_during_an_unsent_lease_arrives_instead(cluster, client, cause):
    delay_retests(cluster, 10.0)
    with pytest.raises(ReplyTimeoutError):
        (consumer := cluster.client(timeout_s=1)).queue_receive("q")
    assert client.queue_get("q")["leased"] == 1
    client.publish({"id": 1, "price": 40})
    if cause == "edit":
        client.update("cheap", "price < 50")
    else:
        consumer.close()
    cluster.advance(11)
    assert told(cluster, client) == [40]


@pytest.mark.parametrize("order", list(permutations(["update", "edit", "nack"])), ids=" ".join)
def test_an_update_is_a_duplicate_only_while_a_consumer_has_the_key_for_the_same_rule(cluster, client, order):
    items = client.queue_receive("q")
    steps = {
        "update": lambda: client.publish({"id": 1, "price": 40}),
        "edit": lambda: client.update("cheap", "price < 50"),
        "nack": lambda: client.queue_nack("q", items),
    }
    for name in order:
        steps[name]()
    cluster.advance(60)
    is_duplicate = order[0] == "update"
    assert told(cluster, client) == ([] if is_duplicate else [40])
    client.publish({"id": 1, "price": 30})
    is_first_since_edit = order.index("update") < order.index("edit")
    assert told(cluster, client) == ([30] if is_first_since_edit else [])
