"""Matching in plain Python, so that a small engine answers without loading or compiling kernels.

Without this module, a program with 100 rules and 10 events takes 2.2 times the CPU time.
"""

from __future__ import annotations

import time

from pubsub_cluster.base.limits import INTERPRETED_SUBSCRIPTIONS_MAX
from pubsub_cluster.embedded.table import SubscriptionTable
from pubsub_cluster.language.reference.naive import Test, compile_expression
from pubsub_cluster.protocol.batch import Payload
from pubsub_cluster.protocol.batch.decode import flat_events
from pubsub_cluster.workers.matching.plain import BATCH_SIZE_BYTES_MAX, MatchedRows, match_plainly

CALL_S_MAX = 0.5
"""CPU time after which a batch is left to the kernels."""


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
        if (
            table.registry.live_count > INTERPRETED_SUBSCRIPTIONS_MAX
            or payload.size_bytes > BATCH_SIZE_BYTES_MAX
        ):
            return None
        started_s = time.thread_time()
        self._follow_changes()
        found = match_plainly(
            flat_events(payload, table.schema, table.limits),
            lambda _: self._tests,
            started_s + CALL_S_MAX,
            lambda row: table.is_in_window(row, now_us),
        )
        self.spent_s += time.thread_time() - started_s
        if found is not None and len(found.rows) > table.limits.matches_per_batch_max:
            from pubsub_cluster.workers.delta.pairs import too_many_matches  # imports Numba

            raise too_many_matches(len(found.rows), table.limits.matches_per_batch_max)
        return found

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
