"""The two-phase matching loop shared by the RR-4089 matchers (section 2.2).

Phase one finds the satisfied predicates, which set a bit vector. Phase two checks the candidate
subscriptions. Each phase processes a whole batch and is timed separately.
"""

import time
from abc import ABC, abstractmethod
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.papers.common.matching.conjunction_store import ConjunctionStore
from pubsub_cluster.papers.common.matching.conjunctions import Conjunctions
from pubsub_cluster.papers.common.matching.predicate_kernels import COMPARISONS
from pubsub_cluster.papers.rr4089.algorithms import check_kernels as hk
from pubsub_cluster.papers.rr4089.algorithms import cluster_kernels as ck
from pubsub_cluster.papers.rr4089.algorithms.clusters import Clusters

SATISFIED_LEAST = 1 << 16
MATCHES_LEAST = 1 << 12
PROBED = 4


class UsedBytes(NamedTuple):
    """A matcher's memory without spare capacity.

    Attributes
    ----------
    entries : int
        Per-subscription data that matching reads.
    directory : int
        The predicate index, hash tables and cluster headers.
    updates : int
        Data that only insertions, deletions and moves read.
    """

    entries: int
    directory: int
    updates: int


class TwoPhase(ABC):
    """A `conjunctions.Core` whose subclasses provide the second phase.

    Attributes
    ----------
    counters : int64[5]
        `check_kernels`: events, checked, visited, looked up; and constants looked at by the first phase.
    seconds : list of float
        Total CPU time of each phase.
    """

    def __init__(self) -> None:
        self.counters = np.zeros(5, np.int64)
        self.seconds = [0.0, 0.0]
        self._satisfied = np.zeros(SATISFIED_LEAST, np.int32)
        self._out = np.zeros(MATCHES_LEAST, np.int64), np.zeros(MATCHES_LEAST, np.int64)

    @property
    @abstractmethod
    def store(self) -> ConjunctionStore:
        """The subscriptions."""

    @abstractmethod
    def build(self, catalogue: Conjunctions) -> None:
        """See `conjunctions.Core`."""

    @abstractmethod
    def insert(self, more: Conjunctions) -> None:
        """See `conjunctions.Core`; may be those of many new owners."""

    @abstractmethod
    def delete(self, owner: int) -> None:
        """See `conjunctions.Core`."""

    @abstractmethod
    def _second(self, stops: I8, begin: int, end: int) -> tuple[int, int]:
        """Run the second phase; return the first unprocessed event and the match count."""

    @property
    @abstractmethod
    def bytes(self) -> int:
        """See `conjunctions.Core`."""

    @property
    @abstractmethod
    def bytes_in_all(self) -> int:
        """Bytes of what matching and changes read."""

    @property
    @abstractmethod
    def used_bytes(self) -> UsedBytes:
        """The part of `bytes_in_all` that holds data."""

    def match(self, values: F8) -> tuple[I8, I8]:
        """See `conjunctions.Core`."""
        values = np.ascontiguousarray(values)
        rows, owners = [np.zeros(0, np.int64)], [np.zeros(0, np.int64)]
        event = 0
        while event < len(values):
            began = time.thread_time()
            first, stops = event, np.empty(len(values) - event + 1, np.int64)
            event = self._first(values, event, stops)
            between = time.thread_time()
            done = 0
            while done < event - first:
                done, count = self._second(stops, done, event - first)
                rows.append(self._out[0][:count] + first)
                owners.append(self._out[1][:count].copy())
                if done < event - first:
                    size = 2 * len(self._out[0])
                    self._out = np.zeros(size, np.int64), np.zeros(size, np.int64)
            self.seconds[0] += between - began
            self.seconds[1] += time.thread_time() - between
        return np.concatenate(rows), np.concatenate(owners)

    def _first(self, values: F8, event: int, stops: I8) -> int:
        """Run the first phase until the buffer fills; return the first unprocessed event."""
        predicates = self.store.predicates
        if len(self._satisfied) < predicates.count:
            self._satisfied = np.zeros(predicates.count, np.int32)
        counters = self.counters[PROBED:]
        arguments = (predicates.arrays, values, event, stops, self._satisfied, counters)
        return int(hk.test_predicates(*arguments))


