"""Keeps only the matches whose subscriptions are visible to a batch.

The index ignores time and removals, so that neither needs a rebuild. This step drops the rows that were
removed by the batch's version or are outside their validity window, and sorts the remaining rows by handle.

It also drops each match whose owner is of another tenant than the event. That check is what separates
tenants; the tenants' equalities in the index only save work.
"""

from collections.abc import Collection

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.rows import event_handle_keys
from pubsub_cluster.shm.catalogue.tenants import RowTenants
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.matching import visible as kernels
from pubsub_cluster.workers.matching.engine import MatchResult

BLOCK_MATCHES = 1 << 18
"""Finding a match's tenant takes seven times the memory of the match."""

_NO_EVENTS = frozen(np.zeros(0, np.int64))
_keep_visible = FixedSignature(kernels.keep_visible)
_place_newer = FixedSignature(kernels.place_newer)


class Visibility:
    """Filters out removed subscriptions and those outside their validity window."""

    def __init__(self, catalogue: CatalogueReader) -> None:
        self.tenants = RowTenants(catalogue)
        columns = catalogue.columns
        self._row_columns = frozen(columns.handle), frozen(columns.removed_version)
        self._windows = frozen(columns.window_row), frozen(columns.window_from), frozen(columns.window_until)

    def mask(self, counts: CatalogueCounts, version: int, now_us: int) -> npt.NDArray[np.bool_]:
        """Return for every row whether `keep` would keep it."""
        removed = self._row_columns[1][: counts.rows]
        visible: npt.NDArray[np.bool_] = (removed == 0) | (removed > version)
        row, start, stop = (column[: counts.windows] for column in self._windows)
        visible[row[(now_us < start) | (now_us >= stop)]] = False
        return visible

    def keep(
        self,
        result: MatchResult,
        counts: CatalogueCounts,
        version: int,
        now_us: int,
        refused: Collection[int] = (),
        ordered_below: int = 0,
    ) -> MatchResult:
        """Return the matches that are live at `version` and valid at `now_us`, sorted by handle per event.

        `result` is modified in place. Events in `refused` match nothing, not even subscriptions that an empty
        event would satisfy. `ordered_below` is that of the engine that made `result`.
        """
        offsets, rows, delta_us = result
        if len(rows):
            moment = (counts.rows, counts.windows, version, now_us)
            events = frozen(np.array(sorted(refused), np.int64)) if refused else _NO_EVENTS
            unordered = _keep_visible(rows, offsets, moment, self._row_columns, self._windows, events)
            kept = offsets.item(-1)
            if kept == len(rows) and not unordered:
                return result
            rows = rows[:kept]
            handle = self._row_columns[0]
            if unordered and not _place_newer(rows, offsets, ordered_below, handle, np.empty_like(rows)):
                rows = rows.take(np.argsort(event_handle_keys(offsets, handle.take(rows))))
        return MatchResult(offsets, rows, delta_us)

    def keep_tenants(self, result: MatchResult, keys: I8) -> MatchResult:
        """Drop the matches of subscriptions whose tenant is not their event's; `keys` has one per event.

        This is what separates tenants: the default tenant's subscriptions may have no equality in the index.
        """
        offsets, rows, delta_us = result
        is_own = np.empty(len(rows), np.bool_)
        for first in range(0, len(rows), BLOCK_MATCHES):
            block = slice(first, first + BLOCK_MATCHES)
            bounds = offsets if len(rows) <= BLOCK_MATCHES else offsets.clip(first, block.stop)
            is_own[block] = self.tenants.of(rows[block]) == keys.repeat(bounds[1:] - bounds[:-1])
        if is_own.all():
            return result
        kept = np.flatnonzero(is_own)
        return MatchResult(kept.searchsorted(offsets), rows[kept], delta_us)

    def warm_up(self) -> None:
        """Compile or load the kernels."""
        rows, offsets = np.zeros(0, np.int32), np.zeros(1, np.int64)
        _keep_visible(rows, offsets, (0, 0, 0, 0), self._row_columns, self._windows, _NO_EVENTS)
        _place_newer(rows, offsets, 0, self._row_columns[0], rows)
