"""Reports the pending alarms of queues with `hold_s` or `silence_s` once they are due.

Their stored events are delivered as a publication of their own, in their tenant's task queue. It replaces
some rows of the alert state rather than whole keys, so its size is bounded however many alerts a key has.
"""

import contextlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial

import numpy as np

from pubsub_cluster.alerts import transitions
from pubsub_cluster.alerts.columns import NO_ALERTS, Alerts, Mask, is_outdated, joined
from pubsub_cluster.alerts.decision import report_due
from pubsub_cluster.alerts.packing import unpack
from pubsub_cluster.alerts.transitions import TIMED, Alarm, Now
from pubsub_cluster.base.arrays import I4, I8, U8
from pubsub_cluster.base.errors import BusyError, PubSubError
from pubsub_cluster.base.grouping import distinct
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.base.tenants import tenant_of, unqualified
from pubsub_cluster.coordinator.queues.backlog.queues import Queue, Queues
from pubsub_cluster.coordinator.queues.deduplication.alert_state import AlertState, DeduplicationPlan
from pubsub_cluster.coordinator.queues.deduplication.notes import Note, NoteSource, add_notes, decode_heard
from pubsub_cluster.coordinator.queues.deduplication.planning import unchanged_of
from pubsub_cluster.coordinator.queues.deduplication.retest import Rules, StoredMatch
from pubsub_cluster.coordinator.queues.deduplication.silence import Silence
from pubsub_cluster.coordinator.queues.routing.endings import NO_ROW
from pubsub_cluster.coordinator.queues.routing.intake import Matched, QueueIntake, Reports, Routed
from pubsub_cluster.coordinator.queues.store.state.jobs import Page, Ranges, Read, Waits
from pubsub_cluster.coordinator.runner import Runner, TaskQueue
from pubsub_cluster.coordinator.steps import Condition, Steps, awaited

CHECK_S, CHECKED_QUEUES, RETRY_S = 0.1, 1_000, 1.0  # with more queues than that, checks are rarer
PAGE_ROWS, PAGE_SIZE_BYTES = 256, 48 << 10
REPORTED_SIZE_BYTES_MAX = 4 << 20  # of the events and included texts in one record


