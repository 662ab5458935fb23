"""Decides about a publication as a whole, unless it is a storm. Nothing changes until the plan is staged."""

from __future__ import annotations

from collections.abc import Callable
from itertools import compress
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import NO_ALERTS, NO_KEY, Alerts, joined
from pubsub_cluster.alerts.decision import NO_DECISION, Decision
from pubsub_cluster.alerts.packing import Packs
from pubsub_cluster.alerts.policies import Now
from pubsub_cluster.alerts.timeline import Offers, own_keys
from pubsub_cluster.base.arrays import I4, I8, U8
from pubsub_cluster.base.grouping import distinct, is_among, lengths_of
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.notifications.notifications import Merged
from pubsub_cluster.coordinator.queues.deduplication.difference import Difference, find_difference
from pubsub_cluster.coordinator.queues.deduplication.judging import Judge
from pubsub_cluster.coordinator.queues.deduplication.memory import DeduplicationPlan, Memory
from pubsub_cluster.coordinator.queues.routing.intake import Matched, QueueIntake, Reports
from pubsub_cluster.coordinator.steps import Steps

AT_ONCE_ALERTS_MAX = 1 << 15  # a publication with more events, or whose keys have more, is a storm
AT_ONCE_GAPS_MAX = 1 << 13  # and so is one that must look up the subscriptions of more
AT_ONCE_KEYS_MAX = 1 << 11  # or that changes more keys, each of which writes a page of the index


class _Known(NamedTuple):
    """The alerts of the keys that are not crowded, and what the others leave to decide."""

    alerts: Alerts
    difference: Difference

    def joined(self) -> Alerts:
        return joined([self.alerts, self.difference.alerts])

    def unchanged(self, keys: U8, replaced: I8) -> tuple[Alerts, Packs]:
        """Do `Difference.unchanged` for all keys, given indices in `joined`."""
        size = self.alerts.size
        if self.difference.stored is None or not len(keys):
            return unchanged_of(self.alerts, keys, replaced), Packs()
        loose, kept = self.difference.unchanged(keys, replaced[replaced >= size] - size)
        return joined([unchanged_of(self.alerts, keys, replaced[replaced < size]), loose]), kept


def plan_publication(
    memory: Memory,
    matched: Matched,
    origins: list[int],
    intake: QueueIntake,
    report_due: Callable[[U8, Now], Steps[None]],
) -> Steps[DeduplicationPlan | None]:
    """Decide which matches are reported; None if that is too much for one step, or not for a group.

    It may wait for the disk and for a worker. The plan is valid unless a write has failed meanwhile.
    It first calls `report_due` with the keys whose timers have run out: its events may end their alarms.
    """
    tenant, count = tenant_of(matched.publisher), len(matched.matches.offsets) - 1
    if memory.is_empty:
        if intake.is_storm(matched, rows := matched.matches.rows, filters=True):
            return None
        if not (tenant in memory.policies.orders or len(intake.offered(matched, rows).match)):
            none = NO_ALERTS.queue
            return DeduplicationPlan(None, NO_DECISION, NO_ALERTS, NO_ALERTS.key, [], origins, none, none)
    if count > AT_ONCE_ALERTS_MAX:
        return None
    judge = yield from memory.judge(matched, intake, {})
    keys = yield from memory.keys_with_alerts(matched, judge.policies)
    known = yield from _look_up(memory, judge, keys)
    if known is not None and len(due := _due_keys(known.joined(), judge)):
        yield from report_due(due, judge.now)
        known = yield from _look_up(memory, judge, keys)
    if known is None or intake.is_storm(matched, known.difference.matches.rows, filters=True):
        return None
    offers, event, rows = _offers(memory, judge, known.difference.matches)
    keys = yield from _with_offered_keys(memory, judge, keys, offers.slot)
    if matched.members and memory.may_replace_each_other(tenant, keys):
        return None
    if len(without_key := offers.queue[is_lacking := keys[offers.event] == NO_KEY]):
        own = distinct(own_keys(offers.rule[is_lacking], without_key))
        if (cooldowns := (yield from memory.table.find(own, AT_ONCE_ALERTS_MAX))) is None:
            return None
        known = known._replace(alerts=joined([known.alerts, cooldowns.whole()]))
    if (alerts := known.joined()).size > AT_ONCE_ALERTS_MAX:
        return None
    events = np.arange(len(keys)) % max(count, 1)
    if (decided := (yield from judge.decide(alerts, keys, events, offers, AT_ONCE_GAPS_MAX))) is None:
        return None
    decision, cleared = decided
    if len(changed_keys := distinct(decision.after.key)) > AT_ONCE_KEYS_MAX:
        return None
    reports = _reports(decision, event, rows, offers, cleared)
    has_effect = [bool(len(reports.event) or len(changed_keys))]
    if matched.members:
        concerned = matched.members_of(np.append(reports.event, events[is_among(keys, changed_keys)]))
        has_effect = (np.bincount(concerned, minlength=len(origins)) > 0).tolist()
    unchanged, kept = known.unchanged(changed_keys, decision.replaced)
    return DeduplicationPlan(
        reports,
        decision,
        unchanged,
        changed_keys,
        list(compress(origins, has_effect)),
        list(compress(origins, [not one for one in has_effect])),
        offers.queue,
        without_key,
        judge.lateness,
        judge.room,
        kept=kept,
        figures=known.difference.figures,
    )


