"""Mail follows the subscription: its queue, pauses, removal and edits, and which keys are new to it."""

from datetime import UTC, datetime, timedelta

import pytest

from pubsub_cluster import CallerError, attr, search
from pubsub_cluster.coordinator.queues.deduplication import planning
from pubsub_cluster.coordinator.queues.deduplication.sweep import Sweep
from pubsub_cluster.coordinator.queues.recording.large_batches import buckets
from pubsub_cluster.coordinator.queues.routing import intake
from tests.simulation.cluster import SimulatedCluster
from tests.simulation.lost_host import backup_path
from tests.support.recovery import recover

HOUR, DAY = 3_600, 86_400


class Site:
    def __init__(self, cluster):
        self.cluster, self.client, self.now = cluster, cluster.client(), datetime(2040, 1, 2, tzinfo=UTC)
        self.wait(0)

    def wait(self, seconds):
        self.now += timedelta(seconds=seconds)
        self.client.publish([], at=self.now)

    def received(self, name):
        found = []
        while items := self.client.queue_receive(name):
            self.client.queue_ack(name, items)
            found += items
        return found

    def mailed(self, name):
        return [(one.event["id"], *one.ids) for one in self.received(name)]

    def states(self, name):
        return [one.state for one in self.received(name)]

    def restart(self):
        self.cluster.advance(1)
        self.cluster.crash()
        self.cluster.start()
        self.client = self.cluster.client()
        self.wait(0)


@pytest.fixture
def site():
    with SimulatedCluster(has_tuner=False, injected_clock=True) as cluster:
        yield Site(cluster)


@pytest.fixture
def client(site):
    return site.client


@pytest.fixture(params=["small", "large"])
def _any_batch(request, site):
    if request.param == "large":
        site.cluster.patch.setattr(planning, "AT_ONCE_ALERTS_MAX", 0)
        site.cluster.patch.setattr(intake, "AT_ONCE_MATCHES_MAX", 0)
        site.cluster.patch.setattr(buckets, "STEP_MATCHES", 2)


@pytest.mark.usefixtures("_any_batch")
@pytest.mark.parametrize("settings", [{}, {"key": "id"}])
def test_a_queue_takes_the_subscriptions_that_name_it_or_none(site, client, settings):
    client.queue_put("push", **settings)
    client.queue_put("mail", owners=["ann"])
    for name, queue in {"p": "push", "m": "mail", "both": ["push", "mail"], "any": None}.items():
        client.subscribe("n > 0", id=name, owner="ann", queue=queue)
    for key in 1, 2:
        site.client.publish({"id": key, "n": 1})
        assert site.mailed("push") == [(key, "p", "both", "any")]
        assert site.mailed("mail") == [(key, "m", "both", "any")]
        site.restart()


def test_a_subscription_never_names_a_queue_that_would_not_take_it(client):
    client.queue_put("mail", owners=["ann", "bob"])
    for owner, queue in ("ann", "mial"), ("eva", "mail"):
        with pytest.raises(CallerError, match="no queue with this name accepts"):
            client.subscribe("n > 0", owner=owner, queue=queue)
        with pytest.raises(CallerError, match="no queue with this name accepts"):
            client.apply("set", [{"id": "s", "expr": "n > 0", "owner": owner, "queue": queue}])
    client.subscribe("n > 0", id="s", owner="ann", queue="mail")
    for settings in {"owners": ["bob"]}, {"owner_prefix": "b"}:
        with pytest.raises(CallerError, match="would lose it"):
            client.queue_put("mail", **settings)
    with pytest.raises(CallerError, match="would lose it"):
        client.queue_delete("mail")
    client.queue_put("mail", owners=["ann"])
    client.update("s", queue=None)
    assert client.queue_delete("mail")


def test_another_tenants_subscriptions_do_not_hold_a_queue(site, client):
    other = site.cluster.client(tenant="acme")
    other.queue_put("mail")
    with pytest.raises(CallerError):
        client.subscribe("n > 0", queue="mail")
    client.queue_put("mail")
    other.subscribe("n > 0", queue="mail")
    assert client.queue_delete("mail")


