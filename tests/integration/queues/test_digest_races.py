"""An update that races with the lease of its digest and with an edit is neither lost nor repeated."""

from itertools import permutations

import pytest

from pubsub_cluster.base.errors import ReplyTimeoutError
from pubsub_cluster.coordinator.queues.deduplication import planning
from pubsub_cluster.coordinator.queues.deduplication.retest import Retest
from pubsub_cluster.coordinator.queues.recording.recorder import Recorder
from tests.simulation.cluster import SimulatedCluster

pytestmark = pytest.mark.long


@pytest.fixture(params=["small", "large_batch"])
def cluster(request):
    with SimulatedCluster() as cluster:
        if request.param == "large_batch":
            cluster.patch.setattr(planning, "AT_ONCE_ALERTS_MAX", 0)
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


@pytest.mark.parametrize("slow", ["workers", "disk"])  # the receive precedes the decision, or only the commit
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
    if slow == "disk" and expected == [90]:  # the lease waits for the commit
        expected = updates[-1:]
    assert told(cluster, client) == expected


@pytest.mark.parametrize(("cause", "expected"), [("edit", [40]), ("consumer gone", [90])])
def test_an_update_during_an_unsent_lease_is_kept_as_during_any_lease(cluster, client, cause, expected):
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
    assert told(cluster, client) == expected


@pytest.mark.parametrize("order", list(permutations(["update", "edit", "nack"])), ids=" ".join)
def test_an_update_a_narrowing_edit_and_a_failed_mail_in_any_order_report_the_update(cluster, client, order):
    items = client.queue_receive("q")
    steps = {
        "update": lambda: client.publish({"id": 1, "price": 40}),
        "edit": lambda: client.update("cheap", "price < 50"),
        "nack": lambda: client.queue_nack("q", items),
    }
    for name in order:
        steps[name]()
    cluster.advance(60)
    assert told(cluster, client) == [40]
    client.publish({"id": 1, "price": 30})
    is_first_since_edit = order == ("nack", "update", "edit")  # the others were reported for the new rule
    assert told(cluster, client) == ([30] if is_first_since_edit else [])


@pytest.mark.parametrize("restart", [None, "stop", "crash"])
@pytest.mark.parametrize(
    ("fate", "updates", "limit", "expected"),
    [
        ("nack", [60, 40], 50, [40]),
        ("nack", [40, 60], 50, []),
        ("nack", [40, 200], 50, []),
        ("nack", [40], 95, [90]),
        ("skip", [40], 50, [40]),
        ("ack", [40], 50, []),
    ],
)
def test_the_latest_update_of_a_leased_or_dead_notification_counts_after_an_edit(
    cluster, client, restart, fate, updates, limit, expected
):
    items = client.queue_receive("q")
    if fate == "skip":
        client.queue_skip("q", items)
    for price in updates:
        client.publish({"id": 1, "price": price})
    figures = client.queue_get("q")
    assert figures["backlog"] + figures["dead_letters"] == (updates[-1] < 100)
    assert bool(figures["pending_bytes"]) == (updates[-1] < 100)
    if fate != "skip":
        (client.queue_ack if fate == "ack" else client.queue_nack)("q", items)
    if restart:
        cluster.advance(1)
        getattr(cluster, restart)()
        cluster.start()
    client.update("cheap", f"price < {limit}")
    client.queue_replay("q")
    cluster.advance(60)
    assert told(cluster, client) == expected
    cluster.advance(1_300)
    assert not client.queue_get("q")["pending_bytes"]


@pytest.mark.parametrize(("end", "expected"), [("ack", []), ("nack", [40]), ("stop", [40])])
def test_a_lease_waits_for_an_update_that_is_being_stored(cluster, client, end, expected):
    cluster.disk.is_paused = True
    client.publish_soon({"id": 1, "price": 40})
    cluster.advance(0.1)
    cluster.clock.after(0.5, setattr, cluster.disk, "is_paused", False)
    items = client.queue_receive("q")
    cluster.advance(2)
    assert [one.event["price"] for one in items] == [40]
    if end == "stop":
        cluster.stop()
        cluster.start()
    else:
        (client.queue_ack if end == "ack" else client.queue_nack)("q", items)
    client.update("cheap", "price < 50")
    cluster.advance(60)
    assert told(cluster, client) == expected


