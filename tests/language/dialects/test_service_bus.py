"""Service Bus filters, and the forms and warnings that SQL selectors share with them."""

import contextlib
import math
import random

import pytest

from pubsub_cluster import Engine
from pubsub_cluster.base.errors import CallerError, ExpressionError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.dialects import in_dialect
from pubsub_cluster.language.lint.linter import lint
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.json_form import expression_from_any


def truth(dialect, text, event):
    """Return True, False or None for unknown."""
    naive = NaiveMatcher()
    for id, each in (("true", text), ("false", f"NOT ({text})")):
        naive.subscribe(id, expression_from_any(in_dialect(each, dialect), DEFAULT_LIMITS))
    return {("true",): True, ("false",): False, (): None}[tuple(naive.match(event))]


@pytest.mark.parametrize("dialect", ["sql", "servicebus"])
@pytest.mark.parametrize(
    ("text", "event", "expected"),
    [
        ("EXISTS(colour)", {"colour": "red"}, True),
        ("exists (colour) AND colour IS NULL", {"colour": None}, True),
        ("EXISTS([a b])", {}, False),
        ("EXISTS(sys.Label)", {"sys": {"Label": "x"}}, True),
        ("exists = 1 AND p = 2", {"exists": 1, "p": 2}, True),
        ("user.[order-id] = 1", {"order-id": 1}, True),
        ("sys.[Label] = 'late'", {"sys": {"Label": "late"}}, True),
        ("[user.colour] = 'red'", {"user": {"colour": "red"}}, True),
        ("'b' IN (first, second)", {"first": "a", "second": "b"}, True),
        ("'b' IN (first, second)", {"first": "a"}, None),
        ("n + 1 NOT IN (2, m)", {"n": 2, "m": 4}, True),
        ("p('a' + '-b') = property('c')", {"a-b": 1, "c": 1}, True),
        ("a LIKE 'x' + '%'", {"a": "xy"}, True),
    ],
)
def test_both_dialects_accept_the_forms_of_service_bus(dialect, text, event, expected):
    assert truth(dialect, text, event) is expected


@pytest.mark.parametrize(
    ("text", "event", "in_sql", "in_service_bus", "warning"),
    [
        ("user.colour = 'red'", {"colour": "red"}, None, True, "selector_scope"),
        ("USER.colour IS NULL", {"colour": "red"}, True, False, "selector_scope"),
        ("sys.label = 'late'", {"sys": {"Label": "late"}}, None, True, "selector_scope"),
        ("sys.Label = 'late'", {"sys": {"Label": "late"}}, True, True, None),
        ("qty / 2 = 3", {"qty": 7}, False, True, "integer_division"),
        ("qty / 2 BETWEEN -3 AND 0", {"qty": -7}, False, True, "integer_division"),
        ("qty / 2 = 3.75", {"qty": 7.5}, True, True, "integer_division"),
        ("qty / 2.0 = 3.5", {"qty": 7}, True, True, None),
        ("qty / (1.0 * 2) = 3.5", {"qty": 7}, True, True, "integer_division"),
        ("qty = 7 / 2", {"qty": 3}, False, True, "integer_division"),
        ("qty / 0 = 1", {"qty": 3}, None, None, "integer_division"),
        ("a <> 'x'", {"a": 5}, True, None, None),
        ("a <> TRUE", {"a": False}, True, True, None),
        ("a <> 'user./'", {"a": "y"}, True, True, None),
        ("5 < a", {"a": "x"}, False, None, None),
        ("5 < a", {"a": 5}, False, False, None),
        ("a = 010", {"a": 10}, False, True, None),
    ],
)
def test_the_dialects_differ_as_documented(text, event, in_sql, in_service_bus, warning):
    assert (truth("sql", text, event), truth("servicebus", text, event)) == (in_sql, in_service_bus)
    assert {one.code for one in lint(in_dialect(text, "sql"))} - {"never"} == {warning} - {None}
    assert {one.code for one in lint(in_dialect(text, "servicebus"))} <= {"never"}


@pytest.mark.parametrize(
    ("text", "event", "expected"),
    [
        ("a IN (b, 'x', 3)", {"a": 3, "b": 1}, True),
        ('a = "b c"', {"a": 1, "b c": 1}, True),
        ("a = NULL", {"a": None}, None),
        ("a IN (1, NULL + 1)", {"a": 2}, None),
    ],
)
def test_only_service_bus_accepts_what_is_likely_a_mistake_in_a_selector(text, event, expected):
    assert truth("servicebus", text, event) is expected
    with pytest.raises(ExpressionError):
        truth("sql", text, event)


@pytest.mark.parametrize(
    "text",
    ["sys.Lable = 'x'", "newid() = a", "a LIKE b", "EXISTS(1)", "p(a) = 1", "a / 2 IS NULL", "a / 2", "NULL",
     "a / b / c / d / e / f = 1", "a / 2 LIKE 'x'", "a / 2 = 'x'", "user.[a"],
)  # fmt: skip
def test_unsupported_filters_are_refused_with_a_position(text):
    with pytest.raises(ExpressionError) as caught:
        truth("servicebus", text, {})
    assert "position" in caught.value.fields


@pytest.mark.parametrize("text", ["1 / 0" + " / 2" * 60 + " = a", "(" * 40 + "a = 1" + ") IN (b, c)" * 40])
def test_a_filter_that_would_grow_exponentially_is_refused(text):
    with pytest.raises(CallerError):
        Engine().subscribe(text, dialect="servicebus")


def test_arithmetic_agrees_with_c_sharp_in_the_engine():
    draw, engine, programs = random.Random(2), Engine(), {}

    def term(depth):
        if not depth:
            leaf = draw.choice(["a", "b", 2, 3, 2.0])
            return str(leaf), lambda event: event.get(leaf, leaf)
        sign, (left, first), (right, second) = (
            draw.choice("+*//%"),
            term(depth - 1),
            term(draw.randrange(depth)),
        )

        def value(event):
            one, other = first(event), second(event)
            if sign in "+*":
                return one + other if sign == "+" else one * other
            result = one / other if sign == "/" else math.fmod(one, other)
            return int(result) if type(one) is int and type(other) is int else result

        return f"({left} {sign} {right})", value

    for number in range(60):
        text, programs[str(number)] = term(2)
        engine.subscribe(f"{text} >= c", dialect="servicebus", id=str(number))
    for _ in range(40):
        event = {
            "a": draw.choice([-7, 5, 7, 2.5]),
            "b": draw.choice([-3, 4, 0.5]),
            "c": draw.choice([0.25, 1.25, 2]),
        }
        expected = []
        for id, value in programs.items():
            with contextlib.suppress(ZeroDivisionError, ValueError):
                expected += [id] if value(event) >= event["c"] else []
        assert engine.match(event) == expected, event
