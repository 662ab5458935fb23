"""Base class of the matchers that read events as numeric rows; subclasses provide the search."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping

import numpy as np

from pubsub_cluster.base.arrays import F8, I8
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.expression import Expression
from pubsub_cluster.language.reference.naive import Test, compile_expression
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.papers.common.matching.dimensions import Dimensions
from pubsub_cluster.papers.common.matching.interface import (
    Catalogue,
    Matches,
    by_event,
    refuse_expression,
    refuse_handle,
)
from pubsub_cluster.papers.common.matching.naive import holding
from pubsub_cluster.protocol.batch.raw_batch import RawBatch


class RowMatcher(ABC):
    """An `interface.Matcher` that falls back to direct evaluation for events it cannot encode.

    Parameters
    ----------
    name : str
        Used in error messages.
    absent : float
        The sentinel for an absent value in rows.
    schema : Schema
    """

    def __init__(self, name: str, absent: float, schema: Schema = EMPTY_SCHEMA) -> None:
        self._name, self._absent, self._schema = name, absent, schema
        self._dimensions = Dimensions(absent)
        self._expressions: dict[int, Expression] = {}
        self._tests: dict[int, Test] = {}

    @abstractmethod
    def supports(self, expression: Expression) -> str | None:
        """See `interface.Matcher`."""

    @abstractmethod
    def memory_bytes(self) -> int:
        """See `interface.Matcher`."""

    @abstractmethod
    def _build(self, expressions: Mapping[int, Expression]) -> None:
        """Replace the contents, with fresh dimensions. Raise before changing anything."""

    @abstractmethod
    def _insert(self, handle: int, expression: Expression) -> None:
        """Add a supported subscription."""

    @abstractmethod
    def _delete(self, handle: int) -> None:
        """Remove an existing subscription."""

    @abstractmethod
    def _search(self, values: F8) -> tuple[I8, I8]:
        """Return (row, handle) of all matches of float64[events, dimensions], in any order, with repeats."""

    def build(self, catalogue: Catalogue) -> None:
        """See `interface.Matcher`."""
        expressions: dict[int, Expression] = {}
        for handle, expression in catalogue:
            self._check(handle, expression, handle in expressions)
            expressions[handle] = expression
        before, self._dimensions = self._dimensions, Dimensions(self._absent)
        try:
            self._build(expressions)
        except CallerError:
            self._dimensions = before
            raise
        self._expressions, self._tests = expressions, {}

    def insert(self, handle: int, expression: Expression) -> None:
        """See `interface.Matcher`."""
        self._check(handle, expression, handle in self._expressions)
        self._insert(handle, expression)
        self._expressions[handle] = expression

    def delete(self, handle: int) -> None:
        """See `interface.Matcher`."""
        if self._expressions.pop(handle, None) is None:
            refuse_handle(handle, False)
        self._tests.pop(handle, None)
        self._delete(handle)

    def match(self, batch: RawBatch) -> Matches:
        """See `interface.Matcher`."""
        rows = self._dimensions.rows(batch)
        is_regular = ~rows.needs_fallback
        is_regular[list(batch.refused)] = False
        regular = np.flatnonzero(is_regular)
        event, handle = self._search(rows.values[regular])
        odd = np.flatnonzero(rows.needs_fallback).tolist()
        if odd:
            for known in self._expressions.keys() - self._tests.keys():
                self._tests[known] = compile_expression(self._expressions[known], self._schema)
        pairs = [(one, found) for one in odd for found in holding(self._tests, batch, one)]
        more = np.array(pairs, np.int64).reshape(-1, 2)
        return by_event(
            np.concatenate((regular[event], more[:, 0])),
            np.concatenate((handle, more[:, 1])),
            batch.event_count,
        )

    def _check(self, handle: int, expression: Expression, is_there: bool) -> None:
        if is_there:
            refuse_handle(handle, True)
        reason = self.supports(expression)
        if reason is not None:
            refuse_expression(self._name, handle, reason)
