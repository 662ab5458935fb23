"""Compares values and calculates with them, as `docs/semantics.md` defines it.

Arithmetic is exact: a double stands for the shortest decimal that gives it, and only the value of a whole
term is rounded. Two arrays are compared without trying every pair, so the time grows with their lengths and
not with their product.
"""

import math
import operator
import sys
from bisect import bisect_left
from collections.abc import Callable, Sequence
from decimal import Decimal
from fractions import Fraction
from typing import Any

from pubsub_cluster.language.cells import Cell, comparable_readings
from pubsub_cluster.language.expression import ORDERS, Operator, Reading
from pubsub_cluster.language.readings import read, read_all
from pubsub_cluster.language.timestamps import read_time
from pubsub_cluster.language.values import Value, is_wide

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
_ON_FRACTIONS: dict[str, Callable[[Fraction, Fraction], Fraction]] = {
    "+": operator.add,
    "-": operator.sub,
    "*": operator.mul,
    "/": operator.truediv,
    "%": lambda left, right: left - math.trunc(left / right) * right,
}
_LARGEST = int(sys.float_info.max)


def values_compare(comparison: Operator, left: Value, right: Value) -> bool:
    """Return whether two values have the same kind and compare so."""
    kind = KIND_OF[type(left)]
    if kind != KIND_OF[type(right)] or (kind == "boolean" and comparison not in (Operator.EQ, Operator.NE)):
        return False
    return COMPARE[comparison](left, right)


def sides_compare(
    comparison: Operator,
    left: Sequence[Value],
    right: Sequence[Value],
    reading: Reading | None,
    prepare: Callable[[str], str] = str,
) -> bool:
    """Return whether a value of each side compares so; for ``!=``, no two may be equal either.

    `reading` is as in `Atom`, and `prepare` rewrites the texts.
    """
    reads_numbers = reading is None and comparison in ORDERS
    if reads_numbers:
        left, right = (side[:1] if type(side) is Cell else side for side in (left, right))
    left, right = comparable_readings(left, right)
    if prepare is not str:
        left, right = (
            [prepare(one) if isinstance(one, str) else one for one in side] for side in (left, right)
        )
    pairs = [(left, right)]
    if reading is not Reading.PLAIN:
        pairs = _comparable_parts(left, right, reads_numbers, comparison is Operator.NE)
    if comparison is Operator.NE and any(_some_pair(Operator.EQ, *pair) for pair in pairs):
        return False
    return any(_some_pair(comparison, *pair) for pair in pairs)


def _comparable_parts(
    left: Sequence[Value], right: Sequence[Value], reads_numbers: bool, is_unequal: bool
) -> list[tuple[Sequence[Value], Sequence[Value]]]:
    """Return pairs of lists that compare as they are. Times and numbers have no order with other text."""
    (left_times, left_rest), (right_times, right_rest) = _times_apart(left), _times_apart(right)
    parts: list[tuple[Sequence[Value], Sequence[Value]]] = [(left_rest, right_rest)]
    if reads_numbers:
        left_words, right_words = (
            [one for one in side if read(Reading.NUMBER, one) is None] for side in parts[0]
        )
        numbers = read_all(Reading.NUMBER, left_rest), read_all(Reading.NUMBER, right_rest)
        parts = [(left_words, right_words), numbers]
    for ones, others in (left_times, right), (left, right_times):
        if ones and others:
            parts.append((read_all(Reading.TIME, ones), read_all(Reading.TIME, others)))
    if is_unequal:
        left_texts, right_texts = (
            [one for one in side if read(Reading.TIME, one) is None] for side in (left_rest, right_rest)
        )
        parts += [(left_times, right_texts), (left_texts, right_times)]
    return parts


def _times_apart(values: Sequence[Value]) -> tuple[list[Value], list[Value]]:
    """Return the texts that are dates or times, and the other values."""
    times: list[Value] = []
    others: list[Value] = []
    for one in values:
        (times if isinstance(one, str) and read_time(one) else others).append(one)
    return times, others


def _some_pair(comparison: Operator, left: Sequence[Value], right: Sequence[Value]) -> bool:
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


def as_written(number: float) -> Fraction | None:
    """Return the exact value that a number stands for in arithmetic, or None if it is not finite.

    A double is the shortest decimal that gives it, unless it is a whole number within 64 bits.
    """
    if abs(number) > _LARGEST:
        return None
    is_whole = isinstance(number, int) or (number.is_integer() and not is_wide(int(number)))
    return Fraction(int(number)) if is_whole else Fraction(Decimal(repr(number)))


def calculate(sign: str, left: Fraction | None, right: Fraction | None) -> Fraction | None:
    """Return the exact result of an arithmetic operator, or None if it has none."""
    if left is None or right is None or (sign in "/%" and not right):
        return None
    result = _ON_FRACTIONS[sign](left, right)
    return None if abs(result) > _LARGEST else result


def rounded(exact: Fraction) -> float:
    """Return a term's value: a whole number within 64 bits as it is, and otherwise the nearest double."""
    return exact.numerator if exact.denominator == 1 and not is_wide(exact.numerator) else float(exact)
