"""Random histories give the same messages on the model of alerts and on the simulated cluster."""

import random
from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest

from pubsub_cluster.alerts import copying, newcomers
from pubsub_cluster.coordinator.queues.deduplication import planning, table
from pubsub_cluster.coordinator.queues.recording.large_batches import buckets
from tests.simulation.cluster import SimulatedCluster
from tests.simulation.lost_host import backup_path
from tests.support.crowding import treat_keys_as_crowded
from tests.support.notification_model import Model
from tests.support.recovery import recover
from tests.support.scale import scaled

pytestmark = pytest.mark.filterwarnings("ignore")
STEPS = 120
DAILY, WEEKLY = {"digest_at": "08:00"}, {"digest_at": "Mon 08:00"}
# The queues among which subscriptions move, for each kind of application.
SITES = {
    "crossings": ({}, [{}, {"cooldown_s": 5_000}, DAILY]),
    "once": ({"notify_once": True}, [{}, DAILY, WEEKLY]),
    "new": ({"notify_new": True, "order_by": "t"}, [{}, DAILY, WEEKLY]),
    "briefly new": ({"notify_new": True, "key_ttl_s": 200_000}, [{}, DAILY]),
    "changes": ({"notify_once": True, "watch": "price"}, [{}, DAILY]),
    "new changes": ({"notify_new": True, "watch": "price", "order_by": "t"}, [{}, DAILY]),
    "cuts": ({"watch": "price", "order_by": "t"}, [{}, {"cooldown_s": 5_000}, DAILY]),
    "returns": ({"watch": ("price", "kind")}, [{}, {"notify_once": True}]),
    "alarms": ({"notify_cleared": True, "order_by": "t"}, [{}, {"hold_s": 5_000}, {"cooldown_s": 5_000}]),
    "held": ({"hold_s": 5_000}, [{}, {"watch": "price"}]),
}
RULES = [
    ("price < 50", "price<50.0"),
    ("price < 80 AND kind = 'a'", "price<80 and kind='a'"),
    ("kind = 'b'", "(kind = 'b')"),
    ("price < 30 OR sale < 30", "price<30 OR (sale<30)"),
]
RULES_ON_CHANGES = [
    ("price <= 0.9 * previous.price", "price<=0.90*previous.price"),
    ("price > previous.price", "(price>previous.price)"),
    ("kind = 'a' AND previous.kind = 'b'", "kind='a' and previous.kind='b'"),
]
OWNERS = {"s1": "ann", "s2": "ann", "s3": "ann", "s4": "bob"}


def shown(event):
    return str(event["id"]), event.get("n"), *sorted(event.get("previous", {}).items())


