"""The meaning of SQL's operators. Three-valued logic becomes two expressions for each condition.

Functions raise `ExpressionError` for operands that do not suit them; the parser adds the position.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass
from fractions import Fraction
from typing import Any, Final, TypeAlias

from pubsub_cluster.base.budget import QUICK_COST_MAX, spend_expansion
from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.language.arithmetic import KIND_OF, as_written, calculate, rounded, values_compare
from pubsub_cluster.language.dialects.trees import FALSE, TRUE, all_of, any_of, like
from pubsub_cluster.language.expression import (
    And,
    Arithmetic,
    Atom,
    Comparison,
    Constant,
    Expression,
    Is,
    Not,
    Operator,
    Or,
    Presence,
    Reading,
    Reference,
)
from pubsub_cluster.language.readings import plain, readings_tested


@dataclass(frozen=True, slots=True)
class Truth:
    """When a condition is true and when it is false. It is unknown if neither holds."""

    true: Expression
    false: Expression

    def __invert__(self) -> Truth:
        return Truth(self.false, self.true)


@dataclass(frozen=True, slots=True)
class Concatenation:
    """A property between two strings."""

    before: str
    middle: Reference
    after: str


Operand: TypeAlias = Constant | Reference | Arithmetic | Concatenation | Truth
type Compare = Callable[[str, Any, Any], Truth]

_NATIVE: Final = {"%": "*", "_": "?", "*": r"\*", "?": r"\?", "\\": r"\\"}
_CONCATENATION: Final = "+ can join one property with strings, for = or <> with a string"


def condition(operand: Operand) -> Truth:
    """Return an operand that stands where a condition must."""
    if isinstance(operand, Truth):
        return operand
    if isinstance(operand, bool):
        return Truth(TRUE, FALSE) if operand else Truth(FALSE, TRUE)
    if isinstance(operand, Reference):
        return comparison("=", operand, True)
    raise ExpressionError("expected a condition, not a number or a string")


def conjunction(parts: list[Truth]) -> Truth:
    """Return AND."""
    return Truth(all_of(each.true for each in parts), any_of(each.false for each in parts))


def disjunction(parts: list[Truth]) -> Truth:
    """Return OR."""
    return ~conjunction([~each for each in parts])


def comparison(sign: str, left: Operand, right: Operand) -> Truth:
    """Return ``= <> < <= > >=``. Values of different types are unequal and have no order."""
    if sign == "<>":
        return ~comparison("=", left, right)
    left, right = folded(left), folded(right)
    kinds = {type(left), type(right)}
    if sign != "=" and kinds & {bool, Truth}:
        raise ExpressionError("booleans have no order")
    if Truth in kinds:
        return _equivalence(condition(left), condition(right))
    if Concatenation in kinds:
        return _joined_equality(sign, *((right, left) if isinstance(left, str) else (left, right)))
    if isinstance(left, Constant) and isinstance(right, Constant):
        return condition(values_compare(Operator(sign), left, right))
    if Arithmetic in kinds and kinds & {str, bool}:
        raise ExpressionError("arithmetic can be compared only with a number")
    return _if_known(compare(sign, left, right), left, right)


def compare(sign: str, left: Any, right: Any) -> Expression:
    """Return the native test for a comparison that has a property or arithmetic on one side."""
    if Arithmetic in (type(left), type(right)):
        return Comparison(Operator(sign), left, right, Reading.PLAIN)
    if not isinstance(left, Reference):
        return compare(sign.translate(str.maketrans("<>", "><")), right, left)
    if isinstance(right, Reference):
        return Atom(_name(left), Operator(sign), other=_name(right), reading=Reading.TIME)
    return as_in_sql(Atom(_name(left), Operator(sign), right))


def as_in_sql(atom: Atom) -> Atom:
    """Return an atom that converts no value, unless it compares with a time, which selectors lack."""
    return atom if Reading.TIME in readings_tested(atom) else plain(atom)


def between(value: Operand, lo: Any, hi: Any, negated: bool, compared: Compare = comparison) -> Truth:
    """Return BETWEEN or NOT BETWEEN. JMS defines each by two comparisons."""
    lo, hi = folded(lo), folded(hi)
    if negated:
        return disjunction([compared("<", value, lo), compared(">", value, hi)])
    if isinstance(value, Reference) and {type(lo), type(hi)} <= {int, float, str}:
        return _if_known(as_in_sql(Atom(_name(value), Operator.BETWEEN, lo=lo, hi=hi)), value)
    return conjunction([compared(">=", value, lo), compared("<=", value, hi)])


def is_plain_list(members: list[Any]) -> bool:
    """Return whether the members of IN are constants of one type."""
    kinds = {KIND_OF.get(type(each)) for each in members}
    return None not in kinds and len(kinds) == 1


def membership(value: Operand, members: list[Any]) -> Truth:
    """Return IN, which is unknown for a value of another type."""
    if not is_plain_list(members):
        remedy = "Put strings in single quotes. The dialect servicebus takes properties too."
        raise ExpressionError("IN takes constants of one type", remedy=remedy)
    tests = (Atom(_name(value), each, tuple(members)) for each in (Operator.IN, Operator.NOT_IN))
    return Truth(*map(as_in_sql, tests))


def likeness(value: Operand, pattern: str, escape: str | None) -> Truth:
    """Return LIKE. The escape character acts only before ``%``, ``_`` and itself."""
    if escape is not None and len(escape) != 1:
        raise ExpressionError("ESCAPE takes one character", seen=escape)

    def native(found: re.Match[str]) -> str:
        return _NATIVE.get(found[0]) or f"\\{found[0][1]}"

    escaped = "" if escape is None else "{0}[%_{0}]|".format(re.escape(escape))
    return _if_known(like(_name(value), re.sub(escaped + r"[%_*?\\]", native, pattern)), value)


def exists(value: Operand) -> Truth:
    """Return EXISTS, which also holds for a null."""
    if not isinstance(value, Reference):
        raise ExpressionError("EXISTS takes a property")
    present = Is(value.path, Presence.PRESENT)
    return Truth(present, Not(present))


def is_null(value: Operand) -> Truth:
    """Return IS NULL, which is never unknown."""
    known = Is(value.path, Presence.NOT_NULL) if isinstance(value, Reference) else _known(value)
    return Truth(Not(known), known)


def arithmetic(sign: str, left: Any, right: Any) -> Operand:
    """Return ``+ - * / %``. Constants are folded, so that ``size > 5 * 1024`` can be indexed."""
    kinds = {type(left), type(right)}
    if sign == "+" and kinds & {str, Concatenation}:
        return _joined(left, right)
    if not kinds <= {int, float, Reference, Arithmetic}:
        raise ExpressionError("arithmetic takes numbers")
    exact = calculate(sign, as_written(left), as_written(right)) if kinds <= {int, float} else None
    if exact is None or as_written(value := rounded(exact)) != exact:  # only a whole term is rounded
        return Arithmetic(sign, left, right)
    return value


def folded(operand: Any) -> Any:
    """Return the value of one side of a comparison if it has only constants, such as ``10 / 3``."""
    exact = _constant_value(operand) if isinstance(operand, Arithmetic) else None
    return operand if exact is None else rounded(exact)


def _constant_value(term: Any) -> Fraction | None:
    if isinstance(term, Arithmetic):
        return calculate(term.operator, _constant_value(term.left), _constant_value(term.right))
    return None if isinstance(term, Reference) else as_written(term)


def _joined(left: Operand, right: Operand) -> Operand:
    left, right = (Concatenation("", one, "") if isinstance(one, Reference) else one for one in (left, right))
    match left, right:
        case str(first), str(second):
            return first + second
        case str(text), Concatenation(before, middle, after):
            return Concatenation(text + before, middle, after)
        case Concatenation(before, middle, after), str(text):
            return Concatenation(before, middle, after + text)
    raise ExpressionError(_CONCATENATION)


def _joined_equality(sign: str, joined: Operand, text: Operand) -> Truth:
    if sign != "=" or not isinstance(joined, Concatenation) or not isinstance(text, str):
        raise ExpressionError(_CONCATENATION)
    middle = text.removeprefix(joined.before).removesuffix(joined.after)
    if joined.before + middle + joined.after == text:
        return comparison("=", joined.middle, middle)
    return Truth(FALSE, _known(joined))


def _equivalence(left: Truth, right: Truth) -> Truth:
    spend_expansion(QUICK_COST_MAX // 2)  # each level doubles the tree
    return Truth(
        Or((And((left.true, right.true)), And((left.false, right.false)))),
        Or((And((left.true, right.false)), And((left.false, right.true)))),
    )


def _if_known(test: Expression, *operands: Operand) -> Truth:
    return Truth(test, all_of([*map(_known, operands), Not(test)]))


def _known(operand: Operand) -> Expression:
    match operand:
        case Reference():
            return Atom(_name(operand), Operator.EXISTS)
        case Arithmetic():
            return compare("=", operand, operand)
        case Concatenation():
            return _known(operand.middle)
        case Truth():
            spend_expansion(QUICK_COST_MAX // 2)
            return Or((operand.true, operand.false))
    return TRUE


def _name(operand: Operand) -> str:
    if not isinstance(operand, Reference):
        raise ExpressionError("this operator needs a property on its left")
    return str(operand.path[0])
