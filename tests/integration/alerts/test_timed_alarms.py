"""`hold_s`, `order_by` and `queue_active` in a simulated cluster."""

import contextlib
import itertools
import math
import random
import sqlite3
from collections import defaultdict
from dataclasses import dataclass

import numpy as np
import pytest

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.coordinator.queues.deduplication import newest, planning, timers
from pubsub_cluster.coordinator.queues.store.outbox_store import OUTBOX_FILE
from pubsub_cluster.health.status import health
from tests.simulation import limits
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain, put_whole
from tests.support.scale import scaled


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client(tenant="shop") as client:
        client.subscribe("celsius > 8", id="warm", owner="ann")
        yield client


def put(client, name="q", **settings):
    put_whole(client, name, **{"key": "room", "notify_cleared": True} | settings)


def read(client, *values, **more):
    client.publish([{"room": 1, "celsius": value, **more} for value in values])


def told(client, name="q"):
    """Return the temperature of each message; that of a clearing is negated."""
    return [one.event["celsius"] * (-1 if one.state == "cleared" else 1) for one in drain(client, name)]


def sql(cluster, statement):
    with contextlib.closing(sqlite3.connect(cluster.data_dir / OUTBOX_FILE)) as connection, connection:
        return connection.execute(statement).fetchall()


@dataclass
class Alert:
    state: str = "normal"
    since_s: float = 0
    told_s: float = -math.inf
    event: int = 0


class Model:
    """The manual, for rules ``v > above`` that ``v < above - 1`` ends, one event at a time."""

    def __init__(self, order_by):
        self.settings, self.newest = {"order_by": order_by}, {}
        self.alerts, self.messages = defaultdict(Alert), defaultdict(list)

    def run_timers(self, now_s):
        for name, alert in self.alerts.items():
            due_s = max(
                alert.since_s + (self.settings["hold_s"] or 0), alert.told_s + self.settings["cooldown_s"]
            )
            if alert.state == "pending" and now_s >= due_s:
                alert.state, alert.told_s = "reported", now_s
                self.messages[name].append((alert.event, "matched"))

    def in_order(self, events):
        """The events of a room that have a time swap places."""
        if not self.settings["order_by"]:
            return events
        timed = sorted([one for one in events if one["t"] is not None], key=lambda one: one["t"])
        by_room = {room: iter([one for one in timed if one["room"] == room]) for room in range(5)}
        return [one if one["t"] is None else next(by_room[one["room"]]) for one in events]

    def take(self, event, thresholds, now_s):
        if self.settings["order_by"] and event["t"] is not None:
            if event["t"] < self.newest.get(event["room"], -math.inf):
                return
            self.newest[event["room"]] = event["t"]
        for above in thresholds:
            alert = self.alerts[name := (event["room"], str(above))]
            if event["v"] > above:
                alert.event = event["n"]
                if alert.state == "normal":
                    alert.state, alert.since_s = "pending", now_s
            elif event["v"] < above - 1:
                if alert.state == "reported":
                    self.messages[name].append((event["n"], "cleared"))
                alert.state = "normal"
        self.run_timers(now_s)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(scaled(12, at_least=3)))
def test_messages_and_open_alarms_equal_the_model(seed, monkeypatch):
    draw, numbers, thresholds, now_s = random.Random(seed), itertools.count(), range(3, 8), 1_000
    if seed % 3:
        limits.shrink(monkeypatch, draw)
    models = {f"q{at}": Model(order_by) for at, order_by in enumerate([None, "t", "t"])}
    with SimulatedCluster(seed=seed, has_tuner=False, workers=1, injected_clock=True) as cluster:
        client = cluster.client()
        for above in thresholds:
            client.subscribe(
                f"v > {above}", id=str(above), owner=f"o{above % 2}", clear_when=f"v < {above - 1}"
            )
        for turn in range(25):
            for name, model in models.items() if turn % 9 == 0 else ():
                model.settings.setdefault("cooldown_s", draw.choice((0, 4)))
                model.settings["hold_s"] = draw.choice((None, 0, 2, 6))
                put(client, name, **model.settings)
                client.publish([], at=now_s * 10**6)
                model.run_timers(now_s)
            now_s += draw.choice((0, 1, 1, 3))
            events = [
                {"room": draw.randrange(5), "v": draw.randrange(10), "n": next(numbers)}
                | {"t": draw.choice([None, *range(turn, turn + 4)])}
                for _ in range(draw.choice((1, 3, 12)))
            ]
            client.publish(events, at=now_s * 10**6)
            for model in models.values():
                model.run_timers(now_s)
                for event in model.in_order(events):
                    model.take(event, thresholds, now_s)
            if turn == seed + 5:
                cluster.crash()
                cluster.start()
        for name, model in models.items():
            found = defaultdict(list)
            for item in drain(client, name):
                for rule in item.ids:
                    found[item.event["room"], rule].append((item.event["n"], item.state))
            assert found == model.messages
            expected = [
                (*alert, one.since_s * 10**6)
                for alert, one in model.alerts.items()
                if one.state == "reported"
            ]
            assert sorted((one.key, one.id, one.since) for one in client.queue_active(name)) == sorted(
                expected
            )


