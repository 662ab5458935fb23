"""The cost model of RR-4089, section 3.1.

A clause is checked with probability nu. A check costs the clause's share of reaching the cluster, its entry,
and its residuals up to the first failure (`checking`, section 3.1.1). Its best placement minimises nu *
checking (section 3.2.1).

Clauses are processed in blocks, as a matrix of nu by way (key part) and clause, with 0 where a clause lacks
the way. A table's nu is a product of rows.

Ranges on the same attributes form uniform columns, with a fixed cost per column and a small cost per entry.
Mixed intervals are evaluated until one fails: `checking` in RR-4089, section 3.1.1.
"""

from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F4, F8, I4, I8, U1, expand_slices
from pubsub_cluster.tuner.model.configuration import Bools, Problem, TableSchema
from pubsub_cluster.tuner.model.constants import CostConstants
from pubsub_cluster.tuner.model.copies import members_per_use, priced_nu
from pubsub_cluster.tuner.model.slices import Cells

NU_LEAST = 1e-9
USES_LEAST = 4
INLINE_MIN, INLINE_WORDS = 256, 3
"""As in `tuner.model.predicates`."""
SORTED_MIN = 64
"""As in `tuner.packing.columns`."""

ALIKE_LEAST = 1e-9
MARKS_LISTED = 8
"""Number of result bytes scanned at a time when listing the survivors of uniform columns."""

UNIFORM_LEAST = 1e-3
"""Probabilities of a uniform section below this are treated as zero."""


class Residuals(NamedTuple):
    """The residual literal and flag counts of clauses; other fields as in `Block`."""

    left: F8
    flags: F8
    tests_max: F8
    passing: F8
    unlike: F8

    def of(self, column: I8, gone: Any) -> Residuals:
        """Select clauses and subtract the `gone` flags that their access path implies."""
        left, flags, *rest = (part[column] for part in self)
        return Residuals(left - gone, flags - gone, *rest)


def shape_of(count: I8, literal: I4, is_flag: Bools, words: U1) -> I8:
    """Assign shape ids to clauses with `count` literals each; `words` as in `cost.AccessCosts`."""
    predicate = literal >> 1
    column = np.repeat(np.arange(len(count)), count)
    flags: I8 = np.bincount(column, is_flag[predicate], len(count)).astype(np.int64)
    size: I8 = np.bincount(column, words[predicate], len(count)).astype(np.int64)
    _, shape = np.unique(count << 40 | flags << 20 | size, return_inverse=True)
    return np.asarray(shape.reshape(-1))


def unlike_of(count: I8, literal: I4, is_flag: Bools, shape: I8, attribute: I4) -> F8:
    """Return -log of the fraction of same-shape clauses whose ranges are on the same attributes.

    Parameters
    ----------
    count : int64[n]
        Literals of each clause.
    literal : int32[]
    is_flag : bool[P]
    shape : int64[n]
        By `shape_of`.
    attribute : int32[P]
    """
    predicate = literal >> 1
    ranges = np.flatnonzero(~is_flag[predicate])
    column = np.repeat(np.arange(len(count)), count)[ranges]
    # Sums of random numbers: equal for equal sets of attributes.
    mark = np.random.default_rng(1).integers(0, 1 << 40, int(attribute.max(initial=0)) + 2)
    own = np.zeros(len(count), np.int64)
    np.add.at(own, column, mark[attribute[predicate[ranges]]])
    own = own * (int(shape.max(initial=0)) + 1) + shape
    _, kind, size = np.unique(own, return_inverse=True, return_counts=True)
    fellows = np.maximum(np.bincount(shape) - 1, 1)
    return np.asarray(-np.log(np.clip((size[kind.reshape(-1)] - 1) / fellows[shape], ALIKE_LEAST, 1.0)))


def checking(own: Residuals, load: Any, share: Any, constants: CostConstants) -> F8:
    """Cost an entry by the form that its section is likely to have.

    Parameters
    ----------
    own : Residuals
    load : float or float64[n]
        Entries per section.
    share : float or float64[n]
        Of a section's fixed cost, that an entry bears.
    """
    ranges = np.maximum(own.left - np.maximum(own.flags, 0.0), 0.0)
    has_ranges = ranges > 0.5
    mixed = _checking_mixed(own, constants)
    looked_at = np.where(load >= SORTED_MIN, own.passing, 1.0)
    is_uniform = np.exp(-own.unlike * load) * -np.expm1(-load) * has_ranges
    way = constants.cluster_ns + np.where(has_ranges, constants.section_ns, 0.0)
    if not np.any(is_uniform > UNIFORM_LEAST):
        return np.asarray(way * share + mixed)
    uniform = ranges * constants.column_ns * share
    uniform += constants.uniform_ns * (1.0 + np.maximum(ranges - 1.0, 0.0) * looked_at)
    survive = own.passing**ranges
    uniform += constants.entry_ns * np.minimum(MARKS_LISTED * survive, 1.0)
    uniform += constants.residual_ns * survive * (own.flags > 0.5)
    return np.asarray(way * share + mixed + (uniform - mixed) * is_uniform)


