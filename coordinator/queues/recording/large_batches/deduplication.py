"""Decides in steps which matches of a large batch are reported.

Each alert of a key and a subscription is judged by itself, from all events of that key. So a bucket has some
keys, or some subscriptions of one key, and `decide` gives the same result as for the whole publication.
The new state counts only from the commit, so nothing ever has to be taken back.
"""

import time
from array import array
from collections import Counter, deque
from collections.abc import Sequence
from functools import partial
from itertools import islice
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import NO_ALERTS, NO_KEY, Alerts, Mask
from pubsub_cluster.alerts.copying import Copies
from pubsub_cluster.alerts.decision import Decision
from pubsub_cluster.alerts.history import Matches
from pubsub_cluster.alerts.packing import pack
from pubsub_cluster.base import grouping
from pubsub_cluster.base.arrays import I4, I8, U8
from pubsub_cluster.base.grouping import lengths_of, with_end
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.queues.backlog.stored import StoredShare
from pubsub_cluster.coordinator.queues.deduplication.alert_state import (
    AlertState,
    added_counts,
    spanned_figures,
)
from pubsub_cluster.coordinator.queues.deduplication.digested import Departures, Digested, digest_changes
from pubsub_cluster.coordinator.queues.deduplication.lateness import Lateness
from pubsub_cluster.coordinator.queues.deduplication.selection import Selection, select_of_large_batch
from pubsub_cluster.coordinator.queues.recording.large_batches.buckets import (
    Bucket,
    Buckets,
    ranges,
    sorted_into,
)
from pubsub_cluster.coordinator.queues.recording.large_batches.budget import Budget
from pubsub_cluster.coordinator.queues.recording.large_batches.known import ALERT_SIZE_BYTES, KnownAlerts
from pubsub_cluster.coordinator.queues.routing.intake import Matched, QueueIntake, Reports
from pubsub_cluster.coordinator.queues.store.state.jobs import Update
from pubsub_cluster.coordinator.steps import Steps

INDEX_SIZE_BYTES = 4
MATCH_SIZE_BYTES = 150  # while `decide` runs
REPORT_SIZE_BYTES = 16  # its match, its queue, and its places in the order of buckets and in its share
CLEARED_SIZE_BYTES = REPORT_SIZE_BYTES + 8
WITHDRAWAL_SIZE_BYTES = 160
KEY_SIZE_BYTES = 120  # of a pack's Python objects
STEP_WITHDRAWALS = 1_024
KEY_MATCHES = 4  # reading or packing a key's state is as much work as so many matches


class _Part(NamedTuple):
    """The changed alerts of a bucket that concerns digests, packed once their sequences are known."""

    bucket: Bucket
    after: Alerts
    is_kept: Mask
    digested: Digested


def queue_counts_by_event(matched: Matched, intake: QueueIntake, filters: bool) -> Steps[I8]:
    """Return the sum of `Takers.counts` over each event's matches."""
    matches, takers = matched.matches, intake.takers(matched, filters)
    if (count := takers.common_count) is not None:
        return count * lengths_of(matches.offsets)
    counts = np.zeros(len(matches.offsets) - 1, np.int64)
    for match in ranges(len(matches.rows)):
        np.add.at(counts, matches.events_of(match), takers.counts(matches.rows[match]))
        yield None
    return counts


def _first_states(alert_state: AlertState, seen: dict[tuple[int, int], int], alerts: Alerts) -> I8:
    """Return the state that each alert's notification had when the large batch first saw it.

    A lease may end between two buckets. If only the second then replaced its notification, the owner
    would get the key twice.
    """
    states, at = alert_state.notification_states(alerts), alerts.sequence.nonzero()[0]
    notifications = zip(alerts.queue[at].tolist(), alerts.sequence[at].tolist(), strict=True)
    states[at] = list(map(seen.setdefault, notifications, states[at].tolist()))
    return states


