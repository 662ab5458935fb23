"""The fast paths for text rules give the parser's normal form, or the parser's error."""

import random

import orjson
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.compiler import from_conditions, text_cuts
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Attribute, DomainKind, Schema
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.language.syntax.text_form import format_text, parse_text
from tests.support import strategies
from tests.support.compiled_text import check
from tests.support.scale import scaled

DECLARED = (Attribute("a", DomainKind.INTEGER, unique=True), Attribute("orders", DomainKind.STRING))
NAMES = ["a", "b", "b", "orders", "order", "`order`", "not.x", "é", "`x AND y`", "$c", "any", "ignore"]
NUMBERS = ["1", "1.0", "-2", "007", "2.5e1", "9223372036854775807", "-0.0", "0.1250", "3.00000"]
STRINGS = ['"x"', "'x'", '""', '"a = 1 AND b = 1"', r'"\"\n"', "'é,1)'", '"{}"', '"*x?"', r'"\\"']
ODD = [
    *("AND", "OR", "NOT", "EXISTS", "IN", "BETWEEN", "TRUE", "NULL", "inf", "-inf", "ATTRIBUTE", "CASE"),
    *"()[],\"'`\\=<{}\0",
    *("\u0131n", "\u0130N", "LI\u212aE", "exi\u017fts", "``", "1e999", "1.", "1x", "9223372036854775808"),
    *("1" * 30, r'"\q"', r'"\ud800"', '"\ud800"', "IGNORE CASE", "AND ()", "UNDER", "b"),
]


def random_tokens(rng: random.Random, depth: int) -> list[str]:
    if depth and rng.random() < 0.6:
        left, right = random_tokens(rng, depth - 1), random_tokens(rng, depth - 1)
        both = [*left, rng.choice(["AND", "AND", "OR"]), *right]
        return rng.choice([both, both, ["(", *both, ")"], ["NOT", *left], ["NOT", "(", *both, ")"]])
    name, negation = rng.choice(NAMES), rng.choice([[], ["NOT"]])
    one, two = rng.choices(rng.choice([NUMBERS, STRINGS, [*NUMBERS, "TRUE", "FALSE"]]), k=2)
    folded = ["IGNORE", "CASE"] * (rng.random() < 0.15)
    return rng.choice(
        [
            [name, "=", one, *folded],
            [name, rng.choice(["!=", "<>", "<", "<=", ">", ">="]), one],
            [name, rng.choice(["PREFIX", "SUFFIX", "CONTAINS", "LIKE"]), rng.choice(STRINGS), *folded],
            [name, *negation, "IN", "(", one, ",", two, ")", *folded],
            [name, "BETWEEN", one, "AND", two],
            [name, rng.choice(["=", "<>", "<", ">="]), rng.choice(NAMES), *folded],
            [name, "IN", "(", *[each for _ in range(9) for each in (rng.choice([one, two]), ",")], two, ")"],
            rng.choice([[name, *negation, "EXISTS"], [*negation, "EXISTS", name]]),
        ]
    )


def random_text(rng: random.Random) -> str:
    """Return an expression, often with a token added, dropped or replaced, or with unusual spacing."""
    tokens = random_tokens(rng, rng.randrange(4))
    while rng.random() < 0.3:
        at = rng.randrange(len(tokens) + 1)
        tokens[at : at + rng.randrange(2)] = rng.choices(ODD, k=rng.randrange(2))
    if rng.random() < 0.6:
        return " ".join(tokens)
    gaps = [" ", " ", " ", "", "\n\t", "\u00a0"]
    return "".join(rng.choice([token, token.lower()]) + rng.choice(gaps) for token in tokens)


@pytest.mark.long
@pytest.mark.parametrize(
    ("schema", "limits"),
    [
        (EMPTY_SCHEMA, DEFAULT_LIMITS),
        (Schema(DECLARED), DEFAULT_LIMITS),
        (Schema(DECLARED, closed=True), DEFAULT_LIMITS),
        (EMPTY_SCHEMA, Limits(string_size_bytes_max=3, name_size_bytes_max=5, clauses_max=1)),
        (EMPTY_SCHEMA, Limits(nodes_per_subscription_max=4)),
        *[(EMPTY_SCHEMA, Limits(nesting_depth_max=depth)) for depth in range(3)],
    ],
)
def test_fast_path_agrees_with_the_parser_on_random_and_damaged_texts(schema: Schema, limits: Limits) -> None:
    rng, reader = random.Random(repr((schema.names, limits))), ExpressionReader(schema, limits)
    for _ in range(600):
        check(reader, random_text(rng), schema, limits)


@settings(max_examples=scaled(40))
@given(st.data())
def test_fast_path_agrees_with_the_parser_under_any_schema(data: st.DataObject) -> None:
    schema = data.draw(strategies.schemas())
    text = format_text(data.draw(strategies.expressions(schema)))
    check(ExpressionReader(schema), text, schema, DEFAULT_LIMITS)


@pytest.mark.parametrize(
    ("text", "is_conjunction"),
    [
        ('service = "a" AND level IN ("warn", "error") AND region NOT IN ("eu")', False),
        ("symbol = 'x' AND NUMBER(price) > 5 AND NUMBER(`a b`) BETWEEN 1 AND 2", True),
        ("a.b between 1 and 2.5 and (c='x AND y' and exists d)\n", True),
        (r'`a b` LIKE "*\\x*" IGNORE CASE AND ok = TRUE', True),
        ('ip IN_NETWORK "10.0.0.0/8" AND path MATCHES "a+"', True),
        ("a = 1 OR b = 2 AND NOT (c < 3 OR NOT NOT EXISTS d)", False),
        ("symbol = 'x' AND high > `low` AND a = b IGNORE CASE", True),
        (f"a IN {tuple(range(500))}", True),
    ],
    ids=lambda value: str(value)[:20],
)
def test_common_rules_take_a_fast_path(text: str, is_conjunction: bool) -> None:
    form = ExpressionReader().form_of(orjson.dumps(text))
    assert form.normal_form() == normalise(parse_text(text))
    assert form.clause_plan.is_plain is is_conjunction


def test_a_spelling_of_one_form_is_not_valid_in_the_other() -> None:
    reader = ExpressionReader()
    assert reader.known.read(b'"a = 1"') and reader.known.read(b'{"attr":"a","op":"exists"}')
    assert reader.known.read(b'{"and":[{a = 1}]}') is None
    assert reader.known.read(orjson.dumps('"attr":"a","op":"exists"')) is None


def test_caches_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("SHAPES_MAX", "NAMES_MAX"):
        monkeypatch.setattr(text_cuts, name, 4)
    monkeypatch.setattr(from_conditions, "PART_CACHE_MAX", 4)
    reader = ExpressionReader()
    for size in range(0, 400, 20):
        check(reader, f"a{size} = 1 AND {' ' * (size // 2)}b = '{'x' * size}'", EMPTY_SCHEMA, DEFAULT_LIMITS)
        spellings, cutter = reader.known._part_cache, reader.known._text._cutter
        assert len(spellings) <= 4 + 1 and all(len(key) <= 256 for key in spellings)
        assert cutter._shape.cache_info().maxsize == cutter._name.cache_info().maxsize == 4
