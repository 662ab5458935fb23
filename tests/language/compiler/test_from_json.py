"""The JSON fast path agrees with the general path, also with warm caches."""

import json
import random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.compiler.vocabulary import unnumbered
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Attribute, DomainKind, Schema
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.language.syntax.json_form import expression_from_json, expression_to_json
from tests.support import strategies
from tests.support.compiled_text import outcome
from tests.support.vectors import load_vectors

SMALL = Limits(nodes_per_subscription_max=12, nesting_depth_max=4, clauses_max=3, string_size_bytes_max=3)


def same(compiler: ExpressionReader, obj: Any, schema: Schema, limits: Limits) -> None:
    expected = outcome(lambda: normalise(expression_from_json(obj, limits), schema, limits))
    assert outcome(lambda: compiler.normalised(obj)) == expected
    if form := compiler.known.read(json.dumps(obj).encode()):
        assert outcome(lambda: form) == expected


@given(st.data(), st.sampled_from([Limits(), SMALL]))
def test_fast_path_agrees_with_the_general_path(data: st.DataObject, limits: Limits) -> None:
    schema = data.draw(st.one_of(st.just(EMPTY_SCHEMA), strategies.schemas()))
    compiler = ExpressionReader(schema, limits)
    for _ in range(3):
        obj = expression_to_json(data.draw(strategies.expressions(schema)))
        same(compiler, obj, schema, limits)
        same(compiler, obj, schema, limits)


def test_fast_path_agrees_with_the_general_path_on_the_vectors() -> None:
    compiler = ExpressionReader()
    for vector in load_vectors():
        for step in vector["steps"]:
            if not isinstance(step.get("expr", ""), str):
                same(compiler, step["expr"], EMPTY_SCHEMA, Limits())


@pytest.mark.parametrize(
    "obj",
    [
        None,
        [],
        {},
        {"and": 1},
        {"and": [1]},
        {"and": [], "or": []},
        {"xor": []},
        {"attr": "a", "op": "=", "value": None},
        {"attr": "", "op": "=", "value": 1},
        {"attr": "a", "op": "<", "value": True},
        {"attr": "a", "op": ["="], "value": 1},
        {"attr": "a", "op": "=", "value": 2**63},
        {"attr": "a", "op": "=", "value": float("nan")},
        {"attr": "a", "op": "=", "value": "\ud800"},
        {"attr": "a", "op": "=", "value": 1, "ignore_case": 1},
        {"not": {"attr": "a", "op": "matches", "value": "("}},
    ],
)
def test_fast_path_errors_equal_those_of_the_general_path(obj: Any) -> None:
    same(ExpressionReader(), obj, EMPTY_SCHEMA, Limits())


@pytest.mark.long
@pytest.mark.parametrize(
    "limits", [Limits(), SMALL, Limits(nodes_per_subscription_max=9), Limits(nesting_depth_max=2)]
)
@pytest.mark.parametrize("schema", [EMPTY_SCHEMA, Schema([Attribute("a", DomainKind.STRING, unique=True)])])
def test_filters_beside_other_conditions_agree_with_the_general_path(schema: Schema, limits: Limits) -> None:
    rng, compiler = random.Random(1), ExpressionReader(schema, limits)

    def leaf() -> Any:
        text = " ".join(
            rng.choices(["red", "-red", "é", "OR", '"a b"', "™", "bike", "&"], k=rng.randrange(4))
        )
        search = {"text": text, "fields": rng.sample("abc", rng.randint(1, 3))}
        circle = {
            "point": rng.sample("axy", 2),
            "op": "within",
            "meters": 900,
            "lat": rng.choice([1, 90, 91]),
        }
        return rng.choice(
            [
                {"dialect": "search", "filter": search},
                {"dialect": "search", "filter": text},
                {
                    "dialect": "sql",
                    "filter": rng.choice(["a IN ('x', 'y')", "x = 1", "x = TRUE", "x + 1 > y"]),
                },
                {"dialect": "eventbridge", "filter": {"a": ["x", {"prefix": "long"}], "x": [1, True]}},
                circle | {"lon": rng.choice([2, 179.999])},
                {"attr": rng.choice("ax"), "op": ">", "value": rng.choice([1, "x"])},
            ]
        )

    def tree(depth: int) -> Any:
        if not depth or rng.random() < 0.3:
            return leaf()
        connective = rng.choice(["and", "and", "or", "not"])
        return {connective: tree(depth - 1) if connective == "not" else [tree(depth - 1) for _ in range(3)]}

    for _ in range(300):
        same(compiler, tree(rng.randint(1, 2)), schema, limits)


def test_equal_constants_of_different_types_are_distinguished() -> None:
    compiler = ExpressionReader()
    forms = [
        unnumbered(compiler.form_of(b'{"attr":"a","op":"=","value":%b}' % value))
        for value in (b"1", b"true", b"1.0", b'"1"')
    ]
    assert forms[0] == forms[2]
    assert len({form.predicates for form in forms}) == 3
    assert [form.predicates[0].value_kind for form in forms] == [2, 1, 2, 3]
