"""Under default settings, a gap ends no alarm, and the last message about an alarm is true."""

import contextlib
import random

import msgspec
import numpy as np
import pytest

from pubsub_cluster import attr, point
from pubsub_cluster.alerts import copying
from pubsub_cluster.alerts.keys import Spelling
from pubsub_cluster.coordinator.events.clear_when import ClearWhenService
from pubsub_cluster.coordinator.events.event_keys import BatchKeys
from pubsub_cluster.coordinator.queues.backlog.queues import Definition
from pubsub_cluster.coordinator.queues.deduplication import planning, table
from pubsub_cluster.coordinator.queues.recording.large_batches import buckets
from tests.docs.alert_site import DAY, HOUR, MINUTE, START_S
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain

ALARM = ["matched", "cleared"]
YARD = {"type": "Polygon", "coordinates": [[[13.3, 52.5], [13.5, 52.5], [13.4, 52.6]]]}
IN_YARD, PARKED = point(attr("lat"), attr("lon")).inside(YARD), {"lat": 52.55, "lon": 13.4}


class Site:
    def __init__(self, cluster):
        self.cluster, self.client, self.now = cluster, cluster.client(tenant="plant"), START_S
        self.send()

    def send(self, *events, after=0):
        self.now += after
        if not events:  # an empty batch is never a large batch
            self.cluster.patch.setattr(planning, "AT_ONCE_KEYS_MAX", 99)
        self.client.publish([{"k": 1} | one for one in events], at=self.now * 10**6)

    def states(self, queue="q"):
        return [one.state for one in drain(self.client, queue)]

    def restart(self):
        self.cluster.stop()
        self.cluster.start()
        self.send()

    def vary(self, draw):
        """Take the paths of large batches, crowded keys and copied decisions at random."""
        self.cluster.patch.setattr(planning, "AT_ONCE_KEYS_MAX", draw.choice([-1, 99, 99]))
        self.cluster.patch.setattr(table, "CROWDED_SIZE_BYTES", draw.choice([1, 10**6]))
        self.cluster.patch.setattr(copying, "COPIED_MIN", draw.choice([1, 256]))
        self.cluster.patch.setattr(buckets, "STEP_MATCHES", draw.choice([16, 4_096]))


def _key_of(message):
    return message[0]["k"]


@pytest.fixture
def site():
    with SimulatedCluster(has_tuner=False, workers=1, injected_clock=True) as cluster:
        yield Site(cluster)