def test_a_change_of_owners_is_a_move(site, client):
    client.queue_put("weekly", owners=["ann", "bob"], key="id", notify_once=True, digest_at="Mon 08:00")
    client.queue_put("daily", owners=["eva"], key="id", notify_once=True, digest_at="08:00")
    client.subscribe("price < 100", id="s", owner="ann")
    client.publish({"id": 1, "price": 50})
    site.wait(DAY)
    assert site.mailed("weekly") == [(1, "s")]
    client.publish({"id": 2, "price": 60})
    client.queue_put("daily", owners=["eva", "ann"])
    client.queue_put("weekly", owners=["bob"])
    client.publish([{"id": key, "price": 40} for key in (1, 2, 3)])
    site.wait(8 * DAY)
    assert [one.event for one in site.received("weekly")] == [{"id": 2, "price": 40}]
    assert site.mailed("daily") == [(3, "s")]


def test_a_silent_device_is_reported_and_cleared_where_it_was_last_heard(site, client):
    for name in "qr":
        client.queue_put(name, key="id", silence_s=100, notify_cleared=True)
    client.subscribe("n > 0", id="s", queue="q")
    client.publish([{"id": 1, "n": 1}, {"id": 2, "n": 1}])
    client.update("s", queue="r")
    client.publish([{"id": 1, "n": 0}, {"id": 2, "n": 1}])
    site.wait(200)
    assert (site.mailed("q"), site.mailed("r")) == ([(1, "s")], [(2, "s")])
    client.publish({"id": 1, "n": 1})
    assert (site.states("q"), site.states("r")) == (["cleared"], [])


def test_a_queue_remembers_whom_it_has_told_after_a_move(site, client):
    for name in "qr":
        client.queue_put(name, key="id", notify_new=True, digest_s=100)
    for name, limit in ("a", 10), ("b", 5):
        client.subscribe(f"price < {limit}", id=name, owner="ann", queue="q")
    client.publish(event := {"id": 1, "price": 5})
    client.update("a", queue="r")
    assert client.explain("a", event).queues["q"].waits_for == "delivery"
    site.wait(200)
    assert site.mailed("q") == [(1, "a")]
    assert client.explain("a", event).queues["r"].outcome == "already_reported"
    for price in 5, 4:
        client.publish({"id": 1, "price": price})
    site.wait(200)
    assert site.mailed("q") == site.mailed("r") == []


@pytest.mark.parametrize("renamed", ["q", "r"])
def test_a_move_inherits_after_a_queue_has_changed_its_key(site, client, renamed):
    for name in "qr":
        for key in ["other", "id"] if name == renamed else ["id"]:
            client.queue_put(name, key=key, notify_once=True)
    for name in "qr":
        client.subscribe("n > 0", id="s", queue=name, replace=True)
        client.publish({"id": 1, "n": 1})
        assert site.mailed(name) == [(1, "s")] * (name == "q")


def test_matches_that_reach_nobody_are_an_incident(site, client):
    client.queue_put("daily", owner_prefix="daily/", key="id")
    client.subscribe("n > 0", owner="ann")
    client.publish({"id": 1, "n": 1})
    client.publish([{"id": 1, "n": 1}] * 3, answer="none")
    site.cluster.advance(3)
    assert client.status()["incidents"] == {"matches_unrouted": 3}


def test_a_timer_waits_through_a_pause_and_a_restart(site, client):
    client.queue_put("q", key="id", hold_s=300, notify_cleared=True)
    client.subscribe("open = true", id="s")
    client.publish([{"id": 1, "open": True}, {"id": 2, "open": True}])
    client.update("s", enabled=False)
    site.wait(DAY)
    client.publish([{"id": 1, "open": True}, {"id": 2, "open": False}])
    site.restart()
    assert not site.received("q")
    site.client.update("s", enabled=True)
    site.cluster.advance(1)
    assert site.mailed("q") == [(1, "s")]


