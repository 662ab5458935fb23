"""Reference-counted predicate ids, shared by all predicate structures (TOPSS section 3).

Equal predicates share an id. Freed ids are reused, so the bit vector never exceeds the peak number of
predicates.
"""

from abc import ABC, abstractmethod
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8, I4, I8, U1
from pubsub_cluster.papers.common.matching.conjunctions import Conjunctions

CAPACITY_MIN = 64


COLUMNS = (np.int32, np.int32, np.int32, np.int8, np.float64)


class PredicateColumns(NamedTuple):
    """Predicate columns indexed by id, as passed to kernels.

    Attributes
    ----------
    state : int64[2]
        The numbers given so far, and how many of them are free.
    free : int32[capacity]
        A stack of free numbers.
    references : int32[capacity]
        How many subscriptions have the predicate; 0: the number is free.
    attribute : int32[capacity]
    comparison : int8[capacity]
    constant : float64[capacity]
    """

    state: I8
    free: I4
    references: I4
    attribute: I4
    comparison: npt.NDArray[np.int8]
    constant: F8


def new_book(room: int = CAPACITY_MIN) -> PredicateColumns:
    """Return empty predicate columns with the given capacity."""
    columns: list[Any] = [np.zeros(room, one) for one in COLUMNS]
    return PredicateColumns(np.zeros(2, np.int64), *columns)


class Predicates(ABC):
    """Base class of the structures that store predicates and find the satisfied ones."""

    def __init__(self) -> None:
        self.book = new_book()

    @property
    def bound(self) -> int:
        """An exclusive upper bound of all allocated ids."""
        return int(self.book.state[0])

    @property
    def count(self) -> int:
        """How many distinct predicates there are."""
        return int(self.book.state[0] - self.book.state[1])

    @property
    @abstractmethod
    def bytes(self) -> int:
        """Bytes of what evaluation reads."""

    @abstractmethod
    def build(self, catalogue: Conjunctions) -> I4:
        """Replace the contents with a catalogue's predicates; return their ids."""

    @abstractmethod
    def add(self, more: Conjunctions) -> I4:
        """Return the number of each predicate; one that is not there gets a freed number, or a new one."""

    @abstractmethod
    def remove(self, numbers: I4) -> None:
        """Drop a reference to each; the last one frees the number."""

    @abstractmethod
    def evaluate(self, values: F8, bits: U1, counters: I8) -> None:
        """Set the bits of the predicates that events satisfy.

        Parameters
        ----------
        values : float64[rows, attributes]
            NaN: no value. There may be more attributes than predicates speak of, or fewer.
        bits : uint8[rows, ceil(bound / 8)]
            The predicate bit vectors: predicate p is bit ``p % 8`` of byte ``p // 8``. Zero before.
        counters : int64[1]
            Grows by the cells or nodes looked at.
        """

    def bits(self, values: F8, counters: I8 | None = None) -> U1:
        """Return the predicate bit vectors of events; see `evaluate`."""
        found = np.zeros((len(values), (self.bound + 7) // 8), np.uint8)
        self.evaluate(values, found, np.zeros(1, np.int64) if counters is None else counters)
        return found

    def _grow(self) -> None:
        """Double the capacity of the predicate columns."""
        wider: list[Any] = [np.append(array, np.zeros_like(array)) for array in self.book[1:]]
        self.book = PredicateColumns(self.book.state, *wider)
