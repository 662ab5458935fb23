"""Templates give the general compiler's normal form, or its error, whatever the constants are."""

import contextlib
import random
import re
from typing import Any

import orjson
import pytest

from pubsub_cluster import Engine
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language import subscription
from pubsub_cluster.language.compiler import from_template, template
from pubsub_cluster.language.compiler.from_template import SIGHTINGS, TemplateCompiler
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Attribute, DomainKind, Schema
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.language.syntax.json_form import expression_from_json, expression_to_json
from pubsub_cluster.language.syntax.text_form import parse_text
from tests.support import computed
from tests.support.compiled_text import check, outcome

ROUNDS, VARIANTS = 60, 8
NUMBERS = ["0", "1", "1", "1.0", "2", "2.5", "7", "89.999", "90", "179.9999", "180", "500", "1e3", "007"]
ODD_NUMBERS = [
    "-0",
    "-1",
    "-2.5",
    "1e999",
    "9223372036854775807",
    "9223372036854775808",
    "1" * 30,
    ".5",
    "'x'",
]
TEXTS = ['"x"', '"x"', "'X'", '""', '"x y"', '"*x?"', '"é"', "'it''s'", r'"\\"', r'"\"\n"', r"r'\d'", '"`)"']
ODD_TEXTS = [r'"\d+"', r'"\ud800"', '"\ud800"', '"("', '"2026-01-01T00:00:00Z"', '"x""', "1", "TRUE", "b"]
JSON_CONSTANTS: list[Any] = [0, 1, 1.0, 2.5, -1, 90, 180, 179.9999, "x", "", "X y", "é", "("]
ODD_JSON: list[Any] = [True, None, 2**63, float("nan"), float("inf"), "\ud800", [], (1,), {"$int": "1"}]
CONSTANT = re.compile(r"""("(?:[^"\\]|\\.)*"|'[^']*')|(?<![\w\[.])[0-9][0-9.e+]*""")
COMMON = [
    "POINT(lat, lon) WITHIN 500 m OF (48.1, 11.5)",
    "place WITHIN 1.5km OF (-33.9, -70.6) AND a > 1 AND a < 7",
    "NOT place WITHIN 2 mi OF POINT(1, 2) OR POINT(a, b) WITHIN 3 km OF (1, 2)",
    "(price - open) / open > 0.05",
    "a -1 > - b * 2",
    "NUMBER(code) / 100 BETWEEN 5 AND 5.99",
    "ANY lines (sku NOT IN ('a', 'b') AND qty != 0) AND kind != 'test'",
    "a % 10 IN (1, 2) AND b IN ('x', 'y')",
    'type = "order" AND ANY lines (state = "late" AND days > 3)',
    "ALL lines (sku NOT IN (1, 2, 3) OR days BETWEEN 1 AND 2)",
    "items[0].sku PREFIX 'x' IGNORE CASE AND c = 1",
    r"ANY lines (note MATCHES '\d+' AND note CONTAINS WORDS 'x' STEMMED 'english')",
    "a = 1 AND b IS NOT NULL",
    '(title CONTAINS WORDS "road bike" IGNORE CASE OR text CONTAINS WORDS "road bike" IGNORE CASE) AND '
    'category IN ("a","b") AND price <= 500 AND POINT(lat, lon) WITHIN 5000 m OF (48.1, 11.5)',
]
TRICKY = ["a > 1/2/20", "a/2 > 1", "a = 1 AND `b 1` IS NULL", "a[1] IN [1, 2] AND b IN (1, 2]", "1 IN a[0]"]
DECLARED = (
    Attribute("a", DomainKind.INTEGER, unique=True),
    Attribute("b", DomainKind.FLOAT),
    Attribute("c", DomainKind.TIMESTAMP),
    Attribute("a.b", DomainKind.STRING),
)
SETTINGS = [
    (EMPTY_SCHEMA, DEFAULT_LIMITS),
    (Schema(DECLARED[1:]), DEFAULT_LIMITS),
    (Schema(DECLARED), DEFAULT_LIMITS),
    (Schema(DECLARED, closed=True), DEFAULT_LIMITS),
    (EMPTY_SCHEMA, Limits(string_size_bytes_max=3, clauses_max=1)),
    (EMPTY_SCHEMA, Limits(nodes_per_subscription_max=90, nesting_depth_max=3)),
]