def _checking_mixed(own: Residuals, constants: CostConstants) -> F8:
    """Cost an entry whose residuals are checked until one fails, flags first."""
    further = np.minimum(np.maximum(own.left - 1.0, 0.0), own.tests_max)
    is_expensive = (own.flags < 0.5) & (own.left > 0.5)
    per_test = np.where(is_expensive, constants.interval_ns, 0.0)
    return np.asarray(constants.entry_ns + per_test + (constants.residual_ns + per_test) * further)


class AccessCosts(NamedTuple):
    """The probability and cost of reaching each predicate by label, cell or slot.

    Attributes
    ----------
    nu : float64[2, P]
        By label, by cell; 0: not possible.
    copies : float32[P]
        Labels under which the predicate is registered by label.
    members : float32[P]
        By `members_per_use`.
    cell : int32[P]
    slot_nu : float64[P]
        Of the slot that leads to it.
    slot_implies : bool[P]
        That slot's being open means that it holds.
    is_flag : bool[P]
        Checked by a byte load.
    words : uint8[P]
        Words of a cluster that it takes as a residual.
    """

    nu: F8
    copies: F4
    members: F4
    cell: I4
    slot_nu: F8
    slot_implies: Bools
    is_flag: Bools
    words: U1


class Block(NamedTuple):
    """A block of clauses with their nu for each way and their checking costs.

    Attributes
    ----------
    clause : int64[n]
    nu : float32[W, n]
    literal : int32[W, n]
        Index within the clause's literals; only where nu > 0.
    copies : float32[W, n] or None
        None when no set is registered under several labels.
    row_count : int64[W]
        Clauses with nu > 0.
    literal_count, flag_count : float64[n]
        Literals; those of them that are checked as flags.
    word_count : float64[n]
        Words of a cluster that all its literals would take.
    tests_max : float64[n]
        Expected residuals evaluated after the first, for an infinitely long clause with this pass rate.
    passing : float64[n]
        Mean probability that a range holds.
    unlike : float64[n]
        Minus the logarithm of the share of clauses of the same shape that have ranges of the same attributes.
    cost : float64[n]
        Of the best slot, per event, nanoseconds.
    members : float64[n]
        The sum of `members_per_use` over the clause's lists.
    catalogue_clauses : float
        Clauses of the whole catalogue.
    """

    clause: I8
    nu: F4
    literal: I4
    copies: F4 | None
    row_count: I8
    literal_count: F8
    flag_count: F8
    word_count: F8
    tests_max: F8
    passing: F8
    unlike: F8
    cost: F8
    members: F8
    catalogue_clauses: float


class Fit(NamedTuple):
    """The clauses of a block that satisfy a table's schema.

    Attributes
    ----------
    column : int64[m]
        Their numbers in the block.
    nu : float64[m]
        Product of the parts, as if they were independent.
    copies : float64[m]
        Entries of each in the table.
    """

    column: I8
    nu: F8
    copies: F8


class TableModel(NamedTuple):
    """A table's cost parameters, estimated before clauses are placed.

    Attributes
    ----------
    joint : float
        Correction factor on nu for attributes that are not independent.
    overhead_ns : float
        Per event, whatever the table holds: K_r + mu * probes * (C_h + K_h * |A|).
    key_count : float
        Different keys that clauses could have, were they evenly spread.
    radix : float
        Numbers that keys are taken from.
    load : float
        Entries per section, as if keys were independent of each other.
    """

    joint: float
    overhead_ns: float
    key_count: float
    radix: float
    load: float


def schema_rows(schema: TableSchema) -> list[int]:
    """Return the ways of a schema."""
    return [2 * attribute + cell for attribute, cell in zip(*schema, strict=True)]


def find_access_costs(problem: Problem, cells: Cells) -> AccessCosts:
    """Compute the access costs of every predicate."""
    probability = np.maximum(problem.predicate_probability, NU_LEAST)
    attribute = problem.predicate_attribute
    spread = problem.predicate_member_count
    is_possible = (problem.predicate_lo <= problem.predicate_hi) | (attribute < 0)
    by_label = (attribute >= 0) & (spread >= 1) & is_possible
    present = np.append(problem.present, 1.0)[attribute]
    implies = by_label | (attribute < 0)
    uses = np.bincount(problem.literal >> 1, minlength=len(spread)) if (spread > 1).any() else 1
    return AccessCosts(
        np.stack((np.where(by_label, probability, 0.0), cells.probability)),
        np.maximum(spread, 1).astype(np.float32),
        members_per_use(spread, np.where(uses > 1, uses * problem.weight, 1)),
        cells.cell,
        np.where(implies, probability, present),
        implies,
        problem.predicate_is_flag,
        _residual_words(problem),
    )


