"""Decimal arithmetic on registers, with the results of `language.arithmetic`.

A term's value is the exact result for its operands as they are written, rounded once. Prices and readings
are short decimals, so a register usually holds an exact fraction, and one division gives its value. Where an
operand has too many digits or a fraction grows too large, the register holds a double with a bound on its
error. That still decides nearly every comparison, and the naive matcher takes those that are too close.
"""

import math

import numpy as np

from pubsub_cluster.workers.kernels._jit import leaf, routine
from pubsub_cluster.workers.kernels.checks.instructions import (
    ADD,
    DIVIDE,
    FAILS,
    HOLDS,
    MULTIPLY,
    NEAR_RATIO,
    NEAR_VALUE,
    REMAINDER,
    SUBTRACT,
    UNDECIDED,
    VALUE,
    Precision,
    Values,
)
from pubsub_cluster.workers.kernels.checks.numbers import as_double
from pubsub_cluster.workers.kernels.parsing.entries import key_of_double

_SAFE_INTEGER = 9e18  # below it, a rounded result proves that the exact one fits 64 bits
_DIGITS_MAX = 1e15  # doubles below it are exact integers, and no two such decimals have the same double
_SCALES = (1e2, 1e4, 1e6, 1e9, 1e12)
_ROUNDING = 2.0**-51  # four times the relative error of one rounding, which covers that of the bounds
_TINY, _HUGE = 1e-290, 1e290  # beyond them, underflow and overflow would break the bounds


@leaf
def forget_precision(precision: Precision, at: int) -> None:
    """Note that a register has a number as it was written."""
    precision.denominator[at] = precision.error[at] = 0.0


@leaf
def _fraction(value: float, precision: Precision, at: int) -> tuple[float, float]:
    """Return a register's numerator and denominator. The denominator is 0 if they do not fit."""
    if precision.denominator[at] or precision.error[at]:
        return precision.numerator[at], precision.denominator[at]
    if value == np.rint(value):
        return value, 1.0 if abs(value) < _DIGITS_MAX else 0.0
    for scale in _SCALES:
        digits = np.rint(value * scale)
        if digits / scale == value and abs(digits) < _DIGITS_MAX:
            return digits, scale
    return 0.0, 0.0


@leaf
def _of_fractions(
    operator: int, left: tuple[float, float], right: tuple[float, float]
) -> tuple[float, float]:
    """Combine two fractions. The denominator is 0 if the result does not fit."""
    one, other, denominator = left[0], right[0], left[1]
    if operator == MULTIPLY or left[1] != right[1]:
        denominator *= right[1]
        if operator != MULTIPLY:
            one, other = one * right[1], other * left[1]
    if operator == ADD:
        numerator = one + other
    elif operator == SUBTRACT:
        numerator = one - other
    elif operator == MULTIPLY:
        numerator = one * other
    elif operator == DIVIDE:
        numerator, denominator = (one, other) if other > 0 else (-one, -other)
    else:
        numerator = np.fmod(one, other)
    fits = max(abs(one), abs(other), abs(numerator), denominator) < _DIGITS_MAX
    return numerator, denominator if fits else 0.0


@routine
def _of_doubles(
    operator: int, left: float, left_error: float, right: float, right_error: float
) -> tuple[float, float]:
    """Return the result in doubles and a bound on its error, which is infinite if none is known."""
    if operator >= DIVIDE and abs(right) <= 2 * right_error:
        return 0.0, math.inf
    is_zero = (left == 0 and left_error == 0) or (operator == MULTIPLY and right == 0 and right_error == 0)
    if is_zero and operator >= MULTIPLY:
        return 0.0, 0.0
    left_error += abs(left) * _ROUNDING + _TINY
    right_error += abs(right) * _ROUNDING + _TINY
    if operator <= SUBTRACT:
        result, error = left + right if operator == ADD else left - right, left_error + right_error
    elif operator == MULTIPLY:
        result, error = left * right, left_error * (abs(right) + right_error) + right_error * abs(left)
    elif abs(right) <= 2 * right_error:
        return 0.0, math.inf
    elif operator == DIVIDE:
        result = left / right
        error = 2 * (left_error + abs(result) * right_error) / abs(right)
    else:
        result, error = np.fmod(left, right), left_error + (abs(left / right) + 1) * right_error
        if not error < abs(result) < abs(right) - error:  # a remainder jumps at each multiple
            return 0.0, math.inf
    return result, error + abs(result) * _ROUNDING + _TINY


