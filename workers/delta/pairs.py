"""Matches of a batch as (event, row) pairs, in arrays that grow up to the limit of a batch."""

from collections.abc import Callable
from typing import TypeAlias

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.base.deadline import check_matches
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels._jit import OK

PAIRS_MIN = 16_384
type PairArrays = tuple[I4, I4]
Step: TypeAlias = tuple[int, int, int]
NO_PAIRS: PairArrays = frozen(np.zeros(0, np.int32)), frozen(np.zeros(0, np.int32))


class Pairs:
    """Pairs found so far.

    Parameters
    ----------
    limits : Limits
        ``matches_per_batch_max`` is the most pairs.

    Attributes
    ----------
    out : tuple of (int32[], int32[])
        Events and rows, for kernels to write to.
    count : int
    """

    def __init__(self, limits: Limits) -> None:
        self._limit = limits.matches_per_batch_max
        self.out: PairArrays = np.empty(PAIRS_MIN, np.int32), np.empty(PAIRS_MIN, np.int32)
        self._first_out = self.out
        self.count = 0

    def clear(self) -> None:
        """Forget all pairs, and release the memory that a large batch added."""
        self.out, self.count = self._first_out, 0

    def advance_to(self, count: int) -> None:
        """Record that `out` holds this many pairs; raises `LimitError`."""
        if count > self._limit:
            raise too_many_matches(count, self._limit)
        self.count = count

    def fill(self, run: Callable[[int, int, PairArrays], Step], at: int) -> None:
        """Call a kernel until it finishes, growing `out` whenever it overflows.

        `run` takes (position, pair count, `out`) and returns (status, position, pair count). It starts at
        `at`.

        Raises
        ------
        LimitError
            Too many pairs.
        """
        while True:
            status, at, count = run(at, self.count, self.out)
            self.advance_to(count)
            if status == OK:
                return
            self.grow()

    def grow(self) -> None:
        """Double the capacity of `out`."""
        check_matches(len(self.out[0]))
        event, row = (np.concatenate((column, np.empty_like(column))) for column in self.out)
        self.out = event, row

    def arrays(self) -> PairArrays:
        """Return events and rows, read-only; valid until `clear`."""
        if not self.count:
            return NO_PAIRS
        return frozen(self.out[0][: self.count]), frozen(self.out[1][: self.count])


def too_many_matches(seen: int, limit: int) -> LimitError:
    """Return the error for a batch that exceeds the match limit."""
    return LimitError(
        "a batch matches too many subscriptions",
        seen=seen,
        limit=limit,
        remedy="Publish fewer events per batch, or raise the limit",
        limit_name="matches_per_batch_max",
    )