# A rule, a match, events that change nothing, and events that end the match.
GAPS = [
    ("t > 8", {"t": 9}, [{}, {"battery": 80}, {"t": None}, {"t": "N/A"}, {"t": True}], [{"t": 8}]),
    ("t BETWEEN 1 AND 5", {"t": 2}, [{}], [{"t": 0}, {"t": 6}, {"t": []}]),
    ("NUMBER(t) > 8", {"t": "9"}, [{}, {"t": "N/A"}], [{"t": "7"}]),
    ("(old - t) / old >= 0.2", {"old": 9, "t": 1}, [{"t": 9}, {"old": 9}], [{"old": 9, "t": 9}]),
    ("t > top", {"t": 9, "top": 8}, [{"t": 1}], [{"t": 1, "top": 8}]),
    (
        "at > `due`",
        {"at": "2025-01-02", "due": "2025-01-01"},
        [{"at": "", "due": "2025-01-01"}],
        [{"at": "2025-01-01", "due": "2025-01-01"}],
    ),
    ("name >= 'm'", {"name": "x"}, [{}, {"name": 1}], [{"name": "a"}]),
    (
        "at > '2025-01-01T10:00Z'",
        {"at": "2025-01-02"},
        [{}, {"at": "?"}, {"at": 1}],
        [{"at": "2025-01-01T11:00+02"}],
    ),
    (
        "ANY d (at > '2025-01-01T10:00Z')",
        {"d": {"at": "2025-01-02"}},
        [{"d": {"at": "?"}}],
        [{"d": {"at": "2025-01-01"}}],
    ),
    ("t > 8 AND h > 80", {"t": 9, "h": 90}, [{"t": 9}, {"h": 90}], [{"t": 4}, {"t": 9, "h": 1}]),
    ("t > 8 OR h > 80", {"t": 9}, [{}], [{"t": 4}, {"t": 4, "h": 1}]),
    ("s = 'a' AND (t > 8 OR h > 80)", {"s": "a", "t": 9}, [{"s": "a"}, {"t": 9}], [{"s": "a", "h": 1}]),
    ("state = 'smoke'", {"state": "smoke"}, [{"battery": 80}], [{"state": "clear"}]),
    ("s != 'ok'", {"s": "bad"}, [{}, {"s": None}], [{"s": "ok"}, {"s": []}]),
    ("t > 8 AND s NOT LIKE 'ok*'", {"t": 9, "s": "bad"}, [{}, {"t": 9}], [{"s": "ok"}, {"s": []}]),
    ("a CONTAINS WORDS 'x' OR b CONTAINS WORDS 'x'", {"a": "x"}, [{}], [{"a": "y"}, {"b": "y"}]),
    ("s = 'live' AND t < 9", {"s": "live", "t": 1}, [{"s": "live"}, {"t": 1}], [{"s": "sold"}, {"t": 9}]),
    ("t < 9 AND NOT gone = true", {"t": 1}, [{"gone": False}], [{"gone": True}]),
    (
        "ANY d (used > 90)",
        {"d": [{"used": 95}]},
        [{}, {"d": [{"x": 1}]}],
        [{"d": []}, {"d": [{"used": 1}]}, {"d": [{"used": 1}, {"used": None}]}],
    ),
    (
        IN_YARD,
        PARKED,
        [{}, {"lat": 52.55}, {"lat": 0, "lon": 0}, {"lat": 91, "lon": 181}],
        [{"lat": 1, "lon": 0}],
    ),
    ("t NOT BETWEEN 2 AND 8", {"t": 9}, [{}, {"t": None}], [{"t": 5}]),
    ("t > 8 AND t != 85", {"t": 9}, [{}], [{"t": 85}, {"t": "N/A"}]),
    (
        "t > 8 AND t NOT IN (85, 127) AND s = 'a'",
        {"t": 9, "s": "a"},
        [{"s": "a"}, {}],
        [{"t": 127, "s": "a"}],
    ),
    ("EXISTS t AND t > 8", {"t": 9}, [], [{}, {"t": 1}]),
    ("t IS NOT NULL AND t > 8", {"t": 9}, [], [{}, {"t": None}, {"t": 1}]),
    ("EXISTS NUMBER(t) AND NUMBER(t) > 8", {"t": "9"}, [], [{}, {"t": "N/A"}, {"t": "1"}]),
    ("t > 8 AND t != 85 AND h > 1", {"t": 9, "h": 2}, [{"h": 2}], [{"t": 85}]),
    ("ANY d (t > 8 AND t != 85)", {"d": [{"t": 9}]}, [{}, {"d": [{"x": 1}]}], [{"d": [{"t": 85}]}]),
    ({"dialect": "sql", "filter": "NOT (t <= 8)"}, {"t": 9}, [{}], [{"t": 8}]),
    ({"dialect": "sql", "filter": "NOT (t + 1 <= 8)"}, {"t": 9}, [{}], [{"t": 7}]),
    ("t / h > 2", {"t": 9, "h": 1}, [{"t": 9, "h": 0}], [{"t": 0, "h": 1}]),
    ("t / (h - 1) > 2", {"t": 9, "h": 2}, [{"t": 9, "h": 1}], [{"t": 9, "h": 0}]),
    ("t = 7", {"t": 7}, [{}, {"t": None}], [{"t": 8}, {"t": "N/A"}]),
    ("EXISTS NUMBER(t)", {"t": 7}, [], [{"t": "N/A"}]),
    ("NOT t > 8", {}, [], [{"t": 9}]),
]


