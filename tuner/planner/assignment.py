"""Models a configuration's tables on a sample of clauses, for the greedy algorithm (RR-4089, 3.2.1)."""

from collections.abc import Sequence
from itertools import pairwise
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I8, expand_slices
from pubsub_cluster.tuner.model.configuration import (
    BY_CELL,
    BY_LABEL,
    Problem,
    TableSchema,
)
from pubsub_cluster.tuner.model.constants import CostConstants
from pubsub_cluster.tuner.model.slices import find_cells
from pubsub_cluster.tuner.planner.cost import (
    AccessCosts,
    Block,
    Fit,
    TableModel,
    find_access_costs,
    least_slot_nu,
    make_block,
    schema_rows,
    shape_count,
    slot_reach,
)

SAMPLE_CLAUSES, SAMPLE_LITERALS = 40_000, 400_000
MATRIX_ITEMS_MAX, PARTS_MIN = 1 << 23, 128
PRIOR_EVENTS = 20.0
"""Weight of independence against the event sample where joint frequencies are estimated."""


class ClauseSample(NamedTuple):
    """A weighted sample of clauses, with their costs for every candidate key part.

    Attributes
    ----------
    problem : Problem
    ways : AccessCosts
    slices : tuple of tuples of int
        As in `Configuration.slice_first_label`.
    block : Block
    row_of : dict of int to int
        Row of the block's matrix of each way.
    distinct : float64[W]
        Different predicates or cells of each row, as many as an even distribution would have.
    radix : float64[W]
        Different values or cells of each row in the whole catalogue.
    weight : float64[n]
        Clauses of the catalogue that each clause of the sample stands for.
    slot_share : float64[P]
    shapes : float
        Clusters that the clauses of one access fall into, as if evenly spread.
    value_counts : list of float
        The values that an event has of each attribute on average, if it has any.
    """

    problem: Problem
    ways: AccessCosts
    slices: tuple[tuple[int, ...], ...]
    block: Block
    row_of: dict[int, int]
    distinct: F8
    radix: F8
    weight: F8
    slot_share: F8
    shapes: float
    value_counts: list[float]

    def rows(self, schema: TableSchema) -> list[int] | None:
        """Return the rows of a schema; None when no clause of the sample has one of its ways."""
        found = [self.row_of.get(way, -1) for way in schema_rows(schema)]
        return None if min(found) < 0 else found


