"""Translates the SQL filters of Azure Service Bus: JMS selectors with scopes and the operators of C#.

The parser extends that of `sql`. C# divides integers differently from other numbers, and a property's
type is not known until an event arrives. So such a division becomes several cases, each with its condition.
"""

from dataclasses import dataclass
from fractions import Fraction
from typing import Any, Final

from pubsub_cluster.base.budget import spend_expansion
from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.dialects import sql_logic as logic
from pubsub_cluster.language.dialects.sql import SelectorParser
from pubsub_cluster.language.dialects.sql_logic import Operand, Truth
from pubsub_cluster.language.dialects.trees import FALSE, TRUE, all_of, any_of
from pubsub_cluster.language.expression import (
    Arithmetic,
    Comparison,
    Expression,
    Not,
    Operator,
    Reading,
    Reference,
)

CASES_MAX = 16
NODE_COST = 100  # against the budget; each quotient repeats its operands
_SYSTEM_NAMES = (
    "ContentType CorrelationId DeadLetterSource DeliveryCount EnqueuedSequenceNumber EnqueuedTimeUtc "
    "ExpiresAtUtc ForcePersistence Label LockedUntilUtc LockToken MessageId PartitionKey ReplyTo "
    "ReplyToSessionId ScheduledEnqueueTimeUtc SequenceNumber SessionId Size State TimeToLive To "
    "ViaPartitionKey"
)
SYSTEM_PROPERTIES: Final = {name.lower(): name for name in _SYSTEM_NAMES.split()}
_OPPOSITE: Final = {"=": "!=", "<": ">=", "<=": ">", ">": "<=", ">=": "<"}


@dataclass(frozen=True, slots=True)
class _Cases:
    """An operand that depends on whether properties are whole numbers: a value for each condition."""

    cases: tuple[tuple[Expression, Operand], ...]


def translate_filter(given: Any, limits: Limits) -> Expression:
    """Return the tree that holds when a filter is true."""
    if not isinstance(given, str):
        raise ExpressionError("a SQL filter must be a string", seen=given)
    return _FilterParser(given, limits).selector()


class _FilterParser(SelectorParser):
    is_jms = False
    null: Any = _Cases(())  # without a case, every comparison is unknown

    @staticmethod
    def reference(scope: str, name: str) -> Reference:
        if scope.lower() != "sys":
            return Reference((name if scope.lower() in ("", "user") else f"{scope}.{name}",))
        if name.lower() not in SYSTEM_PROPERTIES:
            remedy = f"They are: {', '.join(SYSTEM_PROPERTIES.values())}."
            raise ExpressionError("unknown system property", remedy=remedy)
        return Reference((f"sys.{SYSTEM_PROPERTIES[name.lower()]}",))

    @staticmethod
    def comparison(sign: str, left: Any, right: Any) -> Truth:
        truths = [(when, _comparison(sign, one, other)) for when, one, other in _pairs(left, right)]
        return Truth(
            any_of(all_of([when, truth.true]) for when, truth in truths),
            any_of(all_of([when, truth.false]) for when, truth in truths),
        )

    @staticmethod
    def arithmetic(sign: str, left: Any, right: Any) -> Any:
        cases: list[tuple[Expression, Operand]] = []
        for when, one, other in _pairs(left, right):
            result = logic.arithmetic(sign, one, other)
            if type(result) is int and float in (type(one), type(other)):
                result = float(result)  # it decides a later division
            tests = _integer_tests(one, other) if sign == "/" else [FALSE]
            if FALSE in tests:
                cases.append((when, result))
                continue
            cases.append((all_of([when, *tests]), _quotient(one, other)))
            if tests:
                cases.append((all_of([when, Not(all_of(tests))]), result))
        if len(cases) > CASES_MAX:
            remedy = "Divide by decimals such as 2.0 where the remainder need not be dropped."
            raise ExpressionError("too many divisions of integers in one comparison", remedy=remedy)
        return cases[0][1] if len(cases) == 1 else _Cases(tuple(cases))


def _pairs(left: Any, right: Any) -> list[tuple[Expression, Any, Any]]:
    ones, others = (side.cases if isinstance(side, _Cases) else ((TRUE, side),) for side in (left, right))
    return [(all_of([first, second]), one, other) for first, one in ones for second, other in others]


def _comparison(sign: str, left: Operand, right: Operand) -> Truth:
    """Return a comparison that is unknown for values of different types."""
    if sign == "<>":
        return ~_comparison("=", left, right)
    left, right = logic.folded(left), logic.folded(right)
    truth = logic.comparison(sign, left, right)
    kinds = {type(left), type(right)}
    if Reference in kinds and kinds <= {Reference, str, int, float, bool}:
        return Truth(truth.true, all_of([logic.compare(_OPPOSITE[sign], left, right), Not(truth.true)]))
    return truth


def _integer_tests(*operands: Any) -> list[Expression]:
    """Return the conditions under which terms have an integer type."""
    tests: dict[Expression, None] = {}
    pending = list(operands)
    while pending:
        spend_expansion(NODE_COST)
        match pending.pop():
            case Reference() as name:
                tests[Comparison(Operator.EQ, Arithmetic("%", name, 1), 0, Reading.PLAIN)] = None
            case Arithmetic(_, left, right):
                pending += left, right
            case constant if type(constant) is not int:
                return [FALSE]
    return list(tests)


def _quotient(dividend: Any, divisor: Any) -> Operand:
    """Return the quotient of two integers, rounded toward zero."""
    if type(dividend) is int and type(divisor) is int and divisor:
        return int(Fraction(dividend, divisor))
    return Arithmetic("/", Arithmetic("-", dividend, Arithmetic("%", dividend, divisor)), divisor)