def test_only_an_event_that_decides_a_rule_ends_its_alarm(site):
    site.client.queue_put("q", key="k", notify_cleared=True)
    for rule, match, gaps, ends in GAPS:
        site.client.subscribe(rule, id="it")
        for end in ends:
            site.send(match)
            for gap in gaps:
                site.send(gap)
            assert site.states() == ["matched"], rule
            site.send(*gaps, end)
            assert [one.event for one in drain(site.client, "q")] == [{"k": 1} | end], rule
        site.client.unsubscribe("it")


def test_a_battery_report_does_not_restart_the_wait_of_an_open_door(site):
    site.client.queue_put("q", key="k", hold_s=300, notify_cleared=True)
    site.client.subscribe("open = true")
    site.send({"open": True})
    site.send({"battery": 80}, after=MINUTE)
    site.send(after=HOUR)
    assert site.states() == ["matched"]


@pytest.mark.parametrize("is_crowded", [False, True])
def test_an_optional_value_keeps_no_alert_open(site, is_crowded):
    site.cluster.patch.setattr(table, "CROWDED_SIZE_BYTES", 1 if is_crowded else 10**6)
    site.client.queue_put("q", key="k", notify_cleared=True)
    site.client.subscribe("k = 1 AND (price < 100 OR sale_price < 100)")
    site.client.subscribe("ANY offers (price < 100)")
    for price in 90, None, 120, 80:
        site.send({"price": price, "offers": [{"price": price}, {"price": None}]})
    assert [(one.state, len(one.ids)) for one in drain(site.client, "q")] == [
        (one, 2) for one in (*ALARM, "matched")
    ]


def test_a_tick_without_a_price_is_one_test_for_all_alerts_of_a_crowded_key(site):
    run, counts = ClearWhenService.run, []
    site.cluster.patch.setattr(table, "CROWDED_SIZE_BYTES", 1)
    site.cluster.patch.setattr(
        ClearWhenService,
        "run",
        lambda self, tests, *rest: counts.append(len(tests.start)) or run(self, tests, *rest),
    )
    site.client.queue_put("q", key="k", notify_cleared=True)
    site.client.subscribe_many([{"expr": f"k = 1 AND price < {n}"} for n in range(10, 60)])
    for price in 5, None, 5:
        site.send({"price": price})
    assert (site.states(), counts) == (["matched"], [1])


def test_events_without_a_gap_need_no_worker(site):
    site.cluster.patch.delattr(ClearWhenService, "run")
    site.client.queue_put("q", key="k", notify_cleared=True)
    site.client.subscribe_many(
        [{"expr": f"s = 'a' AND on = true AND {one} > 8"} for one in ("t", "NUMBER(t)", "t * t / t / 1")]
    )
    for t in 9, 1:
        site.send({"s": "a", "on": True, "t": t})
    assert site.states() == ALARM


def test_explain_agrees_and_a_gap_in_a_pause_is_no_recovery(site):
    site.client.queue_put("q", key="k", notify_cleared=True)
    site.client.subscribe("t > 8", id="it")
    site.send({"t": 9})
    outcomes = [site.client.explain("it", {"k": "1"} | one).queues["q"].outcome for one in ({}, {"t": 1})]
    assert outcomes == ["no_match", "cleared"]
    site.client.update("it", enabled=False)
    site.send({"battery": 80})
    site.client.update("it", enabled=True)
    site.send({"t": 9})
    site.client.update("it", clear_when="TRUE")
    site.send({})
    assert site.states() == ALARM


def test_a_reading_does_not_retire_a_watched_device(site):
    site.client.queue_put("q", key="k", silence_s=60, notify_cleared=True)
    site.client.subscribe("t > 8")
    site.send({"t": 9}, {}, {"t": 1})
    site.send(after=HOUR)
    assert site.states() == ["matched"]


