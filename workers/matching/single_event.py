"""Matches one event at a time, where building offsets and result objects would cost more than matching.

The encoder, layout and delta are those of batches. Only the last step differs: one kernel call replaces
merging and `Visibility.keep`.
"""

from collections.abc import Callable
from time import perf_counter_ns

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.tenants import RowTenants
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.checks.confirmer import Confirmer
from pubsub_cluster.workers.delta.index import DeltaIndex
from pubsub_cluster.workers.delta.pairs import too_many_matches
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.matching.single_event import RowColumns, gather_visible
from pubsub_cluster.workers.kernels.matching.visible import NEWER_ONE_IN, ORDERED_MAX
from pubsub_cluster.workers.matching.layout_index import LayoutIndex

_NO_ROWS: I4 = np.zeros(0, np.int32)
_gather_visible = FixedSignature(gather_visible)


def delta_share(checks_ns: int, candidates: I4 | I8, base_rows: int) -> int:
    """Return the part of the checks' time that is charged to the candidates from the delta."""
    return checks_ns * int(np.count_nonzero(candidates >= base_rows)) // max(len(candidates), 1)


class SingleEventMatcher:
    """Matches against one generation; made by `MatchEngine.single_event_matcher`.

    Attributes
    ----------
    delta_ns : int
        Time spent in the delta and on its checks so far.
    """

    def __init__(
        self,
        catalogue: CatalogueReader,
        base: LayoutIndex,
        delta: DeltaIndex,
        base_rows: int,
        confirmer: Confirmer,
        limits: Limits,
        shard: tuple[int, int],
        substitute: Callable[[int], SingleEventMatcher],
    ) -> None:
        self._complete_until_us, self._substitute = base.complete_until_us, substitute
        self.delta_ns = 0
        self._base = base if len(base.row_catalogue) else None
        self._delta, self._base_rows, self._shard = delta, base_rows, shard
        self._confirmer = confirmer
        self._limit = limits.matches_per_batch_max
        columns = catalogue.columns
        windows = frozen(columns.window_row), frozen(columns.window_from), frozen(columns.window_until)
        self._columns = RowColumns(
            base.row_catalogue, frozen(columns.handle), frozen(columns.removed_version), windows
        )
        self._offsets: I8 = np.zeros(2, np.int64)
        self._out: I8 = np.empty(0, np.int64)  # NumPy would convert narrower indices at each use

    def warm_up(self) -> None:
        """Compile or load the kernel that batches do not use."""
        _gather_visible((_NO_ROWS, 0, _NO_ROWS, 0), (0, 0, 0, 0), self._columns, self._out)

    def match(
        self,
        event: EventBatch,
        counts: CatalogueCounts,
        version: int,
        now_us: int,
        tenants: RowTenants | None = None,
        tenant_key: int = 0,
    ) -> I8:
        """Return the visible catalogue rows of a batch of one event, by handle; valid until the next call.

        With `tenants`, only rows of `tenant_key` are visible, and other tenants' checks are not run.

        Raises
        ------
        EventError
            The event is refused.
        LimitError
            More matches than ``limits.matches_per_batch_max``.
        """
        if now_us >= self._complete_until_us:
            return self._substitute(now_us).match(event, counts, version, now_us, tenants, tenant_key)
        if event.refused:
            raise event.refused.pop(0)  # the batch is kept, and the traceback would keep the caller's frames
        if tenant_key:
            event.set_tenants(np.array([tenant_key], np.int64))
        self._confirmer.meter.event_count += 1
        base, encoded = self._base, None
        layout_rows = delta_rows = _NO_ROWS
        layout_count = delta_count = 0
        if base is not None:
            encoded, layout_rows, layout_count = base.match_one(event, self._limit)
            if layout_count > ORDERED_MAX:
                layout_rows[:layout_count].sort()  # a layout numbers its rows by handle
        if counts.rows > self._base_rows:
            started_ns = perf_counter_ns()
            pairs = self._delta.match(event, encoded, counts, *self._shard, version)
            delta_rows, delta_count = pairs.out[1], pairs.count
            self.delta_ns += perf_counter_ns() - started_ns
        total = layout_count + delta_count
        if total > self._limit:
            raise too_many_matches(total, self._limit)
        if total > len(self._out):
            self._out = np.empty(2 * total, np.int64)
        found = layout_rows, layout_count, delta_rows, delta_count
        moment = counts.rows, counts.windows, version, now_us
        count = _gather_visible.call(found, moment, self._columns, self._out)
        rows = self._out[:count]
        if count and tenants is not None:
            rows = rows[tenants.of(rows) == tenant_key]
        if len(rows) and self._confirmer.is_needed(counts):
            self._offsets[1] = len(rows)
            started_ns = perf_counter_ns() if delta_count else 0
            kept = self._confirmer.confirm(event, self._offsets, rows, counts)
            if delta_count:
                self.delta_ns += delta_share(perf_counter_ns() - started_ns, rows, self._base_rows)
            rows = rows.take(kept)
        if count <= ORDERED_MAX or not delta_count:
            return rows
        is_nearly_sorted = delta_count * NEWER_ONE_IN < count  # only the stable sort gains from that
        return rows.take(self._columns.handle.take(rows).argsort(kind="stable" if is_nearly_sorted else None))
