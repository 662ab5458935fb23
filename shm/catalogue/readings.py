"""Finds out quickly that events have no gap for some rules, which is the usual case; see `language.gaps`."""

from __future__ import annotations

import functools
from collections.abc import Iterable

import numpy as np

from pubsub_cluster.base.arrays import I4, expand_slices
from pubsub_cluster.base.grouping import distinct
from pubsub_cluster.language.checks.storage import SHAPE, expression_of_shape
from pubsub_cluster.language.compiler.denormalise import atom_of
from pubsub_cluster.language.expression import Expression, Or
from pubsub_cluster.language.gaps import has_kind, readings_of
from pubsub_cluster.language.predicate import Predicate, PredicateKind
from pubsub_cluster.language.reference.naive import Test, Values, compile_expression
from pubsub_cluster.shm.catalogue.codec import FLAG_HAS_HI, FLAG_HAS_LO, TEXT_OPERATOR_NAMES
from pubsub_cluster.shm.catalogue.reader import CatalogueReader
from pubsub_cluster.shm.catalogue.rows import first_clauses

KNOWN_MAX = 4_096
TESTED_MAX = 64  # readings for each event; with more, only the rules' own conditions are tested
_SHAPE = TEXT_OPERATOR_NAMES.index(SHAPE)
_RANGE, _COMPARE = int(PredicateKind.RANGE), int(PredicateKind.COMPARE)
_ENDS = FLAG_HAS_LO | FLAG_HAS_HI
_compiled = functools.lru_cache(KNOWN_MAX)(compile_expression)


class Readings:
    """Remembers the readings of one catalogue's predicates. All ranges of an attribute and kind share one."""

    def __init__(self) -> None:
        self._known: dict[int, list[Test]] = {}

    def may_lack(self, catalogue: CatalogueReader, rows: I4, events: Iterable[Values]) -> bool:
        """Return False if all events have all readings of some rows. Without readings, none is looked at."""
        columns = catalogue.columns
        start = columns.literal_start[first_clauses(columns, rows)].astype(np.int64)
        counts = columns.literal_start[first_clauses(columns, rows + 1)] - start
        literals = columns.literal[expand_slices(start, counts)]
        literals = distinct(literals[literals >= 0])  # a program's operators are negative
        numbers = literals >> 1
        kind = columns.predicate_kind[numbers]
        is_equality = (
            (columns.predicate_flags[numbers] & _ENDS == _ENDS)
            & (columns.predicate_lo_whole[numbers] == columns.predicate_hi_whole[numbers])
            & (columns.predicate_lo_part[numbers] == columns.predicate_hi_part[numbers])
        )
        is_range = (kind == _RANGE) & ~is_equality
        is_own = (kind == _COMPARE) | (columns.predicate_operator[numbers] == _SHAPE)
        shared = (
            columns.predicate_attribute[numbers].astype(np.int64) << 8 | columns.predicate_value_kind[numbers]
        )
        chosen = (is_range | is_own).nonzero()[0]
        names = dict(
            zip(np.where(is_own, ~numbers, shared)[chosen].tolist(), numbers[chosen].tolist(), strict=True)
        )
        if len(self._known) > KNOWN_MAX:
            self._known.clear()
        tests = set[Test]()
        for name, number in names.items():
            if name not in self._known:
                self._known[name] = list(map(_compiled, _readings(catalogue.predicate(number))))
            tests.update(self._known[name])
            if len(tests) > TESTED_MAX:
                return True
        return bool(tests) and not all(test(event) for event in events for test in tests)


def _readings(predicate: Predicate) -> tuple[Expression, ...]:
    if predicate.text_operator == SHAPE:
        readings = readings_of(expression_of_shape(predicate, lambda: 0))
        # A shape has no constants, so only the rule can tell whether a divisor such as ``n - 1`` is 0.
        return readings if readings == readings_of(expression_of_shape(predicate, lambda: 1)) else (Or(()),)
    if predicate.kind is PredicateKind.RANGE:
        return (has_kind(predicate.attribute, predicate.value_kind),)
    return readings_of(atom_of(predicate))
