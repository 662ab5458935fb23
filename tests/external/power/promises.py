"""What a cluster has confirmed to its clients, and the check that a later start still has it."""

import threading
import time
from collections import Counter
from contextlib import contextmanager
from pathlib import Path

from pubsub_cluster import Cluster

SETTINGS = {"workers": 1, "pin": False, "snapshot_after": 500}
SETTING, VALUE = "retune_interval_s", 777
ACK_S = 1.0  # an acknowledgement is stored after about 0.2 s, and no reply says when
ITEMS_MAX = 10_000
ABSENT = frozenset([None])


class Promises:
    """For each fact, the values that it may have after a restart; and the highest numbers given out."""

    def __init__(self):
        self.facts, self._highest, self._lock = {}, Counter(), threading.Lock()

    @contextmanager
    def changing(self, changes):
        """Allow the old and the new values during the block, and then only the new. None means absent."""
        with self._lock:
            self.facts |= {fact: self.facts.get(fact, ABSENT) | {value} for fact, value in changes.items()}
        yield
        with self._lock:
            self.facts |= {fact: frozenset([value]) for fact, value in changes.items()}

    def given(self, **numbers):
        with self._lock:
            self._highest |= Counter(numbers)

    def now(self):
        with self._lock:
            return dict(self.facts), self._highest.copy()

    def mail(self, owner=None):
        return [fact for fact in self.facts if fact[0] == "mail" and owner in (None, fact[2])]

    def subscribe(self, client, name, owner="nobody"):
        with self.changing({("rule", name): 0}):
            made = client.subscribe("price > 0", id=name, owner=owner)
        self.given(handle=made.handle, revision=made.revision)

    def publish(self, client, numbers, owners, is_buffered=False):
        facts = [("mail", n, owner) for n in numbers for owner in owners] + [("told", n) for n in numbers]
        events = [{"n": n, "price": 5} for n in numbers]
        with self.changing(dict.fromkeys(facts, True)):
            if not is_buffered:
                client.publish(events)
                return
            for event in events:
                client.send(event)
                time.sleep(0.01)  # so that they make several batches
            client.flush()

    def receive(self, client, count):
        items = client.queue_receive("mail", max=count, wait_s=0.05)
        self.given(sequence=max((one.sequence for one in items), default=0))
        return items

    def acknowledge(self, client, count):
        items = self.receive(client, count)
        with self.changing({("mail", one.event["n"], one.owner): None for one in items}):
            client.queue_ack("mail", items)
            time.sleep(ACK_S)


def contents(folder):
    return {one.relative_to(folder): one.read_bytes() for one in filter(Path.is_file, folder.rglob("*"))}


def check_start(root, promised, backups=()):
    """Start a cluster on `root`, and compare it with the promises. `backups` has the `contents` of each."""
    (facts, highest), seen = promised, {}
    if (root / "backup").exists():
        seen["backup",] = backups.index(found) if (found := contents(root / "backup")) in backups else "torn"
    with Cluster(root / "data", **SETTINGS) as cluster, cluster.client() as client:
        queues, status = {one["name"]: one for one in client.queue_list()}, client.status()

        def waiting(queue):
            return client.queue_waiting(queue, max=ITEMS_MAX) if queue in queues else []

        assert status["durable"]["damaged_records"] == status["durable_receivers"]["damaged_records"] == 0
        seen |= {("rule", one.id): int(one.expression.split()[-1]) for one in client.subscriptions()}
        seen |= {("queue", name): True for name in queues}
        seen |= {("account", one["name"]): True for one in client.account_list()}
        seen |= {("mail", one.event["n"], one.owner): True for one in waiting("mail")}
        seen |= {("told", one.event["n"]): True for one in waiting("alarms")}
        seen["setting",] = client.tune_show()["settings"][SETTING] == VALUE or None
        seen["scrub pending",] = status["durable"]["scrub_pending"] or None
        seen["suspended",] = bool(queues.get("mail", {}).get("suspended")) or None
        assert not {
            fact: seen.get(fact) for fact in {*facts, *seen} if seen.get(fact) not in facts.get(fact, ABSENT)
        }

        made = client.subscribe("probe = 1", owner="bob")
        assert made.handle > highest["handle"] and made.revision > highest["revision"]
        keys = [fact[1] for fact in facts if fact[0] == "told"]
        client.publish([*({"n": key, "price": 5} for key in keys), {"n": -1, "probe": 1}])
        assert sorted(one.event["n"] for one in waiting("alarms")) == sorted(keys)  # each is told once
        assert all(one.sequence > highest["sequence"] for one in waiting("mail") if one.event["n"] == -1)