@pytest.mark.parametrize("crashes_first", [False, True])
def test_a_removal_clears_its_open_alarms(site, client, crashes_first):
    client.queue_put("q", key=["site", "id"], notify_cleared=True, include=["metadata", "expr"])
    for name in "gone", "kept":
        client.subscribe("open = true", id=name, owner="ann")
    client.publish({"site": "a", "id": 1, "open": True})
    assert site.states("q") == ["matched"]
    with pytest.MonkeyPatch.context() as patch:
        if crashes_first:
            patch.setattr(Sweep, "tick", lambda *_: None)
        client.unsubscribe("gone")
        site.cluster.advance(1)
        site.cluster.crash()
    site.cluster.start()
    site.cluster.advance(1)
    [cleared] = site.received("q")
    assert (cleared.state, cleared.owner, list(cleared.ids)) == ("cleared", "ann", ["gone"])
    assert cleared.event == {"site": "a", "id": 1}
    assert [one.id for one in site.client.queue_active("q")] == ["kept"]


def test_an_erasure_sends_nothing(site, client):
    client.queue_put("q", key="id", notify_cleared=True)
    client.subscribe("open = true", owner="ann")
    client.publish({"id": 1, "open": True})
    assert site.states("q") == ["matched"]
    assert client.erase_owner("ann")["notifications"] == 0
    site.cluster.advance(1)
    assert (site.states("q"), client.queue_get("q")["remembered"]) == ([], 0)


def test_a_removal_clears_the_first_alarm_of_a_batch_that_it_has_overtaken():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        client, other = cluster.client(), cluster.client(tenant="other")
        for one in client, other:
            one.queue_put("q", key="id", notify_cleared=True)
            one.subscribe("open = true", id="s")
        other.publish({"id": 1, "open": True})
        cluster.workers.is_paused = True
        pending = client.publish_soon({"id": 1, "open": True})
        client.unsubscribe("s")
        cluster.advance(1)
        cluster.workers.is_paused = False
        cluster.children[0].wake()
        pending.result()
        cluster.advance(1)
        assert [one.state for one in client.queue_waiting("q")] == ["matched", "cleared"]


def test_a_sweep_leaves_a_later_removal_until_its_batches_are_decided():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster, cluster.client() as client:
        client.queue_put("q", key="id", notify_cleared=True)
        client.subscribe("open = true", id="s")
        client.publish({"id": 1, "open": True})
        cluster.advance(1)
        durable, may_go_on = cluster.parts.durable, []
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(durable, "accepted_are_answered", lambda _: lambda: bool(may_go_on))
            client.unsubscribe(client.subscribe("n > 0").id)
            cluster.advance(1)
        cluster.workers.is_paused = True
        pending = client.publish_soon({"id": 1, "open": True})
        client.unsubscribe("s")
        may_go_on.append(True)
        cluster.advance(1)
        cluster.workers.is_paused = False
        cluster.children[0].wake()
        pending.result()
        cluster.advance(1)
        assert [one.state for one in client.queue_waiting("q")] == ["matched", "cleared"]


def test_no_clearing_reaches_an_owner_who_left_a_full_queue():
    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        client.queue_put("q", key="id", notify_cleared=True, backlog_max=2)
        client.subscribe_many([{"expr": "open = true", "owner": owner} for owner in ("ann", "bob")])
        client.publish({"id": 1, "open": True})
        client.unsubscribe_owner("ann", discard=True)
        cluster.advance(5)
        assert [(one.owner, one.state) for one in client.queue_waiting("q")] == [("bob", "matched")]


def test_no_clearing_reaches_an_owner_after_their_notifications_were_discarded():
    with SimulatedCluster(has_tuner=False) as cluster, cluster.client() as client:
        client.queue_put("q", key="id", notify_cleared=True)
        client.subscribe("open = true", owner="ann")
        client.publish({"id": 1, "open": True})
        client.unsubscribe_owner("ann", discard=True)
        cluster.advance(1)
        assert client.queue_waiting("q") == []