@leaf
def _of_integers(operator: int, registers: Values, at: int, left: float, right: float) -> int:
    whole = registers.whole
    size = abs(left * right) if operator == MULTIPLY else abs(left) + abs(right)
    if size > _SAFE_INTEGER:
        return UNDECIDED
    if operator == REMAINDER:
        whole[at] = abs(whole[at]) % abs(whole[at + 1]) * (-1 if left < 0 else 1)
    elif operator == MULTIPLY:
        whole[at] *= whole[at + 1]
    else:
        whole[at] += whole[at + 1] if operator == ADD else -whole[at + 1]
    return HOLDS


@leaf
def calculate(operator: int, registers: Values, precision: Precision, at: int) -> int:
    """Replace a register by its combination with the next one; return an outcome."""
    whole, part, error = registers.whole, registers.part, precision.error
    left, right = as_double(whole[at], part[at]), as_double(whole[at + 1], part[at + 1])
    has_error = error[at] + error[at + 1] != 0
    if math.isinf(left) or math.isinf(right) or (operator >= DIVIDE and right == 0 and error[at + 1] == 0):
        return FAILS
    if operator != DIVIDE and part[at] == 0 and part[at + 1] == 0 and not has_error:
        forget_precision(precision, at)
        return _of_integers(operator, registers, at, left, right)
    one, other = _fraction(left, precision, at), _fraction(right, precision, at + 1)
    numerator, denominator, bound = 0.0, 0.0, 0.0
    if one[1] and other[1]:
        numerator, denominator = _of_fractions(operator, one, other)
    if denominator:
        result = numerator / denominator
    elif operator == SUBTRACT and _are_same_operand(registers, precision, at):
        result = 0.0  # an unchanged reading is too common to leave to the naive matcher
    else:
        result, bound = _of_doubles(operator, left, error[at], right, error[at + 1])
        if not abs(result) + bound < _HUGE:
            return UNDECIDED
    whole[at], part[at] = key_of_double(result)
    precision.numerator[at], precision.denominator[at], error[at] = numerator, denominator, bound
    return HOLDS


@leaf
def _are_same_operand(registers: Values, precision: Precision, at: int) -> bool:
    denominator, error = precision.denominator, precision.error
    are_operands = denominator[at] + denominator[at + 1] + error[at] + error[at + 1] == 0
    is_same = registers.whole[at] == registers.whole[at + 1] and registers.part[at] == registers.part[at + 1]
    return are_operands and is_same and abs(registers.part[at]) < 1


@leaf
def is_too_close(registers: Values, precision: Precision) -> bool:
    """Return whether rounding errors could change the order of the first two registers."""
    error = precision.error[0] + precision.error[1]
    if error == 0:
        return False
    left, right = (
        as_double(registers.whole[0], registers.part[0]),
        as_double(registers.whole[1], registers.part[1]),
    )
    return abs(left - right) <= error + min(abs(left), abs(right)) * _ROUNDING


@leaf
def value_outcome(registers: Values, precision: Precision) -> int:
    """Return how well the first register has the value of its term."""
    error = precision.error[0]
    if error == 0:
        return VALUE
    is_near = error <= abs(as_double(registers.whole[0], registers.part[0])) * NEAR_RATIO / 2
    return NEAR_VALUE if is_near else UNDECIDED
