"""Makes the decision for some events of a publication, and asks workers where `clear_when` matters."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.decision import Decision, decide, decide_new
from pubsub_cluster.alerts.pairs import Mask, Pairs
from pubsub_cluster.alerts.policies import Now, Policies
from pubsub_cluster.alerts.timeline import NEVER, Gaps, Offers, Timeline
from pubsub_cluster.base.arrays import I4, I8, U4, U8
from pubsub_cluster.base.grouping import distinct
from pubsub_cluster.coordinator.delivery.durable.endings import NO_ROW
from pubsub_cluster.coordinator.delivery.durable.intake import Matched, News, QueueIntake
from pubsub_cluster.coordinator.steps import Steps


class Judge(NamedTuple):
    """What all decisions about one publication share."""

    matched: Matched
    intake: QueueIntake
    policies: Policies
    now: Now
    is_waiting: Callable[[U4, I8], Mask]

    def decide(
        self, known: Pairs, keys: U8, events: I8, offers: Offers, gap_count_max: float = math.inf
    ) -> Steps[tuple[Decision, News | None] | None]:
        """Return the decision and its clearings, or None if the subscriptions of too many gaps are needed.

        `events` has the index in the publication for each of the `keys`.
        """
        if not known.size and np.count_nonzero(distinct(keys)) == len(keys):
            return decide_new(keys, offers, self.policies, self.now), None
        line, endings = (
            Timeline(known, keys, offers, self.policies, self.now, self.is_waiting),
            self.matched.endings,
        )
        gaps = line.gaps
        notifies = self.policies.notifies_cleared[self.policies.slots(gaps.queue)]
        if endings is None or not len(gaps.start) or not (endings.conditions.exist or notifies.any()):
            return decide(line, gaps.start), None
        if len(gaps.start) > gap_count_max:
            return None
        ends, rows = yield from endings.find(gaps := gaps._replace(events=events[gaps.events]))
        # That a paused rule has no match says nothing about the thing, so its owner must not hear "cleared".
        ends = np.where(self._is_active(gaps, rows), ends, np.where(notifies, NEVER, gaps.start))
        decision = decide(line, ends)
        if not len(due := decision.cleared):
            return decision, None
        due = due[gaps.handle[due].argsort(kind="stable")]
        return decision, News(gaps.events[ends[due]], rows[due], gaps.queue[due], np.ones(len(due), np.bool_))

    def _is_active(self, gaps: Gaps, rows: I4) -> Mask:
        is_active: Mask = rows != NO_ROW
        is_active[is_active] = self.intake.takes(self.matched, gaps.queue[is_active], rows[is_active])
        return is_active