@pytest.mark.parametrize("is_crowded", [False, True])
def test_any_miss_takes_a_listing_out_of_a_digest_unless_there_is_a_clear_when(site, is_crowded):
    site.cluster.patch.setattr(table, "CROWDED_SIZE_BYTES", 1 if is_crowded else 10**6)
    site.client.queue_put("q", key="k", order_by="v", digest_s=HOUR)
    site.client.subscribe("price < 100", owner="plain")
    site.client.subscribe("price < 100", owner="explicit", clear_when="status = 'sold'")
    site.send(*[{"k": k, "v": 1, "price": 80} for k in (1, 2, 3, 4)])
    site.send({"k": 1}, {"k": 2, "v": 2, "deleted": True}, {"k": 3, "v": 2, "status": "sold"})
    site.send(after=DAY)
    mailed = sorted((one.owner, one.event["k"]) for one in drain(site.client, "q"))
    assert mailed == [("explicit", 1), ("explicit", 2), ("explicit", 4), ("plain", 4)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("rule", "recipe"),
    [("k = {k} AND NUMBER(v) > {n}", "EXISTS NUMBER(v)"), ("v < {n}", "v >= -INF")],
    ids=["prices", "sensors"],
)
def test_a_plain_rule_sends_what_one_with_clear_when_does(site, rule, recipe):
    draw, recipes = random.Random(rule), site.cluster.client(tenant="other")
    kinds = [{}, {"notify_cleared": True}, {"notify_cleared": True, "hold_s": 90}, {"cooldown_s": 200}]
    for client, clear_when in (site.client, None), (recipes, recipe):
        for at, settings in enumerate(kinds):
            client.queue_put(f"q{at}", key="k", **settings)
        for n in range(12):
            client.subscribe(rule.format(k=n % 2, n=n), id=f"r{n}", clear_when=clear_when)
    for step in range(40):
        site.vary(draw)
        values = [None, None, "N/A", "5", *range(12)] if step % 2 else [None, "N/A"]
        events = [{"k": draw.randrange(2), "v": draw.choice(values)} for _ in range(draw.choice([1, 2, 6]))]
        site.send(*events, after=MINUTE)
        recipes.publish(events, at=site.now * 10**6)
        if step == 20:
            site.restart()
    for name in (f"q{at}" for at in range(len(kinds))):
        plain, wanted = (
            [(one.event, one.ids, one.state) for one in drain(own, name)] for own in (site.client, recipes)
        )
        assert sorted(plain, key=_key_of) == sorted(wanted, key=_key_of) != []  # timers go by hashes


def test_only_an_explicit_lifetime_ends_an_open_alarm(site):
    site.client.queue_put("q", key="k")
    site.client.queue_put("q", notify_cleared=True)
    site.client.queue_put("brief", key="k", notify_cleared=True, key_ttl_s=30 * DAY)
    site.client.queue_put("rekeyed", key="k", notify_cleared=True)
    site.client.subscribe("open = true")
    site.send({"open": True})
    site.client.queue_put("rekeyed", key="other")
    site.restart()
    site.send(after=32 * DAY)
    site.cluster.advance(5)
    assert [site.client.queue_get(name)["remembered"] for name in ("q", "brief", "rekeyed")] == [1, 0, 0]
    assert len(list(site.client.queue_active("q"))) == 1
    site.send({"open": False})
    assert (site.states(), site.states("brief")) == (ALARM, ["matched"])


@pytest.mark.parametrize("path", ["small", "large_batch", "crowded"])
def test_a_key_keeps_its_newest_value_for_as_long_as_its_alarm(site, path):
    def send(v, *readings, after=0):
        site.cluster.patch.setattr(planning, "AT_ONCE_KEYS_MAX", -1 if path == "large_batch" else 99)
        site.send(*[{"k": k, "v": v, "t": t} for k, t in readings], after=after)

    site.cluster.patch.setattr(table, "CROWDED_SIZE_BYTES", 1 if path == "crowded" else 10**6)
    site.client.queue_put("q", key="k", order_by="v", notify_cleared=True)
    site.client.queue_put("brief", key="k", order_by="v", notify_cleared=True, order_ttl_s=DAY)
    site.client.subscribe("t > 8")
    send(5, ("opened", 9), ("steady", 9), ("gap", 9), ("cleared", 9), ("normal", 1))
    send(6, ("steady", 9), ("gap", None), ("cleared", 1))
    assert site.states() == site.states("brief") == ["matched"] * 4 + ["cleared"]
    site.restart()
    send(1, ("opened", 1), ("steady", 1), ("gap", 1), ("normal", 9), after=41 * DAY)
    assert (site.states(), site.states("brief")) == (["matched"], ["cleared"] * 3 + ["matched"])
    send(1, ("cleared", 9))
    assert site.states() == ["matched"]


