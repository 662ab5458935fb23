"""Clears the open alarms of removed subscriptions, and wakes the parked timers of resumed ones.

Nothing is indexed by subscription, so a *sweep* reads a queue's open and parked alarms in the background. One
follows each start, and the changes of subscriptions. It rests for longer the more it has read.
"""

import contextlib
import math
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

import numpy as np
import orjson

from pubsub_cluster.alerts.columns import NO_ALERTS, Alerts
from pubsub_cluster.alerts.decision import report_due
from pubsub_cluster.alerts.packing import unpack
from pubsub_cluster.alerts.transitions import Alarm, is_matching
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.grouping import distinct
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.base.tenants import unqualified
from pubsub_cluster.coordinator.queues.backlog.chunks import chunk_of
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.backlog.stored import StoredShare
from pubsub_cluster.coordinator.queues.deduplication.alert_state import DeduplicationPlan
from pubsub_cluster.coordinator.queues.deduplication.notes import decode_note
from pubsub_cluster.coordinator.queues.deduplication.planning import unchanged_of
from pubsub_cluster.coordinator.queues.deduplication.retest import Removed, Rules
from pubsub_cluster.coordinator.queues.deduplication.timers import Timers
from pubsub_cluster.coordinator.queues.routing.intake import MATCH_SIZE_BYTES, Matched, Routed
from pubsub_cluster.coordinator.queues.store.state.jobs import Page, Read
from pubsub_cluster.coordinator.runner import TaskQueue
from pubsub_cluster.coordinator.steps import Steps, awaited
from pubsub_cluster.protocol.blocks import Block, Row

STEP_ROWS, STEP_SIZE_BYTES = 256, 8 << 10
REST_S_PER_ROW, RETRY_S = 1e-4, 1.0
PARKED_S = 60.0  # between sweeps while timers are parked, since a validity begins without a change
TASK_QUEUE = TaskQueue("sweep", name="alarms")

type _Visit = Callable[[Queue, Page], Steps[bool]]


def _alarms_of(queue: Queue) -> list[Alarm]:
    if not queue.filters:
        return []
    settings = queue.defined.settings
    return [Alarm.OPEN] * settings.notify_cleared + [Alarm.PARKED] * settings.holds


