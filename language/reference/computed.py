"""The reference meaning of structure tests, arithmetic and distances (`docs/semantics.md`)."""

from __future__ import annotations

import math
import operator
import re
from collections.abc import Callable
from typing import Any

from pubsub_cluster.language.deadline import check_deadline
from pubsub_cluster.language.event_tree import Node, flattened, members_at, values_at
from pubsub_cluster.language.expression import (
    Arithmetic,
    Comparison,
    Is,
    Operator,
    Presence,
    Reference,
    Term,
    Within,
)
from pubsub_cluster.language.geometry import coordinate_paths, is_within
from pubsub_cluster.language.raw_batch import Value
from pubsub_cluster.language.values import is_wide, nearest_float, number_key, number_of_key

COMPARE: dict[Operator, Callable[[Any, Any], bool]] = {
    Operator.EQ: operator.eq,
    Operator.NE: operator.ne,
    Operator.LT: operator.lt,
    Operator.LE: operator.le,
    Operator.GT: operator.gt,
    Operator.GE: operator.ge,
}
KIND_OF: dict[type, str] = {bool: "boolean", int: "number", float: "number", str: "text"}
"""By exact type. Python compares int with float exactly, and text by code points."""

_ON_FLOATS: dict[str, Callable[[Any, Any], float]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": operator.truediv,
    "%": math.fmod,
}
_PAIR_S = 3e-7
_DECIMAL = re.compile(r"[+-]?(?:[0-9]++\.?[0-9]*+|\.[0-9]++)(?:[eE][+-]?[0-9]++)?")
_INTEGER = re.compile(r"([+-]?)0*([0-9]{1,19})")


def computed_holds(node: Is | Comparison | Within, root: Node, scope: str | None) -> bool:
    """Return whether a predicate holds on an event or element."""
    if isinstance(node, Is):
        return _is(node.presence, members_at(root, node.path, scope))
    if isinstance(node, Within):
        for paths in coordinate_paths(node):
            latitude, longitude = (_number(Reference(path), root, scope) for path in paths)
            if latitude is not None and longitude is not None and is_within(latitude, longitude, node):
                return True
        return False
    left, right = _values(node.left, root, scope), _values(node.right, root, scope)
    check_deadline("a comparison of two arrays", _PAIR_S * len(left) * len(right))
    return any(values_compare(node.operator, one, other) for one in left for other in right)


def values_compare(comparison: Operator, left: Value, right: Value) -> bool:
    """Return whether two values have the same kind and compare so."""
    kind = KIND_OF[type(left)]
    if kind != KIND_OF[type(right)] or (kind == "boolean" and comparison not in (Operator.EQ, Operator.NE)):
        return False
    return COMPARE[comparison](left, right)


def calculate(sign: str, left: float, right: float) -> float | None:
    """Return the result of an arithmetic operator, or None if it has none."""
    left, right = _operand(left), _operand(right)
    if math.isinf(left) or math.isinf(right) or (sign in "/%" and right == 0):
        return None
    if isinstance(left, int) and isinstance(right, int) and sign != "/":
        exact = (
            abs(left) % abs(right) * (-1 if left < 0 else 1) if sign == "%" else _ON_FLOATS[sign](left, right)
        )
        if not is_wide(exact):
            return exact
    result = _ON_FLOATS[sign](float(left), float(right))
    return result if math.isfinite(result) else None


def _is(presence: Presence, members: list[Node]) -> bool:
    if presence is Presence.PRESENT:
        return bool(members)
    if presence is Presence.OBJECT:
        return any(isinstance(node, dict) for node in flattened(members))
    return any((node is None) is (presence is Presence.JSON_NULL) for node in flattened(members))


def _values(term: Term, root: Node, scope: str | None) -> list[Value]:
    if isinstance(term, Arithmetic):
        left, right = _number(term.left, root, scope), _number(term.right, root, scope)
        result = None if left is None or right is None else calculate(term.operator, left, right)
        return [] if result is None else [result]
    if not isinstance(term, Reference):
        return [term]
    values = values_at(root, term.path, scope)
    return [number for number in map(_cast, values) if number is not None] if term.as_number else values


def _number(term: Term, root: Node, scope: str | None) -> float | None:
    """Return a term's value if it has exactly one, and that is a number."""
    values = _values(term, root, scope)
    value = values[0] if len(values) == 1 else None
    return None if isinstance(value, bool | str) else value


def _operand(number: float) -> float:
    """Return a whole number within 64 bits as an integer, and any other as a double."""
    return number_of_key(*number_key(nearest_float(int(number)) if is_wide(number) else number))


def _cast(value: Value) -> float | None:
    if not isinstance(value, str):
        return None if isinstance(value, bool) else value
    text = value.strip(" \t\r\n")
    if (digits := _INTEGER.fullmatch(text)) and not is_wide(whole := int(digits[1] + digits[2])):
        return whole
    return float(text) if _DECIMAL.fullmatch(text) and math.isfinite(float(text)) else None
