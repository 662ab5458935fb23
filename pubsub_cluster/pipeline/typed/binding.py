"""Rewrites one rule for the typed columns of a table, so that it means what it would in Spark SQL.

For example, an empty array is not null for Spark, and ``day + 1`` is the next day. A rule that cannot apply
to a column's type raises `Misfit` with the reason, instead of silently matching nothing.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta, tzinfo
from functools import partial
from typing import Any, Final

import numpy as np

from pubsub_cluster.base.errors import DomainError
from pubsub_cluster.language.expression import (
    ELEMENT,
    TEXT_OPERATORS,
    WORD_OPERATORS,
    And,
    Arithmetic,
    Atom,
    Comparison,
    Expression,
    Is,
    Not,
    Operator,
    Or,
    Path,
    Presence,
    Quantified,
    Reading,
    Reference,
    Term,
    full_name,
    point_references,
    predicates_of,
    references,
    relative,
    with_constants,
)
from pubsub_cluster.language.lint.mismatches import constants_of, nearest_name
from pubsub_cluster.language.readings import plain, reading_of, readings_tested
from pubsub_cluster.language.reference.computed import term_values
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema
from pubsub_cluster.language.strings.spellings import NUMBER_END
from pubsub_cluster.language.syntax.mistakes import MISREAD_EPOCH_US, YEAR_US
from pubsub_cluster.language.syntax.text_lexer import cited
from pubsub_cluster.language.timestamps import (
    DAY_US,
    EPOCH,
    datetime_us,
    read_time,
    timestamp_us,
    wall_clock_us,
)
from pubsub_cluster.pipeline.matching.column_types import (
    TIMES,
    UNTYPED,
    ColumnTypes,
    Family,
    ValueType,
    time_zone,
)
from pubsub_cluster.pipeline.matching.flattening import needs_lost

_TYPED_TIME: Final = re.compile(r"""TIMESTAMP\s*\\?['"]([^'"\\]*)""", re.IGNORECASE)
_TYPED_DATE: Final = re.compile(r"""DATE\s*\\?['"](\d{4}-\d\d-\d\d)\\?['"]""", re.IGNORECASE)
_SQL_DIALECT: Final = re.compile(r'"dialect"\s*:\s*"(?:sql|servicebus)"')
_CONSTANT_FAMILIES: Final = {bool: Family.BOOLEAN, int: Family.NUMBER, float: Family.NUMBER, str: Family.TEXT}
_CLOCKS: Final = TIMES - {Family.DATE}
_IGNORE_COLLATION: Final = frozenset({*WORD_OPERATORS, Operator.IN_NETWORK})
_WITHOUT_OFFSET: Final = r"^ *[0-9]{4}-?[0-9]{2}-?[0-9]{2}([Tt ][0-9:.,]+)? *$"
_HABITS: Final = {
    "-": "To subtract, put spaces around the minus sign.",
    ":": "Write a path into a VARIANT with dots and without a cast, as in payload.pm.",
    "^(current_|now$|today$)": "Rules have no current time. Add it to the DataFrame as a column.",
}
_REMEDIES: Final = {
    Family.NUMBER: "Compare it with a number, without quotes.",
    Family.TEXT: "Put the constant in quotes, or write NUMBER(name) to read the text as a number.",
    Family.BOOLEAN: "Compare it with TRUE or FALSE, without quotes.",
    Family.OBJECT: "Name one of its fields.",
    Family.BINARY: "Rules cannot read this type. Convert the column to text or numbers: bytes with hex(), "
    "an interval to seconds, and a place to columns of latitude and longitude.",
    **dict.fromkeys(TIMES, "Compare it with a date or time, such as '2026-01-31' or '2026-01-31 09:30:00'."),
}
_FIRST_US, _LAST_US = (datetime_us(one.replace(tzinfo=UTC)) for one in (datetime.min, datetime.max))
_SHORT_DATE = re.compile(r"(\d{4})(?:-(\d\d?)(?:-(\d\d?)([Tt ].*)?)?)?", re.ASCII)