def test_what_a_pause_leaves_out_counts_as_not_told(site, client):
    client.queue_put("q", key="id", notify_once=True)
    client.subscribe("n > 0", id="s")
    client.publish({"id": 1, "n": 1})
    for is_on in False, True:
        client.update("s", enabled=is_on)
        client.publish({"id": 1, "n": 1})
        assert site.mailed("q") == [(1, "s")] * is_on


def test_what_an_edit_leaves_out_does_not_undo_a_later_report(site, client):
    client.queue_put("q", key="id", cooldown_s=HOUR)
    for limit in 100, 90:
        client.subscribe(f"price < {limit}", id="s", replace=True)
        client.publish({"id": 1, "price": limit - 1})
    assert [one.event["price"] for one in site.received("q")] == [89]
    client.publish({"id": 1, "price": 88})
    assert not site.received("q")


def test_only_another_meaning_is_an_edit(site, client):
    client.queue_put("q", key="id")
    same = ["n > 105 AND k = 1", "k=1 AND n>105.0", (attr("n") > 105) & (attr("k") == 1)]
    counts = []
    for rule in [*same, "n > 150 AND k = 1"]:
        site.client.subscribe(rule, id="s", replace=True)
        site.restart()
        site.client.publish({"id": 1, "n": 200, "k": 1})
        counts.append(len(site.received("q")))
    assert counts == [1, 0, 0, 1]


def test_other_capitals_in_a_search_are_no_edit(site, client):
    client.queue_put("q", key="id")
    for words in "road велосипед", "Road Велосипед":
        client.subscribe(search(words, fields=["title"]), id="s", replace=True)
        client.publish({"id": 1, "title": "Road велосипед"})
    assert site.mailed("q") == [(1, "s")]


@pytest.mark.usefixtures("_any_batch")
def test_an_owner_hears_of_a_new_key_once(site, client):
    client.queue_put("q", key="id", notify_new=True)
    client.publish({"id": 0, "n": 1})  # the stock
    for n in range(1, 9):
        client.subscribe(f"n = {n}", id=f"s{n}", owner="ann", queue="q")
    client.publish([{"id": key, "n": n} for n in (1, 2) for key in (0, 1)])
    assert site.mailed("q") == [(1, "s1")]
    assert client.explain("s3", {"id": 1, "n": 3}).queues["q"].outcome == "not_new"
    site.restart()
    site.client.publish([{"id": key, "n": list(range(9))} for key in (0, 1)])
    assert not site.mailed("q")


LEAVING_OUT = {
    "removed": lambda client: client.unsubscribe("wide"),
    "paused": lambda client: client.update("wide", enabled=False),
    "edited": lambda client: client.update("wide", "price > 500"),
}


def two_searches(client, **settings):
    client.queue_put("q", key="id", notify_new=True, **settings)
    for name, owner, limit in ("wide", "ann", 100), ("narrow", "ann", 10), ("other", "bob", 1):
        client.subscribe(f"price < {limit}", id=name, owner=owner)


@pytest.mark.usefixtures("_any_batch")
@pytest.mark.parametrize("how", LEAVING_OUT)
@pytest.mark.parametrize("is_one_batch", [True, False])
def test_a_second_search_tells_of_a_key_whose_mail_is_left_out(site, client, how, is_one_batch):
    two_searches(client)
    events = [{"id": 1, "price": price} for price in (50, 6, 5)]
    for batch in [events] if is_one_batch else events:
        client.publish(batch)
    site.restart()
    LEAVING_OUT[how](site.client)
    assert not site.client.queue_receive("q")
    site.wait(1)
    assert [(one.ids, one.event["price"]) for one in site.received("q")] == [(("narrow",), 5)]
    site.client.publish({"id": 1, "price": 4})
    assert not site.mailed("q")


