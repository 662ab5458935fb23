"""Estimates the cost of checking an entry from its section's likely format (`shm.index.blob`).

Ranges on the same attributes form uniform columns, with a fixed cost per column and a small cost per entry.
Mixed intervals are evaluated until one fails: `checking` in RR-4089, section 3.1.1.
"""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.language.arrays import F8, I4, I8, U1
from pubsub_cluster.tuner.model.configuration import Bools
from pubsub_cluster.tuner.model.constants import CostConstants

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
