"""Alarms for keys that stop matching."""

import itertools
import math
import random

import pytest

from pubsub_cluster import CallerError
from pubsub_cluster.coordinator.queues.deduplication import planning, silence, table
from pubsub_cluster.coordinator.queues.store.state import reading
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain, put_whole

START_S = 1_700_000_000
SILENT = {"key": "k", "silence_s": 100, "notify_cleared": True}


class Fleet:
    def __init__(self, cluster):
        self.cluster, self.client, self.now_s = cluster, cluster.client(tenant="fleet"), START_S
        self.client.subscribe("v > 0", clear_when="v < 0", id="alive", owner="ann")
        self.client.queue_put("q", **SILENT)

    def publish(self, after_s, events):
        self.now_s += after_s
        self.client.publish(events or [{}], at=self.now_s * 10**6)

    def told(self, after_s=0, **values):
        self.publish(after_s, [{"k": key, "v": v} for key, v in values.items()])
        return self.received()

    def received(self):
        return sorted("-" * (one.state == "cleared") + one.event["k"] for one in drain(self.client, "q"))

    def restart(self):
        self.cluster.advance(0.3)
        self.cluster.crash()
        self.cluster.start()


@pytest.fixture
def fleet(request):
    is_injected = getattr(request, "param", True)
    with SimulatedCluster(has_tuner=False, workers=1, injected_clock=is_injected) as cluster:
        yield Fleet(cluster)


class Model:
    def __init__(self, silence_s, notify_cleared, cooldown_s=0, order_by=None, **_):
        self.silence_s, self.notifies, self.cooldown_s = silence_s, notify_cleared, cooldown_s
        self.ignores_late, self.heard, self.open, self.told_s, self.messages = order_by, {}, set(), {}, []

    def take(self, now_s, events):
        for key, (at_s, n) in list(self.heard.items()):
            if now_s >= max(at_s + self.silence_s, self.told_s.get(key, -math.inf) + self.cooldown_s):
                del self.heard[key]
                self.open.add(key)
                self.told_s[key] = now_s
                self.messages.append((n, False))
        for one in events:
            if (key := one["k"]) is not None and one["v"] and not (self.ignores_late and one["t"] < 0):
                self.messages += [(one["n"], True)] * (key in self.open and self.notifies)
                self.open.discard(key)
                self.heard.pop(key, None)
                if one["v"] > 0:
                    self.heard[key] = now_s, one["n"]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_messages_equal_a_model_across_batches_edits_and_crashes(fleet, seed):
    draw, cluster, numbers, models = random.Random(seed), fleet.cluster, itertools.count(), {}
    for at, own in enumerate(
        [{}, {"order_by": "t"}, {"cooldown_s": 350 * (seed == 0)}, {"notify_cleared": False}]
    ):
        put_whole(fleet.client, f"q{at}", **SILENT | own)
        models[f"q{at}"] = Model(**SILENT | own)
    put_whole(fleet.client, "q", key="k", hold_s=50, notify_cleared=True)
    fleet.publish(0, [{"k": key, "t": 0} for key in "abcd"])
    for step in range(50):
        cluster.patch.setattr(planning, "AT_ONCE_KEYS_MAX", draw.choice([-1, 99, 99]))
        cluster.patch.setattr(table, "CROWDED_SIZE_BYTES", draw.choice([1, 10**6]))
        cluster.patch.setattr(table, "CACHE_SIZE_BYTES", 10**6 * (step % 2))
        events = [
            {
                "k": draw.choice([*"abcd", None]),
                "v": draw.choice([1, 1, 0, -1]),
                "t": draw.choice([n, n, -1]),
                "n": n,
            }
            for n in itertools.islice(numbers, draw.choice([0, 1, 3, 12]))
        ]
        fleet.publish(draw.choice([0, 10, 50, 100]), events)
        for model in models.values():
            model.take(fleet.now_s, events)
        if seed and draw.random() < 0.2:  # an edit would end the cooldowns
            fleet.client.update("alive", f"v > 0 AND v != {step + 2}")
        if draw.random() < 0.06:
            fleet.restart()
            fleet.publish(0, [])
    for name, model in models.items():
        told = [(one.event["n"], one.state == "cleared") for one in drain(fleet.client, name)]
        assert sorted(told) == sorted(model.messages) != [], name
    assert {one.key for one in fleet.client.queue_active("q0")} == models["q0"].open


