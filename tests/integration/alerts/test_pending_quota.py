"""The events that pending alarms keep are shown, and the quota ``pending_bytes`` limits them."""

import random

import pytest

from pubsub_cluster.coordinator.queues.deduplication import kept_updates, planning
from pubsub_cluster.coordinator.queues.recording.large_batches import buckets
from pubsub_cluster.health.status import health
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain

QUOTA_BYTES = 10_000


@pytest.fixture(params=["small", "large_batch"])
def cluster(request):
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        if request.param == "large_batch":
            cluster.patch.setattr(planning, "AT_ONCE_ALERTS_MAX", 0)
        cluster.client().quota("shop", pending_bytes=QUOTA_BYTES)
        yield cluster


def shop_with(cluster, tenant="shop", **settings):
    client = cluster.client(tenant=tenant)
    client.queue_put("q", key="order", hold_s=600, **settings)
    client.subscribe("paid = false")
    return client


def unpaid(orders, size_bytes=3_000):
    return [{"order": one, "paid": False, "cart": "x" * size_bytes} for one in orders]


def told(client):
    return [(one.event["order"], one.state) for one in drain(client, "q")]


def test_an_alarm_beyond_the_quota_is_reported_at_once_and_then_remembered(cluster):
    shop, other = shop_with(cluster, notify_cleared=True), shop_with(cluster, "other")
    for client in (shop, other):
        client.publish(unpaid(range(3)))
        client.publish(unpaid([4, 3, 2, 1, 0]) + unpaid([5], 100))
    assert (told(shop), told(other)) == ([(4, "matched"), (3, "matched")], [])
    assert sorted(one.key for one in shop.queue_active("q")) == [3, 4]
    figures = shop.queue_get("q")
    assert 9_100 < figures["pending_bytes"] <= QUOTA_BYTES < other.queue_get("q")["pending_bytes"]
    assert (figures["reported_early"], figures["not_remembered"]) == (2, 0)
    cluster.advance(2)
    assert "before their time" in str(health(cluster.client().status()).problems)
    assert cluster.client().quota("shop")["usage"]["pending_bytes"] == figures["pending_bytes"]
    shop.publish([*unpaid([3]), {"order": 4, "paid": True}, {"order": 0, "paid": True}, *unpaid([6])])
    assert told(shop) == [(4, "cleared")]
    cluster.advance(601)
    assert sorted(told(shop)) == [(one, "matched") for one in (1, 2, 5, 6)]
    assert not shop.queue_get("q")["pending_bytes"]


def test_a_pending_event_cannot_grow_beyond_the_quota(cluster):
    shop = shop_with(cluster, digest_s=1)
    shop.publish(unpaid(range(5), 10))
    shop.publish(unpaid([2], QUOTA_BYTES))
    shop.publish(unpaid([2], 7))
    cluster.advance(2)
    assert [(one.event["order"], len(one.event["cart"])) for one in drain(shop, "q")] == [(2, 7)]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_the_quota_holds_and_each_lasting_match_is_reported_once(cluster, seed):
    draw, shop, lasting = random.Random(seed), shop_with(cluster), set()
    shop.queue_put("second", key="order", hold_s=900)
    shop.subscribe("paid = false AND order > 20")
    for first in range(0, 40, 4):
        orders = [first + at for at in range(4)] + draw.sample(sorted(lasting), min(3, len(lasting)))
        lasting.update(orders)
        for batch in (orders[:2], orders[2:5], orders[5:]):  # they are in flight together
            shop.publish_soon(unpaid(batch, draw.choice((10, 400, 2_000))))
        cluster.advance(draw.choice((1, 200)))
        used = cluster.client().quota("shop")["usage"]["pending_bytes"]
        assert 0 < used <= QUOTA_BYTES * 1.02  # what a batch replaces is an estimate
        if draw.random() < 0.3:
            shown = [one["pending_bytes"] for one in shop.queue_list()]
            cluster.crash()
            cluster.start()
            assert [one["pending_bytes"] for one in shop.queue_list()] == shown
    cluster.advance(901)
    for name in ("q", "second"):
        found = sorted(one.event["order"] for one in drain(shop, name) for _ in one.ids)
        assert found == sorted([*range(40), *range(21, 40)])
    assert not cluster.client().quota("shop")["usage"]["pending_bytes"]


def test_a_digest_s_kept_events_leave_the_quota_when_it_is_acknowledged(cluster):
    cluster.patch.setattr(kept_updates, "STEP_ROWS", 2)
    shop = cluster.client(tenant="shop")
    shop.queue_put("daily", key="order", digest_s=1)
    shop.subscribe("paid = false")
    shop.publish(unpaid(range(7), 1))
    items = shop.queue_receive("daily", wait_s=5)
    shop.publish(unpaid(range(7), 1_000))
    sizes = [shop.queue_get("daily")["pending_bytes"] // 1_000]
    for some in (items[:5], items[5:]):
        shop.queue_ack("daily", some)
        cluster.advance(1)
        sizes.append(shop.queue_get("daily")["pending_bytes"] // 1_000)
    assert sizes == [7, 2, 0] and shop.queue_get("daily")["remembered"] == 7


def test_the_steps_of_a_large_batch_do_not_each_count_one_replaced_event_as_freed(cluster):
    shop = shop_with(cluster)
    shop.subscribe_many({"expr": "paid = false"} for _ in range(40))
    shop.publish(unpaid([1]))
    cluster.patch.setattr(planning, "AT_ONCE_ALERTS_MAX", 0)
    cluster.patch.setattr(buckets, "STEP_MATCHES", 8)
    shop.publish(unpaid([1], 2_900))
    assert 0 < shop.queue_get("q")["pending_bytes"] <= QUOTA_BYTES