def _residual_words(problem: Problem) -> U1:
    """Return each predicate's size in words as a residual; inlined intervals take more."""
    attribute = problem.predicate_attribute
    is_interval = problem.predicate_is_range & ~problem.predicate_is_point & (attribute >= 0)
    times = np.bincount(attribute[is_interval], minlength=problem.attribute_count + 1)
    return np.where(is_interval & (times[attribute] >= INLINE_MIN), INLINE_WORDS, 1).astype(np.uint8)


def least_slot_nu(problem: Problem, ways: AccessCosts) -> F8:
    """Return nu of the best slot of every clause, 1 where it has none."""
    nu = np.where(problem.literal & 1, 1.0, ways.slot_nu[problem.literal >> 1])
    least = np.ones(problem.clause_count)
    filled = np.flatnonzero(np.diff(problem.clause_start))
    if len(filled):
        least[filled] = np.minimum.reduceat(nu, problem.clause_start[filled])
    return least


def shape_count(problem: Problem, ways: AccessCosts, weight: F8, clause: I8) -> float:
    """Return into how many clusters of like clauses a set of clauses falls, as if evenly spread.

    A cluster holds clauses with equally many residuals of each sort.
    """
    count = np.diff(problem.clause_start)[clause]
    literal = problem.literal[expand_slices(problem.clause_start[clause], count)]
    shape = shape_of(count, literal, ways.is_flag, ways.words)
    share = np.bincount(shape, weight) / max(float(weight.sum()), 1e-300)
    return 1.0 / max(float(share @ share), 1e-9)


def slot_reach(problem: Problem, weight: F8, clause: I8, shapes: float = 1.0) -> F8:
    """Return, per predicate, the fraction of a cluster's fixed cost borne by one clause in its slot.

    Slot sizes come from the weighted sample, or from the attribute's mean if the sample is too small. Each
    slot splits into `shapes` clusters.
    """
    count = np.diff(problem.clause_start)[clause]
    literal = problem.literal[expand_slices(problem.clause_start[clause], count)]
    positive = (literal & 1) == 0
    predicate_count = len(problem.predicate_attribute)
    uses = np.bincount(literal[positive] >> 1, minlength=predicate_count)
    total = np.bincount(literal[positive] >> 1, np.repeat(weight, count)[positive], predicate_count)
    fellows = total * (uses - 1.0) / np.maximum(uses, 1)
    attribute = problem.predicate_attribute + 1
    mean = np.bincount(attribute, fellows * uses) / np.maximum(np.bincount(attribute, uses), 1)
    is_known = (uses >= USES_LEAST) | (len(clause) == problem.clause_count)
    known = np.maximum(np.where(is_known, fellows, mean[attribute]), 0.0)
    return np.asarray(1.0 / (1.0 + known / shapes))


