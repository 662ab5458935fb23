"""The state of each alert (a key and a subscription), as columns."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I8, U4, U8
from pubsub_cluster.base.grouping import is_uniform, mixed

NO_KEY = 0

Mask = npt.NDArray[np.bool_]
DTYPES = (np.uint64, np.uint64, np.uint32, np.uint32, np.int64, np.int64, np.int8, np.int64, np.object_)
UNKNOWN_TIME = 2**63 - 1
# The values of `Alerts.alarm`, which are stored. A timer waits for `hold_s`, a cooldown or `silence_s`.
NO_ALARM, OPEN, HELD, COOLING, LISTENING = range(5)
TIMED = HELD, COOLING, LISTENING
UPDATED, LASTING, RESTING = -1, -2, -3


class Alerts(NamedTuple):
    """Columns of alerts. An alert that neither matches nor cools down is *blank*, and is not kept.

    Attributes
    ----------
    key : uint64[n]
        A hash of the tenant, the key's name and its value.
    rule : uint64[n]
        The low half of the subscription's handle, above a checksum of its id and expression.
    queue : uint32[n]
    seen : uint32[n]
        If the key's latest event matched, its time in seconds since the epoch, rounded up; otherwise 0.
        With `notify_once`, every event after a report counts as matching.
    told : int64[n]
        When a cooldown began, in microseconds since the epoch; or 0.
    sequence : int64[n]
        Of the notification that has the alert in a digest; or 0.
    alarm : int8[n]
        `OPEN` if it is reported and will be cleared; `HELD` or `COOLING` if a timer will report it. `UPDATED`
        if it has matched again while its digest was leased or dead, even if a cooldown held that back. Should
        an edit of the subscription take it out of that digest, the later event is reported instead.
        With `event_time`, `LASTING` if a later match will report it, and `RESTING` if it only cools down. The
        `since` of the latter is the cluster's time, for its expiry. All others, and `told`, are the events'.
        With `silence_s`, `LISTENING` until it is reported. Its `since` is then by `Now.running_us`.
    since : int64[n]
        When an alarm began, in microseconds since the epoch, or `UNKNOWN_TIME`; without an alarm, 0.
    note : bytes[n]
        What the caller keeps of an alarm's event; without an alarm, empty.
    """

    key: U8
    rule: U8
    queue: U4
    seen: U4
    told: I8
    sequence: I8
    alarm: npt.NDArray[np.int8]
    since: I8
    note: npt.NDArray[np.object_]

    @classmethod
    def zeros(cls, size: int) -> Alerts:
        """Return blank alerts."""
        return cls.padded(np.zeros(size, np.uint64))

    @classmethod
    def padded(cls, *first: np.ndarray) -> Alerts:
        """Return alerts with these first columns, and blanks in the others."""
        size = len(first[0])
        (note := np.empty(size, np.object_)).fill(b"")
        return cls._make([*first, *[np.zeros(size, dtype) for dtype in DTYPES[len(first) : -1]], note])

    @property
    def size(self) -> int:
        """The number of alerts."""
        return len(self.key)

    def columns(self) -> list[np.ndarray]:
        """Return all columns."""
        return list(self)

    def take(self, chosen: I8 | Mask | slice) -> Alerts:
        """Return some of the alerts."""
        return Alerts._make(column[chosen] for column in self)

    def is_blank(self) -> Mask:
        """Return which alerts have nothing to remember."""
        is_blank: Mask = (self.seen == 0) & (self.told == 0)
        return is_blank

    def is_pending(self) -> Mask:
        """Return which alerts wait for a timer."""
        return self.alarm >= HELD

    def is_unreported(self) -> Mask:
        """Return which alerts wait for a timer, or for a later match."""
        found: Mask = self.is_pending() | (self.alarm == LASTING)
        return found

    def has_event(self) -> Mask:
        """Return which alerts have a whole event as their note."""
        found: Mask = self.is_pending() | (self.alarm == UPDATED)
        return found

    def handles(self) -> U4:
        """Return the low half of each subscription's handle."""
        return (self.rule >> np.uint64(32)).astype(np.uint32)

    def identities(self) -> U8:
        """Return a hash of each alert's key, subscription and queue."""
        return alert_identities(self.key, self.rule, self.queue)


NO_ALERTS = Alerts.zeros(0)


def alert_identities(key: U8, rule: U8, queue: U4) -> U8:
    """Return one number for each triple."""
    return key ^ mixed(mixed(rule) + queue)


def joined(parts: Sequence[Alerts]) -> Alerts:
    """Concatenate alerts."""
    parts = [part for part in parts if part.size] or [NO_ALERTS]
    return parts[0] if len(parts) == 1 else Alerts._make(map(np.concatenate, zip(*parts, strict=True)))


def counts_by_queue(queues: U4) -> list[tuple[int, int]]:
    """Return each queue number with how often it occurs."""
    if not len(queues):
        return []
    if is_uniform(queues):
        return [(queues.item(0), len(queues))]
    numbers, counts = np.unique(queues, return_counts=True)
    return list(zip(numbers.tolist(), counts.tolist(), strict=True))
