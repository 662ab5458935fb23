"""Items of a change are encoded to the same bytes in bulk and one by one."""

from dataclasses import astuple
from typing import Any

import orjson
import pytest

from pubsub_cluster import attr, search
from pubsub_cluster.base.errors import CallerError, PubSubError
from pubsub_cluster.calls.changes import (
    encode_item,
    encode_items,
    subscription_from,
    subscriptions_from,
    with_wire_values,
)
from pubsub_cluster.language.expression import Atom, Operator
from pubsub_cluster.protocol.messages import SUBSCRIBE_ITEM_FIELDS

EXPR = {"attr": "a", "op": "=", "value": 1}
SIZE_BYTES_MAX = 1_000
USUAL: list[dict[str, Any]] = [
    {"expr": EXPR},
    {"id": "a", "expr": "a = 1", "owner": "o", "valid_from": 1, "metadata": {"n": [1.5, True]}},
    {"id": "a", "expr": orjson.Fragment(b'{"attr": "a", "op": "=", "value": 1}')},
]
UNUSUAL: list[Any] = [
    {"id": "a"},
    {"expr": EXPR, "more": 1},
    {"expr": {"attr": "a", "op": "=", "value": float("nan")}},
    {"expr": EXPR, "valid_from": None},
    {"expr": EXPR, "owner": object()},
    {"expr": Atom("a", Operator.EQ, 1)},
    {"expr": {"attr": "a", "op": "=", "value": "x" * SIZE_BYTES_MAX}},
    [],
]


def test_bulk_encoding_equals_encoding_one_by_one() -> None:
    together = encode_items(USUAL, SUBSCRIBE_ITEM_FIELDS, SIZE_BYTES_MAX)
    each = [encode_item(item, SUBSCRIBE_ITEM_FIELDS, SIZE_BYTES_MAX) for item in USUAL]
    assert together == b"[" + b",".join(each) + b"]"


@pytest.mark.parametrize("item", UNUSUAL)
def test_unusual_item_disables_bulk_encoding(item: Any) -> None:
    assert encode_items([*USUAL, item], SUBSCRIBE_ITEM_FIELDS, SIZE_BYTES_MAX) is None
    try:
        encode_item(item, SUBSCRIBE_ITEM_FIELDS, SIZE_BYTES_MAX)
    except PubSubError as error:
        assert error.condition


def test_conditions_and_integer_names_are_encoded_in_bulk() -> None:
    rules = (
        search("bike -kids") & attr("a").is_in([1, 2]),
        attr("a") < float("inf"),
        Atom("a", Operator.EQ, 1),
    )
    items = [{"id": number, "owner": 7, "expr": one} for number, one in enumerate((*rules, "a = 1"))]
    together = encode_items(list(map(with_wire_values, items)), SUBSCRIBE_ITEM_FIELDS, SIZE_BYTES_MAX)
    alone = [encode_item(item, SUBSCRIBE_ITEM_FIELDS, SIZE_BYTES_MAX) for item in items]
    assert together == b"[%b]" % b",".join(alone) and items[0]["id"] == 0
    for item in ({"id": 1, "expr": 5}, {"id": True, "expr": "a"}, {"expr": rules[0], "dialect": "sql"}):
        assert with_wire_values(item) is item


def test_filters_are_wrapped_alike_in_a_list_and_alone() -> None:
    filters: list[Any] = ['{"a": [1]}', {"a": [1]}, {"dialect": "sql", "filter": "a = 1"}]
    items = [{"dialect": name, "expr": one, "id": "x"} for one in filters for name in ("eventbridge", None)]
    alone = [encode_item(item, SUBSCRIBE_ITEM_FIELDS, SIZE_BYTES_MAX) for item in items]
    assert encode_items(items, SUBSCRIBE_ITEM_FIELDS, SIZE_BYTES_MAX) == b"[%b]" % b",".join(alone)
    assert encode_items([{"dialect": "other", "expr": "a"}], SUBSCRIBE_ITEM_FIELDS, SIZE_BYTES_MAX) is None


@pytest.mark.parametrize(
    "more",
    [
        {},
        {"revision": 7},
        {"warnings": [{"code": "c", "message": "m"}]},
        {"retained": {"count": 1, "events": []}},
    ],
)
def test_results_are_read_alike_in_a_list_and_alone(more: dict[str, Any]) -> None:
    good = {"ok": True, "id": "a", "handle": 1, "clauses": 2, "never": False}
    results, error = [good, good | more | {"id": "b"}], CallerError("refused")
    expected = [astuple(subscription_from(one)) for one in results]
    assert list(map(astuple, subscriptions_from(results))) == expected
    assert subscriptions_from([good, error]) == [subscription_from(good), error]
