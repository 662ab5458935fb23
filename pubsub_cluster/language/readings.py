"""Derives the further *readings* of a value: the number, the instant and the date that it stands for.

``"101.50"`` reads as a number, and ``1772708400`` as an instant and a date. `read` defines each reading, and
`kernels.parsing.readings` is its compiled twin. A rule's constant decides which one it tests (`as_read`).

The index needs no further kinds of value for this. A reading is stored as the numbers of a *hidden
attribute*, which is added to events only if a rule needs it. Its name is not valid Unicode, so no event and
no rule can have it.
"""

import re
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any, Final

from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.language.cells import Cell
from pubsub_cluster.language.expression import (
    ORDERS,
    Arithmetic,
    Atom,
    Comparison,
    Reading,
    Reference,
    Term,
)
from pubsub_cluster.language.timestamps import DAY_US, read_time
from pubsub_cluster.language.values import Value, is_wide, number_key

DERIVED: Final = Reading.NUMBER, Reading.TIME, Reading.DATE
"""Kernels know a reading by its position here, counted from 1."""
NAME_ERRORS: Final = "surrogateescape"
"""With this, the names of hidden attributes can be encoded and decoded too."""
EPOCH_S_MIN, EPOCH_S_STOP = 10**9, 10**10
"""A number is a time if, as seconds, milli-, micro- or nanoseconds, it lies between 2001 and 2286."""
DIGITS_MAX, MAGNITUDE_MAX = 19, 300
"""Of a number in text. Within these, a kernel finds the nearest double without long arithmetic."""

_HIDDEN: Final = {reading: chr(0xDCF8 + at) for at, reading in enumerate(DERIVED)}
_READING_OF: Final = {mark: reading for reading, mark in _HIDDEN.items()}
_is_month: Final = re.compile(r"[0-9]{4}-(?:0[1-9]|1[0-2])").fullmatch
_decimal: Final = re.compile(
    r"[ \t\r\n]*+([+-]?)(?=\.?[0-9])([0-9]*+)(\.[0-9]*+)?(?:[eE]([+-]?[0-9]{1,4}))?[ \t\r\n]*+"
).fullmatch


def read(reading: Reading, value: Value) -> Any:
    """Return a reading of a value, or None if it has none. A date is a count of days since the epoch."""
    if reading is Reading.PLAIN:
        return value
    if type(value) is bool:
        return None
    if isinstance(value, str):
        if reading is not Reading.NUMBER and (time := read_time(value)) is not None:
            return time.instant_us() if reading is Reading.TIME else time.day
        if (spelt := _number_in(value)) is None:
            return None
        value = spelt
    if reading is Reading.NUMBER:
        return value
    instant_us = _epoch_us(value)
    return instant_us if reading is Reading.TIME or instant_us is None else instant_us // DAY_US


def read_all(reading: Reading, values: Sequence[Value]) -> list[Any]:
    """Return the readings of an attribute's values. A cell is read by its number, if it has one."""
    if reading is Reading.PLAIN:
        return list(values)
    found = (read(reading, value) for value in (values[:1] if type(values) is Cell else values))
    return [one for one in found if one is not None]


def _number_in(text: str) -> float | None:
    if (found := _decimal(text)) is None:
        return None
    sign, whole, fraction, power = found.groups("")
    digits = (whole + fraction[1:]).lstrip("0")
    magnitude = len(digits) - len(fraction[1:]) + int(power or 0)
    if not digits or magnitude < -MAGNITUDE_MAX:
        return 0
    if not fraction and not power and len(digits) <= DIGITS_MAX and not is_wide(int(sign + digits)):
        return int(sign + digits)
    return float(f"{sign}0.{digits[:DIGITS_MAX]}e{magnitude}") if magnitude <= MAGNITUDE_MAX else None


def _epoch_us(number: float) -> int | None:
    if not EPOCH_S_MIN <= number < INT64_MAX:
        return None
    whole, part = number_key(number)
    for unit in 1, 10**3, 10**6, 10**9:
        if EPOCH_S_MIN <= whole // unit < EPOCH_S_STOP:
            return whole * 10**6 // unit + int(part * (10**6 // unit) + 0.5)
    return None


def is_numeric_text(value: Value) -> bool:
    """Return whether a value is a string that spells a number."""
    return isinstance(value, str) and _number_in(value) is not None


def is_unreadable_text(value: Value) -> bool:
    """Return whether a value is a string with a digit that spells no number, such as "850,00"."""
    return isinstance(value, str) and re.search(r"\d", value) is not None and _number_in(value) is None


# -- which reading a rule tests -----------------------------------------------------------------------------


