"""Plans what a publication means to the queues that deduplicate: route, look up, decide, and build the plan.

Nothing changes until the plan is staged with its record. A publication that is too much work for one step is
a *large batch*, and takes the same stages piece by piece.
"""

from collections.abc import Callable
from enum import Enum, auto
from itertools import compress
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import NO_ALERTS, NO_KEY, Alerts, joined, own_keys
from pubsub_cluster.alerts.copying import Copies
from pubsub_cluster.alerts.decision import NO_DECISION, Decision
from pubsub_cluster.alerts.history import Matches
from pubsub_cluster.alerts.packing import ALERT_SIZE_BYTES, Packs
from pubsub_cluster.alerts.transitions import Now, is_due
from pubsub_cluster.base.arrays import I4, I8, U4, U8
from pubsub_cluster.base.grouping import distinct, is_among, lengths_of
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.queues.deduplication.alert_state import (
    AlertState,
    DeduplicationPlan,
    spanned_figures,
)
from pubsub_cluster.coordinator.queues.deduplication.judging import Judge
from pubsub_cluster.coordinator.queues.deduplication.selection import Selection, select
from pubsub_cluster.coordinator.queues.routing.intake import Matched, Reports, is_large_batch
from pubsub_cluster.coordinator.queues.routing.takers import Takers
from pubsub_cluster.coordinator.steps import Steps

AT_ONCE_ALERTS_MAX = 1 << 15  # a publication with more events, or whose keys have more, is a large batch
AT_ONCE_MODELS_MAX = 1 << 13  # and so is one with more alerts that differ; see `Copies`
AT_ONCE_KEYS_MAX = 1 << 11  # or that changes more keys, each of which writes a page of the index
MATCHES_PER_MODEL = 4  # so many matches take as long as a known alert


class Unfit(Enum):
    """Why a publication cannot be stored in one step. Nothing has changed."""

    LARGE_BATCH = auto()  # it is too much work
    GROUP = auto()  # it stands for several publications, which must be stored one by one


class _Routed(NamedTuple):
    """The matches that are not late, with the publication's event and the catalogue row of each."""

    matches: Matches
    event: I8
    rows: I4


class _Input(NamedTuple):
    """What the decision gets. `keys` has the events' keys for each of the tenant's sources in turn."""

    keys: U8
    routed: _Routed
    known: _Known
    without_key: U4  # the queue of each match whose event has no key


class _Known(NamedTuple):
    """The alerts that were not compared, and what the comparison of the others leaves to decide."""

    alerts: Alerts
    selection: Selection
    selected: Alerts

    def joined(self) -> Alerts:
        return joined([self.alerts, self.selected])

    def unchanged(self, keys: U8, replaced: I8) -> tuple[Alerts, Packs]:
        """Do `Selection.unchanged` for all keys, given indices in `joined`."""
        size = self.alerts.size
        if self.selection.stored is None or not len(keys):
            return unchanged_of(self.alerts, keys, replaced), Packs()
        loose, kept = self.selection.unchanged(keys, replaced[replaced >= size] - size)
        return joined([unchanged_of(self.alerts, keys, replaced[replaced < size]), loose]), kept


