"""Decides which comparisons are about points in time, on attributes that the schema does not declare.

The constant decides: an ISO date with a time of day makes the atom compare *instants*, which are microseconds
since the epoch. The event's strings stay strings, so text operators still see them. For the index, their
instants are the numbers of a second, hidden attribute, which is added to events only if a rule needs it.
"""

from __future__ import annotations

import re
from dataclasses import replace
from datetime import datetime
from typing import Any, Final, TypeGuard

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import INT64_MIN
from pubsub_cluster.base.tenants import MARK
from pubsub_cluster.language.expression import And, Atom, Expression, Not, Operator, Or, Quantified
from pubsub_cluster.language.timestamps import datetime_us, local_timestamp_us

TIME_PREFIX: Final = f"{MARK}time "
"""Before an attribute's name, it names the hidden attribute with its instants."""
NO_INSTANT: Final = INT64_MIN
"""In kernels and arrays, the instant of a text that is no time."""
_TIME: Final = re.compile(
    r"(?P<date>\d{4}-\d\d-\d\d)(?:[Tt ](?P<hour>\d\d?)(?P<rest>:\d\d(?::\d\d(?:[.,]\d+)?)?)"
    r"(?: UTC| GMT| ?(?P<offset>[Zz]|[+-]\d\d(?::?\d\d)?)(?:\[.*| [A-Z].*)?)?)?",
    re.ASCII | re.DOTALL,
)
"""Wider than the syntax of a declared timestamp, because here an unread time is a miss and not an error."""


class MixedList(ExpressionError):
    """A list has times and other members, so it is not one predicate. Compile `with_lists_split` instead."""


def instant_of(value: object) -> int | None:
    """Return the instant of an ISO date or date and time; None for any other value."""
    if not isinstance(value, str) or (found := _TIME.fullmatch(value)) is None:
        return None
    day, hour, rest, offset = found.groups("")
    if len(hour) == 2 and hour < "24" and len(rest) == len(":00:00") and not offset:  # five times as fast
        try:
            return datetime_us(datetime.fromisoformat(f"{day}T{hour}{rest}Z"))
        except ValueError:  # it may yet be a leap second, or in the year 0
            pass
    return local_timestamp_us(f"{day}T{hour:0>2}{rest.replace(',', '.')}{offset}" if hour else day)


def is_time(constant: object) -> TypeGuard[str]:
    """Return whether a constant is an ISO date with a time of day."""
    return isinstance(constant, str) and ":" in constant[12:14] and instant_of(constant) is not None


def has_time(atom: Atom) -> bool:
    """Return whether one of an atom's constants is a time. This runs for every atom that is loaded."""
    members: Any = atom.value
    if type(members) is not tuple:
        return is_time(members) if members is not None else is_time(atom.lo) or is_time(atom.hi)
    try:
        may_have = ":" in "".join(members)
    except TypeError:
        may_have = str in map(type, members)
    return may_have and any(map(is_time, members))


def on_instants(atom: Atom) -> Atom | None:
    """Return an atom that `has_time` with instants for its constants, or None if it compares text after all.

    Raises
    ------
    MixedList
    """
    if atom.operator is Operator.BETWEEN:
        lo, hi = instant_of(atom.lo), instant_of(atom.hi)
        if lo is None or hi is None:
            return None
        return Atom(atom.attribute, atom.operator, None, lo, hi, atom.lo_open, atom.hi_open, compares="time")
    if not isinstance(atom.value, tuple):
        return Atom(atom.attribute, atom.operator, instant_of(atom.value), compares="time")
    times, others = _split(atom.value)
    if others and atom.operator is Operator.IN:
        raise MixedList("a list has both times and other members")
    if not all(isinstance(other, str) for other in others):  # a time does not differ from a number
        return Atom(atom.attribute, Operator.IN, ())
    instants: Any = tuple(map(instant_of, times))
    return Atom(atom.attribute, atom.operator, instants, compares="time")


def with_lists_split(node: Expression) -> Expression:
    """Return an equivalent expression in which no ``IN`` has both times and other members."""
    match node:
        case Atom(_, Operator.IN, tuple(members)) if has_time(node):
            return Or(tuple(replace(node, value=part) for part in _split(members) if part))
        case And(children) | Or(children):
            return replace(node, children=tuple(map(with_lists_split, children)))
        case Not(child):
            return Not(with_lists_split(child))
        case Quantified(_, condition):
            return replace(node, condition=with_lists_split(condition))
    return node


def _split(members: tuple[Any, ...]) -> tuple[tuple[Any, ...], tuple[Any, ...]]:
    """Return the dates and times of a list, and its other members."""
    times = tuple(member for member in members if instant_of(member) is not None)
    return times, tuple(member for member in members if instant_of(member) is None)
