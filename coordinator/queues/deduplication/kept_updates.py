"""Drops the events that keyed digests have kept, once their notifications are settled; see `Alerts.alarm`.

They count against the quota ``pending_bytes``, so they must not wait for the next pass of `expiry`.
"""

import contextlib

import numpy as np

from pubsub_cluster.alerts.columns import Alerts
from pubsub_cluster.alerts.transitions import Alarm, NotificationState
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.grouping import distinct, is_among
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.deduplication.alert_state import AlertState
from pubsub_cluster.coordinator.queues.store.state.jobs import Page, Read
from pubsub_cluster.coordinator.runner import Runner, TaskQueue
from pubsub_cluster.coordinator.steps import Steps

STEP_ROWS = 64  # on a full disk, the pages that a step writes must fit the reserve
PAUSE_S, PAUSE_S_PER_ROW = 0.5, 0.001  # after a round. Those of dead letters are read again in each
TASK_QUEUE = TaskQueue("sweep", name="updates")


class KeptUpdates:
    """Goes through the kept events of each queue in which something has been acknowledged."""

    def __init__(self, alert_state: AlertState, runner: Runner) -> None:
        self._alert_state, self._runner = alert_state, runner
        self._due: dict[int, None] = {}  # queue numbers

    def note_settled(self, queue: Queue) -> None:
        """Take note that some notifications of a queue have been acknowledged."""
        if self._alert_state.table.pending_bytes[queue.number] and queue.is_keyed_digest:
            self._due[queue.number] = None
            if TASK_QUEUE not in self._runner:
                self._runner.start(TASK_QUEUE, self._sweep())

    def _sweep(self) -> Steps[None]:
        while self._due:
            numbers, self._due, row_count = self._due, {}, 0
            for number in numbers:
                with contextlib.suppress(StoreError):  # the store reports it, and `expiry` does the rest
                    row_count += yield from self._drop(number)
            yield PAUSE_S + PAUSE_S_PER_ROW * row_count

    def _drop(self, number: int) -> Steps[int]:
        table, first, row_count = self._alert_state.table, INT64_MIN, 0
        while True:
            job = Read((), 0, row_count_max=STEP_ROWS, open_from=(number, first), open_alarm=Alarm.UPDATED)
            keys = (yield from table.read(job)).open_keys
            yield from table.visit(distinct(np.array(keys, np.int64).view(np.uint64)), self._trim)
            row_count += len(keys)
            if len(keys) < STEP_ROWS or keys[-1] == INT64_MAX:
                return row_count
            first = keys[-1] + 1

    def _trim(self, page: Page) -> Steps[None]:
        return self._alert_state.table.trim(
            page,
            lambda alerts: np.ones(alerts.size, np.bool_),
            lambda alerts: without_updates(self._alert_state, alerts),
        )


def without_updates(alert_state: AlertState, alerts: Alerts) -> Alerts:
    """Drop the kept event from each row whose notifications are all settled; for `AlertTable.trim`."""
    if not len(at := (alerts.alarm == Alarm.UPDATED).nonzero()[0]):
        return alerts
    is_kept = np.ones(alerts.size, np.bool_)
    is_kept[at] = alert_state.notification_states(alerts.take(at)) != NotificationState.NONE
    is_kept = is_among(alerts.key, distinct(alerts.key[is_kept]))
    return alerts._replace(alarm=np.where(is_kept, alerts.alarm, np.int8(Alarm.NONE)))
