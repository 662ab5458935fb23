"""The ranges among the residuals of entries, as bounds that a directory can search (`shm.index.blob`).

A *dimension* is ``2 * attribute + negated``. A negated range is stored as (-first, -last). The bounds of a
node are then the least `lo` and the greatest `hi` of its entries in either case: the hull of positive ranges,
and the intersection of negated ones. NOT EXISTS counts as the negated range of all labels.
"""

from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8, expand_slices
from pubsub_cluster.tuner.model.entries import Bools, Entries, shape_counts
from pubsub_cluster.tuner.model.predicates import Predicates

UNBOUNDED = (1 << 31) - 1
"""Every event passes the bounds (-UNBOUNDED, UNBOUNDED), negated or not."""


class Bounds(NamedTuple):
    """One item for each entry and dimension in which it has a range, sorted by entry and dimension.

    Attributes
    ----------
    owner : int64[b]
        The entry's position among those that were asked for.
    dimension : int64[b]
    lo, hi : int32[b]
        Of several positive ranges, their intersection.
    is_merged : bool[b]
        The entry has several positive ranges, which different values of an array may satisfy.
    """

    owner: I8
    dimension: I8
    lo: I4
    hi: I4
    is_merged: Bools


def bounds_of(entry: I8, entries: Entries, predicates: Predicates) -> Bounds:
    """Return the bounds of some entries."""
    flags, intervals, tests = shape_counts(entries.shape[entry])
    count = flags + intervals + tests
    literal = entries.residual[expand_slices(entries.residual_start[entry], count)]
    is_range = predicates.is_range[literal >> 1] | (predicates.is_exists[literal >> 1] & (literal & 1 == 1))
    owner, literal = np.repeat(np.arange(len(entry)), count)[is_range], literal[is_range]
    dimension = 2 * predicates.attribute[literal >> 1] + (literal & 1)
    pair = owner * (2 * len(predicates.label_count)) + dimension
    order = np.argsort(pair, kind="stable")
    first = np.flatnonzero(np.diff(pair[order], prepend=-1))
    predicate, kept = literal[order] >> 1, order[first]
    lo, hi = predicates.test[:, 1][predicate], predicates.test[:, 2][predicate]
    is_negated = (literal[kept] & 1) == 1
    return Bounds(
        owner[kept],
        dimension[kept],
        np.where(is_negated, -lo[first], np.maximum.reduceat(lo, first)),
        np.where(is_negated, -hi[first], np.minimum.reduceat(hi, first)),
        ~is_negated & (np.diff(first, append=len(order)) > 1),
    )


def pass_probability(dimension: I8, lo: Any, hi: Any, predicates: Predicates) -> F8:
    """Estimate how often an event passes each of some bounds."""
    attribute, is_negated = dimension >> 1, (dimension & 1) == 1
    first, last = np.where(is_negated, -lo, lo), np.where(is_negated, -hi, hi)
    label_count = predicates.label_count
    base, top = (np.cumsum(label_count) - label_count)[attribute], label_count[attribute]
    below = predicates.probability_below
    inside = below[base + np.clip(last, -1, top - 1) + 1] - below[base + np.clip(first, 0, top)]
    inside = np.clip(inside, 0.0, 1.0)
    return np.where(lo == -UNBOUNDED, 1.0, np.where(is_negated, 1.0 - inside, inside))
