"""A queue with `notify_once` reports a key once for each subscription."""

import random

import pytest

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.coordinator.queues.deduplication import planning, table
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain, put_whole

pytestmark = pytest.mark.long

ONCE = {"key": "id", "notify_once": True}


@pytest.fixture(params=["small", "large_batch", "crowded"])
def cluster(request):
    with SimulatedCluster(has_tuner=False) as cluster:
        if request.param == "large_batch":
            cluster.patch.setattr(planning, "AT_ONCE_ALERTS_MAX", 0)
        if request.param == "crowded":
            cluster.patch.setattr(table, "CROWDED_SIZE_BYTES", 1)
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client(tenant="site") as client:
        client.queue_put("q", **ONCE)
        client.subscribe("price < 100", id="cheap", owner="ann")
        yield client


@pytest.fixture
def told(cluster, client):
    def told(*prices, id=1):
        for price in prices:
            client.publish({"id": id, "price": price})
        cluster.advance(2)
        return [one.event["price"] for one in drain(client, "q")]

    return told


@pytest.mark.parametrize("more", [{}, {"digest_s": 0.01}, {"digest_s": 0.01, "cooldown_s": 0.5}])
def test_a_history_equals_a_set_of_told_pairs(cluster, client, more):
    draw, limits, paused = random.Random(len(more)), {}, set()
    waiting, told = {}, set()  # events by rule and key
    client.queue_put("q", **ONCE, **more)
    client.unsubscribe("cheap")
    for step in range(120):
        name, choice = draw.choice("abcd"), draw.random()
        if choice < 0.3:
            limits[name] = draw.randrange(1, 9)
            (paused.add if choice < 0.05 else paused.discard)(name)
            fields = {"id": name, "owner": "ann" if name < "c" else name, "enabled": name not in paused}
            client.subscribe(f"price < {limits[name]}", replace=True, **fields)
        elif choice < 0.8:
            events = [{"id": step // 8 + draw.randrange(4), "price": draw.randrange(9)} for _ in range(3)]
            client.publish(events)
            for name, other in ("ab", "ba") if more else ():  # a paused rule lets go of what it shares
                for key in {one["id"] for one in events} if name in paused and other not in paused else ():
                    if waiting.get((name, key)) is waiting.get((other, key), False):
                        del waiting[name, key]
            for event in events:
                for name, limit in limits.items():
                    pair = name, event["id"]
                    if more and not (name in paused and event["price"] < limit):
                        waiting.pop(pair, None)
                    if pair not in told and name not in paused and event["price"] < limit:
                        waiting.setdefault(pair, event)
        elif choice < 0.82:
            cluster.advance(1)
            cluster.crash()
            cluster.start()
        else:
            cluster.advance(0.3)
            due = {
                (name, key): event["price"]
                for (name, key), event in waiting.items()
                if event["price"] < limits[name] and name not in paused
            }
            found = [
                ((id, one.event["id"]), one.event["price"]) for one in drain(client, "q") for id in one.ids
            ]
            assert sorted(found) == sorted(due.items())
            told, waiting = told | due.keys(), {}
    assert len(told) > 20


def test_any_event_keeps_a_key_from_expiring(cluster, client, told):
    client.queue_put("q", key_ttl_s=1_000, **ONCE)
    assert told(90) == [90]
    for price in 200, 200, 80:
        cluster.advance(900)
        assert told(price) == []
    cluster.advance(1_020)
    assert told(70, 60) == [70]


def test_an_existing_queue_keeps_its_reports_and_cooldowns(cluster, client, told):
    client.queue_put("q", key="id", cooldown_s=86_400)
    assert told(90) + told(80, 200, id=2) == [90, 80]
    client.update("cheap", "price < 110")
    put_whole(client, "q", **ONCE)
    cluster.advance(1_500)  # for a pass of expiry
    assert told(91, 200, 92) + told(81, 200, 82, id=2) == []
    put_whole(client, "q", key="id")
    assert told(93, 200, 94) == [94]


@pytest.mark.parametrize(
    ("updates", "limit", "expected", "later"),
    [([40], 50, [40], []), ([200, 40], 50, [40], []), ([40, 200], 50, [], [10]), ([200, 40], 95, [90], [])],
)
def test_a_failed_mail_counts_only_if_it_is_sent(cluster, client, told, updates, limit, expected, later):
    client.queue_put("q", digest_s=1, **ONCE)
    client.publish({"id": 1, "price": 90})
    leased = client.queue_receive("q", wait_s=5)
    client.update("cheap", f"price < {limit}")
    assert told(*updates) == []
    client.queue_nack("q", leased)
    assert told() + told() == expected
    assert told(10) == later


def pairs_in(items):
    return sorted((id, one.event["price"]) for one in items for id in one.ids)


@pytest.mark.parametrize("during_lease", [[], [900]])
@pytest.mark.parametrize(("racing", "limit"), [(80, 100), (40, 50), (100, 100), (900, 100)])
def test_an_event_that_races_with_a_lease_repeats_nothing(cluster, client, racing, limit, during_lease):
    client.queue_put("q", digest_s=1, **ONCE)
    client.subscribe_many({"id": n, "owner": "ann", "expr": f"price < {n}"} for n in (85, 101))
    client.publish({"id": 1, "price": 90})
    client.update("cheap", f"price < {limit}")
    cluster.advance(2)
    cluster.disk.is_paused = True
    client.publish_soon({"id": 1, "price": racing})
    cluster.advance(0.1)
    cluster.clock.after(0.5, setattr, cluster.disk, "is_paused", False)
    leased = client.queue_receive("q")
    client.publish([{"id": 1, "price": price} for price in during_lease])
    client.queue_ack("q", leased)
    client.publish({"id": 1, "price": 10})
    cluster.advance(2)
    assert [id for id, _ in pairs_in([*leased, *drain(client, "q")])] == ["101", "85", "cheap"]


def test_an_undone_edit_does_not_repeat_a_retried_mail(cluster, client):
    client.queue_put("q", digest_s=1, **ONCE)
    client.subscribe("price < 101", id="other", owner="ann")
    client.publish({"id": 1, "price": 90})
    client.update("cheap", "price < 50")
    leased = client.queue_receive("q", wait_s=5)
    client.publish({"id": 1, "price": 40})
    client.update("cheap", "price < 95")
    client.queue_nack("q", leased)
    cluster.advance(2)
    assert pairs_in(drain(client, "q")) == [("cheap", 40), ("other", 90)]


def test_an_edit_is_remembered_when_the_setting_is_removed(client, told):
    assert told(90) == [90]
    client.update("cheap", "price < 110")
    assert told(80) == []
    put_whole(client, "q", key="id")
    assert told(70) == []


def test_only_a_report_after_the_hold_counts(cluster, client, told):
    client.queue_put("q", hold_s=5, **ONCE)
    assert told(90, 200) + told(80) + told() == []
    client.update("cheap", "price < 110")
    assert told(70) + told() == [] and told() == [70]
    client.update("cheap", "price < 120")
    assert told(60, 200, 50) + told() + told() == []


def test_a_new_subscription_and_events_without_a_key_are_reported(client, told):
    assert told(90) + told(80, 80, id=None) == [90, 80, 80]
    client.unsubscribe("cheap")
    client.subscribe("price < 100", id="cheap", owner="ann")
    assert told(90, 90) == [90]


def test_a_queue_with_the_same_key_keeps_its_own_meaning(client, told):
    client.queue_put("alarms", key="id")
    assert told(90, 200, 80) == [90]
    client.update("cheap", "price < 110")
    assert told(70) == []
    assert [one.event["price"] for one in drain(client, "alarms")] == [90, 80, 70]


def test_combinations_without_a_meaning_are_refused(client):
    for more, message in [
        ({"key": None}, "`notify_once` needs a `key`"),
        ({"repeat": True}, "both `notify_once` and `repeat`"),
        ({"notify_cleared": True}, "both `notify_once` and `notify_cleared`"),
    ]:
        with pytest.raises(CallerError, match=message):
            client.queue_put("q", **ONCE | more)
    assert client.queue_get("q").items() >= (ONCE | {"repeat": False, "notify_cleared": False}).items()


def test_alerts_of_another_catalogue_silence_nobody(cluster, client, told, tmp_path):
    cluster.client().backup(tmp_path / "rules", full=False)
    assert told(90) == [90]
    cluster.client().restore(tmp_path / "rules")
    assert told(90) == []
    cluster.stop()
    for path in cluster.data_dir.iterdir():
        if path.is_file() and not path.name.startswith("outbox"):
            path.unlink()
    cluster.start()
    client.subscribe("price < 95", id="other", owner="bob")
    assert told(90, 80) == [90]
    assert told(70, id=2) == [70]
    cluster.client().restore(tmp_path / "rules")  # it has this queue, and bob's handle for ann
    assert told(70, id=2) == [70]
