"""Base class of the matchers that read events as numeric rows; subclasses provide the search.

An event with several values in an attribute is searched once for each combination of them, as LESUB binds
one value to each attribute. A subscription with two predicates on one attribute may need another value for
each. So a *twin* of the matcher holds such subscriptions again, with an alias of the attribute for each
further predicate. Only the matches that a row cannot prove, such as those of ``!=``, are then verified.
"""

from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Mapping
from copy import copy
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I8
from pubsub_cluster.base.errors import CallerError, LimitError
from pubsub_cluster.language.compiler.denormalise import atom_of
from pubsub_cluster.language.expression import And, Expression, Or
from pubsub_cluster.language.predicate import Predicate, PredicateKind
from pubsub_cluster.language.reference.naive import Test, compile_expression
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.papers.common.matching.dimensions import Dimensions, Mask, single_valued_form
from pubsub_cluster.papers.common.matching.interface import (
    Catalogue,
    Matches,
    by_event,
    refuse_expression,
    refuse_handle,
)
from pubsub_cluster.protocol.batch.raw_batch import RawBatch, event_values, raw_part

ALIAS_MARK = "\0"


class _Found(NamedTuple):
    """The pairs that the rows of a batch match, in any order, with repeats; the masks are those of `Rows`."""

    event: I8
    handle: I8
    is_irregular: Mask
    is_inexact: Mask


