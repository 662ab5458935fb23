"""Conjunctions are prepared without a tree, and come out as they would with one."""

import json
from typing import Any

import pytest

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema
from pubsub_cluster.language.syntax.json_form import expression_from_json, expression_to_json
from pubsub_cluster.pipeline.prepare.subscriptions import SubscriptionPreparer

SCHEMA = Schema((Attribute("n", DomainKind.INTEGER, unique=True),))
ONE = {"attr": "n", "op": "=", "value": 1}
PARTS = [
    ONE,
    {"value": 1.0, "op": "=", "attr": "x"},
    {"attr": "x", "op": "=", "value": True},
    {"attr": "x", "op": "=", "value": {"$int": "9007199254740993"}},
    {"attr": "s", "op": "contains", "value": "},{", "ignore_case": False},
    {"attr": "s", "op": "in", "value": [str(number) for number in range(300)]},
    {"attr": "s", "op": "is null"},
    {"or": [{"not": ONE}, {"and": []}]},
]


def test_fast_path_stores_the_same_form_as_the_tree() -> None:
    preparer = SubscriptionPreparer(SCHEMA)
    for parts in ([], PARTS, *([first, second] for first in PARTS for second in PARTS)):
        expected = json.dumps(expression_to_json(expression_from_json({"and": parts})), separators=(",", ":"))
        assert preparer.prepared({"expr": {"and": parts}}, "id")["expr"] == expected


@pytest.mark.parametrize(
    "expression",
    [
        {"and": ONE},
        {"and": [ONE], "or": []},
        {"and": [ONE, "n = 1"]},
        {"and": [ONE, {"attr": "n", "op": "~", "value": 1}]},
        {"and": [{"dialect": "sql", "filter": "n ="}]},
    ],
)
def test_fast_path_errors_equal_those_of_the_tree(expression: Any) -> None:
    with pytest.raises(PubSubError) as expected:
        expression_from_json(expression)
    with pytest.raises(PubSubError) as found:
        SubscriptionPreparer(SCHEMA).prepared({"expr": expression}, "id")
    assert str(found.value) == str(expected.value)


def test_values_and_contradictions_are_still_checked() -> None:
    preparer = SubscriptionPreparer(SCHEMA)
    with pytest.raises(PubSubError) as found:
        preparer.prepared({"expr": {"and": [{**ONE, "value": "one"}]}}, "id")
    assert found.value.code == "bad_domain"
    assert "warnings" in preparer.prepared({"expr": {"and": [ONE, {**ONE, "value": 2}]}}, "id")
