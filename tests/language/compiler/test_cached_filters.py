"""SQL, SNS and ANY get the same forms, warnings and errors from the caches as from the general compiler."""

import json
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any

import msgspec
import pytest

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.base.tenants import qualified
from pubsub_cluster.language.compiler import vocabulary
from pubsub_cluster.language.compiler.form_columns import FORMS_MIN
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.compiler.vocabulary import Form, NumberedForm, unnumbered
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.subscription import ExpressionReader, decoded, owned_form
from pubsub_cluster.language.syntax.json_form import expression_from_any, expression_to_json
from tests.support.scale import scaled

ATTRIBUTES = [
    {"name": "a", "domain": "integer", "unique": True},
    {"name": "b", "domain": "string"},
    {"name": "t", "domain": "timestamp"},
    {"name": "l.a", "domain": "float"},
    {"name": "l.b", "domain": "string"},
    {"name": "l.t", "domain": "timestamp"},
]
DECLARED = Schema.from_json({"attributes": ATTRIBUTES})
CLOSED = Schema.from_json({"attributes": ATTRIBUTES, "closed": True})

NUMBERS = ["1", "2", "5", "1.0", "2.5", "0", "1700000000"]
ODD_NUMBERS = [
    "010",
    "007",
    "-3",
    "1e3",
    "1.",
    "0x1F",
    "2L",
    "9223372036854775808",
    "TRUE",
    "b",
    "7 / 2",
    "2 + 1",
]
STRINGS = ["'x'", "'y'", "'xy'"]
ODD_STRINGS = [
    *("''", "'it''s'", "'x AND y'", "'(x'", "'x)'", "'a--b'", "'10'", "'10.0.0.0/8'", "'x%'", "'é'", '"x"'),
    *(r"'C:\temp'", r"'\bé'", "'2026-01-31T09:30:00Z'", "'now'", "'1, 2'"),
]
SQL_NAMES = ["t", "user.a", "sys.label", "[a b]", "l.a", "in", "True", "$", "notes", "exists_", "é"]
SQL_TESTS = [
    *("{n} <> {v}", "{n} NOT IN ({v}, {w})", "{n} BETWEEN {v} AND {w}", "{n} NOT BETWEEN {v} AND {w}", "{n}"),
    *(
        "{n} LIKE {v}",
        "{n} NOT LIKE {v}",
        "{n} IS NULL",
        "{n} in ({v})",
        "{v} < {n}",
        "{n}={v}OR c=1",
        "TRUE",
    ),
    *(
        "{n} = {v} -- note",
        "{n} /* AND */ = {v}",
        "EXISTS({n})",
        "{n} + 1 > {v}",
        "({n} = {v}) = (c = 1)",
        "",
    ),
    *("{n} BETWEEN {v}", "({n} = {v}", "{n} = {v})", "{n} = NOT c"),
]
TEXT_NAMES = ["t", "_", "_.a", "l", "l.a", "`a b`", "a:", "$.a", "a[0]", "and", "é"]
TEXT_TESTS = [
    *("{n} != {v}", "{n} NOT IN ({v}, {w})", "{n} BETWEEN {v} AND {w}", "{n}", "{n} LIKE {v}", "EXISTS {n}"),
    *(
        "NOT EXISTS {n}",
        "{n} PREFIX {v}",
        "{n} CONTAINS WORDS {v}",
        "{n} MATCHES {v}",
        "{n} = {v} IGNORE CASE",
    ),
    *("{n} CONTAINS {v}", "{n} IN (1,000)", "{n} IS NULL", "{n} = {v})", "ANY m (a = {v})"),
]
VALUES: list[Any] = [["x"], ["x", "y"], [1], [1, "x"], [{"numeric": [">", 1]}], [{"prefix": "x"}]]
ODD_VALUES: list[Any] = [
    *([], [None], "x", [{"exists": False}], [{"anything-but": "x"}], ["10.0.0.0/8"], [{"wildcard": "*"}]),
    *({"a": [1]}, {"a": [1], "b": ["x"]}, [{"numeric": ["=", 1_700_000_000]}], [True], [{"suffix": "x"}]),
]


def mostly(rng: Random, usual: list[Any], odd: list[Any]) -> Any:
    return rng.choice(usual if rng.random() < 0.88 else odd)


def condition(rng: Random, names: list[str], tests: list[str], depth: int = 1) -> str:
    if depth and rng.random() < 0.15:
        operands = [condition(rng, names, tests, depth - 1) for _ in range(2)]
        return rng.choice(["({} OR {})", "NOT ({} AND {})", "NOT {}", "({} AND {})"]).format(*operands)
    name = mostly(rng, ["a", "b", "c"], names)
    usual = STRINGS if name == "b" else NUMBERS
    v, w = (mostly(rng, usual, ODD_NUMBERS + ODD_STRINGS) for _ in range(2))
    test = mostly(rng, ["{n} = {v}", "{n} > {v}", "{n}<={v}", "{n} IN ({v}, {w})", rng.choice(tests)], tests)
    return str(test.format(n=name, v=v, w=w))