def plan_publication(
    alert_state: AlertState,
    matched: Matched,
    origins: list[int],
    takers: Takers,
    report_due: Callable[[U8, Now], Steps[None]],
) -> Steps[DeduplicationPlan | Unfit]:
    """Decide which matches are reported.

    It may wait for the disk and for a worker. The plan is valid unless a write has failed meanwhile.
    It first calls `report_due` with the keys whose timers have run out: its events may end their alarms.
    """
    event_count = len(matched.matches.offsets) - 1
    if alert_state.is_empty:
        if is_large_batch(takers, rows := (matched.runs or matched.matches).rows):
            return Unfit.LARGE_BATCH
        policies, tenant = alert_state.policies, tenant_of(matched.publisher)
        has_order = tenant in policies.orders or tenant in policies.sharers
        if not (has_order or takers.counts(rows).any()):  # so no key needs to be read
            none = NO_ALERTS.queue
            alert_state.crowding.note(matched, NO_ALERTS.key, None)
            return DeduplicationPlan(None, NO_DECISION, NO_ALERTS, NO_ALERTS.key, [], origins, none, none)
    if event_count > AT_ONCE_ALERTS_MAX:
        return Unfit.LARGE_BATCH
    judge = yield from alert_state.judge(matched, takers, {})
    given = yield from _gather(alert_state, judge, matched, report_due)
    if isinstance(given, Unfit):
        return given
    events = np.arange(len(given.keys)) % max(event_count, 1)
    decided = yield from _decide(judge, given, events)
    if isinstance(decided, Unfit):
        return decided
    plan = _build(judge, given, *decided)
    if len(plan.changed_keys) > AT_ONCE_KEYS_MAX:
        return Unfit.LARGE_BATCH
    has_effect = _have_effects(matched, plan, given.keys, events)
    return plan._replace(
        origins=list(compress(origins, has_effect)),
        passed=list(compress(origins, [not one for one in has_effect])),
    )


def _gather(
    alert_state: AlertState, judge: Judge, matched: Matched, report_due: Callable[[U8, Now], Steps[None]]
) -> Steps[_Input | Unfit]:
    """Look up the keys, and route the matches that can change something."""
    keys = yield from alert_state.keys_with_alerts(matched, judge.policies)
    known = yield from _look_up(alert_state, judge, matched, keys)
    if isinstance(known, _Known) and len(due := _due_keys(known.joined(), judge)):
        yield from report_due(due, judge.now)
        known = yield from _look_up(alert_state, judge, matched, keys)
    if isinstance(known, Unfit):
        return known
    routed = _route(judge, known.selection)
    keys = yield from _with_matched_keys(
        alert_state, judge, matched, known.selection.keys, routed.matches.queue
    )
    if matched.members and alert_state.may_replace_each_other(judge.tenant, keys):
        return Unfit.GROUP
    without_key = routed.matches.take(keys[routed.matches.event] == NO_KEY)
    if len(without_key.event):
        cooldowns = yield from alert_state.table.find(
            distinct(own_keys(without_key.rule, without_key.queue)), AT_ONCE_ALERTS_MAX
        )
        if cooldowns is None:
            return Unfit.LARGE_BATCH
        known = known._replace(alerts=joined([known.alerts, cooldowns.whole()]))
    return _Input(keys, routed, known, without_key.queue)


def _decide(judge: Judge, given: _Input, events: I8) -> Steps[tuple[Decision, Reports | None] | Unfit]:
    alerts, matches = given.known.joined(), given.routed.matches
    if not (alerts.size or len(matches.event)):
        return NO_DECISION, None
    if alerts.size > AT_ONCE_ALERTS_MAX:
        return Unfit.LARGE_BATCH
    screened = judge.prepare(alerts, given.keys, events, matches, given.routed.rows)
    copies = Copies(screened.batch)
    if copies.models.known.size + len(copies.models.matches.event) // MATCHES_PER_MODEL > AT_ONCE_MODELS_MAX:
        return Unfit.LARGE_BATCH
    return (yield from judge.decide(screened, copies, events))


def _build(judge: Judge, given: _Input, decision: Decision, cleared: Reports | None) -> DeduplicationPlan:
    changed_keys = distinct(decision.after.key)
    unchanged, kept = given.known.unchanged(changed_keys, decision.replaced)
    return DeduplicationPlan(
        reports=_reports(judge, decision, given.routed, cleared),
        decision=decision,
        unchanged=unchanged,
        changed_keys=changed_keys,
        origins=[],
        passed=[],
        offered=given.routed.matches.queue,
        without_key=given.without_key,
        lateness=judge.lateness._replace(ranks=judge.lateness.final_ranks(judge.alarmed)),
        room=judge.room,
        kept=kept,
        figures=[*given.known.selection.figures, *spanned_figures(given.routed.matches)],
    )