def sample_clauses(
    problem: Problem,
    slices: tuple[tuple[int, ...], ...],
    constants: CostConstants,
    wanted: Sequence[int] | None = None,
    clause_count_max: int = SAMPLE_CLAUSES,
    literal_count_max: int = SAMPLE_LITERALS,
    seed: int = 0,
) -> ClauseSample:
    """Sample clauses, or take all if there are few.

    Half are drawn uniformly and half in proportion to their slot cost, since a few expensive clauses may
    dominate the total and must not be missed by chance.

    Parameters
    ----------
    wanted : sequence of int, optional
        Ways to lay out; by default the most frequent ones that occur.
    clause_count_max, literal_count_max : int
        Approximate size limits of the sample.
    """
    count = problem.clause_count
    clause_count_max = min(clause_count_max, literal_count_max * count // max(len(problem.literal), 1) + 1)
    ways = find_access_costs(problem, find_cells(problem, slices))
    clause, weight = np.arange(count), np.ones(count)
    if count > clause_count_max:
        chance = _inclusion(least_slot_nu(problem, ways), clause_count_max)
        clause = np.flatnonzero(np.random.default_rng(seed).random(count) < chance)
        weight = 1.0 / chance[clause]
    weight *= problem.weight
    shapes = shape_count(problem, ways, weight, clause)
    slot_share = slot_reach(problem, weight, clause, shapes)
    rows = parts_used(problem, ways, clause) if wanted is None else list(wanted)
    block = make_block(problem, ways, clause, rows, constants, slot_share)
    distinct = np.array([_distinct(problem, ways, block, weight, at) for at in enumerate(rows)])
    row_of = {way: row for row, way in enumerate(rows)}
    radix = _radices(problem, slices)[rows]
    value_counts = [
        float(problem.label_probability[first:stop].sum()) / max(float(present), 1e-9)
        for (first, stop), present in zip(
            pairwise(problem.label_start.tolist()), problem.present, strict=True
        )
    ]
    return ClauseSample(
        problem, ways, slices, block, row_of, distinct, radix, weight, slot_share, shapes, value_counts
    )


def _inclusion(cost: F8, wanted: int) -> F8:
    """Return the chance of each clause to be drawn; their sum is at most about `wanted`."""
    even = 0.5 * wanted / len(cost)
    return np.asarray(np.minimum(even + 0.5 * wanted * cost / max(float(cost.sum()), 1e-300), 1.0))


def parts_used(problem: Problem, ways: AccessCosts, clause: I8) -> list[int]:
    """Return the ways that positive literals of these clauses have, the most frequent ones."""
    count_max = max(MATRIX_ITEMS_MAX // max(len(clause), 1), PARTS_MIN)
    count = np.diff(problem.clause_start)[clause]
    literal = problem.literal[expand_slices(problem.clause_start[clause], count)]
    predicate = literal[(literal & 1) == 0] >> 1
    uses = np.zeros(2 * problem.attribute_count, np.int64)
    for mode in (BY_LABEL, BY_CELL):
        usable = predicate[ways.nu[mode][predicate] > 0.0]
        uses[mode::2] = np.bincount(problem.predicate_attribute[usable], minlength=problem.attribute_count)
    order = np.argsort(-uses, kind="stable")[:count_max]
    return sorted(order[uses[order] > 0].tolist())


def _radices(problem: Problem, slices: tuple[tuple[int, ...], ...]) -> F8:
    """Return how many values each way's part of a key has."""
    radix = np.ones(2 * problem.attribute_count)
    points = problem.predicate_attribute[problem.predicate_is_point & (problem.predicate_attribute >= 0)]
    radix[0::2] = np.maximum(np.bincount(points, minlength=problem.attribute_count), 1)
    cell_count = [max(len(first) - 1, 1) for first in slices]
    radix[1 : 2 * len(slices) : 2] = cell_count
    return radix


def _distinct(
    problem: Problem, ways: AccessCosts, block: Block, weight: F8, row_and_way: tuple[int, int]
) -> float:
    """Estimate the number of keys from how often two clauses share one (exact for even distributions)."""
    row, way = row_and_way
    column = np.flatnonzero(block.nu[row])
    if not len(column):
        return 1.0
    at = problem.clause_start[block.clause[column]] + block.literal[row][column]
    predicate = problem.literal[at] >> 1
    key = ways.cell[predicate] if way & 1 else predicate
    mine = weight[column]
    times, squares = np.bincount(key, mine), np.bincount(key, mine * mine)
    seen = float(np.count_nonzero(times))
    pairs = float((times * times - squares).sum())
    all_pairs = float(mine.sum()) ** 2 - float((mine * mine).sum())
    return max(seen, all_pairs / pairs) if pairs > 1e-6 * all_pairs else max(seen * len(column), 1.0)


def model_table(sampled: ClauseSample, schema: TableSchema, fit: Fit, constants: CostConstants) -> TableModel:
    """Compute what a table costs apart from its clauses, and how its clauses share clusters."""
    problem = sampled.problem
    attributes = list(schema.attributes)
    present = np.maximum(problem.present[attributes], 1e-9)
    independent = float(np.prod(present))
    events = problem.sample_labels
    together = independent
    if len(events) and len(attributes) > 1:
        hits = float(np.count_nonzero(np.all(events[:, attributes] > 0, axis=1)))
        together = (hits + PRIOR_EVENTS * independent) / (len(events) + PRIOR_EVENTS)
    probes = 1.0
    for attribute, cell in zip(*schema, strict=True):
        slice_count = len(sampled.slices[attribute]) if cell else 0
        probes *= max(sampled.value_counts[attribute], 1.0) * (2.0 - 2.0 / slice_count if cell else 1.0)
    overhead = constants.table_ns * float(present.min())
    overhead += together * probes * constants.probe_of(len(attributes), sum(schema.cells))
    rows = sampled.rows(schema) or []
    key_count = float(np.prod(np.maximum(sampled.distinct[rows], 1.0)))
    radix = float(np.prod(sampled.radix[rows]))
    load = max(float(sampled.weight[fit.column] @ fit.copies) / (key_count * sampled.shapes), 1e-9)
    return TableModel(together / independent, overhead, key_count, radix, load)
