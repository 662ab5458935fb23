"""Encode events as numeric rows, with one dimension per (attribute, value kind) in use.

Numbers are doubles and booleans 0 or 1. Strings are dictionary-encoded in order of first use by a
subscription (RIABOV section 1), with `UNNAMED` for all others, so they support only equality.

An event with several values in a dimension has a row for each combination of them. A row is *inexact* if it
has an integer that no double represents, the sentinel for absence, a number that was sent as text, or a
string or boolean in an attribute-to-attribute comparison. `row_matcher` corrects the answers for both kinds.
"""

import math
import sys
from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8, I8, expand_slices
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import check_limit
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.expression import Expression, Reading, has_computed
from pubsub_cluster.language.predicate import READING_OF_KIND, NormalForm, Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.readings import hidden_name
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.papers.common.matching.interface import WHY_COMPUTED
from pubsub_cluster.protocol.batch.raw_batch import AttributeEntries, RawBatch
from pubsub_cluster.protocol.batch.raw_readings import read_entries, with_readings

UNNAMED = -1.0
"""A text that no subscription names."""
MORE_ROWS_MAX = 1 << 16
"""Rows of a batch beyond one for each event."""
type Mask = npt.NDArray[np.bool_]


class Rows(NamedTuple):
    """Events as rows of numbers.

    Attributes
    ----------
    values : float64[rows, dimensions]
    event : int64[rows]
        Ascending. A refused event has no row.
    is_irregular, is_inexact : bool[events]
        Whether an event has several rows or an inexact one, and whether it has the latter.
    """

    values: F8
    event: I8
    is_irregular: Mask
    is_inexact: Mask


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
        """Return the numeric dimension of an attribute that is compared with another attribute."""
        self._compared.add(name)
        return self.of(name, ValueKind.NUMBER)

    def number(self, name: str, value: Any) -> float:
        """Return the number of a canonical constant."""
        if isinstance(value, bytes):
            texts = self._texts.setdefault(name, {})
            return float(texts.setdefault(value, len(texts)))
        return float(value)

    def translated(self, values: F8, earlier: Dimensions) -> F8 | None:
        """Return rows of `earlier` dimensions as rows of these; None unless they have each of these."""
        columns = [earlier._dimension.get(key, len(values.T)) for key in self._dimension]
        if not columns or max(columns) >= len(values.T):
            return None
        values = values[:, columns].copy()
        for (name, kind), dimension in self._dimension.items():
            if kind is ValueKind.TEXT:
                known, column = self._texts.get(name, {}), values[:, dimension]
                numbers = np.array(
                    [*(known.get(one, UNNAMED) for one in earlier._texts.get(name, ())), UNNAMED]
                )
                column[column >= 0] = numbers[column[column >= 0].astype(np.int64)]
        return values

    def rows(self, batch: RawBatch) -> Rows:
        """Return the events of a batch; raises `LimitError` beyond `MORE_ROWS_MAX`."""
        values = np.full((batch.event_count, self.count), self._absent)
        is_inexact, is_kept = np.zeros(batch.event_count, np.bool_), np.ones(batch.event_count, np.bool_)
        is_kept[list(batch.refused)] = False
        several: list[tuple[int, F8, F8]] = []
        for (name, kind), dimension in self._dimension.items():
            if (entries := batch.attributes.get(name)) is not None:
                event, value = self._values(name, kind, entries, is_inexact)
                values[event, dimension] = value
                if not (event[1:] > event[:-1]).all():
                    pairs = np.unique(np.stack((event, value)), axis=1)
                    several.append((dimension, pairs[0], pairs[1]))
            if batch.wide:
                is_inexact[[wide.event for wide in batch.wide.get(name, ())]] = True
        event_of = np.flatnonzero(is_kept)
        values = values[event_of] if batch.refused else values
        for dimension, event, value in several:
            counts = np.bincount(event.astype(np.int64), minlength=batch.event_count)
            copies = np.maximum(counts[event_of], 1)
            more_count, what = int(copies.sum()) - batch.event_count, "combinations of an event's values"
            check_limit("combinations_max", more_count, MORE_ROWS_MAX, what, "Use the default engine.")
            places = expand_slices((counts.cumsum() - counts)[event_of], copies)
            values, event_of = values.repeat(copies, axis=0), event_of.repeat(copies)
            has_value = counts[event_of] > 0
            values[has_value, dimension] = value[places[has_value]]
        is_inexact &= is_kept
        has_several = np.bincount(event_of, minlength=batch.event_count) > 1
        is_compared = has_several if self._compared else False  # both sides may need values of their own
        return Rows(values, event_of, has_several | is_inexact, is_inexact | is_compared)

    def _values(
        self, name: str, kind: ValueKind, entries: AttributeEntries, is_inexact: Mask
    ) -> tuple[Any, F8]:
        """Return the events and values of a dimension, and mark the events for which they are inexact."""
        numbers, texts, booleans = entries
        if kind is ValueKind.BOOLEAN and booleans is not None:
            return booleans.event, booleans.value.astype(np.float64)
        if kind is ValueKind.TEXT and texts is not None:
            known, data = self._texts.get(name, {}), texts.data.tobytes()
            ends = zip(texts.start.tolist(), texts.end.tolist(), strict=True)
            return texts.event, np.array(
                [known.get(data[start:end], UNNAMED) for start, end in ends], np.float64
            )
        found = [numbers] if kind is ValueKind.NUMBER else []
        if kind is ValueKind.NUMBER and texts is not None and name in self._ranged:
            found.append(read := read_entries(Reading.NUMBER, texts))
            is_inexact[read.event] = True  # an equality does not read text
        elif kind in (ValueKind.TIME, ValueKind.DATE):
            hidden = hidden_name(READING_OF_KIND[kind], name)
            given = with_readings(RawBatch(len(is_inexact), {name: entries}, {}), [hidden]).attributes
            found.append(given.get(hidden, AttributeEntries()).numbers)
        for others in (texts, booleans) if name in self._compared else ():
            is_inexact[others.event if others else []] = True
        if not (found := list(filter(None, found))):
            return np.zeros(0, np.int32), np.zeros(0)
        event, whole, part = found[0] if len(found) == 1 else map(np.append, *found)
        value = np.where(np.abs(part) >= 1.0, part, whole + part)
        # Only integers can be inexact: a fraction came from a double, so whole + part is exact.
        is_absent = value == self._absent
        is_inexact[event[((part == 0.0) & ~_is_double(whole)) | is_absent]] = True
        value[is_absent] = -sys.float_info.max
        return event, value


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
