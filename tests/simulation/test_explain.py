"""`explain` predicts what `publish` then does, and changes nothing."""

import copy
import random
import time
from collections import Counter
from typing import get_args

import pytest

from pubsub_cluster import BusyError, CallerError
from pubsub_cluster.base.tenants import DEFAULT_TENANT
from pubsub_cluster.protocol.replies import QueueOutcomeName, WaitsFor
from tests.simulation.cluster import SimulatedCluster

SEEDS, STEPS = range(8), 110
OWNERS = {"a": "ann", "b": "bob", "c": "cy"}
KINDS = [
    {},
    {"cooldown_s": 70},
    {"key": "id"},
    {"key": "id", "cooldown_s": 70},
    {"key": "id", "cooldown_s": 70, "repeat": True},
    {"key": "id", "notify_once": True},
    {"key": "id", "notify_new": True},
    {"key": "id", "watch": "n"},
    {"key": "id", "notify_cleared": True},
    {"key": "id", "hold_s": 25},
    {"key": "id", "hold_s": 0, "cooldown_s": 70, "notify_cleared": True},
    {"key": "id", "silence_s": 45},
    {"key": "id", "silence_s": 45, "notify_cleared": True},
    {"key": "id", "order_by": "t", "event_time": True, "hold_s": 25, "cooldown_s": 70},
    {"key": "id", "digest_s": 30, "attempts_max": 1},
]
EXTRAS = [{}, {}, {"digest_s": 30}, {"order_by": "t"}, {"key_ttl_s": 100}, {"owners": ["ann"]}]


class Run:
    """One queue of each kind, and a random history. Each event is explained, published and looked for."""

    def __init__(self, cluster, seed):
        self.cluster, self.client, self.random = cluster, cluster.client(), random.Random(seed)
        self.queues, self.seen = {}, Counter()
        for number, kind in enumerate(KINDS):
            name, settings = f"q{number}", self.random.choice(EXTRAS) | kind
            try:
                self.client.queue_put(name, **settings)
            except CallerError:  # these do not go together
                self.client.queue_put(name, **(settings := kind))
            self.queues[name] = settings
        self.client.subscribe("n > 5", id="a", owner="ann")
        self.client.subscribe("n > 5", id="b", owner="bob", clear_when="n < 3")
        self.client.subscribe("n > previous.n", id="c", owner="cy")

    def step(self, serial):
        choose, client = self.random.choice, self.client
        action = self.random.random()
        if action < 0.2:
            self.cluster.advance(choose([3, 11, 37]), idle_turns=100)
        elif action < 0.25:
            client.update(choose("ab"), enabled=self.random.random() < 0.7)
        elif action < 0.28:
            client.update(choose("ab"), f"n > {choose([4, 5, 6])}")
        elif action < 0.29:
            choose([self.cluster.stop, self.cluster.crash])()
            self.cluster.start()
        elif action < 0.42:
            for name in self.queues:
                if items := client.queue_receive(name, lease_s=20):
                    choose([client.queue_ack, client.queue_nack, lambda *_: None])(name, items)
        else:
            event = {"serial": serial, "n": choose([1, 4, 9, 9, 9]), "id": choose([1, 1, 1, 2, 2, None])}
            self.check(event | {"t": int(time.time()) - choose([0, 0, 0, 0, 60])})

    def state(self):
        durable = self.cluster.parts.durable
        alerts = durable.alert_state
        orders = [one for own in alerts.policies.orders.values() for one in own.values()]
        return copy.deepcopy([
            alerts.figures, alerts.recent, alerts.table.counts, alerts.table._cache,
            alerts.newest._journal, durable.silence._unheard_us, [one.next for one in durable.outbox.queues],
            [(one.forms, one.overlaps._late_counts) for one in orders],
        ])  # fmt: skip

    def waiting(self, name):
        return {one.sequence: one for one in self.client.queue_waiting(name, max=1_000)}

    def leased(self, name):
        durable = self.cluster.parts.durable
        leases = durable.consumers.of(durable.outbox.queues.named(DEFAULT_TENANT, name)).leases
        return {sequence for one in leases._leases.values() for sequence in one.owners}

    def check(self, event):
        client = self.client
        self.cluster.advance(0.5)  # for timers that are due
        before = {name: (self.waiting(name), client.queue_get(name)) for name in self.queues}
        leased = {name: self.leased(name) for name in self.queues}
        state, began_s = self.state(), time.time()
        predicted = {id: client.explain(id, event).queues for id in OWNERS}
        assert self.state() == state
        matched = client.publish(event, ids=True).ids_of(0)
        for name, settings in self.queues.items():
            (earlier, figures), now, after = before[name], self.waiting(name), client.queue_get(name)
            for id, owner in OWNERS.items():
                said, context = predicted[id][name], (name, settings, id, event)
                if said.waits_for != "digest" and began_s <= (said.until or 0) / 1e6 <= time.time():
                    continue  # the wait has ended between the two calls
                self.seen.update([said.outcome, said.waits_for])
                states = [
                    one.state or "matched"
                    for one in now.values()
                    if one.event["serial"] == event["serial"] and id in one.ids
                ]
                is_sent = said.outcome == "new" or (said.outcome, said.waits_for) == ("waiting", "digest")
                assert states == (["cleared"] if said.outcome == "cleared" else ["matched"] * is_sent), (
                    context
                )
                assert (said.outcome == "not_taken") == (owner not in settings.get("owners", [owner]))
                if said.outcome == "not_taken":
                    continue
                if said.outcome != "late" or "silence_s" not in settings:  # that ignores equal times too
                    assert (said.outcome == "late") == (after["late"] > figures["late"]), context
                if said.outcome not in ("late", "cleared"):
                    assert (said.outcome in ("no_match", "withdrawn", "paused")) == (id not in matched), (
                        context
                    )
                if said.waits_for == "digest" and said.outcome == "waiting" and event["id"] is not None:
                    waits = any(id in one.ids and one.event["id"] == event["id"] for one in earlier.values())
                    assert said.is_waiting == (waits and "key" in settings), context
                if "dead_letter" in said.held_up_by:
                    assert any(id in one.ids for one in client.queue_dead_letters(name)), context
                gone = earlier.keys() - now.keys() - leased[name]  # a consumer keeps what it has leased
                is_gone = any(earlier[at].owner == owner for at in gone)
                assert not is_gone or said.outcome in ("withdrawn", "waiting"), context
                if said.outcome == "dead_letter":
                    dead = client.queue_dead_letters(name)
                    assert any(id in one.ids and one.event["id"] == event["id"] for one in dead), context
                if said.outcome in ("already_reported", "cooldown"):
                    assert after["suppressed"] > figures["suppressed"], context


