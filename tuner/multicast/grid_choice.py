"""Chooses the attributes and resolution of the multicast grid.

An event reaches every owner interested in its cell, so the objective is to minimise the mean of #l(g) over
events. It is estimated from sampled events and all clauses of sampled owners. Each greedy step refines the
attribute that lowers the mean most per doubling of the cells, until the cell limit is reached or the gain is
negligible.
"""

import math
from collections.abc import Iterator
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.protocol.batch.raw_batch import RawBatch
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.codec import event_attributes
from pubsub_cluster.tuner.model.source import BLOCK_CLAUSES, Source, collect_source, gather
from pubsub_cluster.tuner.multicast.grid import (
    OUTSIDE,
    Bools,
    Dimension,
    Grid,
    dimension_of_sample,
    make_grid,
)
from pubsub_cluster.tuner.multicast.interest import Literals, OwnerSet
from pubsub_cluster.tuner.statistics.event_rows import pick_events

STEPS = (2, 4, 8, 16, 32, 64)
"""Cells of an attribute, for each kind of its values."""
OCCUPIED_CELLS_MAX = 4_096
"""Limit on the product of each attribute's occupied cells."""
ATTRIBUTES_MAX = 8
"""Number of candidate attributes; those with the most literals are tried."""
ESTIMATE_EVENTS = 256
ESTIMATE_CLAUSES = 1 << 14
GAIN_MIN = 0.002
"""Minimum relative reduction of the mean per doubling of the cells."""


class _Step(NamedTuple):
    """An attribute at one resolution."""

    dimension: Dimension
    occupied: int
    side: Bools


def choose_grid(
    reader: CatalogueReader,
    counts: CatalogueCounts,
    version: int,
    owners: I4,
    sample: RawBatch,
    random: np.random.Generator,
) -> Grid | None:
    """Choose a grid for the given owners; None if no attribute distinguishes them.

    Parameters
    ----------
    reader : CatalogueReader
    counts : CatalogueCounts
    version : int
        Rows removed by this version are omitted.
    owners : int32[k]
        Catalogue numbers.
    sample : RawBatch
        Events, none of them refused.
    random : numpy.random.Generator
        Picks the events and owners of the estimate.
    """
    estimate = _Estimate(reader, counts, version, random.permutation(owners), sample, random)
    steps: dict[str, _Step] = {}
    now = estimate.members({})
    while now:
        best: tuple[float, str, _Step, float] | None = None
        for name, step in estimate.next_steps(steps):
            growth = step.occupied / (steps[name].occupied if name in steps else 1)
            if math.prod(one.occupied for one in steps.values()) * growth > OCCUPIED_CELLS_MAX:
                continue
            members = estimate.members({**steps, name: step})
            gain = (now - members) / math.log2(growth)
            if gain > GAIN_MIN * now and (best is None or gain > best[0]):
                best = gain, name, step, members
        if best is None:
            break
        _, name, steps[name], now = best
    return make_grid([step.dimension for step in steps.values()]) if steps else None


class _Estimate:
    """Estimates the quality of grids from sampled clauses and events.

    Attributes
    ----------
    names : list of str
        Attributes that literals of these clauses are about, and sampled events have: most literals first.
    """

    def __init__(
        self,
        reader: CatalogueReader,
        counts: CatalogueCounts,
        version: int,
        owners: I4,
        sample: RawBatch,
        random: np.random.Generator,
    ) -> None:
        self._reader, self._counts, self._sample = reader, counts, sample
        source = collect_source(reader.columns, counts, version)
        clause, owner = _clauses_of(source, owners, counts.owners)
        # Clauses are sorted by owner; `_start` holds each owner's first.
        self._clauses = gather(source, clause)
        self._start = np.flatnonzero(np.append(True, owner[1:] != owner[:-1]))[: len(owner)]
        picked = random.permutation(sample.event_count)[:ESTIMATE_EVENTS]
        self._events = pick_events(sample, np.sort(picked))
        self._used = np.zeros(counts.predicates, np.bool_)
        predicate = self._clauses.literal >> 1
        self._used[predicate] = True
        attributes = event_attributes(reader.columns, predicate)  # negative for ANY ATTRIBUTE
        times = np.bincount(attributes[attributes >= 0], minlength=counts.attributes)
        common = np.argsort(-times[: counts.attributes], kind="stable")[:ATTRIBUTES_MAX]
        names = [reader.attribute_name(number) for number in common.tolist() if times[number]]
        self.names = [name for name in names if name in sample.attributes]
        self._tried: dict[tuple[str, int], _Step] = {}

    def next_steps(self, steps: dict[str, _Step]) -> Iterator[tuple[str, _Step]]:
        """Yield every finer resolution of each attribute.

        Trying only the next is not enough: with wide intervals, eighths may separate owners that halves do
        not.
        """
        for name in self.names:
            occupied = steps[name].occupied if name in steps else 1
            for cells in STEPS:
                step = self._step(name, cells)
                if step.occupied > occupied:
                    occupied = step.occupied
                    yield name, step

    def members(self, steps: dict[str, _Step]) -> float:
        """Return how many owners are interested in an event's cell, on average."""
        if not len(self._start) or not self._events.event_count:
            return 0.0
        if not steps:
            return float(len(self._start))
        holds = np.logical_and.reduce([step.side for step in steps.values()])
        return float(np.logical_or.reduceat(holds, self._start, axis=0).sum(axis=0).mean())

    def _step(self, name: str, cells: int) -> _Step:
        if (name, cells) not in self._tried:
            dimension = dimension_of_sample([self._sample], name, cells)
            everywhere = dimension.locate(self._sample.attributes.get(name), self._sample.event_count)
            occupied = len(np.unique(everywhere[everywhere != OUTSIDE]))
            cell = dimension.locate(self._events.attributes.get(name), self._events.event_count)
            found = Literals(self._reader, self._counts, dimension, self._used).of_clauses(self._clauses)
            side = found[:, np.maximum(cell, 0)]
            side[:, cell == OUTSIDE] = True  # an event outside the grid may reach any owner
            self._tried[name, cells] = _Step(dimension, max(occupied, 1), side)
        return self._tried[name, cells]


def _clauses_of(source: Source, owners: I4, owner_count: int) -> tuple[I8, I4]:
    """Return the clauses and owners of the first owners that fit in `ESTIMATE_CLAUSES`.

    If the first owner alone has more, its clauses are truncated.
    """
    chosen = OwnerSet.of(owners, owner_count)
    clauses, whose = [np.zeros(0, np.int64)], [np.zeros(0, np.int32)]
    for first in range(0, source.clause_count, BLOCK_CLAUSES):
        clause = np.arange(first, min(first + BLOCK_CLAUSES, source.clause_count))
        owner = source.columns.owner[source.row_catalogue[source.rows_of(clause)]]
        is_chosen = chosen.has(owner)
        clauses.append(clause[is_chosen])
        whose.append(owner[is_chosen])
    clause, owner = np.concatenate(clauses), np.concatenate(whose)
    place = np.full(owner_count, -1, np.int64)
    place[owners] = np.arange(len(owners))
    size = np.bincount(place[owner], minlength=len(owners))
    taken = max(int(np.searchsorted(np.cumsum(size), ESTIMATE_CLAUSES, "right")), 1)
    kept = np.flatnonzero(place[owner] < taken)
    kept = kept[np.argsort(place[owner[kept]], kind="stable")][:ESTIMATE_CLAUSES]
    return clause[kept], owner[kept]