class Misfit(DomainError):
    """A rule cannot apply to a column of this type."""


class UnknownColumn(DomainError):
    """A rule names an attribute that no event of the table can have."""


class Binder:
    """Binds the expression and the `clear_when` of one rule. What `schema` declares is left as it is.

    Attributes
    ----------
    declarations : dict of str to Attribute or None
        How the rewritten rule needs the attributes that may hold times to be declared; None for not at all.
    local_times : set of str
        The attributes that it needs to see with offsets (`pipeline.typed.binding`).
    """

    def __init__(self, columns: ColumnTypes, schema: Schema) -> None:
        self._columns, self._schema = columns, schema
        self.declarations: dict[str, Attribute | None] = {}
        self._as_times: set[str] = set()
        self.local_times: set[str] = set()
        self._written = ""

    def bind(self, expression: Expression, written: bytes = b"") -> Expression:
        """Return the rewritten tree, or raise `Misfit`. `written` is the expression as it is stored."""
        self._written = written.decode()
        bound = self._node(expression, None)
        for column, lost in self._columns.flattened:
            if any(needs_lost(*one, column, lost) for one in predicates_of(bound)):
                raise Misfit(
                    "the rule tests structure that `prepare events` has flattened: "
                    f"the column {cited(column)} has lost its {' and '.join(lost)}",
                    remedy="Match the original files, which have what ANY, ALL, IS and positions need.",
                )
        self.declarations |= dict.fromkeys(self._as_times)
        return bound

    @property
    def needs_layer(self) -> bool:
        """Whether a rule that is not rewritten must still be compiled apart from the stored ones."""
        return bool(self.local_times) or any(self.declarations.values())

    def _node(self, node: Expression, scope: str | None) -> Expression:
        if isinstance(node, Atom):
            return self._atom(node, scope)
        if isinstance(node, Not):
            return Not(self._node(node.child, scope))
        if isinstance(node, And):
            return And(tuple([self._node(child, scope) for child in node.children]))
        if isinstance(node, Or):
            return Or(tuple(self._alternatives(node.children, scope)))
        if isinstance(node, Comparison):
            return self._comparison(node, scope)
        if isinstance(node, Is | Quantified):
            path, name, kind = self._column(node.path, scope)
            if isinstance(node, Is):
                # For Spark, an empty array is not null. A table's null cells are not present.
                is_whole = kind.is_array and len(path) == 1 and scope is None and not self._columns.flattened
                if is_whole and node.presence is Presence.NOT_NULL:
                    return Is(path, Presence.PRESENT)
                return replace(node, path=path)
            return replace(node, path=path, condition=self._node(node.condition, name))
        point = [self._reference(one, scope, len(node.point) == 2)[0].path for one in point_references(node)]
        if len(point) == 1:
            _, name, kind = self._column(point[0], scope)
            is_position = (kind.is_array or "." in name) and kind.family in (Family.NUMBER, Family.TEXT)
            if (
                kind.family is not None
                and not is_position
                and self._columns.find(f"{name}.coordinates")[1] is None
            ):
                remedy = "Name the two numbers, as in POINT(place.lat, place.lon)."
                raise _misfit(name, kind, "is neither a GeoJSON point nor a position", remedy)
        return replace(node, point=tuple(point))

    def _alternatives(self, nodes: Iterable[Expression], scope: str | None) -> list[Expression]:
        """Bind the operands of an OR. Sigma and searches try a value in several types, of which one fits."""
        bound: list[Expression] = []
        misfits: list[tuple[Atom, Misfit]] = []
        fitting: list[Atom] = []
        for node in nodes:
            try:
                bound.append(self._node(node, scope))
            except Misfit as misfit:
                if not isinstance(node, Atom):
                    raise
                bound.append(node)
                misfits.append((node, misfit))
            else:
                fitting += [node] if isinstance(node, Atom) and bound[-1] != Or(()) else []
        for atom, error in misfits:
            if not any(_is_twin(atom, other) for other in fitting):
                raise error
        return bound

    def _column(self, path: Path, scope: str | None) -> tuple[Path, str, ValueType]:
        """Return a path as the table spells it, the attribute's full name, and its type."""
        if self._columns.lacks(name := full_name(path, scope)):
            raise UnknownColumn(f"no column holds {cited(name)}", remedy=self._advice(name), attribute=name)
        if self._schema.get(name) is not None:
            return path, name, UNTYPED
        name, kind = self._columns.find(name)
        if kind is None:
            return path, name, UNTYPED
        if kind.family is Family.AMBIGUOUS:
            raise Misfit(
                f"the files spell the column {cited(name)} in different cases",
                remedy="Pass --lower-names, or match a DataFrame of the files.",
            )
        if kind.family is Family.BINARY:
            raise _misfit(name, kind, "a rule names it")
        steps, parts = list(relative(path, scope)), name.split(".")
        for at in reversed(range(len(steps))):
            if isinstance(step := steps[at], str):
                steps[at] = ".".join(parts[(start := -1 - step.count(".")) :])
                del parts[start:]
        if steps == list(relative(path, scope)):
            return path, name, kind
        return (*[ELEMENT] * isinstance(steps[0], int), *steps), name, kind

    def _advice(self, name: str) -> str:
        for pattern, advice in _HABITS.items():
            if re.search(pattern, name, re.IGNORECASE):
                return advice
        near = nearest_name(name, [one for one, _ in self._columns.types])
        return f"Did you mean {cited(near)}?" if near else "Name a column, or put text in quotes."

    def _atom(self, atom: Atom, scope: str | None) -> Expression:
        if atom.attribute is None:
            return atom
        [attribute], name, kind = self._column((atom.attribute,), scope)
        # The rewritten rule is stored as JSON, in which a guess would be an ordinary equality.
        if atom.is_guess and (kind.family not in (None, Family.NUMBER) or self._schema.get(name) is not None):
            return Or(())
        if attribute != atom.attribute:
            atom = replace(atom, attribute=str(attribute))
        if atom.other is not None:
            [other], other_name, other_kind = self._column((atom.other,), scope)
            self._pair(atom, name, kind, other_name, other_kind)
            return replace(atom, other=str(other), reading=_pair_reading(atom.reading, kind))
        if atom.reading is Reading.NUMBER:
            self._reference(Reference((str(attribute),), as_number=True), scope, True)
            if kind.family not in TIMES:
                return atom
            self._declare_time(name, kind)
            # As in arithmetic, a date counts days.
            return _converted(atom, lambda days: days * DAY_US) if kind.family is Family.DATE else atom
        if atom.operator in (Operator.EXISTS, Operator.NOT_EXISTS):
            if kind.family is Family.OBJECT:
                raise _misfit(name, kind, "EXISTS needs a plain value", "Write IS NOT NULL or IS NULL.")
            return atom
        if kind.family is None:
            is_local = self._columns.zone != "UTC" and self._schema.get(name) is None and atom.reading is None
            return self._in_session_zone(atom) if is_local and Reading.TIME in readings_tested(atom) else atom
        reads_text = atom.is_on_text
        if kind.family in TIMES:
            self.declarations.setdefault(name, None)
            if not reads_text:
                return _converted(replace(atom, reading=None), lambda one: self._time(one, name, kind))
            # These read the ISO text, which for a timestamp is not the text that Spark's LIKE reads.
            if kind.family is Family.DATE or not _SQL_DIALECT.search(self._written):
                return atom
        if reads_text and kind.family is not Family.TEXT:
            raise _misfit(name, kind, f"`{atom.operator}` needs text here")
        constants = constants_of(atom)
        spellings = {_spelling(one) for one in constants if _CONSTANT_FAMILIES[type(one)] is kind.family}
        for constant in constants:
            if _spelling(constant) not in spellings:
                raise _misfit(name, kind, f"is compared with {_shown(constant)}")
        return self._on_text(atom, name, kind) if kind.family is Family.TEXT else atom

    def _on_text(self, atom: Atom, name: str, kind: ValueType) -> Expression:
        if not atom.ignore_case and atom.operator not in _IGNORE_COLLATION:
            _check_collation(name, kind)
        if atom.operator in TEXT_OPERATORS:
            return atom
        if is_on_times := Reading.TIME in readings_tested(atom):
            if all(map(self._is_cast, constants_of(atom))):
                self.declarations[name] = Attribute(name, DomainKind.STRING)
            else:
                self._as_times.add(name)
                if self._columns.zone != "UTC":
                    return self._in_session_zone(atom)
        days = set(_TYPED_DATE.findall(self._written)) if self._is_sql() else set()
        if (constants := constants_of(atom)) and days.issuperset(constants):
            return replace(atom, reading=None)  # as after Spark's cast, a time counts as its day
        if kind.width:
            atom = _converted(
                atom, lambda one: one.rstrip(" ").ljust(kind.width) if type(one) is str else one
            )
        return atom if is_on_times else plain(atom)

    def _in_session_zone(self, atom: Atom) -> Expression:
        """Compare the times in text or in untyped values, of which those without an offset are local."""

        def of(family: Family) -> Atom:
            convert = partial(time_constant, family=family, zone=time_zone(self._columns.zone), is_cast=False)
            return _converted(
                atom, lambda one: convert(one) if reading_of(one, False) is Reading.TIME else one
            )

        is_local = Atom(atom.attribute, Operator.MATCHES, _WITHOUT_OFFSET)
        return Or((And((is_local, of(Family.LOCAL_TIME))), And((Not(is_local), of(Family.INSTANT)))))

    def _time(self, constant: Any, name: str, kind: ValueType) -> Any:
        assert kind.family is not None
        if type(constant) is str:
            if found := time_constant(
                constant, kind.family, time_zone(self._columns.zone), self._is_cast(constant)
            ):
                return found
        elif type(constant) is int:  # microseconds, unless it looks like seconds or 20260131
            is_time = (
                constant % DAY_US == 0 if kind.family is Family.DATE else constant not in MISREAD_EPOCH_US
            )
            if is_time:
                self._declare_time(name, kind)
                return constant
        raise _misfit(name, kind, f"is compared with {_shown(constant)}")

    def _is_cast(self, constant: Any) -> bool:
        """Return whether Spark would take a constant for a string. In JSON, a time has no other spelling."""
        typed = map(timestamp_us, _TYPED_TIME.findall(self._written))
        return self._is_sql() and timestamp_us(str(constant)) not in set(typed) - {None}

    def _is_sql(self) -> bool:
        return self._written.startswith('"') or bool(_SQL_DIALECT.search(self._written))

    def _pair(
        self, node: Atom | Comparison, name: str, kind: ValueType, other: str, other_kind: ValueType
    ) -> None:
        """Check a comparison of two attributes."""
        families, both = {kind.family, other_kind.family}, ((name, kind), (other, other_kind))
        operator, is_folded = node.operator, isinstance(node, Atom) and node.ignore_case
        is_untyped = None in families or (families == {Family.TEXT} and not self._is_sql())
        is_local = self._columns.zone != "UTC" and not (self._schema.get(name) and self._schema.get(other))
        if is_untyped and is_local and node.reading in (None, Reading.TIME):
            self.local_times |= {name, other}
        if None in families:
            return
        if families <= TIMES:
            for one, its_kind in both:
                self.declarations.setdefault(one, None)
                if len(families) > 1 and Family.INSTANT in families and self._columns.zone != "UTC":
                    self._declare_time(one, its_kind, self._columns.zone)
            return
        if families == {Family.BOOLEAN} and operator not in (Operator.EQ, Operator.NE):
            raise _misfit(name, kind, f"`{operator}` needs an order", "Use = or !=.")
        widths = {kind.width, other_kind.width} - {0}
        if len(families) > 1 or len(widths) > 1 or Family.OBJECT in families:
            what = f"is compared with the column {cited(other)} of type {other_kind}"
            raise _misfit(name, kind, what, "Cast one of them in the DataFrame.")
        for one, its_kind in both if kind.family is Family.TEXT else ():
            if not is_folded:
                _check_collation(one, its_kind)
            if self._is_sql():
                self.declarations[one] = Attribute(one, DomainKind.STRING)

    def _comparison(self, node: Comparison, scope: str | None) -> Comparison:
        read = list(references(node.left, node.right))
        is_pair = read == [node.left, node.right] and not any(one.as_number for one in read)
        found = {one: self._reference(one, scope, not is_pair) for one in read}
        if is_pair:
            self._pair(node, *found[read[0]][1:], *found[read[1]][1:])
            node = replace(node, reading=_pair_reading(node.reading, found[read[0]][2]))
        times = {name: kind for _, name, kind in found.values() if kind.family in TIMES}
        for name, kind in times.items():
            if not is_pair and len({one.family for one in times.values()}) > 1:
                what = "is in arithmetic with another type of time"
                raise _misfit(name, kind, what, "Cast one of them in the DataFrame.")
            if not is_pair or self.declarations.get(name) is None:
                self._declare_time(name, kind)
        summands = [*_summands(node.left), *_summands(node.right)] if not is_pair else []
        clocks = [found[one][1:] for one in summands if one in found and found[one][2].family in _CLOCKS]
        if clocks and any(_lacks_unit(one, found) for one in summands):
            remedy = "A time counts microseconds. For seconds, write (later - earlier) / 1000000 > 3600."
            raise _misfit(*clocks[0], "is in a sum with a number of unknown unit", remedy)

        def term(one: Term) -> Term:
            if isinstance(one, Arithmetic):
                return Arithmetic(one.operator, term(one.left), term(one.right))
            if not isinstance(one, Reference):
                return one
            reference, _, kind = found[one]
            # As in Spark SQL, `day + 1` is the next day.
            return (
                Arithmetic("/", reference, DAY_US)
                if kind.family is Family.DATE and not is_pair
                else reference
            )

        return replace(node, left=term(node.left), right=term(node.right))

    def _reference(
        self, one: Reference, scope: str | None, is_number: bool
    ) -> tuple[Reference, str, ValueType]:
        path, name, kind = self._column(one.path, scope)
        is_readable = kind.family in (None, Family.NUMBER, *TIMES) or (
            kind.family is Family.TEXT and one.as_number
        )
        if is_number and not is_readable:
            remedy = "NUMBER(name) reads a number from text." if kind.family is Family.TEXT else None
            raise _misfit(name, kind, "a number is needed", remedy)
        return Reference(path, one.as_number), name, kind

    def _declare_time(self, name: str, kind: ValueType, zone: str | None = None) -> None:
        wanted = Attribute(name, DomainKind.TIMESTAMP, zone=None if kind.family is Family.INSTANT else zone)
        if (self.declarations.get(name) or wanted) != wanted:
            what = "is used both as a number and in the session's time zone"
            raise _misfit(name, kind, what, "Cast it to TIMESTAMP in the DataFrame.")
        self.declarations[name] = wanted


