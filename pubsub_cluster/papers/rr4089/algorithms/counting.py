"""Counting, the report's baseline (RR-4089 section 5).

Each satisfied predicate adds a hit to its subscriptions, and a subscription matches when its hits equal its
size. Every event also clears all counters. They are bytes, which limits a subscription to 255 predicates.
"""

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.papers.common.matching.conjunction_store import ConjunctionStore
from pubsub_cluster.papers.common.matching.conjunctions import ConjunctionMatcher, Conjunctions
from pubsub_cluster.papers.common.matching.lists import Lists
from pubsub_cluster.papers.rr4089.algorithms.counting_kernels import count_hits
from pubsub_cluster.papers.rr4089.algorithms.two_phase import TwoPhase, UsedBytes

PREDICATES_MAX = 255


class Counting(TwoPhase):
    """The counting algorithm as a `conjunctions.Core`."""

    def __init__(self) -> None:
        super().__init__()
        self._store = ConjunctionStore()
        self.subscribed = Lists(0)  # the subscriptions of each predicate
        self._hits = np.zeros(0, np.uint8)
        self._always = np.zeros(0, np.int32)

    @property
    def store(self) -> ConjunctionStore:
        """See `TwoPhase`."""
        return self._store

    def build(self, catalogue: Conjunctions) -> None:
        """See `conjunctions.Core`."""
        self._store = ConjunctionStore()
        parts = self._store.build(catalogue)
        self.subscribed = Lists(self._store.predicates.bound)
        self.subscribed.build(parts.predicate, parts.conjunction)
        self._refer()

    def insert(self, more: Conjunctions) -> None:
        """See `TwoPhase`."""
        _, parts = self._store.insert(more)
        self.subscribed.push(parts.predicate, parts.conjunction)
        self._refer(np.diff(more.stops).min(initial=1) == 0)

    def delete(self, owner: int) -> None:
        """See `conjunctions.Core`."""
        numbers, parts = self._store.delete(owner)
        self.subscribed.remove(parts.predicate, parts.conjunction)
        self._refer(bool(np.isin(numbers, self._always).any()))

    def _refer(self, is_other: bool = True) -> None:
        """Resize the hit counters and list the empty conjunctions, which always match."""
        store = self._store
        if len(self._hits) < len(store.owner):
            self._hits = np.zeros(len(store.owner), np.uint8)
        if is_other:
            none: I4 = np.flatnonzero((store.owner >= 0) & (store.size == 0)).astype(np.int32)
            self._always = none

    def _second(self, stops: I8, begin: int, end: int) -> tuple[int, int]:
        store = self._store
        self.subscribed.widen(store.predicates.bound)
        arrays = self.subscribed.arrays, store.owner, store.size, self._always
        how = begin, end, self.counters
        reached, count = count_hits(arrays, self._satisfied, stops, self._hits, self._out, how)
        return int(reached), int(count)

    @property
    def bytes(self) -> int:
        """See `conjunctions.Core`."""
        store = self._store
        return store.predicates.bytes + self.subscribed.bytes + (8 + 4 + 1) * store.bound

    @property
    def bytes_in_all(self) -> int:
        """See `TwoPhase`."""
        return self.bytes + self._store.parts.bytes

    @property
    def used_bytes(self) -> UsedBytes:
        """See `TwoPhase`."""
        store = self._store
        entries = self.subscribed.used_bytes + (8 + 4 + 1) * store.count  # owner, size and hit counter
        return UsedBytes(entries, store.predicates.bytes, store.parts.used_bytes)


def _refuses(conjunctions: Conjunctions) -> str | None:
    most = int(np.diff(conjunctions.stops).max(initial=0))
    if most > PREDICATES_MAX:
        return f"hits are bytes: {most} predicates in a conjunction, at most {PREDICATES_MAX}"
    return None


def matcher(schema: Schema = EMPTY_SCHEMA) -> ConjunctionMatcher:
    """Return the matcher."""
    return ConjunctionMatcher("counting", Counting, schema, _refuses)
