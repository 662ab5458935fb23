"""Attributes the time of pattern tests, comparisons and checks to the subscriptions that have them.

That reads the whole catalogue, so it is done in blocks of rows, between which a worker can match events.

A test that several rules share runs once, and its time is divided among them or charged to the first. The
time of compiled tests is estimated from the number of steps that they run. The time of reading texts is
divided equally among the phrases that read them in the same way.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.shm.catalogue.rows import is_removed
from pubsub_cluster.shm.catalogue.store import CatalogueColumns
from pubsub_cluster.system.memory import untouched_zeros
from pubsub_cluster.workers.checks.meter import RowMeter
from pubsub_cluster.workers.spent import Spent

BLOCK_ROWS = 2_048
_NO_COSTS: tuple[I8, F8] = np.zeros(0, np.int64), np.zeros(0)


class MeasuredCosts(NamedTuple):
    """What one generation has cost so far, beyond looking events up in the index.

    Attributes
    ----------
    event_count : int
    test_count : int
        Tests of patterns, comparisons and checks that were run.
    rows : int32[]
        The live catalogue rows that have caused such tests, the costliest first.
    ns : float64[]
        The time of each. A test that runs before the index is divided among the rows that share it. One that
        runs afterwards counts for the first row that needed it.
    """

    event_count: int
    test_count: int
    rows: I4
    ns: F8


class CostScan:
    """Combines the time by catalogue predicate with that which `meters` have by row."""

    def __init__(
        self,
        columns: CatalogueColumns,
        counts: CatalogueCounts,
        version: int,
        by_predicate: Spent,
        meters: Sequence[RowMeter],
    ) -> None:
        self.event_count = meters[0].event_count
        self._columns, self._counts, self._version = columns, counts, version
        self._by_predicate, self._meters = by_predicate, meters

    def snapshot(self) -> CostScan:
        """Return a scan that later tests do not change. That takes far less time than the scan itself."""
        meters = [meter.snapshot(self._counts.rows) for meter in self._meters]
        return CostScan(self._columns, self._counts, self._version, self._by_predicate, meters)

    def total(self) -> MeasuredCosts:
        """Return the costs of all rows at once."""
        rows, ns = map(np.concatenate, zip(_NO_COSTS, *self.blocks(), strict=True))
        order = np.argsort(-ns, kind="stable")
        test_count = self._by_predicate.test_count + sum(meter.test_count for meter in self._meters)
        return MeasuredCosts(self.event_count, test_count, rows[order].astype(np.int32), ns[order])

    def blocks(self) -> Iterator[tuple[I8, F8]]:
        """Yield live rows and their time in `event_count` events. Each step reads at most one block."""
        counts, (_, keys, spent_ns) = self._counts, self._by_predicate
        blocks = [slice(at, min(at + BLOCK_ROWS, counts.rows)) for at in range(0, counts.rows, BLOCK_ROWS)]
        is_known = (keys < counts.predicates) & (spent_ns > 0)
        if not is_known.any() and not any(meter.is_used for meter in self._meters):
            return
        # Only the predicates that took time get a place, from 1 on.
        place, keys = untouched_zeros(counts.predicates + 1, np.int32), keys[is_known]
        place[keys] = 1 + np.arange(len(keys))
        predicate_ns = np.bincount(place[keys], spent_ns[is_known])
        uses = np.zeros(len(predicate_ns), np.int32)
        sharing = set()
        for block in blocks if is_known.any() else ():
            _, predicates = self._literals_of(block, place)
            if len(predicates):
                np.add.at(uses, predicates, np.int32(1))
                sharing.add(block.start)
            yield _NO_COSTS
        for block in blocks:
            ns = np.zeros(block.stop - block.start)
            for meter in self._meters:
                meter.add_ns(block, ns)
            ns *= max(self.event_count, 1) / max(self._meters[0].event_count, 1)  # the meters have gone on
            if block.start in sharing:
                rows, predicates = self._literals_of(block, place)
                ns += np.bincount(rows, predicate_ns[predicates] / uses[predicates], len(ns))
            rows = np.flatnonzero((ns > 0) & ~is_removed(self._columns, block, self._version))
            yield block.start + rows, ns[rows]

    def _literals_of(self, block: slice, place: I4) -> tuple[I8, I4]:
        """Return the row within the block and the place of each live literal whose predicate has one."""
        columns = self._columns
        starts = columns.literal_start[columns.clause_start[block.start : block.stop + 1] >> 1].astype(
            np.int64
        )
        predicates = np.maximum(
            columns.literal[starts[0] : starts[-1]] >> 1, -1
        )  # connectives pick the extra item
        at = np.flatnonzero(places := place.take(predicates))
        rows = starts.searchsorted(starts[0] + at, "right") - 1
        is_live = ~is_removed(columns, block, self._version)[rows]
        return rows[is_live], places[at[is_live]]