def test_a_digest_that_is_received_as_its_match_ends_is_left_out_or_keeps_its_cooldown(cluster, client):
    client.queue_put("q", key="id", digest_s=1, cooldown_s=3_600)
    client.publish([{"id": 2, "price": 80}, {"id": 1, "price": 200}])
    cluster.advance(2)
    cluster.disk.is_paused = True
    client.publish_soon({"id": 2, "price": 200})
    cluster.advance(0.1)
    cluster.clock.after(0.2, setattr, cluster.disk, "is_paused", False)
    prices = told(cluster, client)
    client.publish({"id": 2, "price": 70})
    assert prices + told(cluster, client) == [70]


@pytest.mark.parametrize("restart", [None, "stop", "crash"])
@pytest.mark.parametrize("settings", [{}, {"cooldown_s": 3_600}, {"notify_once": True}], ids=str)
@pytest.mark.parametrize("while_leased", [["edit", 40], [200, 40], [200], [40]], ids=str)
@pytest.mark.parametrize(("last_price", "expected"), [(200, []), (30, [30])])
def test_an_event_between_two_attempts_updates_the_retry(
    cluster, restart, settings, while_leased, last_price, expected
):
    client = cluster.client()
    client.queue_put("q", key="id", digest_s=1, **settings)
    client.subscribe("price < 100", id="cheap", owner="ann")
    client.publish({"id": 1, "price": 90})
    cluster.advance(2)
    items = client.queue_receive("q")
    for step in while_leased:
        client.update("cheap", "price < 150") if step == "edit" else client.publish({"id": 1, "price": step})
    if restart:
        getattr(cluster, restart)()
        cluster.start()
    else:
        client.queue_nack("q", items)
    client.publish({"id": 1, "price": last_price})
    assert told(cluster, client) == expected


@pytest.mark.parametrize("hold_s", [0, 0.5])
@pytest.mark.parametrize(
    ("fate", "afterwards", "soon", "after_the_cooldown"),
    [
        ("ack", None, [], [40]),
        ("nack", None, [90], [40]),
        ("nack", "sold", [], []),
        ("nack", "edit", [40], []),
    ],
)
def test_a_pending_alarm_keeps_the_notification_whose_cooldown_holds_it(
    cluster, hold_s, fate, afterwards, soon, after_the_cooldown
):
    client = cluster.client()
    client.queue_put("q", key="id", digest_s=1, cooldown_s=100, hold_s=hold_s)
    client.subscribe("price < 100", id="cheap", owner="ann")
    client.publish({"id": 1, "price": 90})
    cluster.advance(3)
    items = client.queue_receive("q")
    for price in 200, 40:
        client.publish({"id": 1, "price": price})
    (client.queue_ack if fate == "ack" else client.queue_nack)("q", items)
    if afterwards == "sold":
        client.publish({"id": 1, "price": 200})
    elif afterwards == "edit":
        client.update("cheap", "price < 50")
    assert told(cluster, client) == soon
    cluster.advance(100)
    assert told(cluster, client) == after_the_cooldown


def test_a_second_report_during_a_delivery_waits_for_the_next_digest(cluster, client):
    items = client.queue_receive("q")
    client.publish([{"id": 1, "price": 200}, {"id": 1, "price": 40}])
    assert client.queue_ack("q", items) == {"settled": 1, "late": 0}
    assert not client.queue_receive("q")
    assert told(cluster, client) == [40]


def test_a_key_that_expires_during_a_lease_keeps_its_notification(cluster):
    client = cluster.client()
    client.queue_put("q", key="id", digest_s=1, key_ttl_s=5)
    client.subscribe("price < 100", id="cheap", owner="ann", clear_when="price > 300")
    client.publish({"id": 1, "price": 90})
    cluster.advance(2)
    items = client.queue_receive("q", lease_s=3_000)
    cluster.advance(2_000)
    client.publish({"id": 1, "price": 200})
    client.queue_nack("q", items)
    assert told(cluster, client) == [90]


def test_a_notification_stays_for_a_cooldown_that_began_with_it(cluster):
    client = cluster.client()
    client.queue_put("q", key="id", digest_s=1, cooldown_s=3_600)
    client.subscribe("a = 1", id="a", owner="ann", clear_when="a = 0")
    client.subscribe("b = 1", id="b", owner="ann")
    client.publish({"id": 1, "a": 1, "b": 1, "price": 90})
    cluster.advance(2)
    items = client.queue_receive("q")
    client.publish([{"id": 1, "a": 0, "b": 1, "price": 80}, {"id": 1, "a": 1, "b": 1, "price": 70}])
    client.queue_nack("q", items)
    client.publish({"id": 1, "b": 1, "price": 60})  # it neither matches nor ends a
    assert told(cluster, client) == [90, 60]


