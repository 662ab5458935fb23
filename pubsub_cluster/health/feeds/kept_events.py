"""Finds which of a few events a rule concerns, by its equalities (``=`` and ``IN``) on other attributes.

One attribute may serve several kinds of event, and a rule on one kind does not mind the others' values. Any
other condition counts as met: that it is false in a few events says nothing about their kind.

A set of events is an integer, in which bit 0 stands for the newest.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from functools import cache, reduce
from operator import and_, or_
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.health.feeds.rules import Rules
from pubsub_cluster.language.checks.storage import names_read
from pubsub_cluster.language.expression import And, Atom, Expression, Operator, Or, Reading
from pubsub_cluster.language.predicate import PredicateKind, ValueKind
from pubsub_cluster.language.readings import is_numeric_text, is_unreadable_text, readings_tested, source_name
from pubsub_cluster.language.reference.normal_form import typed
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.codec import FLAG_HAS_HI, FLAG_HAS_LO, decode_constant, decode_end

EVENTS_MAX = 64  # the bits of a uint64
VALUES_MAX = 1_024  # an event with more passes every equality
CONSTANTS_MAX = 32_768  # of one step; the equalities beyond them count as passed


def digest(event: Mapping[str, tuple[Any, ...]]) -> I8 | None:
    """Return what is kept of an event: a hash of each value, or None if they are too many."""
    if sum(map(len, event.values())) > VALUES_MAX:
        return None
    hashes = [hash((name, *typed(value))) for name, values in event.items() for value in values]
    # Such text passes any equality with a number, or two faulty attributes would hide each other.
    hashes += [
        hash((name, ValueKind.NUMBER))
        for name, values in event.items()
        if any(is_numeric_text(value) or is_unreadable_text(value) for value in values)
    ]
    return np.array(hashes, np.int64)


class KeptEvents:
    """Up to `EVENTS_MAX` digests, the newest first, of events with doubtful text in one attribute."""

    def __init__(self, name: str, digests: list[I8 | None]) -> None:
        self._name, self._all, self._large = name, (1 << len(digests)) - 1, 0
        self._with_hash = defaultdict[int, int](int)
        for at, hashes in enumerate(digests):
            if hashes is None:
                self._large |= 1 << at
                continue
            for one in hashes.tolist():
                self._with_hash[one] |= 1 << at

    def concerned(self, expression: Expression) -> int:
        """Return the events that pass the equalities of a branch that reads the attribute."""
        return self._passing_and_concerned(expression)[1]

    def narrowed(self, rules: Rules, rows: I4) -> I4:
        """Leave out the rows whose clauses show that they concern no event, without decoding them."""
        clauses = rules.clauses_of(rows)
        at = np.flatnonzero((clauses.literal & 1 == 0) & ~clauses.is_program[clauses.clause_idx])
        predicates, predicate_idx = np.unique(clauses.literal[at] >> 1, return_inverse=True)
        passing = np.full(len(predicates), self._all, np.uint64)
        for idx, name, constants in _equalities(rules.catalogue, predicates):
            passing[idx] = self._passing(name, constants)
        by_clause = np.full(len(clauses.row), self._all, np.uint64)
        np.bitwise_and.at(by_clause, clauses.clause_idx[at], passing[predicate_idx])
        return np.unique(clauses.row[by_clause != 0])

    def _passing(self, name: str, constants: Iterable[tuple[ValueKind, Any]]) -> int:
        if name in (self._name, TENANT_ATTRIBUTE) or source_name(name) != name:
            return self._all
        events, get = self._large, self._with_hash.get
        for kind, constant in constants:
            events |= get(hash((name, kind, constant)), 0) | get(hash((name, kind)), 0)
        return events

    def _passing_and_concerned(self, node: Expression) -> tuple[int, int]:
        if isinstance(node, And | Or):
            parts = [self._passing_and_concerned(child) for child in node.children]
            combine, start = (and_, self._all) if isinstance(node, And) else (or_, 0)
            passing = reduce(combine, [one for one, _ in parts], start)
            return passing, passing & reduce(or_, [one for _, one in parts], 0)
        if self._name in names_read(node):
            return self._all, self._all
        if (
            isinstance(node, Atom)
            and node.operator in (Operator.EQ, Operator.IN)
            and node.attribute is not None
            and not (node.other or node.is_on_text)
            and readings_tested(node) == {Reading.PLAIN}
        ):
            constants = node.value if isinstance(node.value, tuple) else (node.value,)
            return self._passing(node.attribute, map(typed, constants)), 0
        return self._all, 0


def _equalities(
    catalogue: CatalogueReader, predicates: I8
) -> Iterator[tuple[int, str, list[tuple[ValueKind, Any]]]]:
    """Yield the index, attribute and constants of each list, and of each range that is a single value."""
    columns, name_of = catalogue.columns, cache(catalogue.attribute_name)
    lo = columns.predicate_lo_whole[predicates], columns.predicate_lo_part[predicates]
    hi = columns.predicate_hi_whole[predicates], columns.predicate_hi_part[predicates]
    is_same = (lo[0] == hi[0]) & (lo[1] == hi[1])
    is_point = is_same | (
        columns.predicate_value_kind[predicates] == ValueKind.TEXT
    )  # it may be stored twice
    is_point &= columns.predicate_flags[predicates] == FLAG_HAS_LO | FLAG_HAS_HI
    is_list = columns.predicate_kind[predicates] == PredicateKind.SET
    counts = np.where(is_list, columns.predicate_constant_count[predicates], is_point)
    for idx in np.flatnonzero((counts > 0) & (counts.cumsum() <= CONSTANTS_MAX)).tolist():
        number = predicates.item(idx)
        if is_list[idx]:
            first = columns.predicate_constant_start.item(number)
            constants = [decode_constant(columns, first + at) for at in range(counts[idx])]
        else:
            kind = ValueKind(columns.predicate_value_kind.item(number))
            value = decode_end(columns, kind, lo[0].item(idx), lo[1].item(idx))
            if not is_same[idx] and value != decode_end(columns, kind, hi[0].item(idx), hi[1].item(idx)):
                continue
            constants = [(kind, value)]
        yield idx, name_of(columns.predicate_attribute.item(number)), constants
