"""Array types, named like NumPy's type codes: the kind (integer, unsigned, float) and size in bytes."""

from typing import Any, TypeAlias

import numpy as np
import numpy.typing as npt

type I1 = npt.NDArray[np.int8]
I2: TypeAlias = npt.NDArray[np.int16]
I4: TypeAlias = npt.NDArray[np.int32]
I8: TypeAlias = npt.NDArray[np.int64]
U1: TypeAlias = npt.NDArray[np.uint8]
type U2 = npt.NDArray[np.uint16]
U4: TypeAlias = npt.NDArray[np.uint32]
U8: TypeAlias = npt.NDArray[np.uint64]
type F4 = npt.NDArray[np.float32]
F8: TypeAlias = npt.NDArray[np.float64]


def expand_slices(start: npt.NDArray[Any], count: npt.NDArray[Any]) -> I8:
    """Return the concatenation of the ranges ``start[i] .. start[i] + count[i]``."""
    if len(count) and count[0] > 0 and bool((count == count[0]).all()):  # as most clauses of a table are
        equal: I8 = (start.astype(np.int64)[:, None] + np.arange(int(count[0]))).reshape(-1)
        return equal
    count = count.astype(np.int64)
    end = np.cumsum(count)
    total = int(end[-1]) if len(end) else 0
    shift = start.astype(np.int64) - (end - count)
    expanded: I8 = np.arange(total, dtype=np.int64) + np.repeat(shift, count)
    return expanded


def bit_counts(sets: U8) -> I8:
    """Return the number of set bits along the last axis."""
    counts: I8 = np.bitwise_count(sets).sum(axis=-1, dtype=np.int64)
    return counts


def with_room(column: npt.NDArray[Any], size: int) -> npt.NDArray[Any]:
    """Return `column` if it has `size` items, and otherwise a copy with zeros up to twice as many."""
    if size <= len(column):
        return column
    return np.concatenate((column, np.zeros(2 * size - len(column), column.dtype)))
