"""Spares a slow batch the patterns of other tenants and of removed or expired subscriptions.

Patterns that are tested before the index do not know their subscriptions, whose matches are dropped later.
Skipping them leaves wrong entries in the string caches, so only a fork that ends with its batch may set
`skipped`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextvars import ContextVar

import numpy as np
import numpy.typing as npt

from pubsub_cluster.language.predicate import Predicate, PredicateKind
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.codec import TEXT_OPERATOR_NAMES

skipped: ContextVar[frozenset[Predicate] | None] = ContextVar("skipped", default=None)
_OPERATORS = [TEXT_OPERATOR_NAMES.index(name) for name in ("matches", "like")]


class PatternUse:
    """Which MATCHES and LIKE predicates occur in the rows selected by the mask `rows`.

    Those of the rows from ``counts.rows`` to `row_stop`, which are indexed but not visible, are known too.
    """

    def __init__(
        self,
        catalogue: CatalogueReader,
        counts: CatalogueCounts,
        rows: npt.NDArray[np.bool_],
        row_stop: int = 0,
    ) -> None:
        self._catalogue, columns = catalogue, catalogue.columns
        starts = columns.literal_start[columns.clause_start[: counts.rows + 1] >> 1]
        later = columns.literal[starts[-1] : columns.literal_start[columns.clause_start[row_stop] >> 1]]
        counts = counts._replace(predicates=max(counts.predicates, (int(later.max(initial=-1)) >> 1) + 1))
        self._literals = literals = columns.literal[starts[0] : starts[-1]][rows.repeat(np.diff(starts))]
        self._rows, self._sizes = np.flatnonzero(rows), np.diff(starts)[rows]
        self._is_used = np.zeros(counts.predicates, np.bool_)
        self._is_used[literals[literals >= 0] >> 1] = True
        self._is_pattern = np.isin(columns.predicate_operator[: counts.predicates], _OPERATORS)
        self._is_pattern &= columns.predicate_kind[: counts.predicates] == PredicateKind.TEXT
        self._is_comparison = columns.predicate_kind[: counts.predicates] == PredicateKind.COMPARE

    def unused(self) -> frozenset[Predicate]:
        """Return the predicates that none of the rows needs."""
        found = frozenset(self._predicates(~self._is_used))
        return found and found.difference(self._predicates(self._is_used))  # one may be stored twice

    def rows_with(self, is_wanted: Callable[[Predicate], bool]) -> list[int]:
        """Return those of the rows that have a wanted pattern or comparison of two attributes."""
        numbers = np.flatnonzero(self._is_used & (self._is_pattern | self._is_comparison)).tolist()
        wanted = [number for number in numbers if is_wanted(self._catalogue.predicate(number))]
        at = np.flatnonzero(np.isin(self._literals >> 1, wanted))
        rows: list[int] = np.unique(self._rows[self._sizes.cumsum().searchsorted(at, "right")]).tolist()
        return rows

    def _predicates(self, chosen: npt.NDArray[np.bool_]) -> Iterable[Predicate]:
        return map(self._catalogue.predicate, np.flatnonzero(chosen & self._is_pattern).tolist())
