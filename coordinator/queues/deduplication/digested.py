"""Links the notifications that enter keyed digests to their alerts, and to those that they replace."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np
from msgspec.structs import astuple

from pubsub_cluster.alerts.columns import Alerts, Mask
from pubsub_cluster.alerts.decision import NO_MATCH, Decision
from pubsub_cluster.alerts.transitions import after_left_out
from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.base.grouping import distinct, is_among, mixed
from pubsub_cluster.coordinator.queues.backlog.queues import Queues
from pubsub_cluster.coordinator.queues.backlog.stored import StoredShare
from pubsub_cluster.coordinator.queues.store.state.jobs import Withdrawal


class Digested(NamedTuple):
    """What a `Decision` means to digests. The masks are over its changed alerts.

    Attributes
    ----------
    report_idx : int32
        For each alert that `enters` a digest, its index among the publication's reports.
    earlier : int64
        For each alert that `was_waiting`, the sequence of that notification.
    """

    enters: Mask
    report_idx: I4
    was_waiting: Mask
    earlier: I8
    is_told: Mask


def digest_changes(decision: Decision, first_report_idx: int = 0) -> Digested | None:
    """Return what a decision means to digests, if anything."""
    enters, was_waiting = decision.digested != NO_MATCH, decision.was_waiting
    if not (enters.any() or was_waiting.any()):
        return None
    report_idx = decision.is_notified.cumsum(dtype=np.int32)[decision.digested[enters]] + (
        first_report_idx - 1
    )
    return Digested(enters, report_idx, was_waiting, decision.before.sequence[was_waiting], decision.is_told)


class Successors:
    """Numbers the digested alerts of a publication whose shares are the next to be staged in their queues."""

    def __init__(self, queues: Queues, shares: Sequence[StoredShare], now_s: float) -> None:
        self._queues, self._now_s = queues, now_s
        self._shares = {share.queue: share for share in shares}
        self._successors: dict[tuple[int, int], int] = {}  # by queue and sequence
        self._with_reports: list[tuple[np.ndarray, I8]] = []  # queues and sequences
        self._held_s: dict[int, F8] = {}

    def add(self, after: Alerts, digested: Digested, offsets: I4 | I8) -> None:
        """Fill in `Alerts.sequence`, given the place of each report in its queue's share."""
        if len(digested.report_idx):
            numbers, at = np.unique(after.queue[digested.enters], return_inverse=True)
            first = np.array([self._queues[one].next * (one in self._shares) for one in numbers.tolist()])[at]
            after.sequence[digested.enters] = np.where(first > 0, first + offsets[digested.report_idx], 0)
        has_report = (after.sequence > 0) & digested.is_told
        self._with_reports.append((after.queue[has_report], after.sequence[has_report]))
        columns = after.queue[digested.was_waiting], digested.earlier, after.sequence[digested.was_waiting]
        for number, sequence, successor in zip(*(column.tolist() for column in columns), strict=True):
            # An alert that `clear_when` has left as it was is its own successor, and keeps the notification.
            if (known := self._successors.get((number, sequence), 0)) != sequence:
                self._successors[number, sequence] = successor or known

    def take_withdrawals(self) -> Iterator[Withdrawal]:
        """Yield the withdrawals since the last call. All alerts of their keys must have been added."""
        successors, parts, self._successors, self._with_reports = self._successors, self._with_reports, {}, []
        with_reports: set[tuple[int, int]] = set()
        for queues, sequences in parts if successors else ():
            with_reports.update(zip(queues.tolist(), sequences.tolist(), strict=True))
        replaced_counts = Counter((number, successor) for (number, _), successor in successors.items())
        for (number, sequence), successor in successors.items():
            if successor == sequence:
                continue
            queue = self._queues[number]
            # During a storm, it may have been consumed since the decision.
            if successor and (share := queue.shares.find(sequence)) is not None:
                if number not in self._held_s:
                    self._held_s[number] = np.zeros(self._shares[number].count, "<f8")
                self._held_s[number][successor - queue.next] = self._now_s - share.since_s(sequence)
            # An update is deleted if its predecessor is delivered. With two, the other one would be lost.
            is_update = successor > 0 and replaced_counts[number, successor] == 1
            yield Withdrawal(
                number, sequence, successor, is_update and (number, successor) not in with_reports
            )

    def finish(self) -> None:
        """Let each successor count as held for as long as its predecessor."""
        for number, seconds in self._held_s.items():
            self._shares[number].held_s = seconds.tobytes()


class StaleAlerts:
    """The alerts of some notifications, each with one subscription, that an edit has taken out of a digest.

    `after_left_out` says what becomes of them.
    """

    def __init__(self, queue: int, sequences: Sequence[int], handles: Sequence[int]) -> None:
        self._queue = queue
        low_halves = np.array(handles, np.uint64).astype(np.uint32)
        self._names = distinct(mixed(np.array(sequences, np.uint64)) + low_halves)

    def is_needed(self, alerts: Alerts) -> Mask:
        """Return which alerts stay."""
        return ~self.revised(alerts).is_blank()

    def revised(self, alerts: Alerts) -> Alerts:
        """Return the alerts as they stay."""
        stale, revised = self._is_stale(alerts).nonzero()[0], Alerts._make(map(np.copy, alerts.columns()))
        states = [astuple(after_left_out(stored)) for stored in alerts.take(stale).states()]
        revised.put_states(stale, np.array(states, np.int64).reshape(-1, 4))
        revised.sequence[stale] = 0
        return revised

    def _is_stale(self, alerts: Alerts) -> Mask:
        names = mixed(alerts.sequence.view(np.uint64)) + alerts.handles()
        found: Mask = is_among(names, self._names) & (alerts.queue == self._queue)
        return found
