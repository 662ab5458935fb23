"""Spares a slow batch the patterns of other tenants and of removed or expired subscriptions.

Patterns that are tested before the index do not know their subscriptions, whose matches are dropped later.
Skipping them leaves wrong entries in the string caches, so only a fork that ends with its batch may set
`skipped`.
"""

from collections import defaultdict
from collections.abc import Callable
from contextvars import ContextVar
from functools import cached_property

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.language.predicate import Predicate, PredicateKind
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.codec import TEXT_OPERATOR_NAMES
from pubsub_cluster.workers.upkeep import untimed

skipped: ContextVar[Callable[[Predicate], bool] | None] = ContextVar("skipped", default=None)
_OPERATORS = ("matches", "like")
_OPERATOR_NUMBERS = list(map(TEXT_OPERATOR_NAMES.index, _OPERATORS))


class _Patterns:
    """A set of stored patterns. Decoding is slow, so each waits until one with its text is looked up."""

    def __init__(self, catalogue: CatalogueReader, numbers: I8) -> None:
        self._catalogue, columns = catalogue, catalogue.columns
        self._decoded: set[Predicate] = set()
        self._by_text: dict[object, list[int]] = defaultdict(list)
        first, heap = columns.predicate_constant_start[numbers], columns.heap.data
        spans = columns.constant_whole[first].tolist(), columns.constant_size[first].tolist()
        for number, start, size in zip(numbers.tolist(), *spans, strict=True):
            self._by_text[heap[start : start + size].tobytes()].append(number)

    def __contains__(self, pattern: Predicate) -> bool:
        _, text = pattern.constants[0]
        self._decoded.update(map(self._catalogue.predicate, self._by_text.pop(text, ())))
        return pattern in self._decoded


class PatternUse:
    """Which MATCHES and LIKE predicates occur in the rows whose mask `select_rows` returns.

    Those of the rows from ``counts.rows`` to `row_stop`, which are indexed but not visible, are known too.
    The catalogue is read only when an answer needs it, since most slow batches test no pattern in Python.
    """

    def __init__(
        self,
        catalogue: CatalogueReader,
        counts: CatalogueCounts,
        select_rows: Callable[[], npt.NDArray[np.bool_]],
        row_stop: int = 0,
    ) -> None:
        self._catalogue, self._select_rows, columns = catalogue, select_rows, catalogue.columns
        first, stop = columns.literal_start[columns.clause_start[[counts.rows, row_stop]] >> 1]
        later = columns.literal[first:stop]
        self._predicate_count = max(counts.predicates, (int(later.max(initial=-1)) >> 1) + 1)

    def is_unused(self, predicate: Predicate) -> bool:
        """Return whether this is a pattern that none of the rows needs. One may be stored twice."""
        return (
            predicate.text_operator in _OPERATORS
            and predicate in self._unused
            and predicate not in self._used
        )

    def rows_with(self, is_wanted: Callable[[Predicate], bool]) -> list[int]:
        """Return those of the rows that have a wanted pattern or comparison of two attributes."""
        kinds = self._catalogue.columns.predicate_kind[: self._predicate_count]
        numbers = np.flatnonzero(self._is_used & (self._is_pattern | (kinds == PredicateKind.COMPARE)))
        wanted = [number for number in numbers.tolist() if is_wanted(self._catalogue.predicate(number))]
        at = np.flatnonzero(np.isin(self._literals >> 1, wanted))
        ends = np.diff(self._starts)[self._rows].cumsum()
        rows: list[int] = np.unique(np.flatnonzero(self._rows)[ends.searchsorted(at, "right")]).tolist()
        return rows

    @cached_property
    def _rows(self) -> npt.NDArray[np.bool_]:
        return self._select_rows()

    @cached_property
    def _starts(self) -> I4:
        columns = self._catalogue.columns
        starts: I4 = columns.literal_start[columns.clause_start[: len(self._rows) + 1] >> 1]
        return starts

    @cached_property
    def _literals(self) -> I4:
        starts = self._starts
        literals: I4 = self._catalogue.columns.literal[starts[0] : starts[-1]]
        return literals[self._rows.repeat(np.diff(starts))]

    @cached_property
    def _is_used(self) -> npt.NDArray[np.bool_]:
        is_used = np.zeros(self._predicate_count, np.bool_)
        is_used[self._literals[self._literals >= 0] >> 1] = True
        return is_used

    @cached_property
    def _is_pattern(self) -> npt.NDArray[np.bool_]:
        columns, count = self._catalogue.columns, self._predicate_count
        is_text: npt.NDArray[np.bool_] = columns.predicate_kind[:count] == PredicateKind.TEXT
        return is_text & np.isin(columns.predicate_operator[:count], _OPERATOR_NUMBERS)

    @cached_property
    def _unused(self) -> _Patterns:
        return self._patterns(False)

    @cached_property
    def _used(self) -> _Patterns:
        return self._patterns(True)

    def _patterns(self, is_used: bool) -> _Patterns:
        with untimed():  # it reads the whole catalogue, whatever the batch
            return _Patterns(self._catalogue, np.flatnonzero((self._is_used == is_used) & self._is_pattern))