@pytest.mark.long
@pytest.mark.parametrize("fleet", [False], indirect=True)
@pytest.mark.parametrize("outage", ["stop", "crash", "freeze", "forward", "back", "disk", "workers"])
def test_only_dead_devices_are_reported_after_an_outage(fleet, outage):
    client, cluster = fleet.client, fleet.cluster
    client.queue_put("q", **SILENT | {"silence_s": 10})
    client.publish([{"k": key, "v": 1} for key in ("dead", "healthy")])
    cluster.advance(6)
    if outage in ("forward", "back"):
        cluster.clock.step_wall(30 if outage == "forward" else -30)
    elif outage in ("disk", "workers"):
        getattr(cluster, outage).is_paused = True
        client.publish_soon({"k": "other", "v": 1})
        cluster.advance(8)
        getattr(cluster, outage).is_paused = False
    elif outage == "freeze":
        cluster.clock.now_s += 30
    else:
        getattr(cluster, outage)()
        cluster.clock.now_s += 30
        cluster.start()
    cluster.advance(2.5)
    client.publish({"k": "healthy", "v": 1})
    assert fleet.received() == []
    cluster.advance(3.5)
    assert fleet.received() == ["dead"]


@pytest.mark.long
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("paused_s", [[20], [70, 500, 5]])
def test_a_pause_does_not_count(fleet, paused_s, restarts):
    assert fleet.told(a=1, b=1, retired=1) == []
    for _ in range(2):
        assert fleet.told(30) == []
        fleet.client.update("alive", enabled=False)
        assert not any(fleet.told(one, retired=-1, b=1) for one in paused_s)
        if restarts:
            fleet.restart()
            fleet.told(300)
        fleet.client.update("alive", enabled=True)
    assert fleet.told(39, b=1) == [] and fleet.told(1) == ["a"]
    assert [one.since for one in fleet.client.queue_active("q")] == [START_S * 10**6]
    assert fleet.told(1_000, a=1) == ["-a", "b"]
    fleet.restart()
    assert not fleet.cluster.parts.durable.silence._pauses


@pytest.mark.parametrize("lost", ["pause", "resumption"])
def test_a_crash_right_after_a_change_of_the_pause_loses_no_alarm(fleet, lost):
    fleet.told(a=1)
    for change in ("pause", "resumption"):
        with pytest.MonkeyPatch.context() as patch:
            if change == lost:
                patch.setattr(silence.Silence, "tick", lambda _: None)
            fleet.client.update("alive", enabled=change != "pause")
            fleet.restart()
        assert fleet.told() + fleet.told(60) == []
        fleet.cluster.advance(0.3)
    assert fleet.told(39) == [] and fleet.told(1) == ["a"]


def test_a_rule_that_had_expired_waits_again(fleet):
    fleet.told(a=1, b=1)
    fleet.client.update("alive", valid_until="2020-01-01")
    assert fleet.told(100, b=1) + fleet.told(99) == []
    fleet.client.update("alive", valid_until=None)
    assert fleet.told(1) + fleet.told(50, b=1) == [] and fleet.told(50) == ["a"]


def test_a_device_that_spoke_during_a_short_expiry_is_not_reported(fleet):
    fleet.told(a=1, b=1)
    fleet.client.update("alive", valid_until="2020-01-01")
    fleet.told(90, b=1)
    fleet.client.update("alive", valid_until=None)
    assert fleet.told(30, b=1) == [] and fleet.told(70) == ["a"]


def test_an_edit_notices_a_dead_device_and_releases_an_excluded_one(fleet):
    fleet.told(dead=1, excluded=1, upgraded=1)
    fleet.client.update("alive", "v > 1")
    assert fleet.told(50, excluded=1, upgraded=2) == [] and fleet.told(50) == ["dead"]
    assert fleet.told(dead=2) == ["-dead"]
    fleet.client.unsubscribe("alive")
    assert fleet.told(100) == [] and fleet.client.queue_get("q")["remembered"] == 0


def test_apply_warns_that_a_new_owner_forgets_the_watched_keys(fleet):
    for expr, owner, count in ("v > 1", "ann", 0), ("v > 2", "ann", 0), ("v > 2", "bob", 1):
        warnings = fleet.client.apply("s", [{"id": "r", "expr": expr, "owner": owner}]).warnings
        assert [one["code"] for one in warnings] == ["unwatched_keys"] * count
        fleet.told(a=3)