def examples(rng: random.Random) -> list[str]:
    return [*COMMON, *TRICKY, *(computed.expression(rng, rng.randrange(3)) for _ in range(ROUNDS))]


def other_text(rng: random.Random, text: str) -> str:
    def other(found: re.Match[str]) -> str:
        usual, odd = (TEXTS, ODD_TEXTS) if found[1] else (NUMBERS, ODD_NUMBERS)
        return rng.choices([found[0], rng.choice(usual), rng.choice(odd)], [6, 12, 1])[0]

    return CONSTANT.sub(other, text)


def other_json(rng: random.Random, obj: Any, key: str = "") -> Any:
    if isinstance(obj, dict):
        return {name: other_json(rng, value, name) for name, value in obj.items()}
    if isinstance(obj, list):
        times = rng.choice([0, 1, 1, 1, 2, 40]) if key == "value" else 1
        return [other_json(rng, value, key) for value in obj * times]
    if rng.random() < 0.01:
        return rng.choice(ODD_JSON + JSON_CONSTANTS)
    if key in ("op", "attr", "point", "$attr", "$number", "stemmed") or isinstance(obj, bool):
        return obj
    return rng.choice([obj, *[one for one in JSON_CONSTANTS if isinstance(one, str) is isinstance(obj, str)]])


@pytest.mark.long
@pytest.mark.parametrize(("schema", "limits"), SETTINGS)
def test_texts_with_other_constants_agree_with_the_parser(schema: Schema, limits: Limits) -> None:
    rng, reader = random.Random(repr((schema.names, limits))), ExpressionReader(schema, limits)
    for text in examples(rng):
        for variant in [text, *(other_text(rng, text) for _ in range(VARIANTS))]:
            check(reader, variant, schema, limits)


@pytest.mark.long
@pytest.mark.parametrize(("schema", "limits"), SETTINGS)
def test_json_with_other_constants_agrees_with_the_general_compiler(schema: Schema, limits: Limits) -> None:
    rng, reader = random.Random(repr((schema.names, limits))), ExpressionReader(schema, limits)

    def check_json(obj: Any) -> None:
        expected = outcome(lambda: normalise(expression_from_json(obj, limits), schema, limits))
        assert outcome(lambda: reader.normalised(obj)) == expected, obj

    for text in examples(rng):
        with contextlib.suppress(PubSubError):
            obj = expression_to_json(parse_text(text))
            for variant in [obj] * SIGHTINGS + [other_json(rng, obj) for _ in range(VARIANTS)]:
                check_json(variant)


@pytest.mark.parametrize("text", COMMON)
def test_common_rules_get_a_template_in_both_forms(text: str) -> None:
    tree = parse_text(text)
    for given in (text, expression_to_json(tree)):
        compiler = TemplateCompiler(EMPTY_SCHEMA, DEFAULT_LIMITS)
        forms = [compiler.normal_form(given) for _ in range(2 * SIGHTINGS)]
        assert forms[0] is None and forms[-1] == normalise(tree)


@pytest.mark.usefixtures("interpreted")
@pytest.mark.parametrize("as_json", [False, True])
def test_a_load_takes_the_general_path_only_for_its_first_rules(
    as_json: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    compiled: list[Any] = []
    monkeypatch.setattr(subscription, "normalise", lambda *given: compiled.append(given) or normalise(*given))
    texts = [f"ANY lines (sku IN {tuple(range(n + 2))}) AND a * {n} > 0.{n}" for n in range(100)]
    engine = Engine()
    engine.subscribe_many(
        {"id": str(n), "expr": expression_to_json(parse_text(text)) if as_json else text}
        for n, text in enumerate(texts)
    )
    assert len(compiled) < SIGHTINGS
    assert engine.match({"lines": [{"sku": 99}], "a": 1}) == ["98", "99"]


def test_caches_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(from_template, "FINGERPRINTS_MAX", 4)
    monkeypatch.setattr(template, "MEANINGS_MAX", 4)
    reader = ExpressionReader()
    for number in range(100):
        text = f"ALL a{number // 10} (b = {number % 7})"
        assert reader.form_of(orjson.dumps(text)) == normalise(parse_text(text))
        assert len(reader._templates._templates) <= 4 and len(reader._templates._meanings) <= 4