@pytest.mark.parametrize(("days", "meant"), [(30, None), (31, 31 * DAY)])
def test_a_stored_lifetime_of_30_days_is_the_default(days, meant):
    stored = {"number": 1, "tenant": "t", "token": "", "settings": {"key": "k", "key_ttl_s": days * DAY}}
    assert msgspec.convert(stored, Definition).migrated().settings.key_ttl_s == meant


def test_a_door_that_opens_again_in_a_cooldown_is_reported_after_it(site):
    site.client.queue_put("q", key="k", notify_cleared=True, cooldown_s=600)
    site.client.subscribe("open = true")
    for is_open in True, False, True:
        site.send({"open": is_open}, after=MINUTE)
    assert site.states() == ALARM
    site.restart()
    site.send(after=HOUR)
    assert site.states() == ["matched"]


@pytest.mark.long
def test_an_upload_counts_as_if_it_were_sorted(site):
    draw, tidy = random.Random(7), site.cluster.client(tenant="other")
    timed = {"event_time": True, "hold_s": 120, "notify_cleared": True}
    kinds = {"q": {"notify_cleared": True}, "timed": timed, "news": {}, "digest": {"digest_s": 1}}
    for client in site.client, tidy:
        for name, settings in kinds.items():
            client.queue_put(name, key="k", order_by="time", **settings)
        for n in range(6):
            client.subscribe(f"v > {n}", id=f"r{n}", owner=f"o{n % 2}")
    site.client.queue_put("all", owners=["o0"])
    site.client.queue_put("arrival", key="k", notify_cleared=True)

    def told(client, name):
        found = [(one.owner, one.event["k"], one.event, one.ids, one.state) for one in drain(client, name)]
        return sorted(found, key=lambda one: one[:2])

    for _ in range(12):
        site.vary(draw)
        values = [None, *range(8)]
        events = [
            {"k": draw.randrange(3), "time": site.now + 60 * n, "v": draw.choice(values)} for n in range(30)
        ]
        site.send(*(shuffled := draw.sample(events, len(events))), after=HOUR)
        tidy.publish(events, at=site.now * 10**6)
        site.send(after=5)
        for name in kinds:
            assert told(site.client, name) == told(tidy, name), name
        assert [one.event for one in drain(site.client, "all")] == [one for one in shuffled if one["v"]]
        arrived = drain(site.client, "arrival")
        assert all(one.event == shuffled[one.event_index] for one in arrived)
        assert not (np.diff([one.event_index for one in arrived]) < 0).any()
    assert site.client.queue_get("q")["late"] == 0


@pytest.mark.parametrize("key", [None, "k"])
def test_a_digest_mails_only_what_its_searches_still_find(site, key):
    site.client.queue_put("q", key=key, digest_s=HOUR)
    for name in "kept", "widened", "edited", "paused", "resumed", "expired", "removed":
        until = (site.now + MINUTE) * 10**6 if name == "expired" else None
        site.client.subscribe("s = 'live'", id=name, owner=name, valid_until=until)
    site.send({"s": "live"})
    site.client.update("widened", "s IN ('live', 'new')")
    site.client.update("edited", "s = 'new'")
    site.client.update_many([{"id": name, "enabled": False} for name in ("paused", "resumed")])
    site.client.update("resumed", enabled=True)
    site.client.unsubscribe("removed")
    site.restart()
    site.send(after=DAY)
    assert sorted(one.owner for one in drain(site.client, "q")) == ["expired", "kept", "resumed", "widened"]


