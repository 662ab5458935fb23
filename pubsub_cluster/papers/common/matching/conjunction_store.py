"""Storage for conjunctions: the owner, size and predicates of each.

Freed ids are reused before new ones are allocated (TOPSS section 3).
"""

from collections import defaultdict
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.papers.common.matching.conjunctions import Conjunctions
from pubsub_cluster.papers.common.matching.lists import Lists
from pubsub_cluster.papers.common.matching.predicate_index import PredicateIndex

NO_OWNER = -1
"""The owner of a free id."""
CAPACITY_MIN = 64


class Parts(NamedTuple):
    """(conjunction, predicate) pairs as parallel arrays.

    Attributes
    ----------
    conjunction : int32[k]
    predicate : int32[k]
    """

    conjunction: I4
    predicate: I4


class ConjunctionStore:
    """Conjunctions over the predicates of a `PredicateIndex`.

    Attributes
    ----------
    owner : int64[capacity]
        `NO_OWNER` where a number is free, and from `bound` on.
    size : int32[capacity]
        Number of predicates.
    predicates : PredicateIndex
    parts : Lists
        The predicates of each conjunction.
    bound : int
        All numbers in use are below.
    """

    def __init__(self) -> None:
        self.owner: I8 = np.zeros(0, np.int64)
        self.size: I4 = np.zeros(0, np.int32)
        self.predicates = PredicateIndex()
        self.parts = Lists(0)
        self.bound = 0
        self._free: list[int] = []
        # Built lazily on the first deletion, because it needs one list per owner.
        self._numbers: defaultdict[int, list[int]] | None = None

    @property
    def count(self) -> int:
        """Number of conjunctions."""
        return self.bound - len(self._free)

    def build(self, catalogue: Conjunctions) -> Parts:
        """Replace the contents with a catalogue; ids follow its order."""
        self.bound, self._free = len(catalogue.owner), []
        self.owner, self.size = catalogue.owner.copy(), np.diff(catalogue.stops).astype(np.int32)
        self.predicates = PredicateIndex()
        predicate = self.predicates.build(catalogue)
        conjunction = np.repeat(np.arange(self.bound, dtype=np.int32), self.size)
        self.parts = Lists(self.bound)
        self.parts.build(conjunction, predicate)
        self._numbers = None
        return Parts(conjunction, predicate)

    def insert(self, more: Conjunctions) -> tuple[I4, Parts]:
        """Add conjunctions; return their numbers and their predicates."""
        numbers = self._take(len(more.owner))
        sizes = np.diff(more.stops)
        self.owner[numbers], self.size[numbers] = more.owner, sizes
        if self._numbers is not None:
            for number, owner in zip(numbers.tolist(), more.owner.tolist(), strict=True):
                self._numbers[owner].append(number)
        predicate = self.predicates.add_all(more.attribute, more.comparison, more.constant)
        conjunction = np.repeat(numbers, sizes)
        self.parts.widen(self.bound)
        self.parts.push(conjunction, predicate)
        return numbers, Parts(conjunction, predicate)

    def numbers_of(self, owner: int) -> I4:
        """Return the numbers of an owner's conjunctions."""
        return np.array(self._by_owner().get(owner, []), np.int32)

    def delete(self, owner: int) -> tuple[I4, Parts]:
        """Remove an owner's conjunctions; return their ids and predicates.

        Predicates that are no longer used leave the index.
        """
        numbers = np.array(self._by_owner().pop(owner, []), np.int32)
        return numbers, self._drop(numbers)

    def remove(self, numbers: I4) -> Parts:
        """Remove conjunctions, whose owners have no others; return what predicates they had."""
        self._numbers = None
        return self._drop(numbers)

    def _drop(self, numbers: I4) -> Parts:
        predicate = self.parts.of_all(numbers)
        conjunction = np.repeat(numbers, self.size[numbers])
        self.parts.remove(conjunction, predicate)
        self.predicates.remove_all(predicate)
        self.owner[numbers], self.size[numbers] = NO_OWNER, 0
        self._free += numbers.tolist()
        return Parts(conjunction, predicate)

    def _take(self, count: int) -> I4:
        """Allocate ids, reusing freed ones first."""
        freed = [self._free.pop() for _ in range(min(count, len(self._free)))]
        bound = self.bound + count - len(freed)
        if bound > len(self.owner):
            more = max(CAPACITY_MIN, bound - len(self.owner), len(self.owner) // 2)
            self.owner = np.append(self.owner, np.full(more, NO_OWNER, np.int64))
            self.size = np.append(self.size, np.zeros(more, np.int32))
        numbers = np.append(np.array(freed, np.int32), np.arange(self.bound, bound, dtype=np.int32))
        self.bound = bound
        return numbers.astype(np.int32)

    def _by_owner(self) -> defaultdict[int, list[int]]:
        if self._numbers is None:
            self._numbers = defaultdict(list)
            for number, owner in enumerate(self.owner[: self.bound].tolist()):
                if owner != NO_OWNER:
                    self._numbers[owner].append(number)
        return self._numbers