@pytest.mark.parametrize("crashes", [False, True])
def test_a_door_that_opens_again_in_a_cooldown_is_reported_at_its_end(cluster, client, crashes):
    put(client, cooldown_s=60, hold_s=0)
    read(client, 9, 1, 10)
    assert told(client) == [9, -1]
    cluster.advance(50)
    if crashes:
        cluster.crash()
        cluster.start()
    assert told(client) == []
    cluster.advance(11)
    assert told(client) == [10]


@pytest.mark.parametrize("is_large_batch", [False, True])
def test_an_alarm_that_has_lasted_is_reported_even_if_its_end_comes_before_the_timer(
    cluster, client, is_large_batch
):
    cluster.patch.setattr(timers.Timers, "tick", lambda *_: None)
    cluster.patch.setattr(planning, "AT_ONCE_ALERTS_MAX", 0 if is_large_batch else 100)
    put(client, hold_s=60)
    read(client, 9, 10)
    cluster.advance(61)
    read(client, 1, 11)
    assert told(client) == [10, -1]


def test_a_timer_waits_for_an_end_that_was_accepted_in_time(cluster, client):
    put(client, hold_s=2)
    read(client, 9)
    cluster.workers.is_paused = True
    cluster.clock.after(3, setattr, cluster.workers, "is_paused", False)
    read(client, 1)
    cluster.advance(5)
    assert told(client) == []


@pytest.mark.long
@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (lambda client: client.update("warm", "celsius > 9"), [10]),
        (lambda client: client.update("warm", "celsius > 10"), []),
        (lambda client: client.update("warm", enabled=False), []),
        (lambda client: client.unsubscribe("warm"), []),
        (lambda client: put(client), [10]),
        (lambda client: put(client, hold_s=60, key_ttl_s=1), [10]),
        (lambda client: put(client, hold_s=60, owners=["bob"]), [10]),
        (lambda client: put(client, hold_s=60, key="other"), []),
        (lambda client: put_whole(client, "q", cooldown_s=5), []),
        (lambda client: put_whole(client, "q"), []),
    ],
)
def test_a_pending_alarm_follows_changes(cluster, client, change, expected):
    put(client, hold_s=60)
    read(client, 10)
    change(client)
    cluster.advance(70)
    assert told(client) == expected
    assert not cluster.parts.durable.timers.waits


def test_an_open_alarm_is_still_cleared_after_an_edit(cluster, client):
    put(client, hold_s=60)
    read(client, 10)
    cluster.advance(61)
    client.update("warm", "celsius > 9")
    read(client, 11, 1)
    assert told(client) == [10, 11, -1]


def test_a_held_alarm_enters_a_digest_like_any_other(cluster, client):
    put(client, hold_s=10, digest_s=60, notify_cleared=False)
    read(client, 10)
    read(client, 20, room=2)
    cluster.advance(11)
    read(client, 11)
    read(client, 1, room=2)
    cluster.advance(61)
    assert told(client) == [11]


def test_timers_wait_for_room_without_holding_up_other_queues(cluster, client):
    put(client, hold_s=10, backlog_max=1)
    put(client, "other", hold_s=10)
    for room in (1, 2):
        read(client, 10 * room, room=room)
        cluster.advance(13)
    assert told(client, "other") == [10, 20]
    assert "full queue" in str(health(cluster.parts.status()).problems)
    cluster.disk.is_full = True
    assert told(client) == [10]
    cluster.advance(5)
    cluster.disk.is_full = False
    cluster.advance(5)
    assert told(client) == [20]


