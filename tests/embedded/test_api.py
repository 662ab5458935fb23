"""The methods of `Engine`, with kernels and without."""

import json
from pathlib import Path
from types import MappingProxyType
from typing import Any

import numpy as np
import orjson
import pytest

import pubsub_cluster
from pubsub_cluster import Engine, Subscription, attr
from pubsub_cluster.base import errors
from pubsub_cluster.base.limits import Limits


@pytest.fixture(autouse=True, params=["kernels", "interpreted"])
def with_and_without_kernels(request: pytest.FixtureRequest) -> None:
    if request.param == "interpreted":
        request.getfixturevalue("interpreted")


EVENT = {"a": 1, "b": {"c": ["x", "é"]}}
TEXT = json.dumps(EVENT, indent=1)


@pytest.mark.parametrize(
    "event",
    [EVENT, MappingProxyType(EVENT), TEXT, f"\ufeff {TEXT}\r\n", TEXT.encode(), memoryview(TEXT.encode())],
    ids=["dict", "mapping", "text", "bom", "bytes", "view"],
)
def test_match_returns_ids_oldest_first(event: Any) -> None:
    engine = Engine()
    assert engine.match(event) == []
    engine.subscribe("a = 2", id="z")
    engine.subscribe('b.c = "é"', id="ü")
    engine.subscribe("a > 1", id="no")
    engine.update("z", attr("a") == 1)
    assert engine.match(event) == ["z", "ü"]
    engine.unsubscribe("z")
    assert engine.match(event) == ["ü"]


@pytest.mark.parametrize(
    "event",
    [b"", b"{", b"[{}]", b"{}\n{}", b"7", b'{"x":"\xff"}', [{}], None, {"a": b"bytes"}, {"a": object()}],
)
def test_match_raises_for_a_refused_event(event: Any) -> None:
    engine = Engine()
    engine.subscribe("NOT a = 1", id="s")
    with pytest.raises(errors.EventError):
        engine.match(event)
    with pytest.raises(errors.EventError):
        engine.explain("s", event)
    assert engine.match({}) == ["s"]


def test_batch_limits_also_apply_to_a_single_event() -> None:
    engine = Engine(limits=Limits(matches_per_batch_max=2, batch_size_bytes_max=100))
    engine.subscribe_many({"id": name, "expr": "a = 1"} for name in "xyz")
    with pytest.raises(errors.LimitError, match="too many subscriptions"):
        engine.match({"a": 1})
    with pytest.raises(errors.LimitError, match="bytes in a batch"):
        engine.match({"a": "x" * 100})
    engine.unsubscribe("y")
    assert engine.match({"a": 1}) == ["x", "z"]


def test_subscriptions_outside_their_window_do_not_count_as_matches() -> None:
    engine = Engine(limits=Limits(matches_per_batch_max=2))
    engine.subscribe_many({"id": name, "expr": "a = 1", "valid_from": "2999-01-01"} for name in "xyz")
    engine.subscribe("a = 1", id="s")
    assert engine.match({"a": 1}) == ["s"]
    assert engine.publish([{"a": 1}] * 2, ids=True).ids == ["s", "s"]
    with pytest.raises(errors.LimitError, match="too many subscriptions"):
        engine.publish([{"a": 1}] * 3)


def test_subscription_matches_only_within_its_window() -> None:
    engine = Engine(injected_clock=True)
    engine.subscribe("a = 1", id="s", valid_from=10, valid_until=20)
    assert "outside its validity window" in str(engine.explain("s", {"a": 1}, at=20))
    found = [engine.match({"a": 1}, at=at) for at in (9, 10, None, 20, 15)]
    assert found == [[], ["s"], ["s"], [], []]
    engine = Engine()
    engine.subscribe("a = 1", id="over", valid_until=20)
    engine.subscribe("a = 1", id="begun", valid_from=20)
    assert engine.match({"a": 1}) == ["begun"]
    with pytest.raises(errors.CallerError, match="injected_clock"):
        engine.match({"a": 1}, at=5)


def test_bulk_changes_report_each_item() -> None:
    engine = Engine()
    items: list[Any] = [
        {"id": "text", "expr": "a = 1"},
        {"id": "text", "expr": "a = 2"},
        {"expr": "a ="},
        {"id": "no expression"},
        None,
        {"expr": orjson.Fragment(b"{")},
        {"id": "json", "expr": {"attr": "a", "op": "<", "value": 2}},
        {"expr": attr("a") >= 1, "metadata": {"k": None}},
    ]
    made = engine.subscribe_many(items, strict=False)
    assert made[0] == Subscription("text", 1, 1, False)
    refusals = [
        errors.DuplicateIdError,
        errors.TextSyntaxError,
        *[errors.ProtocolError] * 2,
        errors.CallerError,
    ]
    assert [type(result) for result in made[1:6]] == refusals
    assert engine.match({"a": 1}) == ["text", "json", "s3"]
    updated = engine.update_many(
        [{"id": "gone", "expr": "a = 1"}, {"id": "text", "expr": "a = 2"}], strict=False
    )
    assert isinstance(updated[0], errors.UnknownIdError) and updated[1] == made[0]
    first, second = engine.unsubscribe_many(["s3", "s3"])
    assert first is None and isinstance(second, errors.UnknownIdError)
    assert engine.match({"a": 1}) == ["json"]
    with pytest.raises(errors.CallerError, match="list"):
        engine.unsubscribe_many("json")