def make_block(
    problem: Problem,
    ways: AccessCosts,
    clause: I8,
    rows: Sequence[int],
    constants: CostConstants,
    slot_share: F8,
) -> Block:
    """Lay clauses out against `rows` of ways."""
    count = np.diff(problem.clause_start)[clause]
    literal = problem.literal[expand_slices(problem.clause_start[clause], count)]
    column = np.repeat(np.arange(len(clause)), count)
    predicate, positive = literal >> 1, (literal & 1) == 0
    passes = np.clip(problem.predicate_probability, NU_LEAST, 1.0 - NU_LEAST)[predicate]
    passes = np.where(positive, passes, 1.0 - passes)
    log_total = np.bincount(column, np.log(passes), minlength=len(clause))
    passing = np.exp(log_total / np.maximum(count, 1))
    tests_max = passing / np.maximum(1.0 - passing, NU_LEAST)
    literal_count = count.astype(np.float64)
    is_range = ~ways.is_flag[predicate]
    range_count = np.maximum(np.bincount(column, is_range, len(clause)), 1.0)
    passing = np.exp(np.bincount(column, np.log(passes) * is_range, len(clause)) / range_count)

    flags: F8 = np.bincount(column, ways.is_flag[predicate], len(clause)).astype(np.float64)
    words: F8 = np.bincount(column, ways.words[predicate], len(clause)).astype(np.float64)
    implied = ways.slot_implies[predicate].astype(np.float64)
    shape = shape_of(count, literal, ways.is_flag, ways.words)
    unlike = unlike_of(count, literal, ways.is_flag, shape, problem.predicate_attribute)
    residuals = Residuals(literal_count, flags, tests_max, passing, unlike)
    load = 1.0 / np.maximum(slot_share[predicate], NU_LEAST) - 1.0
    through_slot = ways.slot_nu[predicate] * checking(
        residuals.of(column, implied), load, slot_share[predicate], constants
    )
    cost = checking(residuals, 0.0, 0.0, constants)
    np.minimum.at(cost, column[positive], through_slot[positive])

    row_of = np.full(2 * problem.attribute_count + 2, -1, np.int32)
    row_of[np.asarray(rows, np.int64)] = np.arange(len(rows))
    nu = np.zeros((len(rows), len(clause)), np.float32)
    at_literal = np.zeros((len(rows), len(clause)), np.int32)
    copies = None
    if np.any(ways.copies > 1):
        copies = np.ones((len(rows), len(clause)), np.float32)
    within = np.arange(len(literal)) - np.repeat(np.cumsum(count) - count, count)
    for mode in (0, 1):
        usable = positive & (ways.nu[mode][predicate] > 0.0)
        usable &= row_of[2 * problem.predicate_attribute[predicate] + mode] >= 0
        chosen = np.flatnonzero(usable)
        row = row_of[2 * problem.predicate_attribute[predicate[chosen]] + mode]
        _write_least(
            nu,
            at_literal,
            copies if mode == 0 else None,
            ways,
            row,
            column[chosen],
            predicate[chosen],
            within[chosen],
            mode,
        )
    row_count = np.count_nonzero(nu, axis=1).astype(np.int64)
    counts = literal_count, flags, words
    members: F8 = np.bincount(column, ways.members[predicate], len(clause)).astype(np.float64)
    sizes = members, problem.clause_count * problem.weight
    return Block(clause, nu, at_literal, copies, row_count, *counts, tests_max, passing, unlike, cost, *sizes)


def _write_least(
    nu: F4,
    at_literal: I4,
    copies: F4 | None,
    ways: AccessCosts,
    row: I4,
    column: I8,
    predicate: I4,
    within: I8,
    mode: int,
) -> None:
    """Write each literal into the matrix; of several in one place the most selective one stays."""
    flat = row.astype(np.int64) * nu.shape[1] + column
    value = ways.nu[mode][predicate].astype(np.float32)
    while len(flat):
        nu.reshape(-1)[flat] = value
        at_literal.reshape(-1)[flat] = within
        if copies is not None:
            copies.reshape(-1)[flat] = ways.copies[predicate]
        better = np.flatnonzero(nu.reshape(-1)[flat] > value)
        flat, value, within, predicate = flat[better], value[better], within[better], predicate[better]


def fit_table(block: Block, rows: Sequence[int]) -> Fit:
    """Return the clauses of a block that a table could hold.

    Parameters
    ----------
    rows : sequence of int
        Rows of the block's matrix, one per attribute of the schema.
    """
    rarest, *others = sorted(rows, key=lambda row: int(block.row_count[row]))
    column = np.flatnonzero(block.nu[rarest])
    nu = block.nu[rarest][column].astype(np.float64)
    for row in others:
        factor = block.nu[row][column]
        nu = nu * factor
        if block.row_count[row] < len(block.clause):
            held = np.flatnonzero(factor)
            if len(held) < len(column):
                column, nu = column[held], nu[held]
    copies = np.ones(len(column))
    if block.copies is not None:
        for row in rows:
            copies *= block.copies[row][column]
    return Fit(column, nu, copies)


def table_cost(block: Block, fit: Fit, label_count: int, model: TableModel, constants: CostConstants) -> F8:
    """Return nu * checking of every clause of a fit, nanoseconds per event, with the price of its copies.

    Parameters
    ----------
    label_count : int
        Attributes of the schema by label, whose literals are no residuals.
    """
    entry_ns = checking_of(block, fit.column, label_count, model.load, constants)
    nu = np.minimum(fit.nu * model.joint, 1.0)
    if block.copies is not None:
        nu = priced_nu(nu, fit.copies, block.members[fit.column], block.catalogue_clauses)
    return np.asarray(nu * entry_ns)


def checking_of(block: Block, column: I8, label_count: int, load: float, constants: CostConstants) -> F8:
    """Return the cost of an entry at `load` entries per section, including its share of the fixed cost.

    `label_count` of its literals are looked up by label.
    """
    load = max(load, NU_LEAST)
    whole = Residuals(block.literal_count, block.flag_count, block.tests_max, block.passing, block.unlike)
    return checking(whole.of(column, label_count), load, -float(np.expm1(-load)) / load, constants)
