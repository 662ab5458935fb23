"""Candidate tables and their estimated benefit; see `schema_kernels`."""

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.papers.rr4089.algorithms import schema_kernels as sk
from pubsub_cluster.papers.rr4089.algorithms.clusters import BITS, Clusters

CAPACITY_MIN = 1 << 8


class Schemas:
    """Benefit totals per candidate schema, summed over the subscriptions in `clusters`."""

    def __init__(self, clusters: Clusters) -> None:
        self._clusters = clusters
        self.clear()

    def clear(self) -> None:
        """Reset all sums."""
        self._arrays = np.zeros(CAPACITY_MIN, np.int64), np.zeros((CAPACITY_MIN, 3)), np.zeros(1, np.int64)

    def weigh(self, subscriptions: I4, sign: int) -> None:
        """Add subscriptions at their current placement, or subtract them before they move."""
        books, scratch, begin = self._clusters, np.zeros(BITS, np.int32), 0
        how = (books.weight, sign)
        while begin < len(subscriptions):
            begin = int(sk.weigh(books.held, books.bit, self._arrays, subscriptions, begin, how, scratch))
            if begin < len(subscriptions):
                size = 2 * len(self._arrays[0])
                wider = np.zeros(size, np.int64), np.zeros((size, 3)), np.zeros(1, np.int64)
                sk.spread(self._arrays, wider)
                self._arrays = wider

    def sums(self) -> tuple[I8, F8]:
        """Return the masks with at least one mover, and their sums (float64[k, 3])."""
        at = np.flatnonzero(self._arrays[1][:, sk.MOVERS] > 0.5)
        return self._arrays[0][at], self._arrays[1][at]

    def movers_to(self, table: int, subscriptions: I4) -> I4:
        """Return the subscriptions that would be cheaper in a table."""
        found = np.empty(len(subscriptions), np.int32)
        count = sk.movers_to(self._clusters.held, table, subscriptions, self._clusters.weight, found)
        return found[:count].copy()

    def margins(self, rows: I4) -> F8:
        """Return BM of clusters."""
        found = np.empty(len(rows))
        sk.margins(self._clusters.held, rows, found)
        return found
