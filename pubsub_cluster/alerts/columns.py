"""Holds the states of many alerts as NumPy columns. An alert belongs to one key, subscription and queue.

One event may concern a million alerts, which is too many for a Python object each. Columns also make it cheap
to find the alerts that have equal states, so that the rule is applied to each distinct state only once.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.alerts.transitions import KEEPS_EVENT, Alarm, Stored
from pubsub_cluster.base.arrays import I8, U4, U8
from pubsub_cluster.base.grouping import is_uniform, mixed

NO_KEY = 0
COMPARED_MIN = 32  # for fewer alerts, a call for each is quicker than looking for equal ones

Mask = npt.NDArray[np.bool_]
DTYPES = (np.uint64, np.uint64, np.uint32, np.uint32, np.int64, np.int64, np.int8, np.int64, np.object_)
_ODD = np.uint64(1_000_003)  # keeps two hashed values from being interchangeable
_CHECKSUM = 2**32 - 1


class Alerts(NamedTuple):
    """Columns of alerts. An alert that neither matches nor cools down is *blank*, and is not kept.

    Attributes
    ----------
    key : uint64[n]
        A hash of the tenant, the key's name and its value.
    rule : uint64[n]
        The low half of the subscription's handle, above a checksum of its id and expression.
    queue : uint32[n]
    seen, told, alarm, since
        The fields of `Stored`.
    sequence : int64[n]
        Of the notification that has the alert in a digest; or 0.
    note : bytes[n]
        An event that may yet be reported, or the key of an open alarm; otherwise empty.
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

    def states(self) -> list[Stored]:
        """Return the state of each alert."""
        return list(
            map(Stored, self.seen.tolist(), self.told.tolist(), self.alarm.tolist(), self.since.tolist())
        )

    def put_states(self, chosen: I8 | Mask, states: I8) -> None:
        """Change some alerts, given the fields of `Stored` in a row for each."""
        self.seen[chosen], self.told[chosen], self.alarm[chosen], self.since[chosen] = states.T

    def state_hashes(self) -> U8:
        """Return a hash of each alert's queue and state."""
        return hash_of(self.queue, self.seen, self.told, self.alarm, self.since)

    def distinct_states(self) -> tuple[list[tuple[int, Stored]], I8]:
        """Return the alerts' pairs of queue and state, mostly once each, and each alert's index there."""
        examples, indices = self, np.arange(self.size)
        if self.size >= COMPARED_MIN:
            _, firsts, indices = np.unique(self.state_hashes(), return_index=True, return_inverse=True)
            examples = self.take(firsts)
        return list(zip(examples.queue.tolist(), examples.states(), strict=True)), indices

    def is_blank(self) -> Mask:
        """Return which alerts have nothing to remember."""
        is_blank: Mask = (self.seen == 0) & (self.told == 0)
        return is_blank

    def has_timer(self) -> Mask:
        """Return which alerts wait for a timer."""
        return self.alarm >= Alarm.HELD.value

    def is_parked(self) -> Mask:
        """Return which alerts wait for their subscriptions to be resumed."""
        found: Mask = self.alarm == Alarm.PARKED.value
        return found

    def is_pending(self) -> Mask:
        """Return which alerts wait for a timer, or for a later match."""
        found: Mask = self.has_timer() | (self.alarm == Alarm.LASTING.value) | self.is_parked()
        return found

    def has_event(self) -> Mask:
        """Return which alerts have a whole event as their note."""
        return np.isin(self.alarm, KEEPS_EVENT)

    def handles(self) -> U4:
        """Return the low half of each subscription's handle."""
        return (self.rule >> np.uint64(32)).astype(np.uint32)

    def identities(self) -> U8:
        """Return a hash of each alert's key, subscription and queue."""
        return alert_identities(self.key, self.rule, self.queue)


NO_ALERTS = Alerts.zeros(0)


def alert_identities(key: U8, rule: U8, queue: U4) -> U8:
    """Return a hash of each key, rule and queue."""
    return key ^ mixed(mixed(rule) + queue)


def own_keys(rule: U8, queue: U4) -> U8:
    """Return the keys under which the cooldowns of matches without a key are remembered."""
    return mixed(alert_identities(np.zeros_like(rule), rule, queue))


def hash_of(*columns: np.ndarray) -> U8:
    """Return a hash of each row of some integer columns. It is not stored."""
    hashes = np.ones(len(columns[0]), np.uint64)
    for column in columns:
        hashes = mixed(hashes * _ODD + column.astype(np.uint64, copy=False))
    return hashes


def handle_of(rule: int) -> int:
    """Return the low half of the handle in a value of `Alerts.rule`."""
    return rule >> 32


def outdated(rule: int) -> int:
    """Return a value of `Alerts.rule` without its checksum, so that any expression counts as an edit."""
    return rule & ~_CHECKSUM


def is_outdated(rule: Any) -> Any:
    """Return whether a value of `Alerts.rule` has no checksum; also for arrays."""
    return rule & _CHECKSUM == 0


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
