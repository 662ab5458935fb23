"""Encode events as numeric rows, with one dimension per (attribute, value kind) in use.

Numbers are doubles and booleans 0 or 1. Strings are dictionary-encoded in order of first use by a
subscription (RIABOV section 1), with `UNNAMED` for all others, so they support only equality.

An event needs the fallback if it has several values for an attribute, an integer that no double represents,
the sentinel for absence, or a string or boolean in an attribute-to-attribute comparison. Callers evaluate
these rare events against each subscription directly.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8, I8
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.expression import Expression, Reading, has_computed
from pubsub_cluster.language.predicate import KIND_OF_READING, NormalForm, Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.readings import hidden_name
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.papers.common.matching.interface import WHY_COMPUTED
from pubsub_cluster.protocol.batch.raw_batch import AttributeEntries, RawBatch
from pubsub_cluster.protocol.batch.raw_readings import read_entries, with_readings

UNNAMED = -1.0
"""A text that no subscription names."""


class Rows(NamedTuple):
    """Events as rows of numbers.

    Attributes
    ----------
    values : float64[events, dimensions]
    needs_fallback : bool[events]
        Events that cannot be encoded as a row.
    """

    values: F8
    needs_fallback: npt.NDArray[np.bool_]


class Dimensions:
    """An append-only registry of the dimensions used by subscriptions.

    Parameters
    ----------
    absent : float
        The sentinel for an absent value.
    """

    def __init__(self, absent: float) -> None:
        self._absent = absent
        self._dimension: dict[tuple[str, ValueKind], int] = {}
        self._texts: dict[str, dict[bytes, int]] = {}
        self._compared: set[str] = set()
        self._ranged: set[str] = set()  # their texts may spell numbers

    @property
    def count(self) -> int:
        """The number of dimensions, at least 1."""
        return max(1, len(self._dimension))

    def of(self, name: str, kind: ValueKind) -> int:
        """Return the dimension of an attribute and value kind, creating it if needed."""
        if kind is ValueKind.NUMERIC:
            kind = ValueKind.NUMBER
            self._ranged.add(name)
        return self._dimension.setdefault((name, kind), len(self._dimension))

    def of_compared(self, name: str) -> int:
        """Return the numeric dimension of an attribute that is compared with another attribute.

        An event with a string or boolean there needs the fallback.
        """
        self._compared.add(name)
        return self.of(name, ValueKind.NUMBER)

    def number(self, name: str, value: Any) -> float:
        """Return the number of a canonical constant."""
        if isinstance(value, bytes):
            texts = self._texts.setdefault(name, {})
            return float(texts.setdefault(value, len(texts)))
        return float(value)

    def rows(self, batch: RawBatch) -> Rows:
        """Return the events of a batch."""
        values = np.full((batch.event_count, self.count), self._absent)
        needs_fallback = np.zeros(batch.event_count, np.bool_)
        for name in dict.fromkeys(name for name, _ in self._dimension):
            entries = batch.attributes.get(name)
            if entries is not None:
                needs_fallback |= self._fill(name, entries, values)
            if batch.wide:
                needs_fallback[[wide.event for wide in batch.wide.get(name, ())]] = True
        needs_fallback[list(batch.refused)] = False
        return Rows(values, needs_fallback)

    def _fill(self, name: str, entries: AttributeEntries, values: F8) -> npt.NDArray[np.bool_]:
        """Write the values of one attribute; return which events need the fallback."""
        numbers, texts, booleans = entries
        count = np.zeros(len(values), np.int64)
        needs_fallback = np.zeros(len(values), np.bool_)
        if numbers is not None:
            is_far = np.abs(numbers.part) >= 1.0
            value = np.where(is_far, numbers.part, numbers.whole + numbers.part)
            # Only integers can be inexact: a fraction came from a double, so whole + part is exact.
            is_rounded = (numbers.part == 0.0) & ~_is_double(numbers.whole)
            needs_fallback[numbers.event[is_rounded | (value == self._absent)]] = True
            self._write((name, ValueKind.NUMBER), numbers.event, value, values)
            count += np.bincount(numbers.event, minlength=len(values))
        if texts is not None:
            known, data = self._texts.get(name, {}), texts.data.tobytes()
            ends = zip(texts.start.tolist(), texts.end.tolist(), strict=True)
            found = np.array([known.get(data[start:end], UNNAMED) for start, end in ends], np.float64)
            self._write((name, ValueKind.TEXT), texts.event, found, values)
            if name in self._ranged:
                needs_fallback[read_entries(Reading.NUMBER, texts).event] = True
            count += np.bincount(texts.event, minlength=len(values))
        for reading in Reading.TIME, Reading.DATE:
            key, hidden = (name, KIND_OF_READING[reading]), hidden_name(reading, name)
            if key in self._dimension:
                read = with_readings(RawBatch(len(values), {name: entries}, {}), [hidden]).attributes
                if (times := read.get(hidden, AttributeEntries()).numbers) is not None:
                    needs_fallback[times.event[~_is_double(times.whole) | (times.whole == self._absent)]] = (
                        True
                    )
                    self._write(key, times.event, times.whole.astype(np.float64), values)
        if booleans is not None:
            self._write((name, ValueKind.BOOLEAN), booleans.event, booleans.value.astype(np.float64), values)
            count += np.bincount(booleans.event, minlength=len(values))
        if name in self._compared:
            for others in (texts, booleans):
                if others is not None:
                    needs_fallback[others.event] = True
        return needs_fallback | (count > 1)

    def _write(self, key: tuple[str, ValueKind], event: Any, value: F8, values: F8) -> None:
        dimension = self._dimension.get(key)
        if dimension is not None:
            values[event, dimension] = value


def _is_double(whole: I8) -> npt.NDArray[np.bool_]:
    """Return which integers are exactly representable as doubles."""
    rounded = whole.astype(np.float64)
    is_inside = rounded < 2.0**63  # 2**63 itself is no int64
    found: npt.NDArray[np.bool_] = np.where(is_inside, rounded, 0.0).astype(np.int64) == whole
    return is_inside & found


def is_point(predicate: Predicate) -> bool:
    """Whether a range holds one value only."""
    return predicate.lo == predicate.hi and not predicate.lo_open and not predicate.hi_open


def single_valued_form(expression: Expression, schema: Schema) -> NormalForm:
    """Return the normal form for events with one value in each attribute, where ``!=`` is one predicate."""
    form = normalise(expression, schema)
    if form.clauses is None or not any(literal & 1 for clause in form.clauses for literal in clause):
        return form
    numbers: dict[Predicate, int] = {}
    clauses = [
        _with_exclusions([(form.predicates[code >> 1], code & 1) for code in one], schema)
        for one in form.clauses
    ]
    codes = [[2 * numbers.setdefault(one, len(numbers)) + sign for one, sign in own] for own in clauses]
    return NormalForm(tuple(numbers), tuple(tuple(sorted(set(own))) for own in codes))


def _with_exclusions(clause: list[tuple[Predicate, int]], schema: Schema) -> list[tuple[Predicate, int]]:
    """Join each negated equality or list with the test that its attribute has such a value."""
    found, joined = [], set()
    for one, is_negated in clause:
        if is_negated and (one.kind is PredicateKind.SET or (one.lo is not None and is_point(one))):
            members: Any = one.constants or ((one.value_kind, one.lo),)
            kind, name = members[0][0], one.attribute
            wanted = [Predicate(PredicateKind.RANGE, name, kind)]
            wanted += [Predicate(PredicateKind.EXISTS, name)] * (schema.get(str(name)) is not None)
            wanted.append(Predicate(PredicateKind.SET, name, constants=((kind, False), (kind, True))))
            if (
                is_there := next(((each, 0) for each in wanted if (each, 0) in clause), None)
            ) and kind is members[-1][0]:
                one, is_negated = Predicate(PredicateKind.EXCEPT, name, kind, constants=members), 0
                joined.add(is_there)
        found.append((one, is_negated))
    return [one for one in found if one not in joined]


def unsupported_reason(
    expression: Expression, schema: Schema, why_not: Mapping[PredicateKind, str], parts_max: int
) -> str | None:
    """Return why a subscription cannot be expressed over dimensions, or None if it can.

    Parameters
    ----------
    expression : Expression
    schema : Schema
    why_not : mapping
        Kinds of predicates outside the language, and why.
    parts_max : int
        Of conjunctions; a set is a disjunction of equalities.
    """
    if has_computed(expression):
        return WHY_COMPUTED
    try:
        form = single_valued_form(expression, schema)
    except PubSubError as refused:
        return str(refused)
    if form.clauses is None:
        return "its disjunctive normal form is too large"
    if any(literal & 1 for clause in form.clauses for literal in clause):
        return "a negated predicate also holds where the attribute is missing"
    for predicate in form.predicates:
        why = why_not.get(predicate.kind) or _reason_against_constants(predicate)
        if why:
            return why
    count = sum(
        math.prod(alternatives(form.predicates[literal >> 1]) for literal in clause)
        for clause in form.clauses
    )
    return f"it expands to {count} conjunctions; the limit is {parts_max}" if count > parts_max else None


def alternatives(predicate: Predicate) -> int:
    """Return the number of alternatives that a predicate expands to."""
    return len(predicate.constants) if predicate.kind is PredicateKind.SET else 1


def _reason_against_constants(predicate: Predicate) -> str | None:
    constants = [value for _, value in predicate.constants]
    if predicate.kind is PredicateKind.RANGE:
        constants = [value for value in (predicate.lo, predicate.hi) if value is not None]
        is_listed = predicate.value_kind in (ValueKind.TEXT, ValueKind.BOOLEAN)
        if is_listed and (predicate.lo is None or not is_point(predicate)):
            return "strings are encoded without an order"
    for value in constants:
        if type(value) is int and int(float(value)) != value:
            return f"no double equals {value}"
    return None
