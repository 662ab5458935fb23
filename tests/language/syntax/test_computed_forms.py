"""The syntax of computed predicates, and habits from other languages."""

from random import Random

import pytest

from pubsub_cluster.base.errors import ExpressionError, LimitError, TextSyntaxError
from pubsub_cluster.language.compiler.denormalise import expression_of
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.expression import Atom, Operator
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.language.syntax.json_form import expression_from_json, expression_to_json
from pubsub_cluster.language.syntax.text_form import format_text, parse_text
from pubsub_cluster.papers.riabov.algorithms.boxes import unsupported_reason
from tests.support import computed
from tests.support.compiled_text import by_conditions


@pytest.mark.parametrize(
    ("habit", "plain"),
    [
        ("a == 1 && !(b == 2) || !c", "a = 1 AND NOT b = 2 OR NOT c = TRUE"),
        ("a NOT LIKE 'x*'", "EXISTS a AND NOT a LIKE 'x*'"),
        ("a NOT BETWEEN 1 AND 2", "a < 1 OR a > 2"),
        ("a = 'O''Neil'", 'a = "O\'Neil"'),
        (r'''a = "\t''"""''', r'''a = "\t''\""'''),
        ("100 < price", "price > 100"),
        ("TRUE = a", "a = TRUE"),
        ("'a' IN tags", "tags = 'a'"),
        ("(active) AND done IS NOT FALSE", "active = TRUE AND NOT done = FALSE"),
        (r"a MATCHES '\d\.\\w'", r"a MATCHES '\\d\\.\\w'"),
        (r"a = r'C:\temp\'", r"a = 'C:\\temp\\'"),
        ("a IN (.5, -.5, +1)", "a IN (0.5, -0.5, 1)"),
        ("date > DATE '2026-01-01'", "date > '2026-01-01'"),
        ("a*2+b/c -1>-d", "((a * 2) + (b / c)) + -1 > 0 - d"),
        ("a contains word 'x'", "a CONTAINS WORDS 'x'"),
        ("a within 1.5km of point(1, 2)", "a WITHIN 1500 m OF (1, 2)"),
        ("end-start > 5", "`end-start` > 5"),
    ],
)
def test_equivalent_spellings_parse_alike(habit, plain):
    assert parse_text(habit) == parse_text(plain)
    assert by_conditions(habit) in (
        None,
        normalise(parse_text(plain)),
    )


@pytest.mark.parametrize(
    "name",
    [
        "any",
        "all",
        "is",
        "json",
        "present",
        "object",
        "point",
        "within",
        "of",
        "number",
        "words",
        "date",
        "km",
        "r",
        "@",
    ],
)
def test_new_keywords_are_still_names(name):
    assert parse_text(f"{name} IN (1)") == Atom(name, Operator.IN, (1,))
    assert parse_text(f"{name} = {name}") == Atom(name, Operator.EQ, other=name)


@pytest.mark.long
def test_forms_and_fast_paths_agree():
    random, from_json = Random(0), ExpressionReader()
    for _ in range(500):
        text = computed.expression(random)
        tree = parse_text(text)
        assert expression_from_json(expression_to_json(tree)) == tree
        assert normalise(parse_text(format_text(tree))) == normalise(tree), text
        assert from_json.normalised(expression_to_json(tree)) == normalise(tree)
        assert by_conditions(text) in (None, normalise(tree))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('l.app.kubernetes.io/name = "y"', "backquotes"),
        ("type = image/png", "without quotes"),
        ("day > 2026/01/31", "without quotes"),
        ("day > 2026-01-31", "dates go in quotes"),
        ("1 < a < 5", "BETWEEN"),
        ("a[-1] = 1", "count from 0"),
        ("a LIKE 'x' ESCAPE '!'", "sql dialect"),
        ("g WITHIN 5 km OF (151.2, -33.9)", "latitude first"),
        ("g WITHIN 5 OF (1, 2)", "m, km, mi"),
        ("g WITHIN -5 m OF (1, 2)", "not a distance"),
    ],
)
def test_invalid_text_is_refused(text, message):
    with pytest.raises(TextSyntaxError, match=message):
        parse_text(text)


@pytest.mark.parametrize(
    "wrong",
    [
        {"op": "any", "attr": "a"},
        {"op": "is present", "attr": [0]},
        {"op": "=", "attr": ["a", True], "value": 1},
        {"op": "in", "left": 1, "right": 2},
        {"op": "<", "left": {"+": [1]}, "right": 2},
        {"op": "<", "left": "a", "right": 2},
        {"op": "within", "point": ["a"], "lat": 1, "lon": 2, "meters": 3},
        {"op": "contains words", "attr": "a", "value": "--"},
    ],
)
def test_invalid_json_is_refused(wrong):
    with pytest.raises(ExpressionError):
        ExpressionReader().normalised(wrong)


@pytest.mark.parametrize(
    "text",
    [
        "ANY a (" * 999 + "b" + ")" * 999,
        "(" * 999 + "a" + ")" * 999 + " > 1",
        "a + " * 999 + "a > 1",
        "- " * 999 + "a > 1",
    ],
    ids=["quantifiers", "parentheses", "sum", "signs"],
)
def test_deep_nesting_is_a_limit_error(text):
    with pytest.raises(LimitError):
        parse_text(text)


def test_matchers_of_the_papers_refuse_a_stored_check():
    stored = expression_of(normalise(parse_text("ANY f (w = 300 AND h = 90)")))
    assert "default engine" in unsupported_reason(stored, EMPTY_SCHEMA)