@dataclass(eq=False, repr=False)
class Sweep:
    """The sweeps of all queues.

    Attributes
    ----------
    erased : set of str
        The qualified owners who are being erased, and must get no further message.
    """

    timers: Timers
    rules: Rules
    erased: set[str] = field(default_factory=set)
    _swept_count: int = -1  # `Rules.replaced_count` when the last whole sweep began
    _followed_counts: dict[str, int] = field(default_factory=dict)  # the same for each tenant's own sweeps
    _due_s: float = math.inf
    _row_count: int = 0
    _has_parked: bool = False

    def tick(self, now_s: float) -> None:
        """Begin a sweep, if one is due."""
        is_due = self._swept_count != self.rules.replaced_count or now_s >= self._due_s
        if is_due and self.timers.alert_state.table.size and TASK_QUEUE not in self.timers.runner:
            self.timers.runner.start(TASK_QUEUE, self._sweep_all(now_s))

    def _sweep_all(self, now_s: float) -> Steps[None]:
        count, self._row_count, self._has_parked = self.rules.replaced_count, 0, False
        is_whole = True
        # Also a tenant without alerts, since its accepted publications may open some.
        for tenant in dict.fromkeys(one.tenant for one in self.timers.queues.filtering() if _alarms_of(one)):
            try:
                yield from self.sweep(tenant)
            except PubSubError:  # a full queue or the store has reported it, and the alarms stay
                is_whole = False
        self._swept_count = count if is_whole else -1
        self._due_s = now_s + PARKED_S if self._has_parked else math.inf
        yield REST_S_PER_ROW * self._row_count if is_whole else RETRY_S

    def sweep(self, tenant: str, may_overfill: bool = False) -> Steps[None]:
        """Sweep a tenant's queues, beside its publications; raises as `Recorder.keep` does."""

        def in_turn(steps: Steps[int | None]) -> Steps[int | None]:
            found = []

            def turn(done: Callable[[None], None]) -> Steps[None]:
                found.append((yield from steps))
                done(None)

            task_queue = TaskQueue("delivery", tenant)
            yield from awaited(lambda done: self.timers.runner.start(task_queue, turn(done), 0, done))
            return found[0]

        count, version = self.rules.replaced_count, self.rules.version
        yield self.timers.accepted_are_answered(tenant)  # these may still match a removed subscription
        yield from self._sweep(tenant, partial(self._clear, version, may_overfill, Removed()), in_turn)
        self._followed_counts[tenant] = count

    def catch_up(self, tenant: str) -> Steps[None]:
        """Queue the clearings that a tenant is owed, also in a full queue, so that a discard finds them."""
        if self._followed_counts.get(tenant) != self.rules.replaced_count:
            yield from self.sweep(tenant, may_overfill=True)

    def follow_injected(self, tenant: str) -> Steps[None]:
        """Sweep in a tenant's delivery task queue, so that a test need not wait for it."""
        if self.timers.is_injected and self._followed_counts.get(tenant) != (
            count := self.rules.replaced_count
        ):
            with contextlib.suppress(PubSubError):
                clear = partial(self._clear, self.rules.version, False, Removed())
                yield from self._sweep(tenant, clear, lambda steps: steps)
                self._followed_counts[tenant] = count

    def _sweep(
        self, tenant: str, clear: _Visit, in_turn: Callable[[Steps[int | None]], Steps[int | None]]
    ) -> Steps[None]:
        for queue in list(self.timers.queues.of_tenant(tenant)):
            for alarm in _alarms_of(queue) if queue.number in self.timers.alert_state.table.counts else ():
                visit: _Visit = clear if alarm == Alarm.OPEN else self.timers.wake
                first: int | None = INT64_MIN
                while first is not None and queue in self.timers.queues:
                    first = yield from in_turn(self._step(queue, alarm, first, visit))

    def _step(self, queue: Queue, alarm: Alarm, first: int, visit: _Visit) -> Steps[int | None]:
        """Go through some keys from a signed one on; return the next."""
        table, has_more = self.timers.alert_state.table, True

        def take(page: Page) -> Steps[None]:
            nonlocal has_more
            if queue in self.timers.queues and page.numbers:
                has_more |= yield from visit(queue, page)
            yield None

        yield self.timers.earlier_have_ended()
        job = Read((), 0, row_count_max=STEP_ROWS, open_from=(queue.number, first), open_alarm=alarm)
        keys = (yield from table.read(job)).open_keys
        self._row_count += len(keys)
        self._has_parked |= bool(keys) and alarm == Alarm.PARKED
        while has_more and keys:
            has_more = False
            yield from table.visit(distinct(np.array(keys, np.int64).view(np.uint64)), take, STEP_SIZE_BYTES)
        return keys[-1] + 1 if len(keys) == STEP_ROWS and keys[-1] < INT64_MAX else None

    def _clear(
        self, version: int, may_overfill: bool, removed: Removed, queue: Queue, page: Page
    ) -> Steps[bool]:
        """Clear a page's alarms of removed subscriptions; return whether some had to be left.

        Later removals than `version` wait for the next sweep, since a batch may still match them.
        """
        alerts, state = unpack(page.packs), self.timers.alert_state
        at = ((alerts.queue == queue.number) & (alerts.alarm == Alarm.OPEN)).nonzero()[0]
        at = at[self.rules.are_removed(alerts.handles()[at], version)]
        if not len(at):
            return False
        room = len(at)
        if queue.refuses and not may_overfill:
            room = max(queue.defined.settings.backlog_max - queue.held_count, 1)
        orphans, now = alerts.take(at[:room]), state.now()
        yield from self.rules.find_removed(queue.tenant, orphans.handles(), removed)
        matched = self.rules.publication(queue.tenant, [], now.at_us)
        still_open = orphans.take(state.policies.select(is_matching, orphans, now))
        decision = report_due(orphans, np.zeros(orphans.size, np.bool_), state.policies, now)
        keys, none = distinct(alerts.key), NO_ALERTS.queue
        plan = DeduplicationPlan(
            None, decision, unchanged_of(alerts, keys, at[:room]), keys, [], [], none, none
        )
        routed = self._clearings(queue, still_open, removed, matched)._replace(may_overfill=may_overfill)
        yield None
        yield from self.timers.keep(matched, routed, plan._replace(rows=page.numbers))
        return room < len(at)

    def _clearings(self, queue: Queue, alerts: Alerts, removed: Removed, matched: Matched) -> Routed:
        """Return a message for each key and owner. The catalogue may no longer have their rows."""
        key, block = (
            queue.defined.settings.key,
            Block(unqualified(matched.publisher), matched.batch_id, matched.matched_at, {}, []),
        )
        found = defaultdict[tuple[bytes, str], list[tuple[int, str]]](list)
        for handle, note in zip(alerts.handles().tolist(), map(decode_note, alerts.note), strict=True):
            one = removed.by_handle.get(handle)
            if (
                one is not None
                and one.owner not in self.erased
                and note.key_changes == queue.defined.key_changes
            ):
                found[note.text, unqualified(one.owner)].append(
                    (one.handle, unqualified(one.subscription_id))
                )
        for index, ((text, owner), own) in enumerate(found.items()):
            values = (
                {key: orjson.Fragment(text)}
                if isinstance(key, str)
                else dict(zip(key or (), orjson.loads(text), strict=True))
            )
            handles, ids = zip(*sorted(own), strict=True)
            block.events[index], block.cleared[index] = orjson.dumps(values), set(handles)
            block.rows.append(Row(index, owner, handles, ids))
        size_bytes = sum(map(len, block.events.values())) + MATCH_SIZE_BYTES * alerts.size
        share = StoredShare(queue.number, len(block.rows), size_bytes, None)
        return Routed([chunk_of(block)], [share]) if block.rows else Routed([], [])
