"""Makes a publication's decision for one event and one subscription, and keeps nothing of it.

It reads only committed rows, past the cache, so it needs no place in the tenant's task queue and holds up no
publisher. It has policies of its own, because the shared ones learn from the events that they see.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import NO_ALERTS, NO_KEY, Alerts, joined, own_keys
from pubsub_cluster.alerts.copying import Copies
from pubsub_cluster.alerts.decision import NO_MATCH, report_due
from pubsub_cluster.alerts.history import Matches
from pubsub_cluster.alerts.packing import unpack
from pubsub_cluster.alerts.transitions import (
    BLANK,
    PENDING,
    UNKNOWN_TIME,
    Alarm,
    Alert,
    NotificationState,
    Now,
    Policy,
    Stored,
    is_due,
    load,
)
from pubsub_cluster.base.arrays import I4, I8, U4, U8
from pubsub_cluster.base.grouping import distinct
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.deduplication.alert_state import AlertState
from pubsub_cluster.coordinator.queues.deduplication.judging import Judge
from pubsub_cluster.coordinator.queues.deduplication.queue_policies import QueuePolicies
from pubsub_cluster.coordinator.queues.routing.intake import Matched
from pubsub_cluster.coordinator.queues.routing.takers import Takers
from pubsub_cluster.coordinator.queues.store.state.jobs import Page
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.protocol.replies import QueueOutcomeName, WaitsFor

_ONLY_EVENT = np.zeros(1, np.int64)


class Forecast(NamedTuple):
    """What a queue would do. A digest is not considered yet, so any notification is ``new``."""

    outcome: QueueOutcomeName
    until_us: int | None = None
    waits_for: WaitsFor | None = None
    detail: str = ""
    found_us: int | None = None  # when the earlier notification was queued
    is_waiting: bool = False  # an earlier event of the key waits already
    held_up_by: tuple[str, ...] = ()


class Subject(NamedTuple):
    """A subscription's catalogue row, whether it can match now, and whether it matches the event."""

    row: int
    is_active: bool
    is_match: bool

    @property
    def rows(self) -> I4:
        """The row of each of its matches."""
        return np.array([self.row] * self.is_match, np.int32)


def rehearse(
    alert_state: AlertState,
    matched: Matched,
    takers: Takers,
    subject: Subject,
    queues: Sequence[Queue],
    others: Sequence[Queue],
    now: Now,
) -> Steps[dict[int, Forecast]]:
    """Return the forecast of each of some queues that deduplicate, by number; raises `StoreError`.

    They may inherit from the `others`, which do not take the subscription.
    """
    taking, policies = (
        {one.number for one in queues},
        QueuePolicies([*queues, *others], alert_state.table.totals()),
    )
    judge = yield from alert_state.judge_with(policies, now, matched, takers, {})
    judge = judge._replace(on_unheard=lambda *_: None)
    rule = judge.identities(np.array([subject.row], np.int32))
    late = {number for order, _ in judge.lateness.late for number in order.queues}
    forecasts = dict.fromkeys(late & taking, Forecast("late"))
    for source in policies.sources[judge.tenant]:
        keys = yield from alert_state.keys_by(source, matched)
        numbers = np.array([one for one in source.queues if one in taking and one not in late], np.uint32)
        stored_under = own_keys(rule.repeat(len(numbers)), numbers) if keys[0] == NO_KEY else keys
        known = yield from _alerts_of(alert_state, judge, distinct(stored_under), rule)
        for number in numbers[:, None]:
            forecasts[number.item()] = yield from _decide(judge, subject, keys, rule, number, known)
            yield None
    return forecasts


