"""Comparison and arithmetic of values, as `docs/semantics.md` defines them."""

from __future__ import annotations

import math
import operator
from bisect import bisect_left
from collections.abc import Callable, Sequence
from typing import Any

from pubsub_cluster.language.expression import Operator
from pubsub_cluster.language.values import Value, is_wide, nearest_float, number_key, number_of_key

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


def values_compare(comparison: Operator, left: Value, right: Value) -> bool:
    """Return whether two values have the same kind and compare so."""
    kind = KIND_OF[type(left)]
    if kind != KIND_OF[type(right)] or (kind == "boolean" and comparison not in (Operator.EQ, Operator.NE)):
        return False
    return COMPARE[comparison](left, right)


def some_pair_compares(comparison: Operator, left: Sequence[Value], right: Sequence[Value]) -> bool:
    """Return whether `values_compare` holds for a value of each side, without trying every pair."""
    if len(left) <= 1 or len(right) <= 1:
        return any(values_compare(comparison, one, other) for one in left for other in right)
    for kind in ("number", "text", "boolean"):
        ones, others = ([each for each in side if KIND_OF[type(each)] == kind] for side in (left, right))
        if not ones or not others:
            continue
        if comparison is Operator.EQ:
            if _intersect(ones, others):
                return True
        # An order or a difference that holds for any pair holds for opposite extremes.
        elif values_compare(comparison, min(ones), max(others)) or values_compare(
            comparison, max(ones), min(others)
        ):
            return True
    return False


def _intersect(ones: list[Any], others: list[Any]) -> bool:
    """Search a sorted list: a set is quadratic for wide integers that have one hash."""
    others = sorted(others)
    return any(others[bisect_left(others, one, hi=len(others) - 1)] == one for one in ones)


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


def _operand(number: float) -> float:
    """Return a whole number within 64 bits as an integer, and any other as a double."""
    return number_of_key(*number_key(nearest_float(int(number)) if is_wide(number) else number))