def test_an_alarm_that_cannot_be_remembered_is_not_held():
    with SimulatedCluster(has_tuner=False, workers=1, remembered_max=3) as cluster:
        (client := cluster.client()).subscribe("celsius > 8")
        put(client, hold_s=10)
        client.publish([{"room": room, "celsius": 9} for room in (None, *range(5))])
        assert len(told(client)) == 3
        cluster.advance(11)
        assert len(told(client)) == 3


def test_a_clock_that_is_set_back_does_not_delay_a_timer(cluster, client):
    put(client, hold_s=60)
    read(client, 10)
    cluster.clock.step_wall(-86_400)
    cluster.advance(61)
    assert told(client) == [10]


def test_a_missing_timer_is_found_as_damage(cluster, client):
    put(client, hold_s=60)
    read(client, 10)
    sql(cluster, "DELETE FROM alarms")
    assert cluster.client().verify()["damaged_records"]


def test_a_late_reading_changes_nothing_and_one_from_the_future_silences_nothing(client):
    put(client, order_by="at.time")
    for value, time in [
        (12, "2026-03-01T10:00Z"),
        (4, "2026-03-01T09:00Z"),
        (5, "2099-01-01"),
        (13, "2026-03-01T11:00Z"),
        (6, None),
    ]:
        read(client, value, at={"time": time})
    assert told(client) == [12, -5, 13, -6]
    assert [client.queue_get("q")[name] for name in ("late", "without_order")] == [1, 2]


@pytest.mark.parametrize("kind", ["int64", "float64", "datetime64[D]", "datetime64[us]", "str"])
def test_columns_are_ordered_and_held_too(cluster, client, kind):
    pyarrow = pytest.importorskip("pyarrow")
    put(client, order_by="t", hold_s=5)
    client.publish(
        pyarrow.table({"room": ["a"] * 3, "celsius": [11, 12, 4], "t": np.array([1, 3, 2]).astype(kind)})
    )
    cluster.advance(6)
    assert told(client) == [12] and [one.key for one in client.queue_active("q")] == ["a"]


def test_a_new_queue_and_another_tenant_know_no_newest_value(cluster, client):
    (other := cluster.client()).subscribe("celsius > 8")
    for own, version in ((client, 9), (other, 8), (client, 7)):
        own.queue_delete("q")
        put(own, order_by="t")
        read(own, 12, t=version)
        assert told(own) == [12]


def test_newest_values_expire_and_free_their_space(cluster, client):
    cluster.patch.setattr(newest, "JOURNAL_ENTRIES", 20)
    cluster.patch.setattr(newest, "STEP_ENTRIES", 7)
    put(client, order_by="t", key_ttl_s=3_600)
    client.publish([{"room": room, "t": 5} for room in range(50)])
    for expected, count in (([], 50), ([12], 0)):
        cluster.advance(1_000 if count else 86_400)
        assert sql(cluster, "SELECT count(*) FROM newest UNION ALL SELECT count(*) FROM newest_journal") == [
            (count,),
            (0 if count else 1,),  # the late event may have begun a new clock
        ]
        read(client, 12, t=4)
        assert told(client) == expected


@pytest.mark.parametrize("table", ["newest", "newest_journal"])
def test_a_damaged_newest_value_silences_nothing(cluster, client, table):
    cluster.patch.setattr(newest, "JOURNAL_ENTRIES", 1 if table == "newest" else 100)
    put(client, order_by="t")
    read(client, 1, t=5)
    cluster.advance(1)
    cluster.stop()
    sql(cluster, f"UPDATE {table} SET value = CAST(substr(value, 1, 23) || x'7f' AS BLOB)")
    cluster.start()
    read(client, 12, t=6)
    assert told(client) == [12] and cluster.parts.durable.health.damaged_records


@pytest.mark.parametrize("size", [1, 2, 7])
def test_pages_list_each_alarm_once_while_their_rows_are_rewritten(client, size):
    put(client, key=["room", "at.shelf"])
    client.subscribe_many({"id": f"r{n}", "owner": "bob", "expr": f"celsius > {n}"} for n in (1, 2, 3, 15))
    found, after = [], None
    for value in itertools.cycle((20, 10)):
        client.publish([{"room": room, "at": {"shelf": "a"}, "celsius": value} for room in range(4)])
        alarms, after = client.queue_active_page("q", "bob", after=after, max=size)
        assert len(alarms) <= size
        found += [(one.key, one.id) for one in alarms if one.id != "r15"]
        if after is None:
            break
    assert sorted(found) == [([room, "a"], f"r{n}") for room in range(4) for n in (1, 2, 3)]