def joined(rng: Random, conditions: list[str]) -> str:
    first, *others = conditions
    return first + "".join(mostly(rng, [" AND "], [" and ", " OR ", "\nAND "]) + one for one in others)


def selector(rng: Random) -> Any:
    text = joined(rng, [condition(rng, SQL_NAMES, SQL_TESTS) for _ in range(rng.randint(1, 3))])
    wrapped, atom = {"dialect": "sql", "filter": text}, {"attr": "a", "op": "<", "value": 2}
    return mostly(rng, [wrapped], [{"and": [wrapped, atom]}, {"not": wrapped}, {"or": [atom, wrapped]}])


def policy(rng: Random) -> Any:
    keys = [mostly(rng, ["a", "b", "c"], ["t", "l", "l.a", "FilterPolicy", "$or", "$.a"]) for _ in range(2)]
    members = {key: mostly(rng, VALUES, ODD_VALUES) for key in keys}
    given = mostly(rng, [members, json.dumps(members)], [{}, "", {"FilterPolicy": members}])
    return {"dialect": rng.choice(["sns", "sns", "eventbridge"]), "filter": given}


def text_with_any(rng: Random) -> str:
    def some(least: int) -> list[str]:
        return [condition(rng, TEXT_NAMES, TEXT_TESTS) for _ in range(rng.randint(least, 2))]

    head = mostly(rng, ["ANY l"], ["ALL l", "NOT ANY l", "ANY ATTRIBUTE", "ANY l.m", "ANY a", "ANY 1"])
    conditions = [
        *some(0),
        f"{head} ({joined(rng, some(1))})",
        *mostly(rng, [[]], [["ANY l (a = 1)"], ["l = 1"]]),
    ]
    rng.shuffle(conditions)
    return joined(rng, conditions)


def json_with_any(rng: Random) -> Any:
    while True:
        with suppress(CallerError):
            given = expression_to_json(expression_from_any(text_with_any(rng), DEFAULT_LIMITS))
            if "where" in given and rng.random() < 0.2:
                given["where"] = {"and": [given["where"]]}
            return given


def outcome(form_of: Callable[[bytes], Form], linter: Linter, data: bytes) -> Any:
    try:
        form = form_of(data)
        findings = list(linter.check(form, data))
        assert not findings or linter.doubtful([form] * FORMS_MIN), data
        return repr(unnumbered(form)), repr(unnumbered(owned_form(form, qualified("acme", "ann")))), findings
    except CallerError as error:
        return error.to_dict()


@pytest.mark.parametrize("draw", [selector, policy, text_with_any, json_with_any])
@pytest.mark.parametrize(
    ("schema", "limits", "share_min"),
    [
        (EMPTY_SCHEMA, DEFAULT_LIMITS, 0.2),
        (DECLARED, DEFAULT_LIMITS, 0.1),
        (CLOSED, DEFAULT_LIMITS, 0.03),
        (EMPTY_SCHEMA, Limits(string_size_bytes_max=1, name_size_bytes_max=2, clauses_max=1), 0.03),
        (EMPTY_SCHEMA, Limits(nesting_depth_max=3), 0),
        (EMPTY_SCHEMA, Limits(nodes_per_subscription_max=5), 0),
    ],
)
def test_cached_rules_equal_uncached_ones(
    draw: Callable[[Random], Any],
    schema: Schema,
    limits: Limits,
    share_min: float,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(vocabulary, "PREDICATES_MAX", 200)
    rng, reader, linter = Random(1), ExpressionReader(schema, limits), Linter(schema)
    kinds: Counter[type] = Counter()

    def cached(data: bytes) -> Form:
        kinds[type(form := reader.form_of(data))] += 1
        return form

    def general(data: bytes) -> Form:
        return normalise(expression_from_any(decoded(data), limits, schema), schema, limits)

    for _ in range(count := scaled(600)):
        given = draw(rng)
        data = msgspec.json.encode(given) if rng.random() < 0.8 else json.dumps(given).encode()
        assert outcome(cached, linter, data) == outcome(general, Linter(schema), data), data
    assert kinds[NumberedForm] >= share_min * count


@pytest.mark.parametrize("first", ["a = 1 OR b = 2", "a=1OR b=2", "a = 1 -- note", "NOT a = 1", "a <> 1"])
def test_known_selector_keeps_its_precedence_beside_an_and(first: str) -> None:
    reader = ExpressionReader()
    for text in (first, f"{first} AND c = 3", f"c = 3 AND {first}"):
        given = {"dialect": "sql", "filter": text}
        assert unnumbered(reader.form_of(msgspec.json.encode(given))) == normalise(expression_from_any(given))
