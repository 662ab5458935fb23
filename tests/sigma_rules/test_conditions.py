"""The condition parser agrees with Python's grammar for ``not``, ``and``, ``or`` and parentheses."""

import ast
import itertools

import pytest

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.language.expression import And, Atom, Expression, Not, Operator, Or
from pubsub_cluster.sigma_rules.conditions import PARENTHESES_DEPTH_MAX, negated, parse_condition


def operand(text: str) -> Expression:
    return Atom(text, Operator.EQ, 1)


def parse(text: str) -> Expression:
    return parse_condition(text, operand, lambda kind, parts: kind(tuple(parts)) if parts[1:] else parts[0])


def from_python(node: ast.expr) -> Expression:
    if isinstance(node, ast.BoolOp):
        return (And if isinstance(node.op, ast.And) else Or)(tuple(map(from_python, node.values)))
    if isinstance(node, ast.UnaryOp):
        return negated(from_python(node.operand))
    if isinstance(node, ast.Name):
        return operand(node.id)
    raise SyntaxError("a call or a tuple")


@pytest.mark.long
@pytest.mark.parametrize("length", range(7))
def test_parser_agrees_with_python_on_all_short_token_sequences(length: int) -> None:
    for tokens in itertools.product(["a", "not", "and", "or", "(", ")"], repeat=length):
        text = " ".join(tokens)
        try:
            expected = from_python(ast.parse(text, mode="eval").body)
        except SyntaxError:
            with pytest.raises(ExpressionError, match="malformed"):
                parse(text)
        else:
            assert parse(text) == expected, text


def test_selectors_and_names_that_start_like_keywords_are_operands() -> None:
    either = Or((operand("1 of sel_*"), operand("all\nof them")))
    expected = And((operand("notepad"), Not(either), operand("or-else"), operand("all")))
    assert parse("notepad and not(1 of sel_* or all\nof them)and or-else and all") == expected


def test_nesting_depth_is_limited() -> None:
    deepest = "(" * PARENTHESES_DEPTH_MAX + "a" + ")" * PARENTHESES_DEPTH_MAX
    assert parse(deepest) == operand("a")
    with pytest.raises(ExpressionError, match="too deeply"):
        parse(f"({deepest})")
