"""`may_never_clear` sees through lists, circles and conditions on elements."""

from itertools import product

import pytest

from pubsub_cluster import Engine
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.lint.clearing import implies
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.syntax.text_form import parse_text

LISTS = ["a = 3", "a = 9", "a IN (3, 9)", "a IN (3, 4, 9)", "a IN (3, 'x')", "a = 'x'", "b IN (3, 9)"]
OTHERS = ["a > 3", "a >= 3", "a < 9", "a != 4", "a NOT IN (4, 9)", "NOT a IN (3, 9)", "NOT a = 3"]
EVENTS = [{name: (value,)} for name in "ab" for value in (0, 3, 4, 5, 9, 10, "x")]


def test_an_implication_is_never_wrong_and_is_found_for_every_list():
    for texts in product(LISTS + OTHERS, repeat=2):
        trees = list(map(parse_text, texts))
        condition, rule = map(compile_expression, trees)
        holds, is_found = all(map(rule, filter(condition, EVENTS))), implies(*map(normalise, trees))
        assert holds or not is_found, texts
        if texts[0] in LISTS and not texts[1].startswith("NOT"):
            assert is_found == holds, texts


CIRCLE = "POINT(lat, lon) WITHIN {} km OF ({}, 13.4)".format


@pytest.mark.parametrize(
    ("rule", "clear_when", "can_clear"),
    [
        (CIRCLE(5, 52.5), CIRCLE(1, 52.5), False),
        (CIRCLE(1, 52.5), CIRCLE(5, 52.5), True),
        (CIRCLE(5, 52.5), CIRCLE(5, 52.501), True),
        ("s[0].t > -15", "s[0].t > -12", False),
        ("s[0].t > -15", "s[0].t < -18", True),
        ("s[0].t > -15", "s[1].t > -12", True),
        ("ANY s (t > 5 AND u = 1)", "ANY s (t > 7 AND u = 1)", False),
        ("ANY s (t > 5 AND u = 1)", "ANY s (t > 7 AND u = 2)", True),
        ("ALL s (t > 5)", "ANY s (t > 7 AND u = 1)", True),
    ],
)
def test_circles_and_conditions_on_elements_are_compared(rule, clear_when, can_clear):
    warnings = Engine().subscribe(rule, clear_when=clear_when).warnings
    assert ("may_never_clear" not in [one.code for one in warnings]) is can_clear