def test_an_alarm_is_listed_for_as_long_as_it_can_be_cleared(cluster, client):
    def listed():
        return [(one.key, one.id, one.owner, one.since is None) for one in client.queue_active("q")]

    put(client, notify_cleared=False)
    read(client, 12)
    with pytest.raises(CallerError, match="notify_cleared"):
        listed()
    put(client)
    assert listed() == [(None, "warm", "ann", True)]
    read(client, 12)
    client.update("warm", enabled=False)
    assert listed() == [(1, "warm", "ann", True)]
    client.update("warm", enabled=True)
    put(client, key="shelf", key_ttl_s=60)
    for end in (lambda: cluster.advance(70), lambda: client.unsubscribe("warm")):
        read(client, 12, shelf="a")
        assert listed() == [("a", "warm", "ann", False)]
        end()
        assert listed() == []


def test_a_backup_keeps_the_settings(cluster, client, tmp_path):
    put(client, hold_s=0, order_by="t")
    cluster.client().backup(tmp_path / "backup", full=False)
    client.queue_delete("q")
    cluster.client().restore(tmp_path / "backup")
    assert [client.queue_get("q")[name] for name in ("hold_s", "order_by")] == [0, "t"]


@pytest.mark.parametrize(
    "bad",
    [{"hold_s": one} for one in (-1, math.inf, 1e12, "5m", True)]
    + [{"order_by": one} for one in ("", ["a", "b"], 5)]
    + [
        {name: value, "key": None, "notify_cleared": False}
        for name, value in (("hold_s", 0), ("order_by", "t"))
    ],
)
def test_a_bad_setting_is_named_and_changes_nothing(client, bad):
    put(client, hold_s=5)
    with pytest.raises(CallerError, match=next(iter(bad))):
        put(client, **bad)
    assert client.queue_get("q")["hold_s"] == 5


def test_a_restore_from_elsewhere_gives_no_pending_alarm_to_another_subscription(tmp_path):
    pyarrow = pytest.importorskip("pyarrow")
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        (client := cluster.client()).subscribe("price < 5", owner="bob")
        client.backup(tmp_path / "backup", full=False)
    with SimulatedCluster(seed=1, has_tuner=False, workers=1) as cluster:
        (client := cluster.client()).subscribe("celsius > 8", owner="ann")
        put(client, hold_s=60, notify_cleared=False)
        # An event with a time column cannot be tested again.
        client.publish(pyarrow.table({"room": [1], "celsius": [9], "t": np.array([1], "datetime64[us]")}))
        client.restore(tmp_path / "backup")
        cluster.advance(70)
        assert [one.owner for one in drain(client, "q")] == []


def test_more_timers_than_a_queue_has_room_for_are_reported_in_parts(cluster, client):
    put(client, hold_s=10, backlog_max=5, attempts_max=1)
    read(client, 9, room=None)
    client.queue_nack("q", client.queue_receive("q"))  # with a dead letter, the queue is never empty
    client.publish([{"room": room, "celsius": room} for room in range(10, 22)])
    cluster.advance(10)
    found = []
    for _ in range(3):
        cluster.advance(3)
        found += told(client)
    assert sorted(found) == list(range(10, 22))


def test_copies_of_a_large_pending_event_do_not_multiply(cluster, client):
    put(client, hold_s=60)
    client.subscribe_many({"expr": "celsius > 8", "owner": "ann"} for _ in range(200))
    for value in range(10, 15):
        read(client, value, photo="x" * 400_000)
    cluster.advance(1)
    assert sql(cluster, "SELECT count(*) FROM alerts") == [(1,)]
    cluster.advance(61)
    assert told(client) == [14]


@pytest.mark.parametrize("form", ["20200301{}0000Z", "20200301{}0000123456", "20200301{}0000+0100"])
def test_a_time_without_a_separator_is_not_misread(client, form):
    put(client, order_by="t")
    read(client, 1, t=form.format("02"))
    read(client, 12, t=form.format("10"))
    assert told(client) == [12]
