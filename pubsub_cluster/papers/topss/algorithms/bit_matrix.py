"""Counting over a bit matrix (TOPSS section 3.3).

There is one bit per predicate and subscription (n * m / 8 bytes, up to `association.BYTES_MAX`). Each
satisfied predicate's row is scanned 64 subscriptions at a time, skipping zero words. A subscription's
column also lists its predicates, so deletion needs no second structure.
"""

from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.papers.topss.algorithms.association import Matrix
from pubsub_cluster.papers.topss.algorithms.counting_kernels import WORD_BITS, count_bits, set_bits


class BitMatrix(Matrix):
    """An association table with one bit per predicate and subscription."""

    def __init__(self) -> None:
        super().__init__(np.uint64, WORD_BITS)

    @property
    def associated(self) -> npt.NDArray[np.bool_]:
        """See `Matrix`."""
        bits = np.unpackbits(self._matrix.view(np.uint8), axis=1, bitorder="little")
        found: npt.NDArray[np.bool_] = bits != 0
        return found

    def put(self, numbers: I4, stops: I8, columns: I8) -> None:
        """See `Association`."""
        set_bits(self._matrix, numbers, stops, columns)

    def take(self, column: int) -> I4:
        """See `Association`."""
        bit = np.uint64(1 << column % WORD_BITS)
        words = self._matrix[:, column // WORD_BITS]
        numbers = np.flatnonzero(words & bit).astype(np.int32)
        words &= ~bit
        return numbers

    def _count(self, bits: U1, work: Any, count: int, found: I4, begin: int, stops: I8, counters: I8) -> int:
        return int(count_bits(bits, self._matrix, work, count, found, begin, stops, counters))