class LargeBatchDeduplication:
    """What one large batch means to the queues that deduplicate.

    Attributes
    ----------
    updates : list of Update
        To be written ahead, after `complete`.
    withdrawn : Counter of int
        The notifications that leave each queue, after `decide`.
    ranks : bytes
        See `Update`.
    """

    def __init__(
        self, matched: Matched, intake: QueueIntake, alert_state: AlertState, budget: Budget
    ) -> None:
        self._matched, self._intake, self._alert_state, self._budget = matched, intake, alert_state, budget
        self._origins, self.ranks = alert_state.unseen_origins(matched) or [], b""
        # A clearing has no match, but the complement of its index among the cleared events and rows.
        self._match, self._queue = array("i"), array("I")
        self._cleared_event, self._cleared_row = array("i"), array("i")
        self._selection = Selection(matched.matches, None, NO_ALERTS.key)  # without its alerts
        self._left_out = NO_ALERTS.key  # see `Selection.resting`
        self._lateness = Lateness()
        self._parts: deque[_Part] = deque()
        self._figures: Counter[tuple[str, int]] = Counter()
        self._added: Counter[int] = Counter()  # new alerts by queue
        self._departures = Departures()
        self._states: dict[tuple[int, int], int] = {}  # by queue and sequence, for the present keys
        self.updates: list[Update] = []
        self.withdrawn = self._departures.counts

    def __len__(self) -> int:
        return len(self._match)

    def take(self, indices: I8) -> Reports:
        """Return some of the reports, which are in no order."""
        matches, match = self._matched.matches, np.frombuffer(self._match, np.int32)[indices].astype(np.int64)
        event, row, is_cleared = matches.events_of(match), np.empty(len(match), np.int32), match < 0
        row[~is_cleared], cleared = matches.rows[match[~is_cleared]], ~match[is_cleared]
        event[is_cleared] = np.frombuffer(self._cleared_event, np.int32)[cleared]
        row[is_cleared] = np.frombuffer(self._cleared_row, np.int32)[cleared]
        queue = np.frombuffer(self._queue, np.uint32)[indices]
        return Reports(event, row, queue, is_cleared, self._lateness.places_of(queue, event))

    def decide(self) -> Steps[None]:
        """Find the reports."""
        if not self._origins:
            return
        takers = self._intake.takers(self._matched, filters=True)
        judge = yield from self._alert_state.judge(self._matched, takers, self._added)
        # A method would make a reference cycle, which keeps all the matches until a full collection.
        first_states = partial(_first_states, self._alert_state, self._states)
        self._judge = judge._replace(notification_states=first_states)
        self._figures.update({one[:2]: one[2] for one in judge.lateness.figures})
        self._lateness = judge.lateness
        yield from self._leave_out_unchanged()
        routed_counts = yield from queue_counts_by_event(self._matched, self._intake, filters=True)
        # Suppressed matches take no memory, but their number must have a limit too.
        self._budget.check(INDEX_SIZE_BYTES * int(routed_counts.sum()))
        for source_idx, source in enumerate(judge.policies.sources[tenant_of(self._matched.publisher)]):
            keys = yield from self._alert_state.keys_by(source, self._matched)
            if (selected := self._selection.keys[source_idx * len(keys) :][: len(keys)]).any():
                keys = selected
            yield None
            yield from self._decide_by(source_idx, keys, routed_counts)
        self._figures.update({one[:2]: one[2] for one in judge.room.figures})
        self.ranks = judge.lateness.final_ranks(judge.alarmed)

    def _leave_out_unchanged(self) -> Steps[None]:
        selection = yield from select_of_large_batch(self._judge, self._alert_state, self._matched)
        self._figures.update({one[:2]: one[2] for one in selection.figures})
        self._selection = Selection(*selection[:3])
        if selection.matches is not self._matched.matches:
            yield None
            self._matched, self._left_out = (
                self._matched._replace(matches=selection.matches),
                selection.resting(),
            )
            span_bytes = 0 if selection.spans is None else selection.spans.nbytes
            self._budget.take(self._left_out.nbytes + selection.matches.rows.nbytes + span_bytes)
            yield None

    def _decide_by(self, source_idx: int, keys: U8, routed_counts: I8) -> Steps[None]:
        matches, handles = self._matched.matches, self._matched.catalogue.columns.handle
        distinct, key_idx, counts = np.unique(keys, return_inverse=True, return_counts=True)
        by_key, starts = key_idx.argsort(kind="stable"), counts.cumsum() - counts
        of_events = 1 + np.maximum(routed_counts, lengths_of(matches.offsets))
        weights, bounds = np.add.reduceat(of_events[by_key], starts), with_end(starts, len(keys))
        stored = np.zeros(len(distinct), np.int64)
        for some in ranges(len(distinct)):
            stored[some] = yield from self._alert_state.table.count_bounds(distinct[some])
            yield None
        weights += stored + KEY_MATCHES * (weights > counts)
        buckets = Buckets(weights)
        by_bucket = yield from sorted_into(
            buckets,
            len(matches.rows),
            lambda match: buckets.of(
                key_idx[matches.events_of(match)],
                self._judge.families(handles.take(matches.rows[match]).astype(np.uint32)),
            ),
        )
        for bucket in buckets:
            if not bucket.part:
                self._departures.take()  # so far, only their number is needed
                self._states.clear()
                known = KnownAlerts(self._alert_state.table, self._budget, self._left_out)
                own = distinct[bucket.items][stored[bucket.items] > 0]
                yield from known.read(
                    own, int(stored[bucket.items].sum()), bucket.part_count, self._judge.families
                )
            events = np.sort(by_key[bounds[bucket.items.start] : bounds[bucket.items.stop]])
            yield from self._decide_bucket(
                bucket, known, source_idx, events, keys[events], by_bucket.of(bucket)
            )
            yield None
            if bucket.part == bucket.part_count - 1:
                for unchanged in known.rewritten():
                    self._add_update(unchanged)
                    yield None

    def _decide_bucket(
        self, bucket: Bucket, known: KnownAlerts, source_idx: int, events: I8, keys: U8, chosen: I8
    ) -> Steps[None]:
        matched, alert_state, policies = self._matched, self._alert_state, self._judge.policies
        rows = matched.matches.rows[chosen]
        self._budget.check(MATCH_SIZE_BYTES * int(self._judge.takers.counts(rows).sum()))
        at, queue = self._judge.takers.of(rows)
        slots = policies.slots(queue)
        is_own = (slots < len(policies)) & (policies.source[slots] == source_idx)
        if self._judge.lateness.late:
            is_own &= self._judge.lateness.counts(queue, matched.matches.events_of(chosen)[at])
        at, queue = at[is_own], queue[is_own]
        if self._lateness.places:
            order = self._lateness.places_of(queue, matched.matches.events_of(chosen)[at]).argsort(
                kind="stable"
            )
            at, queue = at[order], queue[order]
        event = events.searchsorted(matched.matches.events_of(chosen))[at]
        spans = None if self._selection.spans is None else self._selection.spans[chosen[at]]
        matches = Matches(event, alert_state.identities(matched.catalogue, rows[at]), queue, spans)
        alerts = yield from known.of(bucket.part, keys, matches)
        screened = self._judge.prepare(alerts, keys, events, matches, rows[at])
        decision, cleared = yield from self._judge.decide(screened, Copies(screened.batch), events)
        known.take(decision)
        is_kept = alert_state.within_limit(decision, self._added)
        without_key = queue[keys[event] == NO_KEY]
        for name, number, count in alert_state.figures_of(
            decision, queue, without_key, is_kept
        ) + spanned_figures(matches):
            self._figures[name, number] += count
        if decision.after.size:
            self._add_part(bucket, decision, is_kept)
        self._budget.take(REPORT_SIZE_BYTES * int(decision.is_notified.sum()))
        self._match.frombytes(chosen[at[decision.is_notified]].astype(np.int32).tobytes())
        self._queue.frombytes(queue[decision.is_notified].tobytes())
        if cleared is not None:
            self._budget.take(CLEARED_SIZE_BYTES * len(cleared.row))
            self._match.frombytes(
                (~len(self._cleared_row) - np.arange(len(cleared.row), dtype=np.int32)).tobytes()
            )
            self._queue.frombytes(cleared.queue.tobytes())
            self._cleared_event.frombytes(cleared.event.astype(np.int32).tobytes())
            self._cleared_row.frombytes(cleared.row.tobytes())

    def _add_part(self, bucket: Bucket, decision: Decision, is_kept: Mask) -> None:
        after = decision.after
        self._added.update(dict(added_counts(decision, is_kept)))
        if (digested := digest_changes(decision, len(self))) is None:
            self._add_update(after.take(is_kept))
            return
        size_bytes = (ALERT_SIZE_BYTES + 1) * after.size + sum(column.nbytes for column in digested)
        self._budget.take(size_bytes + WITHDRAWAL_SIZE_BYTES * int(np.count_nonzero(digested.earlier)))
        self._departures.add(after, digested)
        self._parts.append(_Part(bucket, after, is_kept, digested))

    def _add_update(self, alerts: Alerts) -> None:
        if alerts.size:
            update = Update(array("Q", grouping.distinct(alerts.key).tobytes()), pack(alerts))
            self._budget.take(update.size_bytes + KEY_SIZE_BYTES * len(update.packs.keys))
            self.updates.append(update)

    def complete(self, shares: Sequence[StoredShare], offsets: I4) -> Steps[None]:
        """Make the rest of the `updates`, given the place of each report in its queue's share."""
        successors, parts = self._alert_state.successors(shares, time.monotonic()), self._parts
        while parts:
            part = parts.popleft()
            successors.add(part.after, part.digested, offsets)
            self._budget.release(ALERT_SIZE_BYTES * part.after.size)
            self._add_update(part.after.take(part.is_kept))
            yield None
            # One notification may have subscriptions in several buckets of its key.
            if not parts or parts[0].bucket.items != part.bucket.items:
                withdrawals = successors.take_withdrawals()
                while some := list(islice(withdrawals, STEP_WITHDRAWALS)):
                    self.updates.append(Update(withdrawals=some))
                    yield None
        successors.finish()

    def last_update(self, nonce: int) -> Update | None:
        """Return the update that is stored with the record, if any queue deduplicates."""
        if not self._origins:
            return None
        return Update(nonce=nonce, origins=self._origins, ranks=self.ranks, values=self._lateness.values)

    def apply(self, nonce: int | None) -> Steps[None]:
        """Change the digests once the record with this nonce is committed, or if none is needed."""
        alert_state, has_withdrawn = self._alert_state, False
        for (name, number), count in self._figures.items():
            alert_state.add_figure(name, number, count)
        if nonce is None:
            alert_state.origins.pass_over(self._origins)
            return
        while self.updates:
            has_withdrawn |= bool(withdrawals := self.updates.pop().withdrawals)
            alert_state.withdraw(withdrawals)
            yield None
        if has_withdrawn:
            alert_state.withdrawn_nonces.append(nonce)
