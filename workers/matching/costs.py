"""Attributes the time of pattern tests, comparisons and checks to the subscriptions that have them."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I4
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.rows import is_removed
from pubsub_cluster.workers.spent import Spent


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


def measured_costs(
    catalogue: CatalogueReader,
    counts: CatalogueCounts,
    version: int,
    event_count: int,
    by_predicate: Spent,
    by_row: Spent,
) -> MeasuredCosts:
    """Combine the time by catalogue predicate and by row."""
    total = Spent.joined([by_row, _shared_out(catalogue, counts, version, by_predicate)])
    live = np.flatnonzero(total.keys < counts.rows)
    live = live[~is_removed(catalogue.columns, total.keys[live], version)]
    order = live[np.argsort(-total.ns[live], kind="stable")]
    return MeasuredCosts(event_count, total.test_count, total.keys[order].astype(np.int32), total.ns[order])


def _shared_out(catalogue: CatalogueReader, counts: CatalogueCounts, version: int, spent: Spent) -> Spent:
    """Divide the time of each predicate among the literals of live rows that have it."""
    if not len(spent.keys):
        return spent
    columns, is_known = catalogue.columns, spent.keys < counts.predicates
    ns = np.bincount(spent.keys[is_known], spent.ns[is_known], counts.predicates + 1)
    literal = columns.literal[: counts.literals]
    at = np.flatnonzero((ns > 0)[np.maximum(literal >> 1, -1)])  # connectives pick the extra item
    clause = columns.literal_start[: counts.clauses + 1].searchsorted(at.astype(np.uint32), "right") - 1
    rows = (columns.clause_start[: counts.rows + 1] >> 1).searchsorted(clause.astype(np.uint32), "right") - 1
    is_live = ~is_removed(columns, rows, version)
    predicate = literal[at[is_live]] >> 1
    return Spent(spent.test_count, rows[is_live], ns[predicate] / np.bincount(predicate)[predicate])