def test_what_a_pause_has_left_out_of_a_retried_digest_counts_as_not_told(site):
    site.client.queue_put("q", key="k", notify_once=True, digest_s=HOUR)
    site.client.subscribe("s = 'live'", id="it")
    site.send({"s": "live"})
    site.send(after=DAY)
    site.client.queue_nack("q", site.client.queue_receive("q"))
    site.client.update("it", enabled=False)
    assert not drain(site.client, "q")
    site.client.update("it", enabled=True)
    site.send({"s": "live"})
    site.send(after=DAY)
    assert len(drain(site.client, "q")) == 1


@contextlib.contextmanager
def as_in_0_8():
    """Store queues and their state with the hashes of that release."""
    hashes, following = BatchKeys.__call__, Definition.following
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(BatchKeys, "__call__", lambda own, key, _=None: hashes(own, key, Spelling.AS_WRITTEN))
        patch.setattr(
            Definition, "following", lambda *a: msgspec.structs.replace(following(*a), has_split_keys=True)
        )
        yield


@pytest.mark.parametrize("is_large_batch", [False, True])
def test_the_next_event_settles_what_was_stored_under_both_spellings(site, is_large_batch):
    kinds = {"q": {}, "held": {"hold_s": 600}, "silent": {"silence_s": 900}}
    with as_in_0_8():
        for name, settings in kinds.items():
            site.client.queue_put(name, key="k", owners=[name], notify_cleared=True, **settings)
            site.client.subscribe("alive = true" if name == "silent" else "t > 8", owner=name)
        site.client.queue_put("digest", key="k", owners=["q"], digest_s=HOUR)
        site.send(*[{"k": k, "t": 9, "alive": True} for k in (7, "7")], {"k": 8, "t": 9}, {"k": "8", "t": 9})
    assert site.states() == ["matched"] * 4
    site.restart()
    for _ in range(14):
        site.cluster.patch.setattr(planning, "AT_ONCE_KEYS_MAX", -1 if is_large_batch else 99)
        site.send({"k": 7, "t": 1, "alive": True}, {"k": 8, "t": 10}, after=5 * MINUTE)
    site.restart()
    assert (site.states(), site.states("silent")) == (["cleared"], [])
    assert len(list(site.client.queue_active("q"))) == site.client.queue_get("q")["remembered"] == 1
    site.send(after=DAY)
    for name in "held", "digest":
        assert [one.event for one in drain(site.client, name)] == [{"k": 8, "t": 10}], name


@pytest.mark.parametrize("later", [(12, 2), ("12", "2"), (12, "2")])
def test_a_stored_key_may_mix_numbers_and_digits(site, later):
    site.client.subscribe("t > 8")
    with as_in_0_8():
        site.client.queue_put("q", key=["k", "j"], order_by="v", notify_cleared=True)
        site.send({"k": "12", "j": 2, "v": 5, "t": 9})
    site.restart()
    for v in 4, 6:
        site.send({"k": later[0], "j": later[1], "v": v, "t": 1})
    assert [(one.event["v"], one.state) for one in drain(site.client, "q")] == [
        (5, "matched"),
        (6, "cleared"),
    ]


@pytest.mark.parametrize("key", ["k", ["k", "j"]])
@pytest.mark.parametrize(("first", "later"), [(7, "7"), ("7", 7), ("7", "7")])
@pytest.mark.parametrize("is_old", [False, True])
def test_an_integer_and_its_text_are_one_key(site, key, first, later, is_old):
    site.client.subscribe("t > 8")
    with as_in_0_8() if is_old else contextlib.nullcontext():
        site.client.queue_put("q", key=key, order_by="v", notify_cleared=True)
        site.send({"k": first, "j": "a", "v": 5, "t": 9})
    site.restart()
    site.client.queue_put("q", include=["metadata"])
    for v, t in (1, 1), (6, 9), (7, 1), (8, 9):
        site.send({"k": later, "j": "a", "v": v, "t": t})
    assert [(one.event["v"], one.state) for one in drain(site.client, "q")] == [
        (5, "matched"),
        (7, "cleared"),
        (8, "matched"),
    ]
