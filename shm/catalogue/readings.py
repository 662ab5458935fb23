"""Finds out quickly that events have no gap for some rules, which is the usual case; see `language.gaps`."""

import functools
from collections.abc import Iterable

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8, U8, expand_slices
from pubsub_cluster.base.grouping import distinct, mixed
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.language.checks.storage import SHAPE, expression_of_shape
from pubsub_cluster.language.compiler.denormalise import atom_of
from pubsub_cluster.language.expression import Atom, Expression, Operator, Or
from pubsub_cluster.language.gaps import has_kind, readings_of
from pubsub_cluster.language.predicate import Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.reference.naive import Test, Values, compile_expression
from pubsub_cluster.shm.catalogue.codec import (
    FLAG_HAS_HI,
    FLAG_HAS_LO,
    PSEUDO_PREDICATE_NUMBERS,
    TEXT_OPERATOR_NAMES,
)
from pubsub_cluster.shm.catalogue.reader import CatalogueReader
from pubsub_cluster.shm.catalogue.rows import first_clauses

KNOWN_MAX = 4_096
TESTED_MAX = 64  # readings for each event; with more, only the rules' own conditions are tested
_SHAPE = TEXT_OPERATOR_NAMES.index(SHAPE)
_RANGE, _COMPARE, _EXISTS = map(int, (PredicateKind.RANGE, PredicateKind.COMPARE, PredicateKind.EXISTS))
_ANY_KIND = 127  # in place of a `ValueKind`
_IS_PSEUDO_PREDICATE = np.isin(np.arange(len(TEXT_OPERATOR_NAMES)), PSEUDO_PREDICATE_NUMBERS)
_ENDS = FLAG_HAS_LO | FLAG_HAS_HI
_compiled = functools.lru_cache(KNOWN_MAX)(compile_expression)


def are_plain(catalogue: CatalogueReader, rows: I4) -> npt.NDArray[np.bool_]:
    """Return which rows have one clause without negations. A check is stored with negations."""
    literals, counts = _literals(catalogue, rows)
    is_plain: npt.NDArray[np.bool_] = (
        first_clauses(catalogue.columns, rows + 1) - first_clauses(catalogue.columns, rows) == 1
    )
    is_plain[counts.cumsum().searchsorted(((literals < 0) | (literals & 1 == 1)).nonzero()[0], "right")] = (
        False
    )
    return is_plain


def forms_without_thresholds(catalogue: CatalogueReader, rows: I4) -> U8:
    """Return a hash that is equal for rows whose conditions differ only in the numbers of their ranges."""
    columns, (literals, counts) = catalogue.columns, _literals(catalogue, rows)
    numbers = literals.clip(0) >> 1
    low, high = columns.predicate_lo_whole[numbers], columns.predicate_hi_whole[numbers]
    flags = columns.predicate_flags[numbers]
    is_point = (flags & _ENDS == _ENDS) & (low == high)
    is_point &= columns.predicate_lo_part[numbers] == columns.predicate_hi_part[numbers]
    is_threshold = (
        (literals >= 0) & (columns.predicate_kind[numbers] == _RANGE) & (flags & _ENDS > 0) & ~is_point
    )
    is_threshold &= (
        (columns.predicate_value_kind[numbers] == ValueKind.NUMBER) & (low > INT64_MIN) & (high < INT64_MAX)
    )
    kinds = 1 << 62 | columns.predicate_attribute[numbers].astype(np.int64) << 9 | flags.astype(np.int64) << 1
    hashes = mixed(
        np.where(is_threshold, kinds | literals & 1, literals.astype(np.int64) + (1 << 40)).astype(np.uint64)
    )
    sums = np.append(np.uint64(0), hashes.cumsum())[np.append(0, counts.cumsum())]
    found: U8 = sums[1:] - sums[:-1]
    return found


def _literals(catalogue: CatalogueReader, rows: I4) -> tuple[I4, I8]:
    """Return the literals of some rows, and how many each has. A program's operators are negative."""
    columns = catalogue.columns
    start = columns.literal_start[first_clauses(columns, rows)].astype(np.int64)
    counts = columns.literal_start[first_clauses(columns, rows + 1)] - start
    return columns.literal[expand_slices(start, counts)], counts


class Readings:
    """Remembers the readings of one catalogue's predicates.

    All ranges of an attribute and kind share one, and so do its other predicates on constants.
    """

    def __init__(self) -> None:
        self._known: dict[int, list[Test]] = {}

    def may_lack(
        self,
        catalogue: CatalogueReader,
        rows: I4,
        events: Iterable[Values],
        examples: Iterable[Values] | None = None,
    ) -> bool:
        """Return False if all events have all readings of some rows. Without readings, none is looked at.

        `examples` has one of the events for each set of attributes and kinds of value that they have.
        """
        columns, (literals, _) = catalogue.columns, _literals(catalogue, rows)
        numbers = distinct(literals[literals >= 0]) >> 1
        kind, operator = columns.predicate_kind[numbers], columns.predicate_operator[numbers]
        is_equality = (
            (columns.predicate_flags[numbers] & _ENDS == _ENDS)
            & (columns.predicate_lo_whole[numbers] == columns.predicate_hi_whole[numbers])
            & (columns.predicate_lo_part[numbers] == columns.predicate_hi_part[numbers])
        )
        is_range = (kind == _RANGE) & ~is_equality
        is_own = (kind == _COMPARE) | (operator == _SHAPE)
        value_kind = np.where(is_range, columns.predicate_value_kind[numbers], _ANY_KIND)
        shared = columns.predicate_attribute[numbers].astype(np.int64) << 8 | value_kind
        is_named = columns.predicate_attribute[numbers] >= 0
        chosen = (is_own | (is_named & (kind != _EXISTS) & ~_IS_PSEUDO_PREDICATE[operator])).nonzero()[0]
        names = dict(
            zip(np.where(is_own, ~numbers, shared)[chosen].tolist(), numbers[chosen].tolist(), strict=True)
        )
        if len(self._known) > KNOWN_MAX:
            self._known.clear()
        tests = set[Test]()
        for name, number in names.items():
            if name not in self._known:
                self._known[name] = list(map(_compiled, _readings(catalogue.predicate(number), name)))
            tests.update(self._known[name])
            if len(tests) > TESTED_MAX:
                return True
        if examples is not None and not is_own.any():  # no reading depends on a value
            events = examples
        return bool(tests) and not all(test(event) for event in events for test in tests)


def _readings(predicate: Predicate, name: int) -> tuple[Expression, ...]:
    if predicate.text_operator == SHAPE:
        readings = readings_of(expression_of_shape(predicate, lambda: 0))
        # A shape has no constants, so only the rule can tell whether a divisor such as ``n - 1`` is 0.
        return readings if readings == readings_of(expression_of_shape(predicate, lambda: 1)) else (Or(()),)
    if predicate.kind is PredicateKind.COMPARE:
        return readings_of(atom_of(predicate))
    if predicate.attribute in (None, TENANT_ATTRIBUTE):  # events do not have the tenant
        return ()
    if name & _ANY_KIND != _ANY_KIND:
        return (has_kind(predicate.attribute, predicate.value_kind),)
    # Of a phrase in several attributes, this is the first. With any of them, the whole remains.
    return (Atom(predicate.attribute, Operator.EXISTS),)
