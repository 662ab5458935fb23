"""Lists the open alarms of a queue, by the hash of their key and then by subscription.

That order stays when rows are rewritten, so an alarm that is open throughout a listing appears exactly once.
"""

import struct
import time
from collections.abc import Callable
from typing import Any

import numpy as np
import orjson

from pubsub_cluster.alerts.packing import unpack
from pubsub_cluster.alerts.transitions import UNKNOWN_TIME, Alarm, is_matching
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.grouping import distinct
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.deduplication.alert_state import AlertState
from pubsub_cluster.coordinator.queues.deduplication.notes import decode_note
from pubsub_cluster.coordinator.queues.deduplication.retest import Rules
from pubsub_cluster.coordinator.queues.store.state.jobs import Page, Read
from pubsub_cluster.coordinator.runner import Runner, TaskQueue
from pubsub_cluster.coordinator.steps import Condition, Steps, awaited
from pubsub_cluster.protocol.queues import Waiting

STEP_ROWS, STEP_SIZE_BYTES = 512, 32 << 10
LISTING_S_MAX, PAGE_SIZE_BYTES_MAX = 1.0, 512 << 10
_CURSOR, _LAST_HANDLE = struct.Struct(">qI"), 2**32 - 1


class AlarmListing:
    """One page. Raises `CallerError` unless the queue has `notify_cleared`."""

    def __init__(self, queue: Queue, options: Waiting, alert_state: AlertState, rules: Rules) -> None:
        if not queue.defined.settings.notify_cleared:
            raise CallerError(
                "only a queue with `notify_cleared` has open alarms",
                seen=queue.name,
                remedy="Put the queue with a `key` and `notify_cleared`.",
            )
        self._queue, self._options, self._alert_state, self._rules = queue, options, alert_state, rules
        self._after: tuple[int, ...] = (
            _CURSOR.unpack(bytes.fromhex(options.cursor)) if options.cursor else (INT64_MIN, 0)
        )
        self._found: dict[tuple[int, int], tuple[str, str, bytes, int]] = {}

    def run(self, runner: Runner, earlier_have_ended: Callable[[], Condition]) -> Steps[dict[str, Any]]:
        """Return ``alarms`` and ``next``. Any page may be short or empty; raises `StoreError`."""

        def step(done: Callable[[None], None]) -> Steps[None]:
            yield earlier_have_ended()  # in the tenant's task queue, no row of it is replaced after that
            yield from self._read_some()
            done(None)

        task_queue, end_s, last = (
            TaskQueue("delivery", self._queue.tenant),
            time.monotonic() + LISTING_S_MAX,
            (INT64_MAX, _LAST_HANDLE),
        )
        while self._after < last and len(self._found) <= self._options.max:
            yield from awaited(lambda done: runner.start(task_queue, step(done), 0, done))
            if time.monotonic() >= end_s:
                break
        alarms, size_bytes, places = [], 0, sorted(self._found)
        for place in places:
            name, owner, key, since = self._found[place]
            alarms.append(
                {
                    "key": orjson.Fragment(key),
                    "id": name,
                    "owner": owner,
                    "since": None if since == UNKNOWN_TIME else since,
                }
            )
            size_bytes += len(orjson.dumps(alarms[-1]))
            if place != places[-1] and (len(alarms) == self._options.max or size_bytes > PAGE_SIZE_BYTES_MAX):
                self._after = place
                break
        return {"alarms": alarms, "next": _CURSOR.pack(*self._after).hex() if self._after < last else None}

    def _read_some(self) -> Steps[None]:
        queue, table, (key, handle) = self._queue, self._alert_state.table, self._after
        start = queue.number if queue.defined.has_indexed_alarms else None, key + (handle == _LAST_HANDLE)
        keys = (yield from table.read(Read((), 0, row_count_max=STEP_ROWS, open_from=start))).open_keys
        yield from table.visit(
            distinct(np.array(keys, np.int64).view(np.uint64)), self._take, STEP_SIZE_BYTES
        )
        self._after = keys[-1] if len(keys) == STEP_ROWS else INT64_MAX, _LAST_HANDLE

    def _take(self, page: Page) -> Steps[None]:
        alerts, policies, queue = unpack(page.packs), self._alert_state.policies, self._queue
        is_open = policies.select(is_matching, alerts, self._alert_state.now())
        keys, (key, handle) = alerts.key.view(np.int64), self._after
        is_open &= (keys > key) | (alerts.handles() > handle)
        alerts = alerts.take(is_open & (alerts.queue == queue.number) & ~alerts.is_pending())
        places = zip(alerts.key.view(np.int64).tolist(), alerts.handles().tolist(), strict=True)
        named = self._rules.names(queue.tenant, alerts.handles())
        alerts.note[alerts.alarm != Alarm.OPEN] = b""  # a digest may have left an event there
        notes = {one: decode_note(one) for one in set(alerts.note) if one}
        for place, names, note, since in zip(
            places, named, map(notes.get, alerts.note), alerts.since.tolist(), strict=True
        ):
            if names is None or self._options.owner not in (None, names[1]):
                continue
            if note is None:
                self._found[place] = *names, b"null", UNKNOWN_TIME
            elif note.key_changes == queue.defined.key_changes:
                self._found[place] = *names, note.text, since
        if len(self._found) > 2 * self._options.max:  # one more than a page shows that another follows
            self._found = {one: self._found[one] for one in sorted(self._found)[: self._options.max + 1]}
        yield None