def _summands(term: Term) -> list[Term]:
    is_sum = isinstance(term, Arithmetic) and term.operator in "+-" and any(references(term))
    return (
        [*_summands(term.left), *_summands(term.right)] if isinstance(term, Arithmetic) and is_sum else [term]
    )


def _lacks_unit(summand: Term, found: Mapping[Reference, tuple[Reference, str, ValueType]]) -> bool:
    """Return whether a number beside a time may be meant as seconds. A multiple of a million is not."""
    if isinstance(summand, Reference):
        return found[summand][2].family is Family.NUMBER
    values = [] if any(references(summand)) else term_values(summand, {}, None)
    return any(isinstance(one, int | float) and one % 10**6 and abs(one) < YEAR_US for one in values)


def _pair_reading(reading: Reading | None, kind: ValueType) -> Reading | None:
    """Return how a column compares with another one. Two string columns are never read as numbers."""
    return reading or Reading.TIME if kind.family is Family.TEXT else reading


def _misfit(name: str, kind: ValueType, what: str, remedy: str | None = None) -> Misfit:
    assert kind.family is not None
    condition = f"the column {cited(name)} has the type {kind}, but {what}"
    return Misfit(condition, remedy=remedy or _REMEDIES[kind.family], attribute=name)


def _check_collation(name: str, kind: ValueType) -> None:
    if kind.collation:
        remedy = "Write IGNORE CASE in the rule, or give the column the collation UTF8_BINARY."
        raise _misfit(name, kind, "rules do not support that collation", remedy)


