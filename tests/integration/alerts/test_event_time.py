"""Alarms by the readings' own clock, and clocks that restart."""

import itertools
import math
import random
from datetime import UTC, datetime
from zoneinfo import ZoneInfo

import pytest

from pubsub_cluster import Attribute, CallerError, Schema
from pubsub_cluster.coordinator.queues.deduplication import planning, table
from pubsub_cluster.health.status import health
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain, put_whole

START_S, NOW_S, HOUR = 1_600_000_000, 1_700_000_000, 3_600
ORDERED = {"key": "room", "order_by": "time", "notify_cleared": True}
TIMED = ORDERED | {"event_time": True}
SCHEMA = Schema(
    (Attribute("local", "timestamp", zone="Europe/Berlin"), Attribute("up", "timestamp", unit="ms"))
)


class Rooms:
    def __init__(self, cluster):
        self.cluster, self.client, self.now_s = cluster, cluster.client(tenant="plant"), NOW_S
        self.client.subscribe("v > 8", clear_when="v < 6", id="warm", owner="ann")

    def publish(self, events, after_s=0):
        self.now_s += after_s
        self.client.publish(events, at=self.now_s * 10**6)

    def told(self, *readings, after_s=0, name="time"):
        self.publish([{"room": 1, name: time, "v": v} for time, v in readings] or [{}], after_s)
        return [one.event["v"] for one in drain(self.client, "q")]

    def has_problem(self, text):
        with self.cluster.client() as operator:
            return any(text in one for one in health(operator.status()).problems)


@pytest.fixture
def rooms(request):
    options = getattr(request, "param", {})
    with SimulatedCluster(
        has_tuner=False, workers=1, injected_clock=True, schema=SCHEMA, **options
    ) as cluster:
        yield Rooms(cluster)


def messages_of(readings, hold_s=None, cooldown_s=0, repeat=False, notify_once=False, **_):
    since, is_reported, told = None, False, -math.inf
    for one in readings:
        if one["v"] > 8:
            since = since or one["time"]
            is_due = repeat if is_reported else one["time"] - since >= (hold_s or 0)
            if is_due and one["time"] - told >= cooldown_s:
                is_reported, told = True, one["time"]
                yield one
        elif one["v"] < 6 and not (is_reported and notify_once):
            if is_reported:
                yield one
            since, is_reported = None, False


@pytest.mark.long
@pytest.mark.parametrize("sizes", [[1], [2, 12, 30], [999]])
def test_the_messages_do_not_depend_on_batches_delays_or_restarts(rooms, sizes):
    draw, cluster = random.Random(len(sizes)), rooms.cluster
    holds = [{}, {"hold_s": 0}, {"hold_s": 240}]
    cooldowns = [{"cooldown_s": 600}, {"cooldown_s": 300, "repeat": True}]
    kinds = [hold | cooldown for hold, cooldown in itertools.product(holds, cooldowns)]
    kinds += [{"hold_s": 240}, {"hold_s": 240, "notify_once": True, "notify_cleared": False}]
    for at, settings in enumerate(kinds):
        rooms.client.queue_put(f"q{at}", **TIMED | settings)
    rooms.client.queue_put("by-arrival", **ORDERED, hold_s=5, cooldown_s=5)
    readings = [
        {"room": draw.randrange(2), "time": START_S + 60 * n, "v": draw.choice([9, 9, 9, 7, 4])}
        for n in range(150)
    ]
    left = iter(readings)
    while batch := list(itertools.islice(left, draw.choice(sizes))):
        cluster.patch.setattr(planning, "AT_ONCE_KEYS_MAX", draw.choice([-1, 99, 99]))
        cluster.patch.setattr(table, "CROWDED_SIZE_BYTES", draw.choice([1, 10**6]))
        late = [batch[0] | {"time": START_S - 1, "v": draw.choice([4, 9])}] * draw.randrange(2)
        rooms.publish(batch, draw.choice([0, 1, 5 * HOUR]))
        for one in late:
            rooms.publish([one])
        cluster.advance(0.3)  # alerts expire meanwhile
        if draw.random() < 0.02 * len(batch):
            cluster.crash()
            cluster.start()
    for at, settings in enumerate(kinds):
        told = [one.event for one in drain(rooms.client, f"q{at}")]
        for room in range(2):
            expected = list(messages_of([one for one in readings if one["room"] == room], **settings))
            assert [one for one in told if one["room"] == room] == expected != [], settings