def unchanged_of(known: Alerts, changed_keys: U8, replaced: I8) -> Alerts:
    """Return the alerts of some keys, except those at some indices."""
    if not (known.size and len(changed_keys)):
        return NO_ALERTS
    is_unchanged = is_among(known.key, changed_keys)
    is_unchanged[replaced] = False
    return known.take(is_unchanged)


def _look_up(memory: Memory, judge: Judge, keys: U8) -> Steps[_Known | None]:
    found = yield from memory.table.find(distinct(keys[keys != NO_KEY]), AT_ONCE_ALERTS_MAX)
    if found is None:
        return None
    return _Known(found.alerts, (yield from find_difference(judge, memory, keys, found.crowded)))


def _due_keys(alerts: Alerts, judge: Judge) -> U8:
    if not (alerts.size and alerts.is_pending().any()):
        return NO_ALERTS.key
    return distinct(alerts.key[judge.policies.is_due(alerts, judge.policies.slots(alerts.queue), judge.now)])


def _offers(memory: Memory, judge: Judge, matches: Merged) -> tuple[Offers, I8, I4]:
    """Return the offers that are not late, and the event and the catalogue row of each."""
    matched, policies, count = judge.matched, judge.policies, len(matches.offsets) - 1
    match, queue = judge.intake.offered(matched, matches.rows)
    slots, event = policies.slots(queue), np.arange(count).repeat(lengths_of(matches.offsets))[match]
    counts = slots < len(policies)
    if judge.lateness.late:
        counts &= judge.lateness.counts(policies.order[slots], event)
    if not counts.all():
        match, queue, slots, event = match[counts], queue[counts], slots[counts], event[counts]
    rows, has_one_key = matches.rows[match], len(policies.sources[tenant_of(matched.publisher)]) == 1
    key_idx = event if has_one_key else event + policies.source[slots] * count
    return Offers(key_idx, memory.identities(matched.catalogue, rows), queue, slots), event, rows


def _with_offered_keys(memory: Memory, judge: Judge, keys: U8, slots: I8) -> Steps[U8]:
    """Add those that `Memory.keys_with_alerts` has left out, if the queues of some slots need them."""
    if len(sources := judge.policies.sources[tenant_of(judge.matched.publisher)]) > 1 and len(slots):
        by_source = keys.reshape(len(sources), -1)
        for at in set(judge.policies.source[slots].tolist()):
            if not by_source[at].any():
                by_source[at] = yield from memory.keys_by(sources[at], judge.matched)
    return keys


def _reports(decision: Decision, event: I8, rows: I4, offers: Offers, cleared: Reports | None) -> Reports:
    told = decision.is_notified.nonzero()[0]
    reports = Reports(event[told], rows[told], offers.queue[told], np.zeros(len(told), np.bool_))
    if cleared is None:
        return reports
    return Reports._make(np.append(getattr(reports, one), getattr(cleared, one)) for one in Reports._fields)