@pytest.mark.parametrize("how", LEAVING_OUT)
def test_a_second_search_tells_of_a_key_whose_failed_digest_is_left_out(site, client, how):
    two_searches(client, digest_s=60)
    client.publish({"id": 1, "price": 50})
    site.wait(61)
    items = client.queue_receive("q")
    client.publish({"id": 1, "price": 5})
    client.queue_nack("q", items, delay_s=0)
    LEAVING_OUT[how](client)
    assert not client.queue_receive("q")
    for _ in range(2):
        site.wait(61)
    assert site.mailed("q") == [(1, "narrow")]


@pytest.mark.parametrize("later", [{"price": 5}, {"price": 50}])
@pytest.mark.parametrize("is_delivered", [True, False])
def test_a_second_search_is_silent_if_the_mail_arrived_or_it_no_longer_matches(
    site, client, later, is_delivered
):
    two_searches(client)
    for event in {"price": 50}, {"price": 5}, later:
        client.publish({"id": 1} | event)
    mailed = site.mailed("q") if is_delivered else []
    client.unsubscribe("wide")
    mailed += site.mailed("q")
    site.wait(1)
    expected = [(1, "wide")] if is_delivered else [(1, "narrow")] * (later["price"] < 10)
    assert mailed + site.mailed("q") == expected


def test_a_second_search_is_silent_while_a_third_keeps_the_mail(site, client):
    two_searches(client)
    client.subscribe("price < 90", id="third", owner="ann")
    client.publish([{"id": 1, "price": 50}, {"id": 1, "price": 5}])
    client.unsubscribe("wide")
    assert site.mailed("q") == [(1, "third")]
    site.wait(1)
    assert not site.mailed("q")


def test_the_event_of_a_second_search_is_dropped_once_the_queue_is_empty(site, client):
    two_searches(client)
    client.publish([{"id": 1, "price": 50}, {"id": 1, "price": 5}])
    for is_kept in True, False:
        site.wait(3_600)
        site.cluster.advance(5)
        assert bool(client.queue_get("q")["pending_bytes"]) == is_kept
        site.received("q")


def test_keys_from_before_notify_new_are_new_to_nobody(site, client):
    client.queue_put("q", key="id", order_by="t", notify_once=True)
    client.subscribe("n > 0", id="s")
    client.publish({"id": 1, "t": 1, "n": 0})
    client.queue_put("q", notify_new=True)
    client.publish([{"id": key, "t": 2, "n": 1} for key in (1, 2)])
    assert site.mailed("q") == [(2, "s")]


@pytest.mark.usefixtures("_any_batch")
def test_each_change_in_one_batch_is_told(site, client):
    client.queue_put("q", key="id", order_by="t", notify_once=True, watch="price")
    client.subscribe("price < 50 AND sold = false")
    prices = [(40, False), (40, False), (30, True), (30, False), (None, False), (30, False), (20, False)]
    events = [{"id": 1, "t": t, "price": price, "sold": sold} for t, (price, sold) in enumerate(prices)]
    client.publish(events[::-1])
    client.publish(events)
    assert [one.event["t"] for one in site.received("q")] == [0, 3, 6]


def test_once_is_bounded_by_space_and_not_by_time():
    with SimulatedCluster(has_tuner=False, injected_clock=True, remembered_max=1_000) as cluster:
        client = (site := Site(cluster)).client
        client.queue_put("q", key="id", notify_once=True)
        client.subscribe("n > 0", id="s")
        for keys, count in ([0], 1), ([0], 0), (range(1, 760), 759), ([0], 1):
            client.publish([{"id": key, "n": 1} for key in keys])
            assert len(site.received("q")) == count
            site.wait(90 * DAY)
            cluster.advance(5)


