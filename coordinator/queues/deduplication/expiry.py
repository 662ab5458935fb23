"""Deletes the alerts that no longer matter: of expired keys, removed subscriptions and deleted queues.

SQL cannot tell which they are, since `key_ttl_s` can be changed and a digest keeps its keys. So a *pass*
reads all rows, the oldest first. The larger the state, the rarer the passes, which bounds their cost.

Up to six million alerts, a pass begins every ten minutes. A larger state is cleaned once a quarter of it is
new, and otherwise every three hours for each 100 million alerts. Near `remembered_max`, a new pass begins
after ten minutes at the latest.
"""

import contextlib
import math
from collections.abc import Callable
from functools import partial

import numpy as np

from pubsub_cluster.alerts.columns import Alerts, Mask, counts_by_queue
from pubsub_cluster.alerts.transitions import IN_DIGEST, Alarm, matters, seconds_of
from pubsub_cluster.base.arrays import U4
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.queues.deduplication.alert_state import AlertState
from pubsub_cluster.coordinator.queues.deduplication.kept_updates import without_updates
from pubsub_cluster.coordinator.queues.deduplication.notes import decode_note
from pubsub_cluster.coordinator.queues.store.state.jobs import Read
from pubsub_cluster.coordinator.runner import Runner, TaskQueue
from pubsub_cluster.coordinator.steps import Condition, Steps
from pubsub_cluster.protocol.queues import KEY_TTL_S_DEFAULT

INTERVAL_S, PAUSE_S = 600.0, 1.0  # between passes; the second if one is requested
FULL_INTERVAL_S = 60.0
# A pass is due once it has earned all alerts: so many for each second, and for each added or orphaned alert.
ALERTS_PER_S, ALERTS_PER_ADDED = 10_000, 4
PAGE_ROWS, PAGE_SIZE_BYTES, PAGE_PAUSE_S = 512, 256 << 10, 0.002
TIGHT_PAGE_ROWS = 64  # on a full disk, the pages that a deletion writes must fit the reserve
TASK_QUEUE = TaskQueue("sweep")

RemovedTest = Callable[[U4], Mask]
"""Says which handles, given by their low halves, belong to subscriptions that have been removed."""


class Expiry:
    """Runs one pass at a time.

    `removed` makes a `RemovedTest` for the subscriptions that no batch can match any more.
    """

    def __init__(
        self,
        alert_state: AlertState,
        runner: Runner,
        removed: Callable[[], Steps[RemovedTest]],
        is_disk_full: Condition,
        is_disk_filling: Condition,
    ) -> None:
        self._is_disk_filling = is_disk_filling
        self._alert_state, self._runner = alert_state, runner
        self._removed, self._is_disk_full = removed, is_disk_full
        self._began: tuple[float, int] | None = None  # on the monotonic clock, and on that of the lifetimes
        self._added_count = -math.inf  # at that time. The first pass is owed: the last one's age is unknown
        self._is_requested, self._orphaned_count = alert_state.has_orphans(), 0.0
        if self._is_requested:
            self._orphaned_count = math.inf

    def request(self, orphaned_count: int = 0) -> None:
        """Ask for an early pass. The more alerts a removed queue has left behind, the sooner it begins."""
        self._is_requested = True
        self._orphaned_count += orphaned_count

    def tick(self, now_s: float) -> None:
        """Begin a pass, if one is due."""
        alert_state, table = self._alert_state, self._alert_state.table
        if not table.size or TASK_QUEUE in self._runner:
            return
        now_us = alert_state.now().at_us
        began_s, began_us = self._began = self._began or (now_s, now_us)
        if self._is_due(max(now_s - began_s, (now_us - began_us) / 1e6)):
            self._began, self._added_count = (now_s, now_us), table.added_count
            self._is_requested, self._orphaned_count = False, 0.0
            self._runner.start(TASK_QUEUE, self._pass())

    def _is_due(self, elapsed_s: float) -> bool:
        table = self._alert_state.table
        added_count = table.added_count - self._added_count
        if self._is_disk_full():
            return self._is_requested or added_count == math.inf or elapsed_s >= FULL_INTERVAL_S
        earned = ALERTS_PER_S * elapsed_s + ALERTS_PER_ADDED * self._orphaned_count
        if elapsed_s < INTERVAL_S:
            return (self._is_requested or self._alert_state.is_filling) and earned >= table.size
        return self._alert_state.is_filling or earned + ALERTS_PER_ADDED * added_count >= table.size

    def _pass(self) -> Steps[None]:
        yield from self.delete_all(StoreError)  # the store reports it
        yield PAUSE_S

    def delete_all(self, *retried: type[Exception]) -> Steps[None]:
        """Make a pass, which may run beside another; raises `StoreError` unless that is to be retried."""
        table, is_removed = self._alert_state.table, (yield from self._removed())
        last = table.totals().last_number
        after: int | None = 0
        while after is not None and after < last:
            rows, pause_s = TIGHT_PAGE_ROWS if self._is_disk_full() else PAGE_ROWS, PAUSE_S
            with contextlib.suppress(*retried):
                page = yield from table.read(Read(None, PAGE_SIZE_BYTES, after, rows))
                yield from table.trim(
                    page, partial(self._is_needed, is_removed), partial(without_updates, self._alert_state)
                )
                after, pause_s = page.following, PAGE_PAUSE_S
            yield pause_s

    def _is_needed(self, is_removed: RemovedTest, alerts: Alerts) -> Mask:
        policies, now = self._alert_state.policies, self._alert_state.now()
        alerts = without_updates(self._alert_state, alerts)  # a kept event may be all that matters of one
        is_needed = policies.select(matters, alerts, now) & ~self._give_way(alerts)
        # No event reaches the open alarms from before a change of the key, so they must expire after all.
        is_old = alerts.seen + policies.column("ttl_s")[policies.slots(alerts.queue)] < seconds_of(now.at_us)
        for at in np.flatnonzero(is_needed & is_old & (alerts.alarm == Alarm.OPEN)).tolist():
            note, defined = decode_note(alerts.note[at]), policies.definitions[alerts.queue.item(at)]
            is_needed[at] = note is not None and note.key_changes == defined.key_changes
        standing_by = np.flatnonzero(alerts.alarm == Alarm.STANDBY)
        is_needed[[at for at in standing_by if self._alert_state.is_drained(alerts.queue.item(at))]] = False
        linked = np.flatnonzero(~is_needed & (alerts.sequence > 0))
        is_needed[linked] = np.isin(self._alert_state.notification_states(alerts.take(linked)), IN_DIGEST)
        # A digest looks for removed subscriptions when it is leased. `sweep` clears their open alarms.
        is_owed = (alerts.alarm == Alarm.OPEN) & policies.column("notifies_cleared")[
            policies.slots(alerts.queue)
        ]
        is_needed &= is_owed | ~is_removed(alerts.handles())
        return is_needed

    def _give_way(self, alerts: Alerts) -> Mask:
        """Return which reports of `notify_once` must make room. The rows come with the longest idle first.

        A queue with a small share keeps its recent ones, so that others cannot make it repeat itself.
        """
        state, found = self._alert_state, np.zeros(alerts.size, np.bool_)
        if state.is_filling or self._is_disk_filling():
            is_idle = alerts.seen + KEY_TTL_S_DEFAULT < seconds_of(state.now().at_us)
            for number, _ in counts_by_queue(alerts.queue):
                if (
                    defined := state.policies.definitions.get(number)
                ) and defined.settings.remembers_while_room:
                    found |= (alerts.queue == number) & (is_idle | state.is_above_share(number))
        found &= alerts.alarm == Alarm.NONE
        return found