class Clustered(TwoPhase):
    """A second phase over clusters; subclasses choose the clustering.

    Parameters
    ----------
    columns : int
        Columns that are prefetched in a cluster; 0: none.
    weight : float
        See `Clusters`.

    Attributes
    ----------
    clusters : Clusters
    """

    def __init__(self, columns: int, weight: float = 0.0) -> None:
        super().__init__()
        self.columns, self._weight = columns, weight
        self.clusters = Clusters(weight)
        self._work: tuple[Any, ...] = (
            np.zeros(0, np.uint8),
            np.full(0, -1, np.int32),
            np.zeros(0, np.int32),
            np.zeros((0, 2), np.int64),
        )
        self._found = np.zeros(0, np.int64)

    @property
    def store(self) -> ConjunctionStore:
        """See `TwoPhase`."""
        return self.clusters.store

    def build(self, catalogue: Conjunctions) -> None:
        """See `conjunctions.Core`."""
        sample = self.clusters.statistics.sample
        self.clusters = Clusters(self._weight)
        numbers = self.clusters.build(catalogue)
        if sample is not None:
            self.clusters.observe(sample)
        self._place_first(numbers)

    def insert(self, more: Conjunctions) -> None:
        """See `TwoPhase`."""
        numbers = self.clusters.enter(more)
        self.clusters.put(numbers)
        self._changed(numbers)

    def delete(self, owner: int) -> None:
        """See `conjunctions.Core`."""
        self.remove(self.store.numbers_of(owner))

    def remove(self, numbers: I4) -> None:
        """Remove conjunctions, all those of their owners."""
        self._leaving(numbers)
        self.clusters.remove(numbers)
        self._changed(np.zeros(0, np.int32))

    def observe(self, values: F8) -> None:
        """Update the statistics from an event sample, float64[events, attributes]."""
        self.clusters.observe(values)
        self._changed(np.zeros(0, np.int32))

    def _place_first(self, numbers: I4) -> None:
        """Place the subscriptions of a new catalogue."""
        self.clusters.put(numbers)

    def _leaving(self, numbers: I4) -> None:
        """Hook called before subscriptions are removed."""

    def _changed(self, inserted: I4) -> None:
        """Hook called after an insertion, a removal or a change of statistics."""

    def _second(self, stops: I8, begin: int, end: int) -> tuple[int, int]:
        clusters, held = self.clusters, self.clusters.held
        predicates = self.store.predicates
        attributes = len(predicates.arrays[0]) // COMPARISONS
        tables = int(held.counts[ck.TABLES])
        sizes = len(predicates.attribute), attributes, attributes + tables + 1, tables
        if any(len(one) < size for one, size in zip(self._work, sizes, strict=True)):
            flags, equal, accesses, waiting = sizes
            self._work = (
                np.zeros(flags, np.uint8),
                np.full(equal, -1, np.int32),
                np.zeros(accesses, np.int32),
                np.zeros((waiting, 2), np.int64),
            )
        if len(self._found) < self.store.bound:
            self._found = np.zeros(len(self.store.owner), np.int64)
        out = (self._found, *self._out)
        how = begin, end, self.columns, self.counters
        owner = clusters.store.owner
        reached, count = hk.match_events(held, owner, self._satisfied, stops, self._work, out, how)
        return int(reached), int(count)

    @property
    def bytes(self) -> int:
        """See `conjunctions.Core`."""
        return self.clusters.reading_bytes + self.store.predicates.bytes

    @property
    def bytes_in_all(self) -> int:
        """See `TwoPhase`."""
        return self.bytes + self.clusters.keeping_bytes

    @property
    def used_bytes(self) -> UsedBytes:
        """See `TwoPhase`."""
        store, (entries, directory) = self.store, self.clusters.used_bytes
        owners = places = 8 * store.count
        return UsedBytes(
            entries + owners, directory + store.predicates.bytes, places + store.parts.used_bytes
        )