@pytest.mark.parametrize("selection", ["owners", "owner_prefix"])
def test_apply_warns_of_a_removed_rule_that_its_queue_no_longer_serves(fleet, selection):
    def applied(owner):
        queues = {"watching": {"key": "id", "silence_s": 900, selection: owner}}
        return fleet.client.apply("s", [{"id": owner, "expr": "v > 1"}], owner=owner, queues=queues)

    applied("ann")
    fleet.client.publish({"id": 1, "k": "a", "v": 2})
    warned = [(one["id"], one["message"].split()[2]) for one in applied("bob").warnings]
    assert sorted(warned) == [("ann", "q"), ("ann", "watching")]
    assert fleet.client.queue_get("watching")[selection] in ("bob", ["bob"])
    assert not applied("bob")


def test_a_key_with_many_rules_is_watched_again_right_after_its_report(fleet):
    fleet.cluster.patch.setattr(table, "CROWDED_SIZE_BYTES", 1)
    fleet.told(a=1)
    assert [fleet.told(100), fleet.told(a=1), fleet.told(100)] == [["a"], ["-a"], ["a"]]


def test_without_clear_when_no_other_event_ends_the_wait(fleet):
    fleet.client.update("alive", clear_when=None)
    assert fleet.told(a=1) + fleet.told(99, a=-1) == [] and fleet.told(1, a=-1) == ["a"]


def test_a_digest_has_the_keys_that_are_still_silent(fleet):
    put_whole(fleet.client, "q", key="k", silence_s=100, digest_s=50)
    assert fleet.told(a=1, b=1) + fleet.told(100) + fleet.told(1, b=1) == []
    fleet.client.update("alive", "v > 1")
    assert fleet.told(60) == ["a"]


def test_a_new_time_applies_at_once_and_a_new_meaning_forgets(fleet):
    assert fleet.told(a=1) + fleet.told(50, b=1) == []
    put_whole(fleet.client, "q", **SILENT | {"silence_s": 50})
    assert fleet.told() == ["a"]
    put_whole(fleet.client, "q", key="k", hold_s=10, notify_cleared=True)
    assert fleet.told(500, a=-1, c=1) == []
    put_whole(fleet.client, "q", **SILENT)
    assert fleet.told(500) == list(fleet.client.queue_active("q")) == []


def test_a_key_that_cannot_be_kept_is_reported_at_once(fleet):
    fleet.cluster.client().quota("fleet", pending_bytes=150)
    assert fleet.told(a=1) + fleet.told(b=1) == ["b"]
    assert [one.since for one in fleet.client.queue_active("q")] == [START_S * 10**6]


@pytest.mark.parametrize("cache_bytes", [0, 10**6])
def test_heartbeats_keep_their_rows_and_exact_counts(fleet, cache_bytes):
    fleet.cluster.patch.setattr(table, "CACHE_SIZE_BYTES", cache_bytes)
    assert fleet.told(a=1, b=1, c=1) + fleet.told(60, a=2, b=2) + fleet.told(30, a=3, c=-1) == []
    store = fleet.cluster.parts.durable.recorder.store
    assert (store.state.alerts.last_number, store.state.alerts.pair_count) == (3, 2)
    assert reading.check(store._own_connection(), store.state.alerts) == (0, None)
    assert [fleet.told(one) for one in (69, 1, 30)] == [[], ["b"], ["a"]]


def test_a_watched_key_keeps_its_room_above_the_quota(fleet):
    fleet.told(a=1, b=1)
    fleet.cluster.client().quota("fleet", pending_bytes=1)
    assert fleet.told(50, a=1) == [] and fleet.told(50) == ["b"]


def test_a_match_that_ends_a_silence_is_a_match_for_other_queues(fleet):
    assert fleet.told(a=1) + fleet.told(100) == ["a"]
    put_whole(fleet.client, "plain")
    put_whole(fleet.client, "keyed", key="k", notify_cleared=True)
    assert fleet.told(a=1) == ["-a"]
    fleet.cluster.client().scrub()
    fleet.restart()
    assert [one.state for name in ("plain", "keyed") for one in drain(fleet.client, name)] == [
        None,
        "matched",
    ]


def test_combinations_without_a_meaning_are_refused(fleet):
    for name, value in {
        "hold_s": 0,
        "event_time": True,
        "repeat": True,
        "notify_once": True,
        "key": None,
    }.items():
        with pytest.raises(CallerError, match=f"`silence_s`.* `{name}`"):
            put_whole(fleet.client, "q", **{"key": "k", "silence_s": 5, name: value})
    assert fleet.client.queue_get("q")["silence_s"] == 100