def _have_effects(matched: Matched, plan: DeduplicationPlan, keys: U8, events: I8) -> list[bool]:
    """Return whether each publication of a group, or the only one, has a report or changes a key."""
    assert plan.reports is not None
    if not matched.members:
        return [bool(len(plan.reports.event) or len(plan.changed_keys))]
    concerned = matched.members_of(np.append(plan.reports.event, events[is_among(keys, plan.changed_keys)]))
    return [count > 0 for count in np.bincount(concerned, minlength=len(matched.members)).tolist()]


def unchanged_of(known: Alerts, changed_keys: U8, replaced: I8) -> Alerts:
    """Return the alerts that these keys keep unchanged, which are all but the `replaced` ones."""
    if not (known.size and len(changed_keys)):
        return NO_ALERTS
    is_unchanged = is_among(known.key, changed_keys)
    is_unchanged[replaced] = False
    return known.take(is_unchanged)


def _look_up(alert_state: AlertState, judge: Judge, matched: Matched, keys: U8) -> Steps[_Known | Unfit]:
    found = yield from alert_state.table.find(distinct(keys[keys != NO_KEY]), AT_ONCE_ALERTS_MAX)
    alert_state.crowding.note(matched, keys, found)
    if found is None or (judge.needs_all and found.packs.size_bytes > AT_ONCE_ALERTS_MAX * ALERT_SIZE_BYTES):
        return Unfit.LARGE_BATCH
    selection = yield from select(
        judge, alert_state, matched, keys, found.packs if found.is_crowded or matched.runs else None
    )
    if len(selection.places) > AT_ONCE_ALERTS_MAX or is_large_batch(judge.takers, selection.matches.rows):
        return Unfit.LARGE_BATCH
    return _Known(found.whole() if selection.stored is None else NO_ALERTS, selection, selection.alerts())


def _due_keys(alerts: Alerts, judge: Judge) -> U8:
    if not (alerts.size and alerts.has_timer().any()):
        return NO_ALERTS.key
    return distinct(alerts.key[judge.policies.select(is_due, alerts, judge.now)])


def _route(judge: Judge, selection: Selection) -> _Routed:
    matches, spans = selection.matches, selection.spans
    policies, event_count = judge.policies, len(matches.offsets) - 1
    match, queue = judge.takers.of(matches.rows)
    slots, event = policies.slots(queue), np.arange(event_count).repeat(lengths_of(matches.offsets))[match]
    counts = slots < len(policies)
    if judge.lateness.late:
        counts &= judge.lateness.counts(queue, event)
    if not counts.all():
        match, queue, slots, event = match[counts], queue[counts], slots[counts], event[counts]
    if judge.lateness.places:
        order = judge.lateness.places_of(queue, event).argsort(kind="stable")
        match, queue, slots, event = match[order], queue[order], slots[order], event[order]
    rows, has_one_key = matches.rows[match], len(policies.sources[judge.tenant]) == 1
    key_idx = event if has_one_key else event + policies.source[slots] * event_count
    return _Routed(
        Matches(key_idx, judge.identities(rows), queue, None if spans is None else spans[match]), event, rows
    )


def _with_matched_keys(
    alert_state: AlertState, judge: Judge, matched: Matched, keys: U8, queues: U4
) -> Steps[U8]:
    """Add the keys that `keys_with_alerts` has left out, for the queues that have matches."""
    policies = judge.policies
    if len(sources := policies.sources[judge.tenant]) > 1 and len(queues):
        by_source = keys.reshape(len(sources), -1)
        for at in set(policies.source[policies.slots(queues)].tolist()):
            if not by_source[at].any():
                by_source[at] = yield from alert_state.keys_by(sources[at], matched)
    return keys


def _reports(judge: Judge, decision: Decision, routed: _Routed, cleared: Reports | None) -> Reports:
    told = decision.is_notified.nonzero()[0]
    event, queue = routed.event[told], routed.matches.queue[told]
    places = judge.lateness.places_of(queue, event)
    reports = Reports(event, routed.rows[told], queue, np.zeros(len(told), np.bool_), places)
    return reports if cleared is None else reports.joined(cleared)