def _converted(atom: Atom, convert: Any) -> Atom:
    def each(one: Any) -> Any:
        return None if one is None else tuple(map(convert, one)) if type(one) is tuple else convert(one)

    return with_constants(atom, each(atom.value), each(atom.lo), each(atom.hi))


def _is_twin(misfit: Atom, other: Atom) -> bool:
    """Return whether another atom looks for the same values, in another type or in another searched field."""
    if misfit.attribute != other.attribute and misfit.operator not in WORD_OPERATORS:
        return False
    if Operator.MATCHES in (misfit.operator, other.operator):  # Sigma compares digits by a pattern
        return {int, float} & set(map(type, (misfit.value, other.value))) != set()
    spellings = set(map(_spelling, constants_of(misfit)))
    return bool(spellings) and spellings <= set(map(_spelling, constants_of(other)))


def _spelling(constant: Any) -> str:
    return str(constant).lower().removesuffix(NUMBER_END)


def _shown(constant: Any) -> str:
    if type(constant) is str:
        return "the text " + cited(constant, "'")
    return str(constant).upper() if type(constant) is bool else f"the number {constant}"


def time_constant(text: str, family: Family, zone: tzinfo, is_cast: bool) -> str | None:
    """Return a constant as ISO text that needs no time zone to be read; None if it is no date or time.

    Spark casts a plain string to the type of its column (`is_cast`), so a date column ignores a time of day.
    """
    spelt = text.strip()
    if read_time(spelt) is None and (found := _SHORT_DATE.fullmatch(spelt)):
        spelt = f"{found[1]}-{found[2] or 1:0>2}-{found[3] or 1:0>2}{found[4] or ''}"
    if (time := read_time(spelt)) is None:
        return None
    if family is Family.DATE and (is_cast or time.clock_us is None):
        return str(np.datetime64(time.day, "D"))
    written_us, has_offset = time.instant_us(), time.offset_us is not None
    if reading_of(text, False) is Reading.TIME and (zone is UTC or has_offset == (family is Family.INSTANT)):
        return text
    if family is Family.INSTANT:
        return _iso(written_us if has_offset else wall_clock_us(written_us, zone)) + "Z"
    return _iso(written_us + _offset_us(written_us, zone) * has_offset)


def _offset_us(instant_us: int, zone: tzinfo) -> int:
    inside_us = min(max(instant_us, _FIRST_US + DAY_US), _LAST_US - DAY_US)
    offset = (EPOCH + timedelta(microseconds=inside_us)).astimezone(zone).utcoffset() or timedelta()
    return offset // timedelta(microseconds=1)


def _iso(time_us: int) -> str:
    """A zone can move 9999-12-31 23:59:59 beyond what ISO text can say. The events' texts end there too."""
    return str(np.datetime64(min(time_us, _LAST_US), "us"))
