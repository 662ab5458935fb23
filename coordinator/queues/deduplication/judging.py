"""Makes the decision for some events of a publication, and asks workers where `clear_when` matters."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import Alerts, Mask, counts_by_queue
from pubsub_cluster.alerts.decision import NO_OFFER, Decision, decide, decide_new, report_early
from pubsub_cluster.alerts.policies import Now
from pubsub_cluster.alerts.recovery import is_outdated, is_tested
from pubsub_cluster.alerts.timeline import NEVER, Gaps, Offers, Timeline
from pubsub_cluster.base.arrays import I4, I8, U4, U8
from pubsub_cluster.base.errors import LimitError, PubSubError
from pubsub_cluster.base.grouping import distinct
from pubsub_cluster.coordinator.queues.deduplication.lateness import Lateness
from pubsub_cluster.coordinator.queues.deduplication.notes import add_notes
from pubsub_cluster.coordinator.queues.deduplication.pending_room import PendingRoom
from pubsub_cluster.coordinator.queues.deduplication.policies import QueuePolicies
from pubsub_cluster.coordinator.queues.routing.endings import NO_ROW, Endings
from pubsub_cluster.coordinator.queues.routing.intake import Matched, QueueIntake, Reports
from pubsub_cluster.coordinator.steps import Steps


class Judge(NamedTuple):
    """What all decisions about one publication share."""

    matched: Matched
    intake: QueueIntake
    policies: QueuePolicies
    now: Now
    is_waiting: Callable[[U4, I8], Mask]
    is_unsettled: Callable[[U4, I8], Mask]
    within_limit: Callable[[Decision], Mask]
    identities: Callable[[I4], U8]
    on_unheard: Callable[[U4, U4], None]
    room: PendingRoom
    lateness: Lateness = Lateness()

    def decide(
        self, known: Alerts, keys: U8, events: I8, offers: Offers, gap_count_max: float = math.inf
    ) -> Steps[tuple[Decision, Reports | None] | None]:
        """Return the decision and its clearings, or None if the subscriptions of too many gaps are needed.

        `events` has the index in the publication for each of the `keys`. No offer may be late.
        """
        policies, lateness = self.policies, self.lateness
        is_new = not known.size and np.count_nonzero(distinct(keys)) == len(keys)
        if is_new and not policies.has_alarms[offers.slot].any():
            return decide_new(keys, offers, policies, self.now), None
        if lateness.late:
            keys, events, offers = lateness.apart(keys, events, offers, policies.order[offers.slot])
            known = lateness.toggled(known, policies)
        if (found := (yield from self._decide(known, keys, events, offers, gap_count_max))) is None:
            return None
        decision, cleared = found
        if lateness.late:
            before, after = (lateness.toggled(one, policies) for one in (decision.before, decision.after))
            decision = decision._replace(before=before, after=after)
        self._keep_events(decision, events[offers.event])
        return decision, cleared

    def _keep_events(self, decision: Decision, events: I8) -> None:
        """Add the notes. An alarm that there is no room to keep is reported at once, or it never would be."""
        if (is_pending := decision.after.is_unreported()).any():
            self._report_early(decision, is_pending & ~self.within_limit(decision))
        add_notes(decision, events, self.matched, self.policies)
        if (is_excess := self.room.take(decision)).any():
            self._report_early(decision, is_excess)
            early = decision._replace(noted=np.where(is_excess, decision.noted, NO_OFFER))
            add_notes(early, events, self.matched, self.policies)

    def _report_early(self, decision: Decision, is_early: Mask) -> None:
        if is_early.any():
            report_early(decision, is_early, self.policies, self.now)
            self.room.early_counts.update(dict(counts_by_queue(decision.after.queue[is_early])))

    def _decide(
        self, known: Alerts, keys: U8, events: I8, offers: Offers, gap_count_max: float
    ) -> Steps[tuple[Decision, Reports | None] | None]:
        line = Timeline(known, keys, offers, self.policies, self.now, self.is_waiting, self.is_unsettled)
        endings, times_us = self.matched.endings, None
        if self.lateness.times:
            times_us = self.lateness.times_of(self.policies.order[offers.slot], events[offers.event])
        gaps = line.gaps
        slots = self.policies.slots(gaps.queue)
        notifies, listens = self.policies.notifies_cleared[slots], self.policies.listens[slots]
        if endings is None or not len(slots) or not (endings.conditions.exist or (notifies | listens).any()):
            return decide(line, gaps.start, times_us), None
        if len(gaps.start) > gap_count_max:
            return None
        ends, rows = yield from endings.find(gaps := gaps._replace(events=events[gaps.events]), listens)
        ends, outdating = yield from self._follow_pauses_and_edits(line, endings, gaps, rows, ends)
        decision = decide(line, ends, times_us, outdating)
        if not len(due := decision.cleared):
            return decision, None
        due = due[gaps.handle[due].argsort(kind="stable")]
        return decision, Reports(
            gaps.events[ends[due]], rows[due], gaps.queue[due], np.ones(len(due), np.bool_)
        )

    def _follow_pauses_and_edits(
        self, line: Timeline, endings: Endings, gaps: Gaps, rows: I4, ends: I8
    ) -> Steps[tuple[I8, I8]]:
        """Return the corrected `ends` of the gaps, and those after which their alerts count as edited."""
        slots = self.policies.slots(gaps.queue)
        notifies, listens = self.policies.notifies_cleared[slots], self.policies.listens[slots]
        is_off, is_pending = ~self._is_active(gaps, rows), line.begins_pending()
        # That a paused rule has no match says nothing about the key, so its owner must not hear "cleared".
        stays = notifies & ~is_pending
        ends = np.where(is_off, np.where(stays | listens, NEVER, gaps.start), ends)
        if len(outdating := (is_off & stays & ~listens & ~is_outdated(gaps.rule)).nonzero()[0]):
            outdating = outdating[(yield from _have_recovered(endings, gaps.take(outdating)))]
        if listens.any():
            if (may_retire := is_off & listens & ~stays).any():
                self.on_unheard(gaps.queue[may_retire], gaps.handle[may_retire])
                with contextlib.suppress(LimitError):
                    ends[may_retire] = yield from endings.recoveries(gaps.take(may_retire), True)
            ends = np.where(line.is_renewed[line.gap_idx] & (ends == NEVER), gaps.stop, ends)
            # A key that speaks after an edit, without matching, may be one that the edit has excluded.
            at = (listens & is_pending & ~is_off).nonzero()[0]
            outdating = np.append(outdating, at[self.identities(rows[at]) != gaps.rule[at]])
        return ends, outdating

    def _is_active(self, gaps: Gaps, rows: I4) -> Mask:
        is_active: Mask = rows != NO_ROW
        is_active[is_active] = self.intake.takes(self.matched, gaps.queue[is_active], rows[is_active])
        return is_active


def _have_recovered(endings: Endings, gaps: Gaps) -> Steps[Mask]:
    """What cannot be tested counts as a recovery: a rule may have been paused because it is too slow."""
    found, at = np.ones(len(gaps.key), np.bool_), is_tested(gaps.key)
    with contextlib.suppress(PubSubError):
        found[at] = (yield from endings.recoveries(gaps.take(at), False)) != NEVER
    return found