class History:
    def __init__(self, cluster, site, seed, is_crowded):
        self.is_crowded, self.latest = is_crowded, {}
        self.cluster, self.random, self.model = cluster, random.Random(f"{site} {seed}"), Model()
        self.tenant = self.random.choice(["default", "acme"])
        self.client, self.now = cluster.client(tenant=self.tenant), datetime(2040, 1, 2, tzinfo=UTC)
        self.calls, self.count, self.received, self.rules = [], 0, 0, {}
        common, variants = SITES[site]
        self.choices = RULES + 2 * RULES_ON_CHANGES * ("watch" in common)
        self.queues = [f"q{at}" for at in range(len(variants))]
        for name, own in zip(self.queues, variants, strict=True):
            self.both("queue_put", name, key="id", **common, **own)
        self.client.queue_put("q0", attempts_max=1_000)
        self.both("publish", [], at=self.now)

    def both(self, call, *arguments, **options):
        self.calls.append((call, arguments, options))
        for one in self.model, self.client:
            getattr(one, call)(*arguments, **options)

    def event(self, key):
        self.count += 1
        values = {"price": [20, 40, 70, 90], "kind": ["a", "b"], "sale": [20, 90]}
        event = {name: self.random.choice(own) for name, own in values.items() if self.random.random() < 0.8}
        return event | {"id": key, "n": self.count, "t": self.count - 20 * (self.random.random() < 0.1)}

    def publish(self):
        first = self.count // (100 if self.is_crowded else 25)
        keys = range(first, first + 3)
        events = [self.event(key) for key in self.random.sample(keys, self.random.choice([1, 1, 3]))]
        if not self.is_crowded:
            self.both("publish", events, at=self.now)
            return
        repeated = self.random.choices(keys[:2], k=self.random.choice([0, 3, 8]))
        events += [self.tick(key) for key in repeated if not self.is_moving(key)]
        # Late events that rise would pass for a new clock, which only the model sees beside newer ones.
        events = [one | {"t": 0} if one["t"] < one["n"] else one for one in events]
        events.sort(key=lambda one: one["t"])  # the model has no batches, in which `order_by` would do so
        self.calls.append(("publish", events, self.now))
        self.model.publish(events, at=self.now)
        self.client.publish(events, at=self.now, answer=self.random.choice(["none", "none", "handles"]))

    def is_moving(self, key):
        """An alert that ends and begins again within one batch stays in the queue that its rule has left."""
        alerts = self.model.alerts.get((("id",), (str(key),)), {})
        return any(
            not self.model.takes(self.model.queues[name], self.model.subscriptions[id]) for id, name in alerts
        )

    def tick(self, key):
        """Return an event that mostly repeats the values of its key's last one."""
        event = self.event(key)
        if key in self.latest and self.random.random() < 0.6:
            event = self.latest[key] | {"n": event["n"], "t": event["t"]}
        self.latest[key] = event
        return event

    def save(self):
        name = self.random.choice(list(OWNERS))
        if name not in self.rules or self.random.random() < 0.3:
            self.rules[name] = self.random.choice(self.choices)
        fields = {"queue": self.random.choice(self.queues), "enabled": self.random.random() < 0.8}
        rule = self.random.choice(self.rules[name])
        self.both("subscribe", rule, id=name, owner=OWNERS[name], replace=True, **fields)
        self.wait(0)

    def remove(self):
        if self.rules:
            del self.rules[name := self.random.choice(list(self.rules))]
            self.both("unsubscribe", name)
            self.wait(0)

    def wait(self, hours=None):
        self.now += timedelta(hours=self.random.choice([1, 2, 24, 72]) if hours is None else hours)
        self.both("publish", [], at=self.now)
        if hours is None:  # the model dates an overdue digest otherwise, once its first entry is withdrawn
            self.receive(has_failed=self.random.random() < 0.3)

    def restart(self):
        self.calls.append("restart")
        if self.is_crowded and self.random.random() < 0.4:
            with backup_path(self.cluster) as path:
                self.cluster.client().backup(path, full=True)
                recover(self.cluster, path)
        else:
            self.random.choice([self.cluster.stop, self.cluster.crash])()
            self.cluster.start()
        self.client = self.cluster.client(tenant=self.tenant)
        self.wait(0)

    def receive(self, has_failed=False):
        for name in self.queues:
            expected, found = [], []
            while items := self.model.queue_receive(name):
                expected += [(one.subscription.id, one.state, *shown(one.event)) for one in items]
                self.model.queue_ack(name, items)
            if has_failed:
                self.client.queue_nack(name, self.client.queue_receive(name), delay_s=0, error="refused")
            while items := self.client.queue_receive(name) or self.receive_after_timers(name):
                found += [(id, one.state or "matched", *shown(one.event)) for one in items for id in one.ids]
                self.client.queue_ack(name, items)
            self.calls.append(("receive", name))
            extra, missing = Counter(found) - Counter(expected), Counter(expected) - Counter(found)
            assert not (extra or missing), "\n".join(
                map(str, [*self.calls, ("extra", *extra), ("missing", *missing)])
            )
            self.received += len(found)
        self.cluster.advance(0.3)  # so that a crash repeats nothing

    def receive_after_timers(self, name):
        """A match that replaces a notification which was left out is reported by a timer."""
        self.client.publish([], at=self.now)
        return self.client.queue_receive(name)

    def play(self):
        steps = {
            self.publish: 12,
            self.save: 6,
            self.remove: 1,
            self.wait: 4,
            self.receive: 1,
            self.restart: 0.5 if self.is_crowded else 0.2,
        }
        for step in self.random.choices(list(steps), list(steps.values()), k=STEPS):
            step()
        self.wait(24 * 7)
        self.receive()


class OverlappingSearches(History):
    """One owner's searches find the same keys at different events, and change while the mail waits."""

    def play(self):
        for _ in range(STEPS // 10):
            queue = self.random.choice([*self.queues, "q0"])
            for name, rule in zip(OWNERS, self.random.sample(RULES, len(RULES)), strict=True):
                self.rules[name] = rule
                self.both("subscribe", rule[0], id=name, owner=OWNERS[name], queue=queue, replace=True)
            self.count += 300  # new keys
            for step in self.random.choices([self.publish, self.receive, self.restart], [20, 1, 0.3], k=5):
                step()
            for step in self.random.choices([self.remove, self.save], [3, 1], k=2):
                step()
            self.receive()
            self.wait(24 * 7)
            self.receive()


def play(kind, site, seed):
    with SimulatedCluster(seed=seed, has_tuner=False, injected_clock=True) as cluster:
        if is_crowded := seed % 5 > 2:
            treat_keys_as_crowded(cluster.patch)
        if seed % 5 in (1, 3):  # the shortcuts for many alerts
            cluster.patch.setattr(copying, "COPIED_MIN", 1)
            cluster.patch.setattr(newcomers, "NEWCOMERS_MIN", 2)
            cluster.patch.setattr(table, "CROWDED_SIZE_BYTES", 1)
        elif seed % 5 in (2, 4):  # large batches
            cluster.patch.setattr(planning, "AT_ONCE_ALERTS_MAX", 0)
            cluster.patch.setattr(buckets, "STEP_MATCHES", 3)
        (history := kind(cluster, site, seed, is_crowded)).play()
        return history.received


@pytest.mark.parametrize("seed", range(scaled(5, at_least=2)))
@pytest.mark.parametrize("site", SITES)
def test_the_cluster_sends_the_messages_of_the_model(site, seed):
    assert play(History, site, seed)


@pytest.mark.parametrize("seed", range(scaled(5, at_least=2)))
@pytest.mark.parametrize("site", ["new", "new changes"])
def test_overlapping_searches_get_the_messages_of_the_model(site, seed):
    assert play(OverlappingSearches, site, seed)
