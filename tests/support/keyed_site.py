"""Drives keyed queues without a cluster."""

import time
import uuid
from functools import partial

import numpy as np

from pubsub_cluster.coordinator.events.event_keys import BatchKeys
from pubsub_cluster.coordinator.queues.routing.endings import NEVER, Endings, RowEndings
from pubsub_cluster.protocol.batch import events_as_json, payload_from_dicts
from tests.support.deduplication_model import message_of
from tests.support.intake_catalogue import Catalogue
from tests.support.outbox_driver import OutboxDriver

QUEUES = {
    "plain": {},
    "some": {"owners": ("a", "b")},
    "keyed": {"key": "k", "key_ttl_s": 20},
    "other": {"key": "j", "owner_prefix": "a"},
    "cooled": {"cooldown_s": 5},
    "both": {"key": "k", "cooldown_s": 5, "owners": ("a", "é")},
    "digest": {"key": "k", "digest_s": 1e-3},
    "cooled-digest": {"key": "k", "digest_s": 1e-3, "cooldown_s": 9, "key_ttl_s": 30},
    "repeating": {"key": ("k", "j"), "cooldown_s": 5, "repeat": True},
    "repeating-digest": {"key": "k", "digest_s": 1e-3, "cooldown_s": 4, "repeat": True},
    "clearing": {"key": "k", "notify_cleared": True, "key_ttl_s": 20},
    "other-clearing": {"key": "j", "notify_cleared": True, "key_ttl_s": 999, "owner_prefix": "a"},
    "clearing-digest": {"key": "k", "notify_cleared": True, "key_ttl_s": 999, "digest_s": 1e-3},
}


def ends(event, row):
    """Rows from 4 on have a `clear_when`, and an event lists those whose condition it does not satisfy."""
    return row < 4 or row not in event.get("stays", ())


class Conditions:
    def __init__(self, events):
        self.events, self.exist = events, any("stays" in one for one in events)

    def may_have_gaps(self, *_):
        return False

    def last_rows(self, handles):
        return handles.astype(np.int32) - 1

    def may_match(self, rows):
        return rows >= 0

    def of(self, handles, _=False):
        yield from ()
        rows = handles.astype(np.int32) - 1
        return rows, [b"%d" % row if row >= 4 and self.exist else None for row in rows]

    def endings(self, rows, _):
        yield from ()
        tests = [b"%d" % row for row in range(rows.max(initial=0) + 1)]
        return RowEndings(rows * (rows >= 4) * self.exist, np.full(len(rows), np.nan), tests)

    def first_satisfying(self, conditions, events, start, stop):
        yield None
        return np.array(
            [
                next((at for at in range(*span) if ends(self.events[events[at]], int(row))), NEVER)
                for row, *span in zip(conditions, start, stop, strict=True)
            ]
        )


class Site(Catalogue):
    """Publishes events that say which rows they match, and stands in for the subscriptions and the clock."""

    is_injected, replaced_count, version = True, 0, 0

    def __init__(self, folder, quotas=None):
        super().__init__("default")
        self.folder, self.quotas, self.now_s = folder, quotas, 1_000
        self.driver = None
        self.restart()

    def restart(self):
        if self.driver is not None:
            self.driver.service.close()
        self.driver = OutboxDriver(self.folder, self.quotas, rules=self, identities=self, clock=self)
        self.alert_state = self.driver.service.alert_state

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.driver.service.close()

    def identities(self, _, rows):
        return self.columns.handle[rows] << np.uint64(32)

    def named(self, *_):
        return None

    def are_removed(self, handles, version=None):
        return np.zeros(len(handles), bool)

    def removed(self):
        yield from ()
        return lambda handles: np.zeros(len(handles), bool)

    def are_current(self, _):
        return False

    def any_changed(self, *_):
        yield from ()
        return True

    def stale(self, tenant, matches):
        yield from ()
        return []

    def certain_us(self):
        return self.now_s * 10**6

    def stage(self, events, batch_id=None):
        return self.driver.result_of(self.driver.service.recorder.keep(self.publication(events, batch_id)))

    def publication(self, events, batch_id=None):
        header, buffers, _ = payload_from_dicts(events)
        return self.matched("default", [event["rows"] for event in events])._replace(
            batch_id=batch_id or uuid.uuid4().hex,
            matched_at=self.now_s * 10**6,
            events_json=partial(events_as_json, header, buffers),
            keys_of=(keys := BatchKeys(header, buffers, ())),
            values_of=keys.values,
            endings=Endings(Conditions(events)),
        )

    def wait(self):
        self.driver.until(lambda: not self.driver.service.recorder._outstanding)
        self.driver._now_s = max(self.driver._now_s, time.monotonic() + 1)  # short digests are due

    def publish(self, events, batch_id=None):
        self.stage(events, batch_id)
        self.wait()

    def drain(self, name):
        found = []
        self.wait()
        while items := self.driver.lease(name, max=1_000):
            found += [message_of(one, handle - 1) for one in items for handle in one.handles]
            self.driver.settle(name, "ack", items)
        return sorted(found)


def event(n, key, *rows):
    return {"n": n, "k": key, "rows": list(rows)}