@pytest.mark.long
def test_explain_predicts_what_publish_does_and_changes_nothing():
    seen = Counter()
    for seed in SEEDS:
        with SimulatedCluster(seed=seed, has_tuner=False) as cluster:
            run = Run(cluster, seed)
            for serial in range(STEPS):
                run.step(serial)
            seen += run.seen
    assert set(seen) == {*get_args(QueueOutcomeName), *get_args(WaitsFor), None}


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False) as started:
        yield started


@pytest.fixture
def client(cluster):
    connected = cluster.client()
    connected.subscribe("n > 5", id="a", owner="ann")
    return connected


@pytest.mark.parametrize(
    ("settings", "waits_for"),
    [
        ({"digest_s": 600}, "digest"),
        ({"digest_s": 600, "key": "id"}, "digest"),
        ({"digest_at": "08:00", "time_zone": "Asia/Tokyo", "key": "id"}, "digest"),
        ({"hold_s": 600, "key": "id"}, "hold"),
        ({"silence_s": 60, "key": "id"}, "silence"),
    ],
)
@pytest.mark.parametrize("earlier_count", [0, 2])
def test_a_wait_ends_at_the_predicted_time(cluster, client, settings, waits_for, earlier_count):
    client.queue_put("q", **settings)
    event = {"id": 1, "n": 9}
    for _ in range(earlier_count):
        client.publish(event)
        cluster.advance(20)
    said = client.explain("a", event).queues["q"]
    assert (said.outcome, said.waits_for) == ("waiting", waits_for)
    assert said.is_waiting == (earlier_count > 0 and "key" in settings and waits_for != "silence")
    assert said.text.startswith("already waiting" if said.is_waiting else "would")
    client.publish(event)
    cluster.advance(said.until / 1e6 - time.time() - 2, idle_turns=300)
    assert not client.queue_receive("q")
    cluster.advance(4)
    assert client.queue_receive("q")


def test_a_cooldown_ends_at_the_predicted_time(cluster, client):
    client.queue_put("q", key="id", cooldown_s=600)
    client.publish([{"id": 1, "n": 9}, {"id": 1, "n": 0}])
    said = client.explain("a", {"id": 1, "n": 9}).queues["q"]
    for left_s, outcome in ((1, "cooldown"), (-1, "new")):
        cluster.advance(said.until / 1e6 - time.time() - left_s)
        assert client.explain("a", {"id": 1, "n": 9}).queues["q"].outcome == outcome