class RowMatcher(ABC):
    """An `interface.Matcher` over rows of numbers.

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
        self._irregular: _Irregular | None = None  # made for the first event that needs it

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
        self._take(expressions)

    def _take(self, expressions: dict[int, Expression]) -> None:
        before, self._dimensions = self._dimensions, Dimensions(self._absent)
        try:
            self._build(expressions)
        except CallerError:
            self._dimensions = before
            raise
        self._expressions, self._irregular = expressions, None

    def insert(self, handle: int, expression: Expression) -> None:
        """See `interface.Matcher`."""
        self._check(handle, expression, handle in self._expressions)
        self._insert(handle, expression)
        self._expressions[handle] = expression
        if self._irregular is not None:
            self._irregular.unread[handle] = expression

    def delete(self, handle: int) -> None:
        """See `interface.Matcher`."""
        if self._expressions.pop(handle, None) is None:
            refuse_handle(handle, False)
        if self._irregular is not None:
            self._irregular.delete(handle)
        self._delete(handle)

    def match(self, batch: RawBatch) -> Matches:
        """See `interface.Matcher`; raises `LimitError` for an event with too many combinations of values."""
        event, handle, is_irregular, is_inexact = self._searched(batch)
        if is_irregular.any():
            self._irregular = self._irregular or _Irregular(self)
            event, handle = self._irregular.corrected(batch, _Found(event, handle, is_irregular, is_inexact))
        return by_event(event, handle, batch.event_count)

    def _searched(self, batch: RawBatch) -> _Found:
        try:
            rows = self._dimensions.rows(batch)
        except LimitError:
            if (half := batch.event_count // 2) == 0:
                raise
            first = self._searched(raw_part(batch, 0, half))
            second = self._searched(raw_part(batch, half, batch.event_count))
            return _Found._make(map(np.append, first, second._replace(event=half + second.event)))
        row, handle = self._search(rows.values)
        return _Found(rows.event[row], handle, rows.is_irregular, rows.is_inexact)

    def _check(self, handle: int, expression: Expression, is_there: bool) -> None:
        if is_there:
            refuse_handle(handle, True)
        reason = self.supports(expression)
        if reason is not None:
            refuse_expression(self._name, handle, reason)


class _Irregular:
    """Completes a matcher's answer for the events that one row cannot express.

    Attributes
    ----------
    unread : dict of int to Expression
        The subscriptions that it has yet to look at.
    """

    def __init__(self, matcher: RowMatcher) -> None:
        self._expressions, self._schema = matcher._expressions, matcher._schema
        self.unread = dict(self._expressions)
        self._twin = copy(matcher)
        self._twin._schema = EMPTY_SCHEMA
        self._twin._take({})
        self._aliases: set[str] = set()
        self._excluding: set[int] = set()  # one value may satisfy them, although another is excluded
        self._beyond_rows: set[int] = set()  # a row may miss them for a value that no double expresses
        self._tests: dict[int, Test] = {}

    def delete(self, handle: int) -> None:
        """Forget a subscription."""
        self.unread.pop(handle, None)
        self._tests.pop(handle, None)
        self._excluding.discard(handle)
        self._beyond_rows.discard(handle)
        if handle in self._twin._expressions:
            self._twin.delete(handle)

    def corrected(self, batch: RawBatch, rows: _Found) -> tuple[I8, I8]:
        """Return all pairs of event and handle, given those that the batch's rows match."""
        self._read()
        found, twin = [(rows.event, rows.handle)], self._twin
        if twin._expressions:
            given = {one: batch.attributes.get(one.rpartition(ALIAS_MARK)[0]) for one in self._aliases}
            attributes = batch.attributes | {one: values for one, values in given.items() if values}
            more = twin._searched(batch._replace(attributes=attributes))
            found.append((more.event, more.handle))
        inexact, beyond = np.flatnonzero(rows.is_inexact), np.fromiter(self._beyond_rows, np.int64)
        found.append((inexact.repeat(len(beyond)), np.tile(beyond, len(inexact))))
        event, handle = (np.concatenate(column) for column in zip(*found, strict=True))
        is_doubtful = rows.is_inexact[event] | (
            rows.is_irregular[event] & np.isin(handle, list(self._excluding))
        )
        doubtful = by_event(event[is_doubtful], handle[is_doubtful], batch.event_count)
        pairs = [
            (one, candidate)
            for one in np.flatnonzero(np.diff(doubtful.offsets)).tolist()
            for values in [event_values(batch, one)]
            for candidate in doubtful.of(one).tolist()
            if self._test_of(candidate)(values)
        ]
        verified = np.array(pairs, np.int64).reshape(-1, 2)
        return np.append(event[~is_doubtful], verified[:, 0]), np.append(handle[~is_doubtful], verified[:, 1])

    def _test_of(self, handle: int) -> Test:
        if handle not in self._tests:
            self._tests[handle] = compile_expression(self._expressions[handle], self._schema)
        return self._tests[handle]

    def _read(self) -> None:
        aliased: dict[int, Expression] = {}
        for handle, expression in self.unread.items():
            form = single_valued_form(expression, self._schema)
            if any(one.kind is PredicateKind.EXCEPT for one in form.predicates):
                self._excluding.add(handle)
            if any(map(_is_beyond_rows, form.predicates)):
                self._beyond_rows.add(handle)
            clauses = [[form.predicates[code >> 1] for code in clause] for clause in form.clauses or ()]
            if repeating := [one for one in clauses if len({each.attribute for each in one}) < len(one)]:
                aliased[handle] = Or(tuple(map(self._with_aliases, repeating)))
        if len(aliased) > len(self._twin._expressions):
            self._twin._take(self._twin._expressions | aliased)
        else:
            for handle in aliased.keys() - self._twin._expressions.keys():
                self._twin.insert(handle, aliased[handle])
        self.unread = {}

    def _with_aliases(self, clause: list[Predicate]) -> Expression:
        atoms, counts = [], Counter[str | None]()
        for one in clause:
            if count := counts[name := one.attribute]:
                self._aliases.add(name := f"{name}{ALIAS_MARK}{count}")
            counts[one.attribute] += 1
            atoms.append(atom_of(one._replace(attribute=name)))
        return And(tuple(atoms))


def _is_beyond_rows(predicate: Predicate) -> bool:
    constants = predicate.lo, predicate.hi, *(value for _, value in predicate.constants)
    is_far = any(isinstance(one, int | float) and abs(one) >= 2**53 for one in constants)
    return is_far or predicate.kind is PredicateKind.COMPARE
