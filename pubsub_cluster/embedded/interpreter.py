"""Matching in plain Python, so that a small engine answers without loading or compiling kernels.

Without this module, a program with 100 rules and 10 events takes 2.2 times the CPU time.
"""

from __future__ import annotations

import time
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.embedded.table import SubscriptionTable
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.language.reference.naive import Test, compile_expression
from pubsub_cluster.protocol.batch import Payload
from pubsub_cluster.protocol.batch.decode import flat_events

SUBSCRIPTIONS_MAX = 1_000
BATCH_SIZE_BYTES_MAX = 1 << 20
CALL_S_MAX = 0.5
"""CPU time after which a batch is left to the kernels."""
ATTRIBUTE_VALUES_MAX = 512
"""Bounds the time of one predicate, which cannot be interrupted."""
TESTS_PER_CLOCK_READING = 64


class MatchedRows(NamedTuple):
    """The rows of event i are ``rows[offsets[i]:offsets[i + 1]]``, in handle order."""

    offsets: I8
    rows: I4
    refused: dict[int, EventError]


class Interpreter:
    """Tests every subscription on every event, with the plain decoder and the naive matcher.

    Attributes
    ----------
    spent_s : float
        CPU time of all calls.
    """

    def __init__(self, table: SubscriptionTable) -> None:
        self.spent_s = 0.0
        self._table = table
        self._reader = table.reader
        self._version = -1
        self._tests: dict[int, Test] = {}  # by row, in handle order

    def match(self, payload: Payload, now_us: int) -> MatchedRows | None:
        """Match a checked payload; None if it is too much work for Python."""
        table = self._table
        if table.registry.live_count > SUBSCRIPTIONS_MAX or payload.size_bytes > BATCH_SIZE_BYTES_MAX:
            return None
        started_s = time.thread_time()
        self._follow_changes()
        offsets = [0]
        rows: list[int] = []
        refused: dict[int, EventError] = {}
        for event_idx, event in enumerate(flat_events(payload, table.schema, table.limits)):
            if isinstance(event, EventError):
                event.fields["event_index"] = event_idx
                refused[event_idx] = event.detached()
            elif (holding := self._holding(event, started_s + CALL_S_MAX)) is None:
                return None
            else:
                rows += [row for row in holding if table.is_in_window(row, now_us)]
            offsets.append(len(rows))
        self.spent_s += time.thread_time() - started_s
        if len(rows) > table.limits.matches_per_batch_max:
            from pubsub_cluster.workers.delta.pairs import too_many_matches  # imports Numba

            raise too_many_matches(len(rows), table.limits.matches_per_batch_max)
        return MatchedRows(np.array(offsets, np.int64), np.array(rows, np.int32), refused)

    def _holding(self, event: FlatEvent, deadline_s: float) -> list[int] | None:
        """Return the rows whose expressions hold; None if the event is too large or the time is up."""
        longest = max(map(len, event.values()), default=1)
        if longest > ATTRIBUTE_VALUES_MAX:
            return None
        step, rows = max(TESTS_PER_CLOCK_READING // longest, 1), []
        for number, (row, test) in enumerate(self._tests.items()):
            if number % step == 0 and time.thread_time() > deadline_s:
                return None
            if test(event):
                rows.append(row)
        return rows

    def _follow_changes(self) -> None:
        table = self._table
        if self._reader is table.reader and self._version == table.registry.version:
            return
        known = self._tests if self._reader is table.reader else {}
        rows = list(filter(table.is_enabled, table.live_rows().tolist()))
        new = [row for row in rows if row not in known]
        for row, expression in zip(new, table.expressions(new), strict=True):
            known[row] = compile_expression(expression, table.schema)
        self._tests = {row: known[row] for row in rows}
        self._reader, self._version = table.reader, table.registry.version