@pytest.mark.parametrize("settings", [{"digest_s": 60}, {"hold_s": 60}])
def test_what_is_said_to_be_withdrawn_never_comes(cluster, client, settings):
    client.queue_put("q", key="id", **settings)
    client.update("a", clear_when="n < 3")
    client.publish([{"id": 1, "n": 9}, {"id": 2, "n": 9}])
    events = [{"id": 1, "n": 4}, {"id": 2, "n": 0}]
    assert [client.explain("a", one).queues["q"].outcome for one in events] == ["no_match", "withdrawn"]
    client.publish(events)
    cluster.advance(61)
    assert [one.event["id"] for one in client.queue_receive("q")] == [1]


def test_an_injected_time_counts_and_does_not_advance_the_clock():
    with SimulatedCluster(has_tuner=False, injected_clock=True) as cluster:
        client, event, start_us = cluster.client(), {"id": 1, "n": 9}, 1_800_000_000 * 10**6
        client.subscribe("n > 5", id="a")
        client.queue_put("q", key="id", hold_s=60)
        assert client.explain("a", event).queues["q"].until is None
        client.publish(event, at=start_us)
        assert client.explain("a", event, at=start_us + 61 * 10**6).queues["q"].outcome == "already_reported"
        assert client.explain("a", event).queues["q"].until == start_us + 60 * 10**6
        assert not client.queue_waiting("q")


def test_the_reply_lists_a_bounded_number_of_queues(client):
    for number in range(30):
        client.queue_put(f"other{number}", owners=[f"u{number}"], key="id")
    queues = client.explain("a", {"id": 1, "n": 9}).queues
    assert (len(queues), queues.omitted, queues.is_taken) == (10, 20, False)
    assert queues.lines()[-2:] == [
        "... and 20 more of the queues",
        "no queue takes this subscription's owner",
    ]
    for number in range(120):
        client.queue_put(f"all{number}", key=f"id{number % 2}", cooldown_s=1)
    queues = client.explain("a", {"id0": 1, "n": 9}).queues
    assert (Counter(one.outcome for one in queues.values()), queues.omitted) == ({"new": 100}, 50)


@pytest.mark.parametrize("key", [None, "id"])
def test_a_failure_and_a_dead_letter_are_told_of_their_own_subscription_only(cluster, client, key):
    def held_up_by():
        return [client.explain(id, {"id": 1, "n": 9}).queues["q"].held_up_by for id in "ab"]

    client.queue_put("q", key=key, attempts_max=2)
    client.subscribe("n > 5", id="b", owner="bob")
    client.publish({"id": 1, "n": 9})
    assert held_up_by() == [("no_consumer",)] * 2
    items = client.queue_receive("q").by_owner()
    client.queue_nack("q", items["ann"], error="mailbox full", delay_s=30)
    client.queue_ack("q", items["bob"])
    assert held_up_by() == [("retrying",), ()]
    cluster.advance(31)
    client.queue_nack("q", client.queue_receive("q"), error="no such mailbox")
    cluster.stop()
    cluster.start()
    client.queue_receive("q")
    assert held_up_by() == [("dead_letter",), ()]
    assert "attempts so far: 2; last error: 'no such mailbox'" in str(client.explain("a", {"id": 1, "n": 9}))
    assert list(client.queue_get("q")["problems"]) == ["dead_letters"]


def test_a_queue_without_room_for_a_refused_batch_is_full_also_for_other_owners(cluster, client):
    client.queue_put("q", owners=["ann"], backlog_max=3)
    client.subscribe("n > 5", id="b", owner="bob")
    client.publish({"n": 9})
    assert "full" not in client.queue_get("q")["problems"]
    with pytest.raises(BusyError), cluster.client(timeout_s=1) as impatient:
        impatient.publish([{"n": 9}] * 3)
    assert all("full" in client.explain(id, {"n": 9}).queues["q"].held_up_by for id in "ab")
    client.queue_ack("q", client.queue_receive("q"))
    assert client.queue_get("q")["problems"] == {}


def test_a_queue_that_nobody_reads_holds_up_its_first_notification(client):
    client.queue_put("q")
    assert client.explain("a", {"n": 9}).queues["q"].held_up_by == ("no_consumer",)
    assert client.queue_get("q")["problems"] == {}


def test_an_undeliverable_address_does_not_hold_up_other_owners(client):
    client.queue_put("q", attempts_max=1)
    client.publish({"n": 9})
    client.queue_nack("q", client.queue_receive("q"), error="no such address")
    client.subscribe("n > 5", id="b", owner="bob")
    assert client.explain("b", {"n": 9}).queues["q"].held_up_by == ()