def local(time_s):
    return datetime.fromtimestamp(time_s, ZoneInfo("Europe/Berlin")).replace(tzinfo=None).isoformat()


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "start_s", "spell"),
    [
        ("time", START_S, lambda s: datetime.fromtimestamp(s, UTC).isoformat()),
        ("time", START_S + 0.25, float),
        *[("time", START_S, (10**n).__mul__) for n in (3, 6, 9)],
        ("up", 5, (1_000).__mul__),
        ("local", NOW_S - 99, local),
    ],
)
def test_each_form_of_time_is_measured(rooms, name, start_s, spell):
    rooms.client.queue_put("q", **TIMED | {"order_by": name}, hold_s=60)
    assert rooms.told((spell(start_s + 59), 10), (spell(start_s), 9), name=name) == []
    assert rooms.told((spell(start_s + 1), 4), name=name) == []
    assert rooms.told(after_s=90) == list(rooms.client.queue_active("q")) == []
    assert rooms.client.queue_get("q")["pending_bytes"] == 0
    assert rooms.told((spell(start_s + 60), 11), name=name) == [11]
    assert [one.since for one in rooms.client.queue_active("q")] == [start_s * 10**6]


@pytest.mark.parametrize("time", [None, 7, 2 * NOW_S])
def test_an_event_without_a_time_counts_at_its_arrival_and_in_the_verdict(rooms, time):
    rooms.client.queue_put("q", **TIMED, hold_s=60)
    assert rooms.told((time, 9)) + rooms.told((time, 10), after_s=59) == []
    assert rooms.told((time, 11), after_s=1) == [11] and rooms.has_problem("usable order_by")
    put_whole(rooms.client, "q", key="room", order_by="v")
    assert not rooms.has_problem("usable order_by")


def test_a_pending_alarm_survives_a_change_of_the_setting(rooms):
    rooms.client.queue_put("q", **ORDERED, hold_s=60)
    assert rooms.told((NOW_S, 9)) == []
    rooms.client.queue_put("q", **TIMED, hold_s=60)
    assert rooms.told((NOW_S + 1, 10)) + rooms.told(after_s=90) == []
    put_whole(rooms.client, "q", **ORDERED, hold_s=60)
    assert rooms.told((NOW_S + 2, 11)) + rooms.told(after_s=1) == [11]


@pytest.mark.parametrize("rooms", [{"remembered_max": 1}], indirect=True)
def test_an_alarm_that_cannot_be_remembered_is_reported_at_once(rooms):
    rooms.client.queue_put("q", **TIMED, hold_s=60)
    rooms.publish({"room": 2, "time": START_S, "v": 9})
    assert rooms.told((START_S, 10)) == [10]


def test_pending_alarms_and_cooldowns_expire(rooms):
    rooms.client.queue_put("q", **TIMED, hold_s=1, cooldown_s=60, key_ttl_s=HOUR)
    rooms.publish({"room": 2, "time": START_S, "v": 9})
    assert rooms.told((START_S, 9), (START_S + 1, 10), (START_S + 2, 4)) == [10, 4]
    for after_s, count in (0, 2), (HOUR - 9, 2), (HOUR, 0):
        rooms.told(after_s=after_s)
        rooms.cluster.advance(5)
        assert rooms.client.queue_get("q")["remembered"] == count


def test_a_restarted_clock_is_followed_after_its_ttl_or_an_hour(rooms):
    def restarted(minute):
        return rooms.told((f"1970-01-01T{minute // 60:02}:{minute % 60:02}", minute), after_s=1_200)

    rooms.client.queue_put("plain", **ORDERED)
    rooms.client.queue_put("q", **TIMED, hold_s=1_200, order_ttl_s=HOUR - 1)
    assert rooms.told(("2023-01-01", 9)) + restarted(20) + restarted(40) + restarted(60) == []
    assert not rooms.has_problem("are late")
    assert restarted(80) == [80] and not rooms.has_problem("are late")
    assert rooms.client.queue_get("plain")["late"] == 3


def test_combinations_without_a_meaning_are_refused(rooms):
    for settings, message in [
        ({"event_time": True, "hold_s": 5}, "`event_time` needs `order_by`"),
        ({"order_ttl_s": 5}, "`order_ttl_s` needs `order_by`"),
        ({"event_time": True, "order_by": "time", "hold_s": 0}, "no time to measure"),
    ]:
        with pytest.raises(CallerError, match=message):
            rooms.client.queue_put("q", key="room", **settings)


@pytest.mark.parametrize("is_leased", [False, True])
@pytest.mark.parametrize("event_time", [False, True])
def test_a_batch_that_ends_and_restarts_a_digested_alarm_holds_it_again(rooms, event_time, is_leased):
    def publish(after_s, *values):
        rooms.publish([{"room": 1, "time": rooms.now_s + after_s, "v": v} for v in values], after_s)

    rooms.client.queue_put("q", key="room", order_by="time", event_time=event_time, hold_s=60, digest_s=1)
    publish(0, 9)
    publish(60, 10)
    rooms.publish([], 2)
    leased = rooms.client.queue_receive("q") if is_leased else []
    publish(0, 4, 11)
    rooms.client.queue_ack("q", leased)
    assert len(leased) == is_leased and rooms.told(after_s=2) == []
    publish(60, 12)
    assert rooms.told(after_s=2) == [12]