def test_three_rising_late_events_over_an_hour_are_a_new_clock(site, client):
    client.queue_put("q", key="id", order_by="t", notify_cleared=True)
    client.subscribe("celsius > 8")
    client.publish({"id": 1, "t": 1_000, "celsius": 4})
    for _ in range(2):  # a resent day rises too, but at once
        client.publish([{"id": 1, "t": t, "celsius": 20} for t in range(500, 600)])
        site.wait(2 * HOUR)
    for t, celsius, states in (1, 20, []), (2, 20, []), (3, 20, ["matched"]), (4, 4, ["cleared"]):
        client.publish({"id": 1, "t": t, "celsius": celsius})
        assert site.states("q") == states
        site.wait(HOUR)


def test_a_repeated_heartbeat_is_no_sign_of_life(site, client):
    client.queue_put("q", key="id", order_by="t", silence_s=900, notify_cleared=True)
    client.subscribe("EXISTS id")
    for _ in range(12):
        client.publish({"id": 7, "t": 1})
        site.wait(300)
    assert site.states("q") == ["matched"]


def test_explain_tells_delivered_mail_from_waiting_mail(site, client):
    client.queue_put("q", key="id", notify_once=True)
    client.subscribe("n > 0", id="s")
    client.publish(event := {"id": 1, "n": 1})
    client.queue_nack("q", client.queue_receive("q"), delay_s=60, error="451 greylisted")
    site.restart()
    said = site.client.explain("s", event).queues["q"]
    assert (said.outcome, said.waits_for) == ("waiting", "delivery")
    assert "attempts so far: 1; last error: '451 greylisted'" in said.text
    assert [one.error for one in site.client.queue_waiting("q")] == ["451 greylisted"]
    site.cluster.advance(61)
    assert site.received("q")
    site.wait(DAY)
    site.client.publish(event)
    said = site.client.explain("s", event).queues["q"]
    assert said.text == "already reported, as found at Mon 2040-01-02 00:00:00 UTC"
    site.client.update("s", enabled=False)
    assert site.client.explain("s", event).queues["q"].outcome == "paused"


def test_a_digest_keeps_its_time_after_all_entries_were_withdrawn(site, client):
    client.queue_put("q", key="id", digest_at="08:00")
    client.subscribe("n > 0", id="s")
    for n in 1, 2, 0:
        client.publish({"id": 1, "n": n})
        assert not site.received("q")
    site.wait(9 * HOUR)
    client.publish({"id": 2, "n": 1})
    assert not site.received("q")
    site.wait(DAY)
    assert site.mailed("q") == [(2, "s")]


@pytest.mark.parametrize("watch", [None, "price"])
def test_keys_are_as_new_after_a_recovery_as_they_were_before(site, watch):
    def publish(*keys):
        site.client.publish([{"id": key, "price": 5} for key in keys])

    site.client.queue_put("mail", key="id", notify_new=True, watch=watch)
    site.client.publish([{"id": "old", "price": price} for price in (9, 5)])
    for name, key in ("first", "between"), ("second", "late"):
        site.client.subscribe("price < 6", id=name, owner=name, enabled=False)
        with backup_path(site.cluster) as path:
            site.client.backup(path, full=True)
            recover(site.cluster, path)
        site.client = site.cluster.client()
        site.wait(1)
        site.client.update(name, enabled=True)
        publish(key)
    publish("old", "between")
    assert sorted(site.mailed("mail")) == [("between", "first"), ("late", "first"), ("late", "second")]


@pytest.mark.parametrize("is_one_batch", [True, False])
def test_a_change_at_an_event_with_a_gap_spares_the_next_match_no_hold(site, client, is_one_batch):
    client.queue_put("q", key="id", hold_s=60, watch="price")
    client.subscribe("kind = 'a'")
    client.publish({"id": 1, "kind": "a", "price": 5})
    site.wait(61)
    assert len(site.received("q")) == 1
    events = [{"id": 1, "price": 6}, {"id": 1, "kind": "a", "price": 6}]
    for batch in [events] if is_one_batch else events:
        client.publish(batch)
    assert site.received("q") == []
    site.wait(61)
    assert len(site.received("q")) == 1
