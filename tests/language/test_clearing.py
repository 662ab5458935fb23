"""`may_never_clear` sees through lists."""

from itertools import product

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
