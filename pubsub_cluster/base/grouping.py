"""Array helpers for grouping matches.

Small batches find the caches cold, so NumPy's Python wrappers such as `np.diff` cost more than their work.
"""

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
    order = values.argsort()
    starts, indices = run_starts(values[order]), np.empty(len(values), np.int64)
    indices[order] = np.arange(len(starts)).repeat(lengths_of(with_end(starts, len(values))))
    return values[order[starts]], indices


def is_among(values: U8, ascending: U8) -> npt.NDArray[np.bool_]:
    """Return which of the values occur in a sorted array."""
    if not len(ascending):
        return np.zeros(values.shape, np.bool_)
    found: npt.NDArray[np.bool_] = ascending.take(ascending.searchsorted(values), mode="clip") == values
    return found


def may_be_among(values: U8, others: U8) -> npt.NDArray[np.bool_]:
    """Do `is_among` for unsorted values, quickly, but find a few too many. Equal values fare alike."""
    is_listed = np.zeros(size := 256 << min(len(others).bit_length(), 12), np.bool_)
    is_listed[others.view(np.int64) & size - 1] = True
    return is_listed.take(values.view(np.int64) & size - 1)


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


def sums_by(indices: I8, values: I8, size: int) -> I8:
    """Return the sum of the values that have each index."""
    sums = np.zeros(size, np.int64)
    np.add.at(sums, indices, values)
    return sums


class HashIndex:
    """Finds distinct hashes several times faster than sorting them would. Their high bits must be random."""

    def __init__(self, hashes: U8) -> None:
        bits = len(hashes).bit_length() + 2
        self._hashes, self._shift = hashes, np.uint64(64 - bits)
        slots, indices = (hashes >> self._shift).view(np.int64), np.arange(len(hashes), dtype=np.int32)
        self._table = np.zeros(1 << bits, np.int32)
        self._table[slots] = indices
        displaced = (self._table.take(slots) != indices).nonzero()[0]
        self._displaced = np.append(displaced[hashes[displaced].argsort()], 0)
        self._ascending = hashes[self._displaced[:-1]]

    def find(self, hashes: U8) -> I8:
        """Return the index of each hash, or -1."""
        found = self._table.take((hashes >> self._shift).view(np.int64)).astype(np.int64)
        others = (self._hashes.take(found) != hashes).nonzero()[0]
        others = others[hashes[others].argsort()]
        at = self._displaced[self._ascending.searchsorted(hashes[others])]
        found[others] = np.where(self._hashes[at] == hashes[others], at, -1)
        return found
