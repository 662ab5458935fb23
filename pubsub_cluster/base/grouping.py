"""Array helpers for grouping matches.

Small batches find the caches cold, so NumPy's Python wrappers such as `np.diff` cost more than their work.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I8, U4, U8

_MIX = np.uint64(0x9E3779B97F4A7C15)
_HALF = np.uint64(32)


def mixed(values: U8) -> U8:
    """Scramble 64-bit values one to one; 0 stays 0. The results are stored, so this must not change."""
    values = values * _MIX
    values = (values ^ values >> _HALF) * _MIX
    return values ^ values >> _HALF


def run_starts(values: np.ndarray, *others: np.ndarray) -> I8:
    """Return where each run of rows starts that are equal in all the columns."""
    is_first = np.empty(len(values), np.bool_)
    is_first[:1] = True
    np.not_equal(values[1:], values[:-1], out=is_first[1:])
    for column in others:
        is_first[1:] |= column[1:] != column[:-1]
    return is_first.nonzero()[0]


def distinct[Whole: "np.integer[Any]"](values: npt.NDArray[Whole]) -> npt.NDArray[Whole]:
    """Return the distinct values, ascending."""
    if len(values) < 2:
        return values
    ordered = np.sort(values)
    return ordered[run_starts(ordered)]


def distinct_with_indices[Whole: "np.integer[Any]"](
    values: npt.NDArray[Whole],
) -> tuple[npt.NDArray[Whole], I8]:
    """Return the distinct values, ascending, and the index of each value among them."""
    if len(values) < 2:
        return values, np.zeros(len(values), np.int64)
    return np.unique(values, return_inverse=True)


def is_among(values: U8, ascending: U8) -> npt.NDArray[np.bool_]:
    """Return which of the values occur in a sorted array."""
    if not len(ascending):
        return np.zeros(len(values), np.bool_)
    found: npt.NDArray[np.bool_] = ascending.take(ascending.searchsorted(values), mode="clip") == values
    return found


def with_end(starts: I8, end: int) -> I8:
    """Return the bounds of runs, given their starts and the end of the last."""
    bounds = np.empty(len(starts) + 1, np.int64)
    bounds[:-1], bounds[-1] = starts, end
    return bounds


def lengths_of(bounds: I8) -> I8:
    """Return the distances between consecutive bounds."""
    return bounds[1:] - bounds[:-1]


def is_uniform(values: np.ndarray) -> bool:
    """Return whether all values, of which there must be some, are equal."""
    data = values.tobytes()
    return data == data[: values.itemsize] * len(values)


def distinct_by_queue(queues: U4, values: I8) -> dict[int, int]:
    """Return how many distinct values each queue number has."""
    order = np.lexsort((values, queues))
    numbers, counts = np.unique(queues[order[run_starts(queues[order], values[order])]], return_counts=True)
    return dict(zip(numbers.tolist(), counts.tolist(), strict=True))