def test_the_iterator_and_the_callback_may_use_the_engine() -> None:
    engine, progress = Engine(), []
    items = ({"id": f"r{n}", "expr": "a = 1"} for n in range(2_001) if f"r{n}" not in engine)
    engine.subscribe_many(items, lambda done: progress.append((done, len(list(engine)))))
    assert progress == [(2_000, 2_000), (2_001, 2_001)]


def test_listing_returns_subscriptions_with_metadata() -> None:
    engine = Engine()
    assert engine and len(engine) == 0
    made = engine.subscribe("a  =  1", id="x", owner="ann", valid_from=5, metadata={"level": 3})
    assert made == {"ok": True, "id": "x", "handle": 1, "clauses": 1, "never": False}
    assert made.id == "x" and not hasattr(made, "other")
    engine.subscribe(attr("b") > 2, id="y")
    before = engine.subscriptions()
    engine.update("x", "a = 3")
    assert list(before) == [("x", 1, "a  =  1"), ("y", 2, {"attr": "b", "op": ">", "value": 2})]
    assert (len(engine), list(engine), "x" in engine, 1 in engine) == (2, ["x", "y"], True, False)
    known, unknown = engine.describe_many(["x", "z"], expressions=True)
    kept = {"owner": "ann", "valid_from": 5, "valid_until": None, "metadata": {"level": 3}, "queue": None}
    assert known == {"id": "x", "handle": 1, "expr": "a = 3", "enabled": True, "set": None, **kept}
    assert isinstance(unknown, errors.UnknownIdError)
    engine.update("x", "a = 3", metadata=None)
    assert engine.describe("x")["metadata"] is None


def test_explain_names_the_failed_condition() -> None:
    engine = Engine()
    engine.subscribe("a = 1 AND b > 5 AND c = 2", id="s")
    why = engine.explain("s", b'{"a": 1, "b": 3}')
    assert not why and why.missed == ["b > 5   [b is 3]", "c = 2   [c is missing]"]
    assert engine.explain("s", {"a": 1, "b": 6, "c": 2}).matches
    with pytest.raises(errors.UnknownIdError):
        engine.explain("t", {})


@pytest.mark.parametrize(
    "expression",
    [
        {"attr": "k", "op": "<", "value": float("inf")},
        MappingProxyType({"attr": "k", "op": ">", "value": float("-inf")}),
        {"attr": np.str_("k"), "op": "=", "value": 1},
        np.str_("k = 1"),
    ],
)
def test_accepted_subscriptions_can_be_matched_and_saved(expression: Any, tmp_path: Path) -> None:
    engine = Engine()
    engine.subscribe(expression, id=np.str_("new"), owner=np.str_("ops"))
    engine.subscribe("k = 2", id="updated")
    made = engine.update(np.str_("updated"), expression)
    assert made.id == made["id"] == "updated"
    engine.save(tmp_path / "rules")
    assert engine.match({"k": 1}) == Engine.load(tmp_path / "rules").match({"k": 1}) == ["new", "updated"]


def test_at_does_not_move_the_system_clock() -> None:
    engine = Engine()
    engine.subscribe("a = 1", id="past", valid_until=20)
    engine.subscribe("a = 1", id="now", valid_from=20, valid_until=2**60)
    found = [engine.publish([{"a": 1}], at=at, ids=True).ids for at in (2**61, None, np.int64(5), None)]
    assert found == [[], ["now"], ["past"], ["now"]]


@pytest.mark.parametrize("at", [1.5, 2**70, True, "5"])
def test_at_is_validated(at: Any) -> None:
    for injected in (False, True):
        with pytest.raises(errors.CallerError, match="64-bit integer"):
            Engine(injected_clock=injected).publish([{}], at=at)


def test_the_generation_can_be_assigned() -> None:
    engine = Engine()
    engine.generation = 7
    assert engine.rebuild() == engine.generation == engine.publish([{}]).generation == 8


def test_limits_and_errors_are_exported() -> None:
    kinds = [
        kind
        for kind in vars(errors).values()
        if isinstance(kind, type) and issubclass(kind, errors.PubSubError)
    ]
    for kind in (Limits, *kinds):
        assert getattr(pubsub_cluster, kind.__name__) is kind and kind.__name__ in pubsub_cluster.__all__


@pytest.mark.long
@pytest.mark.parametrize("end", ["", "\n", "\n\n", "\f"])
@pytest.mark.parametrize("odd", ["{}", "{broken}", "", " ", "{}\r", "{}\f", "\f{}", "{", '{"a":"}'])
def test_large_ndjson_reads_the_same_as_bytes_and_as_text(odd: str, end: str) -> None:
    lines = [json.dumps({"a": number % 3, "pad": "x" * 400}) for number in range(100)]
    text = "\n".join([*lines[:50], odd, *lines[50:]]) + end
    engine = Engine()
    engine.subscribe("a = 1", id="s")
    found, expected = (
        engine.publish(text.encode(), ids=True, strict=False),
        engine.publish(text, strict=False),
    )
    assert [found.ids_of(at) for at in range(len(found))] == [["s"] * count for count in expected.counts]
    assert found.refused.keys() == expected.refused.keys() and found.match_count == 33
