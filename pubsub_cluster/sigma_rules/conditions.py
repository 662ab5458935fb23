"""The Boolean structure of a Sigma condition: ``not``, ``and``, ``or`` and parentheses.

pySigma's grammar recurses through dozens of Python frames per parenthesis, so the depth it can read depends
on its version and on the caller's stack. This parser keeps its own stack and leaves only the operands
(``selection``, ``1 of filter_*``) to pySigma.
"""

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.language.expression import And, Expression, Not, Or

PARENTHESES_DEPTH_MAX: Final = 1_000
_TOKEN: Final = re.compile(r"(?:\d+|any|all)\s+of(?:\s+|(?=\*))[^\s()]+|[^\s()]+|[()]")
_OPERAND: Final = "a detection, `1 of`, `all of`, `not` or `(`"

Join = Callable[[type[And] | type[Or], list[Expression]], Expression]


@dataclass(slots=True)
class _Group:
    """An open parenthesis, or the whole condition: an OR of ANDs."""

    alternatives: list[list[Expression]] = field(default_factory=lambda: [[]])
    negate_next: bool = False

    def add(self, operand: Expression) -> None:
        self.alternatives[-1].append(negated(operand) if self.negate_next else operand)
        self.negate_next = False

    def close(self, join: Join) -> Expression:
        return join(Or, [join(And, operands) for operands in self.alternatives])


def negated(expression: Expression) -> Expression:
    """Return the negation of an expression; two negations cancel."""
    return expression.child if isinstance(expression, Not) else Not(expression)


def parse_condition(text: str, resolve: Callable[[str], Expression], join: Join) -> Expression:
    """Return the expression of a condition.

    Parameters
    ----------
    text : str
    resolve : callable
        Returns the expression of an operand.
    join : callable
        Combines one or more expressions with `And` or `Or`.

    Raises
    ------
    ExpressionError
        The condition is malformed or has an aggregation.
    """
    if "|" in text:
        raise ExpressionError(
            "the condition aggregates events after a pipe, and a subscription sees one event at a time",
            seen=text,
        )
    groups, expects_operand = [_Group()], True
    for token in _TOKEN.findall(text):
        group = groups[-1]
        if expects_operand == (token in ("and", "or", ")")):
            raise _malformed(text, f"`{token[:40]}`", _OPERAND if expects_operand else "`and` or `or`")
        if token == "(":
            if len(groups) > PARENTHESES_DEPTH_MAX:
                raise ExpressionError("the condition is nested too deeply", limit=PARENTHESES_DEPTH_MAX)
            groups.append(_Group())
        elif token == ")":
            if len(groups) == 1:
                raise _malformed(text, "`)`", "`and` or `or`")
            groups.pop()
            groups[-1].add(group.close(join))
        elif token == "not":
            group.negate_next = not group.negate_next
        elif token == "or":
            group.alternatives.append([])
        elif token != "and":
            group.add(resolve(token))
        expects_operand = token in ("and", "or", "not", "(")
    if expects_operand or len(groups) > 1:
        raise _malformed(text, "its end", _OPERAND if expects_operand else "`)`")
    return groups[0].close(join)


def _malformed(text: str, found: str, expected: str) -> ExpressionError:
    return ExpressionError(f"the condition is malformed: expected {expected}, found {found}", seen=text)