def _alerts_of(alert_state: AlertState, judge: Judge, keys: U8, rule: U8) -> Steps[Alerts]:
    """Return the alerts of one of `Judge.families`, in steps: a key may have millions."""
    found, family = [NO_ALERTS], judge.families((rule >> np.uint64(32)).astype(np.uint32))

    def take(page: Page) -> Steps[None]:
        alerts = unpack(page.packs)
        found.append(alerts.take(judge.families(alerts.handles()) == family))
        yield None

    yield from alert_state.table.visit(keys, take)
    return joined(found)


def _decide(judge: Judge, subject: Subject, keys: U8, rule: U8, queue: U4, known: Alerts) -> Steps[Forecast]:
    matches = Matches(_ONLY_EVENT, rule, queue).take(np.array([subject.is_match]))
    screened = judge.prepare(known, keys, _ONLY_EVENT, matches, subject.rows)
    if screened.moves is not None and (matches.queue != queue).any():
        return Forecast("already_reported", detail=", or waiting, in the queue from which it has moved")
    if screened.counted is not None:
        return Forecast("not_new")
    known = screened.batch.known
    known = known.take((known.queue == queue) & (known.handles() == rule >> np.uint64(32)))
    known, states = _after_timers(judge, known, subject.is_active)
    judge = judge._replace(notification_states=lambda _: states)
    screened = judge.prepare(known, keys, _ONLY_EVENT, matches, subject.rows)
    decision, _ = yield from judge.decide(screened, Copies(screened.batch), _ONLY_EVENT)
    if decision.is_notified.any():
        return Forecast("new")
    if decision.cleared:
        return Forecast("cleared")
    policy, before = judge.policies.of(queue.item()), Alert()
    if keys[0] == NO_KEY:
        if policy.listens and subject.is_match:
            return Forecast("no_key")
        policy = policy.for_events_without_key()
    if known.size:
        before = load(policy, list(known.states())[-1], states.item(-1), judge.now)
    after = [before.stored, *decision.after.states()][-1]
    return _of_match(policy, before, after, judge.now) if subject.is_match else _of_miss(before, after)


def _after_timers(judge: Judge, known: Alerts, is_active: bool) -> tuple[Alerts, I8]:
    """Return the alerts and their `NotificationState`s once what is due is reported, which comes first."""
    due = judge.policies.select(is_due, known, judge.now) | known.is_parked()
    if not (is_active and due.any()):
        return known, judge.notification_states(known)
    pending = known.take(due)
    decision = report_due(pending, np.ones(pending.size, np.bool_), judge.policies, judge.now)
    states = np.where(decision.digested == NO_MATCH, NotificationState.NONE, NotificationState.WAITING)
    return decision.after, states


def _of_match(policy: Policy, before: Alert, after: Stored, now: Now) -> Forecast:
    """Say why a match gets no notification."""
    cools_until_us = after.told_us + policy.cooldown_us if after.told_us else None
    if after.alarm in PENDING:
        is_listening = after.alarm == Alarm.LISTENING
        until_us = (now.at_us if is_listening else after.since_us) + policy.hold_us
        waits_for: WaitsFor = "hold"
        if cools_until_us is not None and cools_until_us > until_us:
            until_us, waits_for = cools_until_us, "cooldown"
        is_waiting = before.alarm in PENDING and not is_listening and before.since_us == after.since_us
        return Forecast("waiting", until_us, "silence" if is_listening else waits_for, is_waiting=is_waiting)
    if before.notification == NotificationState.DEAD:
        return Forecast("dead_letter")
    if before.is_reported and not policy.repeats:
        is_open = before.alarm == Alarm.OPEN and before.since_us != UNKNOWN_TIME
        return Forecast(
            "already_reported", found_us=before.reported_us or (before.since_us if is_open else None)
        )
    return Forecast("cooldown", cools_until_us)


def _of_miss(before: Alert, after: Stored) -> Forecast:
    leaves_digest = before.notification == NotificationState.WAITING and after == BLANK
    ends_wait = before.alarm in PENDING and after.alarm not in PENDING
    return Forecast("withdrawn" if leaves_digest or ends_wait else "no_match")