def reading_of(constant: Any, is_order: bool) -> Reading:
    """Return the reading that a constant is compared with. Only an order reads numbers, so codes are safe."""
    if type(constant) is not str:
        return Reading.NUMBER if is_order and type(constant) is not bool else Reading.PLAIN
    if constant[:4].isdigit() and (time := read_time(constant)) is not None:
        return Reading.DATE if time.clock_us is None else Reading.TIME
    return Reading.NUMBER if is_order and _number_in(constant) is not None else Reading.PLAIN


def by_reading(members: Iterable[Any]) -> dict[Reading, tuple[Any, ...]]:
    """Return the members of a list by the reading that they are compared with."""
    members = tuple(members)
    if not any(type(one) is str and one[:4].isdigit() for one in members):
        return {Reading.PLAIN: members}
    found: dict[Reading, list[Any]] = {}
    for one in members:
        found.setdefault(reading_of(one, False), []).append(one)
    return {reading: tuple(own) for reading, own in found.items()}


def as_read(atom: Atom) -> tuple[Reading, Any, Any, Any]:
    """Return the reading that a comparison or range tests, and its `value`, `lo` and `hi` as that reads them.

    The attribute must be undeclared. In a range from a date to a time, the date is a day in UTC.
    """
    if isinstance(atom.value, Value):
        reading = reading_of(atom.value, atom.operator in ORDERS)
        return reading, read(reading, atom.value), None, None
    assert atom.lo is not None and atom.hi is not None
    lower, upper = reading_of(atom.lo, True), reading_of(atom.hi, True)
    if upper in (Reading.DATE, Reading.TIME) and _is_month(str(atom.lo)) and not atom.lo_open:
        return as_read(replace(atom, lo=f"{atom.lo}-01"))
    if lower is upper:
        return lower, None, read(lower, atom.lo), read(upper, atom.hi)
    if {lower, upper} != {Reading.DATE, Reading.TIME}:
        return Reading.PLAIN, None, atom.lo, atom.hi
    lo = read(Reading.TIME, atom.lo) + (DAY_US - 1) * (lower is Reading.DATE and atom.lo_open)
    hi = read(Reading.TIME, atom.hi) + (DAY_US - 1) * (upper is Reading.DATE and not atom.hi_open)
    return Reading.TIME, None, lo, hi


def readings_tested(atom: Atom) -> set[Reading]:
    """Return the readings that an atom with constants tests, if its attribute is undeclared."""
    if atom.reading is not None:
        return {atom.reading}
    if atom.is_on_text or (atom.value is None and atom.lo is None):
        return {Reading.PLAIN}
    return set(by_reading(atom.value)) if isinstance(atom.value, tuple) else {as_read(atom)[0]}


def plain(atom: Atom) -> Atom:
    """Return an atom that compares values as they are. One that does so anyway is not marked."""
    return atom if readings_tested(atom) == {Reading.PLAIN} else replace(atom, reading=Reading.PLAIN)


def with_numbers_read(node: Comparison) -> Comparison:
    """Return a comparison of terms with ``NUMBER`` around each attribute whose text it reads as a number."""

    def term(one: Term) -> Term:
        if isinstance(one, Arithmetic):
            return Arithmetic(one.operator, term(one.left), term(one.right))
        return Reference(one.path, as_number=True) if isinstance(one, Reference) else one

    sides = node.left, node.right
    bare_count = sum(isinstance(one, Reference) and not one.as_number for one in sides)
    is_equality = node.operator not in ORDERS and any(isinstance(one, int | float) for one in sides)
    if node.reading is not None or bare_count == 2 or (bare_count and is_equality):
        return node
    return Comparison(node.operator, term(node.left), term(node.right))


# -- hidden attributes --------------------------------------------------------------------------------------


def hidden_name(reading: Reading, name: str | None) -> str:
    """Return the name of the hidden attribute that has a reading of another one."""
    return f"{_HIDDEN[reading]}{name}"


def split_name(name: str) -> tuple[Reading, str]:
    """Return the reading that an attribute of the catalogue has, and the attribute that events have."""
    reading = _READING_OF.get(name[:1])
    return (Reading.PLAIN, name) if reading is None else (reading, name[1:])


def source_name(name: str) -> str:
    """Return the attribute of events that an attribute of the catalogue is, or is derived from."""
    return split_name(name)[1]


def shown_name(name: str) -> str:
    """Return what to call an attribute of the catalogue in a report."""
    reading, source = split_name(name)
    return f"({reading}) {source}" if reading in (Reading.TIME, Reading.DATE) else source