def test_an_update_of_a_split_digest_arrives_for_each_of_its_subscriptions(cluster):
    client = cluster.client()
    client.queue_put("q", key="id", digest_s=1, attempts_max=2)
    client.subscribe("a = 1", id="a", owner="ann")
    client.subscribe("b = 1", id="b", owner="ann")
    client.subscribe("c = 1", id="c", owner="ann", clear_when="c = 0")

    def receive():
        cluster.advance(2)
        return client.queue_receive("q")

    client.publish({"id": 1, "a": 1})
    items = receive()
    client.publish({"id": 1, "a": 1, "b": 1, "c": 1})  # a second notification, for b and c
    client.queue_nack("q", items)
    client.queue_nack("q", receive())  # from now on they are retried one at a time
    cluster.advance(2)
    cluster.disk.is_paused = True
    client.publish_soon({"id": 1, "a": 1, "b": 1})  # an update for a and b; c keeps its notification
    cluster.advance(0.1)
    cluster.clock.after(0.2, setattr, cluster.disk, "is_paused", False)
    items = client.queue_receive("q")
    cluster.advance(1)
    client.queue_ack("q", items)
    client.publish({"id": 1, "a": 1, "b": 1, "c": 0})  # c ends; b has matched all along
    for _ in range(4):
        items += (more := receive())
        client.queue_ack("q", more)
    assert {"a", "b"} <= {id for item in items for id in item.ids}


def test_a_receive_outlasts_a_large_batch_that_is_longer_than_its_timeout(cluster, client):
    keep = Recorder.keep

    def slow(*arguments):
        yield from [0.5] * 20
        return (yield from keep(*arguments))

    cluster.patch.setattr(Recorder, "keep", slow)
    client.publish_soon({"id": 1, "price": 40})
    cluster.advance(0.1)
    assert [one.event["price"] for one in cluster.client(timeout_s=2).queue_receive("q")] == [40]


def test_a_receive_waits_only_for_its_own_tenant(cluster, client):
    other = cluster.client(tenant="acme")
    other.queue_put("q", key="id", digest_s=1)
    other.subscribe("price < 100")
    cluster.disk.is_paused = True
    other.publish_soon({"id": 1, "price": 40})
    cluster.advance(0.1)
    assert [one.event["price"] for one in client.queue_receive("q")] == [90]
    cluster.disk.is_paused = False


def test_a_kept_update_is_not_listed_as_a_key_once_the_queue_notifies_of_clearing(client):
    client.queue_receive("q")
    client.publish({"id": 1, "price": 40})
    client.queue_put("q", key="id", digest_s=1, notify_cleared=True)
    assert [(one.key, one.since) for one in client.queue_active("q")] == [(None, None)]


@pytest.mark.parametrize("is_one_batch", [False, True])
@pytest.mark.parametrize(
    ("while_leased", "afterwards", "limit", "expected"),
    [
        ([200, 40], [], 50, [40]),
        ([200], [40], 50, [40]),
        ([200, 40], [30], 50, [30]),
        ([200, 40, 200], [], 50, []),
        ([200, 40], [200], 50, []),
        ([200, 60], [], 50, []),
        ([200, 40], [], 95, [90]),
    ],
)
def test_the_cooldown_of_a_mail_that_an_edit_leaves_out_loses_no_match(
    cluster, is_one_batch, while_leased, afterwards, limit, expected
):
    client = cluster.client()
    client.queue_put("q", key="id", digest_s=1, cooldown_s=3_600)
    client.subscribe("price < 100", id="cheap", owner="ann")
    client.publish({"id": 1, "price": 90})
    cluster.advance(2)
    items = client.queue_receive("q")
    events = [{"id": 1, "price": price} for price in while_leased]
    for batch in [events] if is_one_batch else events:
        client.publish(batch)
    client.queue_nack("q", items)
    for price in afterwards:
        client.publish({"id": 1, "price": price})
    client.update("cheap", f"price < {limit}")
    cluster.advance(20)
    assert told(cluster, client) == expected


def test_a_match_that_a_delivered_mails_cooldown_held_back_is_reported_at_the_next_event_after_it(cluster):
    client = cluster.client()
    client.queue_put("q", key="id", digest_s=1, cooldown_s=30)
    client.subscribe("price < 100", id="cheap", owner="ann")
    client.publish({"id": 1, "price": 90})
    cluster.advance(2)
    items = client.queue_receive("q")
    client.publish([{"id": 1, "price": 200}, {"id": 1, "price": 40}])
    client.queue_ack("q", items)
    cluster.advance(31)
    assert told(cluster, client) == [] and not client.queue_get("q")["pending_bytes"]
    client.publish({"id": 1, "price": 41})
    assert told(cluster, client) == [41]