def test_notify_once_keeps_a_cooldown_of_old_readings(rooms):
    settings = TIMED | {"notify_cleared": False, "cooldown_s": 60}
    rooms.client.queue_put("q", **settings)
    assert rooms.told((START_S, 9), (START_S + 1, 4)) == [9]
    rooms.client.queue_put("q", **settings, notify_once=True)
    assert rooms.told((START_S + 99, 10)) == []


def test_stragglers_after_a_replay_do_not_degrade_the_verdict(rooms):
    rooms.client.queue_put("q", **ORDERED)
    rooms.told((5, 4), *[(1, 4)] * 1_000)
    for _ in range(8):
        rooms.told(*[(5, 4)] * 20, after_s=600)
        rooms.told((1, 4))
        assert not rooms.has_problem("are late")


def iso(seconds):
    return datetime.fromtimestamp(seconds, UTC).isoformat()


@pytest.mark.parametrize(
    "time_at",
    [lambda _: "0001-01-01T00:00:00Z", lambda _: START_S, lambda s: iso(s / 1e9), lambda s: iso(s / 1e3)],
    ids=["year 1", "stopped", "scaled by 1e-9", "scaled by 1e-3"],
)
@pytest.mark.parametrize("step_s", [300, HOUR])
def test_times_that_stand_still_are_shown_in_the_verdict(rooms, time_at, step_s):
    def send(time_at):
        rooms.publish([{"room": n, "time": time_at(rooms.now_s + step_s), "v": 9} for n in range(50)], step_s)

    rooms.client.queue_put("q", **TIMED, hold_s=1_800)
    rooms.client.queue_put("arrival", **ORDERED)
    for _ in range(4 if step_s == HOUR else 22):
        send(time_at)
    assert rooms.has_problem("`q` of tenant plant are late or repeat their time")
    for _ in range(3):
        send(iso)
    assert not rooms.has_problem("repeat their time")


@pytest.mark.parametrize(
    ("settings", "first", "then", "is_named"),
    [
        ({"cooldown_s": HOUR}, [4], 4, False),
        ({"hold_s": 600}, [4], 4, False),
        ({"cooldown_s": HOUR}, [9], 9, False),  # it has been reported
        ({"cooldown_s": HOUR}, [9, 4], 4, False),
        ({"cooldown_s": HOUR}, [9, 4], 9, True),
        ({"cooldown_s": HOUR, "repeat": True}, [9], 9, True),
        ({"hold_s": 600}, [4], 9, True),
    ],
)
@pytest.mark.parametrize("rule_count", [1, 300])
def test_a_standstill_counts_only_while_it_holds_back_a_match(
    rooms, settings, first, then, is_named, rule_count
):
    rooms.client.queue_put("q", key="room", order_by="time", event_time=True, **settings)
    rooms.client.subscribe_many([{"expr": "v > 8", "owner": "bob"}] * (rule_count - 1) + ["other = 1"])
    for step, v in enumerate([*first, *[then] * 10]):
        if step == len(first):
            rooms.cluster.crash()
            rooms.cluster.start()
        rooms.publish([{"room": 0, "time": START_S, "v": v}], 1_200)
        rooms.publish([{"room": n, "time": START_S, "v": 4} for n in range(1, 30)])
    assert rooms.has_problem("repeat their time") is is_named


def test_the_wait_of_a_key_whose_time_moves_does_not_make_a_standstill_count(rooms):
    rooms.client.queue_put("q", **TIMED, hold_s=HOUR)
    for step in range(10):
        closed = [{"room": n, "time": iso(START_S), "v": 4} for n in range(1, 30)]
        rooms.publish([{"room": 0, "time": iso(START_S + 60 * step), "v": 9}, *closed], 1_200)
    assert not rooms.has_problem("repeat their time")


@pytest.mark.parametrize("kind", ["shared times", "polled", "replayed", "replayed again", "a few stopped"])
def test_a_healthy_feed_does_not_stand_still(rooms, kind):
    rooms.client.queue_put("q", **TIMED, hold_s=1_800)
    for step in range(60):
        now_s, again_s = rooms.now_s + 240, START_S + 60 * (step % 10)
        readings = {
            "shared times": itertools.product(range(10), [now_s // 900 * 900] * 3),
            "polled": itertools.product(range(10), [now_s // HOUR * HOUR]),
            "replayed": itertools.product(range(10), [START_S + 60 * step]),
            "replayed again": itertools.product(range(10), [again_s] * (step < 20)),
            "a few stopped": enumerate([START_S] * 3 + [now_s] * 7),
        }[kind]
        rooms.publish([{"room": room, "time": time, "v": 9} for room, time in readings] or [{}], 240)
        assert not rooms.has_problem("repeat their time")