@dataclass(kw_only=True, eq=False, repr=False)
class Timers:
    """The timers of all queues. Only `waits` is in memory; for the callables, see `Recorder`."""

    waits: Waits
    queues: Queues
    alert_state: AlertState
    silence: Silence
    intake: QueueIntake
    rules: Rules | None
    runner: Runner
    is_injected: bool
    keep: Callable[[Matched, Routed, DeduplicationPlan], Steps[None]]
    earlier_have_ended: Callable[[], Condition]
    accepted_are_answered: Callable[[str], Condition]
    _reporting: dict[str, object] = field(default_factory=dict)  # by tenant
    _check_s: float = 0.0

    def tick(self, now_s: float) -> None:
        """Begin to report for the tenants that have something due."""
        if self.waits and now_s >= self._check_s:
            self._check_s = now_s + CHECK_S * (1 + len(self.waits) // CHECKED_QUEUES)
            for tenant, queues in self._due(self.alert_state.now()).items():
                if (task_queue := TaskQueue("sweep", name=("timers", tenant))) not in self.runner:
                    self.runner.start(task_queue, self._report_in_turns(tenant, queues))

    def have_reported(self, tenant: str) -> Condition:
        """Return the condition that what timers have decided so far is in the queues, or has failed."""
        present = self._reporting.get(tenant)
        return lambda: present is None or self._reporting.get(tenant) is not present

    def next_in_us(self, tenant: str) -> int | None:
        """Return a time before which none of a tenant's running timers ends; None if it has none."""
        now = self.alert_state.now()
        lefts_us = [
            first - _due_from_us(queue, alarm, now)
            for (number, alarm), (first, _) in self.waits.items()
            if (queue := self.queues.get(number)) is not None and queue.tenant == tenant
        ]
        return min((one for one in lefts_us if one > 0), default=None)

    def _due(self, now: Now) -> dict[str, dict[Queue, None]]:
        found: dict[str, dict[Queue, None]] = {}
        for (number, alarm), (first, last) in list(self.waits.items()):
            if (queue := self.queues.get(number)) is None:
                del self.waits[number, alarm]
            elif queue.defined.is_catching_up or self.silence.is_in_outage(number):
                continue
            elif first <= _due_from_us(queue, alarm, now) or (
                last > now.latest_us and alarm != Alarm.LISTENING
            ):
                found.setdefault(queue.tenant, {})[queue] = None
        return found

    def _report_in_turns(self, tenant: str, queues: dict[Queue, None]) -> Steps[None]:
        """Each page waits in the tenant's task queue alone, so that publications and other queues go on."""
        task_queue, now, has_failed, more = (
            TaskQueue("delivery", tenant),
            self.alert_state.now(),
            False,
            list[Queue](),
        )

        def turn(queue: Queue, done: Callable[[Exception | None], None]) -> Steps[None]:
            if (yield from self._report_page(queue, self.alert_state.now(now.at_us))):
                more.append(queue)
            done(None)

        def begin(queue: Queue, done: Callable[[Exception | None], None]) -> None:
            self.runner.start(task_queue, turn(queue, done), 0, done)

        while queues:
            yield self.accepted_are_answered(tenant)  # these may end an alarm in time
            more.clear()
            for queue in queues:
                try:
                    yield from awaited(partial(begin, queue))
                except PubSubError:  # a full queue or the store has reported it, and the alarms stay pending
                    has_failed = True
            queues = self._due(now := self.alert_state.now()).get(tenant, {}) if more else {}
        if has_failed:
            yield RETRY_S

    # ---- in a tenant's delivery task queue; each call raises as `Recorder.keep` does -----------

    def follow_injected(self, matched: Matched) -> Steps[None]:
        """Report what a publication's own time makes due, so that a test need not wait for it."""
        if self.is_injected and self.waits:
            now = self.alert_state.now(matched.matched_at)
            for queue in self._due(now).get(tenant_of(matched.publisher), ()):
                with contextlib.suppress(BusyError):  # a full queue holds back only its own keys
                    while (yield from self._report_page(queue, now)):
                        pass

    def report_before(self, matched: Matched) -> Steps[None]:
        """Do `report_keys` for all keys of a large batch."""
        tenant = tenant_of(matched.publisher)
        yield self.earlier_have_ended()
        if tenant in self._due(now := self.alert_state.now(matched.matched_at)):
            for source in self.alert_state.policies.sources.get(tenant, ()):
                if source.key is not None:
                    keys = yield from self.alert_state.keys_by(source, matched)
                    yield from self.report_keys(tenant, distinct(keys), now)

    def report_keys(self, tenant: str, keys: U8, now: Now) -> Steps[None]:
        """Report the due alarms of some keys."""
        has_more = True

        def report(page: Page) -> Steps[None]:
            nonlocal has_more
            has_more |= yield from self._report(tenant, page, None, now)

        yield self.earlier_have_ended()
        while has_more:
            has_more = False
            yield from self.alert_state.table.visit(keys, report, PAGE_SIZE_BYTES)

    def _report_page(self, queue: Queue, now: Now) -> Steps[bool]:
        """Report some due alarms of a queue; return whether it may have more."""
        yield self.earlier_have_ended()
        job = Read(None, PAGE_SIZE_BYTES, row_count_max=PAGE_ROWS, due=_ranges(queue, now))
        page = yield from self.alert_state.table.read(job)
        for own in _kinds(queue):  # only this task queue adds timers, so the page knows of all
            self.waits.pop(own, None)
        self.waits.widen(page.waits)
        if not page.numbers or queue not in self.queues:
            return False
        return (yield from self._report(queue.tenant, page, queue, now)) or page.following is not None

    def _report(self, tenant: str, page: Page, queue: Queue | None, now: Now) -> Steps[bool]:
        """Report a page's due alarms, of one queue or all; return whether some had to be left."""
        alerts, policies = unpack(page.packs), self.alert_state.policies
        is_orphaned = alerts.has_timer() & ~policies.column("has_key")[policies.slots(alerts.queue)]
        is_due = policies.select(transitions.is_due, alerts, now) | is_orphaned
        due = (is_due if queue is None else is_due & (alerts.queue == queue.number)).nonzero()[0]
        if not len(due) and queue is None:
            return False
        return (yield from self._report_some(tenant, page, alerts, due, now))

    def wake(self, queue: Queue, page: Page) -> Steps[bool]:
        """Do `_report` for a queue's parked alarms whose subscriptions are back, or gone."""
        assert self.rules is not None
        alerts, now = unpack(page.packs), self.alert_state.now()
        at = (alerts.is_parked() & (alerts.queue == queue.number)).nonzero()[0]
        if not len(at) or queue.defined.is_catching_up:
            return False
        endings, handles = self.rules.publication(queue.tenant, [], now.at_us).endings, alerts.handles()[at]
        assert endings is not None
        is_back = endings.conditions.may_match(endings.conditions.last_rows(handles))
        at = at[is_back | self.rules.are_removed(handles)]
        return bool(len(at)) and (yield from self._report_some(queue.tenant, page, alerts, at, now))

    def _report_some(self, tenant: str, page: Page, alerts: Alerts, due: I8, now: Now) -> Steps[bool]:
        count, policies = len(due), self.alert_state.policies
        alerts = alerts._replace(alarm=policies.apply(transitions.present_alarm, alerts, now).astype(np.int8))
        self._reporting[tenant] = object()
        try:
            while True:
                matched, plan = yield from self._plan(tenant, page, alerts, due[:count], now)
                routed = (yield from self.intake.route(matched, plan.reports)) or Routed([], [])
                if count <= 1 or self._fits(routed):
                    yield from self.keep(matched, routed, plan)
                    return count < len(due)
                count //= 2
                yield None
        finally:
            del self._reporting[tenant]

    def _fits(self, routed: Routed) -> bool:
        """A queue that is never empty would refuse more than its `backlog_max` for ever."""
        for share in routed.shares:
            queue = self.queues[share.queue]
            if (
                queue.refuses
                and (held := queue.held_count)
                and held + share.count > queue.defined.settings.backlog_max
            ):
                return False
        return sum([one.text_bytes for one in routed.chunks]) <= REPORTED_SIZE_BYTES_MAX

    def _plan(
        self, tenant: str, page: Page, alerts: Alerts, due: I8, now: Now
    ) -> Steps[tuple[Matched, DeduplicationPlan]]:
        assert self.rules is not None
        due = due[alerts.handles()[due].argsort(kind="stable")]
        pending, numbers = (
            alerts.take(due),
            {one: at for at, one in enumerate(dict.fromkeys(alerts.note[np.sort(due)]))},
        )
        event = np.fromiter(map(numbers.__getitem__, pending.note), np.int64, pending.size)
        notes = list(map(decode_heard, numbers))
        matched = self.rules.publication(tenant, [one.text for one in notes], now.at_us)
        matched = matched._replace(version=max([matched.version, *[one.version for one in notes]]))
        own_notes, postponed = [notes[at] for at in event.tolist()], NO_ALERTS
        is_current, rows = yield from self._rows(matched, pending, own_notes)
        if len(at := (is_current & (pending.alarm == Alarm.LISTENING)).nonzero()[0]):
            at = at[~self.rules.are_removed(pending.handles()[at])]
            waits = self.silence.postpone(postponed := pending.take(at), rows[at] != NO_ROW, now)
            postponed, rows[at[waits]] = postponed.take(waits), NO_ROW
            pending.since[at] = [own_notes[one].at_us for one in at.tolist()]
            yield from self.silence.store_outages()
        if len(at := (is_current & (rows == NO_ROW) & (pending.alarm != Alarm.LISTENING)).nonzero()[0]):
            parked = pending.take(at[~self.rules.are_removed(pending.handles()[at])])
            parked.alarm[:] = Alarm.PARKED
            postponed = joined([postponed, parked])
        yield from self._follow_edits(matched, pending, own_notes, rows)
        is_told, policies = rows != NO_ROW, self.alert_state.policies
        decision = report_due(pending, is_told, policies, now)
        source = NoteSource(matched.events_json, matched.version, matched.matched_at)
        add_notes(decision, event[is_told], source, policies)
        reports = Reports(
            event[is_told], rows[is_told], pending.queue[is_told], ~decision.is_notified, event[is_told]
        )
        unchanged = joined([unchanged_of(alerts, keys := distinct(alerts.key), due), postponed])
        plan = DeduplicationPlan(reports, decision, unchanged, keys, [], [], reports.queue, NO_ALERTS.queue)
        return matched, plan._replace(rows=page.numbers)

    def _rows(self, matched: Matched, pending: Alerts, notes: Sequence[Note]) -> Steps[tuple[Mask, I4]]:
        """Return which alerts their queues remember, and their rows; `NO_ROW` if they cannot match now."""
        assert matched.endings is not None
        handles, at = np.unique(pending.handles(), return_inverse=True)
        rows: I4 = (yield from matched.endings.conditions.of(handles))[0][at]
        is_current, definitions = np.ones(pending.size, np.bool_), self.alert_state.policies.definitions
        for index, (number, note) in enumerate(zip(pending.queue.tolist(), notes, strict=True)):
            if number not in definitions or definitions[number].key_changes != note.key_changes:
                is_current[index], rows[index] = False, NO_ROW
        return is_current, rows

    def _follow_edits(
        self, matched: Matched, pending: Alerts, notes: Sequence[Note], rows: I4
    ) -> Steps[None]:
        """Give alerts their subscriptions' present expressions, and `NO_ROW` if their events do not match."""
        assert self.rules is not None
        catalogue, live = matched.catalogue, (rows != NO_ROW).nonzero()[0]
        # A key that has not spoken since the edit has had no chance to match it.
        is_tested = ((pending.alarm != Alarm.LISTENING) | is_outdated(pending.rule))[live]
        identities = self.alert_state.identities(catalogue, rows[live])
        edited, pending.rule[live] = live[is_tested & (identities != pending.rule[live])], identities
        matches = []
        for index, row in zip(edited.tolist(), rows[edited].tolist(), strict=True):
            name, note = unqualified(catalogue.subscription_id(row)), notes[index]
            # Versions from before a restore say nothing, so each event that can be tested is.
            version = note.version if note.version == INT64_MAX else 0
            matches.append(StoredMatch(name, catalogue.columns.handle.item(row), version, note.text, index))
        if matches:
            stale = yield from self.rules.stale(tenant_of(matched.publisher), matches)
            rows[[one.sequence for one in stale]] = NO_ROW


def _kinds(queue: Queue) -> list[tuple[int, int]]:
    return [(queue.number, alarm) for alarm in TIMED]


def _due_from_us(queue: Queue, alarm: int, now: Now) -> int:
    """Return when a wait began that is just over."""
    settings = queue.defined.settings
    wait_s = settings.cooldown_s if alarm == Alarm.COOLING else settings.hold_s or settings.silence_s or 0
    return (now.running_us if alarm == Alarm.LISTENING else now.at_us) - round(1e6 * wait_s)


def _ranges(queue: Queue, now: Now) -> Ranges:
    """Return when the waits began that are over: long enough ago, or before the clock was set back."""
    found = [(*own, INT64_MIN, _due_from_us(queue, own[1], now)) for own in _kinds(queue)]
    found += [(*own, now.latest_us + 1, INT64_MAX) for own in _kinds(queue) if own[1] != Alarm.LISTENING]
    return [one if one[2] <= one[3] else (one[0], one[1], 1, 0) for one in found]  # SQLite has 64 bits
