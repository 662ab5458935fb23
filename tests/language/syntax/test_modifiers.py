"""IGNORE CASE, IGNORE ACCENTS and STEMMED in the three forms, and the advice about them."""

from itertools import permutations

import pytest

from pubsub_cluster import Engine, attr
from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.lint.linter import lint
from pubsub_cluster.language.syntax.json_form import expression_from_json, expression_to_json
from pubsub_cluster.language.syntax.text_form import format_text, parse_text
from tests.support.compiled_text import by_conditions


@pytest.mark.parametrize("order", list(permutations(["IGNORE CASE", "ignore  accents", "Stemmed 'german'"])))
def test_modifiers_come_in_any_order(order):
    text = f"a CONTAINS WORDS 'x' {' '.join(order)}"
    tree = attr("a").contains_words("x", ignore_case=True, ignore_accents=True, stemmed="german").expression
    assert parse_text(text) == parse_text(format_text(tree)) == tree
    assert expression_from_json(expression_to_json(tree)) == tree
    assert by_conditions(text) == normalise(tree)


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        ('a CONTAINS "x" STEMMED "english"', "Use `contains words`"),
        ('a = b STEMMED "english"', "cannot be stemmed"),
        ('a CONTAINS WORDS "x" STEMMED "English"', "Did you mean 'english'"),
        ('a CONTAINS WORDS "x" STEMMED ""', "Languages: arabic"),
        ('a CONTAINS WORDS "x" STEMMED english', "language in quotes"),
        ('a CONTAINS WORDS "x" STEMMED "dutch" STEMMED "french"', "repeated"),
        ('a CONTAINS WORDS "\u0301" IGNORE ACCENTS', "no word"),
        ('a = "x" IGNORE ACCENT', "expected IGNORE CASE or IGNORE ACCENTS"),
        ('a < "x" IGNORE ACCENTS', "cannot ignore accents"),
        ("a < b IGNORE ACCENTS", "cannot ignore accents"),
        ("a = 1 IGNORE ACCENTS", "only strings"),
        ("a + 1 = 2 IGNORE ACCENTS", "arithmetic"),
        ("a + 1 IN (2) IGNORE ACCENTS", "arithmetic"),
        ('a MATCHES "[à-ü]" IGNORE ACCENTS', "without accents"),
        ({"attr": "a", "op": "contains words", "value": "x", "stemmed": True}, "no stemmer"),
        ({"attr": "a", "op": "contains words", "value": "x", "stemmed": ["english"]}, "no stemmer"),
        ({"attr": "a", "op": "=", "value": "x", "ignore_accents": "yes"}, "neither true nor false"),
    ],
)
def test_a_misplaced_modifier_is_refused(expression, message):
    with pytest.raises(ExpressionError, match=message):
        Engine().subscribe(expression)


@pytest.mark.parametrize(
    ("expression", "value", "hint"),
    [
        ('a = "munchen" IGNORE CASE', "München", "accents or width. Add IGNORE ACCENTS."),
        ('a = "munchen"', "München", "Add IGNORE CASE IGNORE ACCENTS."),
        ('a = "munchen" IGNORE ACCENTS', "München", "case. Add IGNORE CASE."),
        ('a CONTAINS "creme"', "la crème", "would match with IGNORE ACCENTS."),
        ('a CONTAINS WORDS "bike" IGNORE CASE', "Two bikes", 'would match with STEMMED "english".'),
    ],
)
def test_explain_names_the_missing_modifier(expression, value, hint):
    engine = Engine()
    engine.subscribe(expression, id="it")
    assert engine.explain("it", {"a": value}).tree.hint.endswith(hint)
    assert engine.explain("it", {"a": "other"}).tree.hint is None


@pytest.mark.parametrize("constant", ["now-15m", "NOW", "now() - 1h", "now/d", "today", "-24h", "2 days ago"])
def test_an_order_comparison_with_a_relative_time_is_refused(constant):
    for written in ('ts < "{}"', 'a = 1 OR ts >= "{}"', 'ALL a (ts > "{}")'):
        with pytest.raises(ExpressionError, match="no current time"):
            lint(written.format(constant))
    assert not lint(f'ts = "{constant}" OR ts PREFIX "{constant}" OR ts < "no"')


@pytest.mark.parametrize(
    ("phrase", "text", "accents"),
    [
        ("k\u0131rm\u0131z\u0131", "KIRMIZI", ""),
        ("ISPARTA", "\u0131sparta", ""),
        ("istanbul", "İSTANBUL", ""),
        ("iphone", "IPHONE", "IGNORE ACCENTS"),
        ("kirmizi", "KIRMIZI", "IGNORE ACCENTS"),
    ],
)
def test_turkish_stems_follow_turkish_case(phrase, text, accents):
    engine = Engine()
    engine.subscribe(f't CONTAINS WORDS "{phrase}" STEMMED "turkish" {accents}', id="found")
    assert engine.match({"t": text}) == ["found"]
