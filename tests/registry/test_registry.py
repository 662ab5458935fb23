"""Staging, applying, rolling back and replaying changes of the catalogue."""

import json
from random import Random
from typing import Any, cast

import msgspec
import orjson
import pytest

from pubsub_cluster.base.errors import (
    DuplicateIdError,
    ExpressionError,
    LimitError,
    PubSubError,
    StartError,
    TextSyntaxError,
    UnknownIdError,
    WindowError,
)
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.coordinator.handlers.describe import describe
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Attribute, Schema
from pubsub_cluster.protocol.change_items import parse_change
from pubsub_cluster.protocol.messages import MAGIC, Op
from pubsub_cluster.registry import registry as registry_module
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter, interning, owners
from pubsub_cluster.shm.catalogue.rows import window_of
from pubsub_cluster.storage.change_groups import Change
from tests.support.random_filters import random_pattern
from tests.support.registries import EXPR, content, new_registry

ITEMS: list[Any] = [
    {
        "id": "a",
        "expr": {"and": [{"attr": "x", "op": "=", "value": 1}, {"attr": "y", "op": "<", "value": 2}]},
    },
    {"expr": {"and": [{"attr": "x", "op": "=", "value": 1}, {"attr": "z", "op": "in", "value": ["u", "v"]}]}},
    {"id": "a", "expr": {"attr": "x", "op": "=", "value": 1}},
    {"id": "b", "expr": {"attr": "x", "op": "=", "value": 1}, "owner": "me", "metadata": {"n": 1}},
    {"id": "c", "expr": {"attr": "y", "op": "<", "value": 2}, "valid_from": 3, "valid_until": 9},
    {"id": "d", "expr": {"attr": "y", "op": "<", "value": 2}, "valid_from": 9, "valid_until": 3},
    {"id": "e", "expr": {"attr": "y", "op": "<", "value": 2}, "valid_from": 1.0},
    {"id": "f", "expr": {"attr": "y", "op": "<", "value": 2}, "metadata": [1]},
    {"id": "g", "expr": {"attr": "y", "op": "<", "value": 2}, "owner": ""},
    {"id": "h", "expr": {"attr": "y", "op": "<", "value": 2}, "owner": None},
    {"id": "", "expr": {"attr": "y", "op": "<", "value": 2}},
    {"id": 7, "expr": {"attr": "y", "op": "<", "value": 2}},
    {"id": "i" * 2_000, "expr": {"attr": "y", "op": "<", "value": 2}},
    {"id": "\u00e9", "expr": {"attr": "y", "op": "<", "value": 2}},
    {"id": "j", "expr": {"attr": "y", "op": "<", "value": 2}, "owner": "\u00e9"},
    {
        "id": "k",
        "expr": {"or": [{"attr": "x", "op": "=", "value": 1}, {"attr": "w", "op": "=", "value": "t"}]},
    },
    {"id": "l", "expr": "x = 1 AND y < 2"},
    {"id": "m", "expr": {"and": [{"attr": "x", "op": "?", "value": 1}]}},
    {"id": "n", "expr": 5},
    {
        "id": "o",
        "expr": {"dialect": "eventbridge", "filter": '{"x": [1], "w": ["t", "u"]}'},
        "enabled": False,
    },
    {"id": "p", "expr": {"dialect": "eventbridge", "filter": {"x": [2], "w": [{"anything-but": "t"}]}}},
    {"id": "q", "expr": {"dialect": "eventbridge", "filter": {"x": 2}}},
    {"id": "s2", "expr": {"attr": "x", "op": "=", "value": 1}},
    {"expr": {"attr": "x", "op": "=", "value": 3}},
]


def as_received(op: Op, items: list[Any]) -> list[Any]:
    """Return items as the coordinator decodes them from a typical request."""
    found = parse_change([MAGIC, msgspec.json.encode({"op": op.value, "request": "r", "items": items})])
    assert found is not None
    return list(found.header["items"])


def decoded(staged: list[tuple[Change, Any] | Exception]) -> list[Any]:
    """Return the results of staging, with decoded expressions."""
    found: list[Any] = []
    for one in staged:
        if isinstance(one, PubSubError):
            found.append(one.to_dict())
        else:
            assert isinstance(one, tuple)
            change, answer = one
            found.append(
                (msgspec.structs.replace(change, expression=json.loads(change.expression or b"null")), answer)
            )
    return found


def test_bulk_staging_equals_staging_one_by_one() -> None:
    """The fast path for common items, against the general one."""
    one, many = new_registry(), new_registry()
    expected = decoded([staged_alone(one, item) for item in ITEMS])
    assert decoded(many.stage_many(Op.SUBSCRIBE, as_received(Op.SUBSCRIBE, ITEMS))) == expected
    changes = sum(isinstance(entry, tuple) for entry in expected)
    assert 8 < changes < len(ITEMS)
    one.apply(changes)
    many.apply(changes)
    assert (many.catalogue.counts(), rows_of(many)) == (one.catalogue.counts(), rows_of(one))
    updates = [{**item, "id": "a"} for item in ITEMS]
    expected = decoded([staged_alone(one, item, "update") for item in updates])
    assert decoded(many.stage_many(Op.UPDATE, as_received(Op.UPDATE, updates))) == expected
    changes = sum(isinstance(entry, tuple) for entry in expected)
    one.apply(changes)
    many.apply(changes)
    assert (many.catalogue.counts(), rows_of(many)) == (one.catalogue.counts(), rows_of(one))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_all_ways_to_subscribe_give_the_same_catalogue(seed: int) -> None:
    rng = Random(seed)
    pieces = [
        "a = 1",
        "a = 2",
        "a > 0",
        'b LIKE "x*"',
        'c = " AND "',
        "d > e",
        "NOT EXISTS f",
        "g =",
        "h = 1",
    ]
    options: list[Any] = [{"owner": "me"}, {"valid_until": 5}, {"enabled": False}, {"metadata": {"n": 1}}]
    one, many, now = registries = new_registry(), new_registry(), new_registry()
    for registry in registries:
        registry.linter.real_clock = True
    for first in range(0, 200, 20):
        items = []
        for number in range(first, first + 20):
            text = " AND ".join(rng.choices([*pieces, f"n = {number}"], k=rng.randint(1, 3)))
            pattern = {"dialect": "eventbridge", "filter": random_pattern(rng)}
            name = str(rng.randrange(number + 1) if rng.random() < 0.05 else number)
            option = rng.choice(options) if seed % 2 and rng.random() < 0.3 else {}
            items.append({"id": name, "expr": pattern if rng.random() < 0.2 else text, **option})
        expected = decoded([staged_alone(one, item) for item in items])
        assert decoded(many.stage_many(Op.SUBSCRIBE, as_received(Op.SUBSCRIBE, items))) == expected
        assert decoded([staged_alone(now, item, "now") for item in items]) == expected
        for registry in (one, many):
            registry.apply(len(registry.staged_changes()))
    assert one.version == many.version == now.version == now.live_count > 100
    assert [rows_of(registry) for registry in (many, now)] == [rows_of(one)] * 2
    assert vars(many.details) == vars(one.details)


def rows_of(registry: Registry) -> list[Any]:
    reader, rows = CatalogueReader.of(registry.catalogue), range(registry.catalogue.counts().rows)
    names = [reader.id_bytes(row).decode() for row in rows]
    return [(*registry.live(name)[2][:4], reader.normal_form(row)) for row, name in enumerate(names)]


def test_a_guard_refuses_single_items_of_a_request() -> None:
    def guard(change: Change) -> None:
        seen.append(change.subscription_id)
        if change.subscription_id in "bd":
            raise LimitError("over the quota")

    registry, seen = new_registry(), list[str]()
    items = as_received(Op.SUBSCRIBE, [{"id": name, "expr": EXPR} for name in "abcde"])
    staged = registry.stage_many(Op.SUBSCRIBE, items, guard)
    assert [one[1]["handle"] if isinstance(one, tuple) else None for one in staged] == [1, None, 2, None, 3]
    assert seen == list("abcde")
    registry.apply(3)
    assert registry.rows_of(list("abcde")) == [0, -1, 1, -1, 2]
    assert registry.catalogue.counts().rows == 3


def staged_alone(registry: Registry, item: Any, op: str = "subscribe") -> tuple[Change, Any] | Exception:
    stage = {
        "subscribe": registry.stage_subscribe,
        "update": registry.stage_update,
        "now": registry.subscribe_now,
    }
    try:
        return stage[op](item)
    except PubSubError as error:
        return error


@pytest.mark.parametrize("count", [1, 40])
def test_a_failed_commit_leaves_nothing_in_the_catalogue(count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(owners, "FIRST_OWNERS", 50)
    monkeypatch.setattr(interning, "FIRST_KEPT", 2)

    def stage(registry: Registry, *names: str) -> None:
        for name in names:
            items = [
                {"id": f"{name}{n}", "owner": f"{name}{n}", "expr": f"{name} = {n % 3} AND x > {ord(name)}"}
                for n in range(count)
            ]
            items[0] |= {"valid_until": ord(name)}
            registry.stage_many(Op.SUBSCRIBE, as_received(Op.SUBSCRIBE, items))

    failed, expected = new_registry(), new_registry()
    for registry in (failed, expected):
        stage(registry, "a")
        registry.apply(count)
    stage(failed, "b", "c")
    assert content(failed) == content(expected) and failed.catalogue.owner_number("b0") is None
    failed.rollback()
    failed.staging.next_handle = expected.next_handle
    for registry in (failed, expected):
        stage(registry, "c", "b")
        registry.apply(count)
        assert registry.catalogue.counts()[:2] == (2 * count, 2)
        registry.apply(count)
    assert content(failed) == content(expected)


def test_items_that_do_not_fit_together_are_staged_one_by_one() -> None:
    registry = Registry(CatalogueWriter.in_memory(200), EMPTY_SCHEMA, DEFAULT_LIMITS)
    items = as_received(Op.SUBSCRIBE, [{"expr": EXPR, "id": str(number)} for number in range(210)])
    staged = registry.stage_many(Op.SUBSCRIBE, items)
    assert [isinstance(one, tuple) for one in staged] == [True] * 200 + [False] * 10
    assert {type(one) for one in staged[200:]} == {LimitError}
    registry.apply(200)
    assert registry.live_count == 200


def test_an_update_that_does_not_fit_leaves_the_staged_change_before_it() -> None:
    registry = Registry(CatalogueWriter.in_memory(200), EMPTY_SCHEMA, DEFAULT_LIMITS)
    registry.stage_subscribe({"id": "a", "expr": EXPR})
    staged = registry.stage_many(Op.UPDATE, [{"id": "a", "expr": EXPR, "valid_until": n} for n in range(205)])
    assert [one[0].version for one in staged if isinstance(one, tuple)] == list(range(2, 201))
    assert getattr(registry.staging.find("a"), "valid_until", None) == 198
    registry.apply(200)
    assert (registry.live_count, registry.live("a")[2].valid_until) == (1, 198)


def test_a_staged_change_is_invisible_until_it_is_applied() -> None:
    registry = new_registry()
    _, answer = registry.stage_subscribe({"id": "a", "expr": EXPR})
    assert answer == {"ok": True, "id": "a", "handle": 1, "clauses": 1, "never": False}
    assert (registry.catalogue.counts().rows, registry.version) == (0, 0)
    registry.apply(1)
    assert (registry.catalogue.counts().rows, registry.version, registry.live_count) == (1, 1, 1)


def test_later_requests_see_staged_changes() -> None:
    registry = new_registry()
    registry.stage_subscribe({"id": "a", "expr": EXPR})
    with pytest.raises(DuplicateIdError):
        registry.stage_subscribe({"id": "a", "expr": EXPR})
    registry.stage_unsubscribe("a")
    with pytest.raises(UnknownIdError):
        registry.stage_unsubscribe("a")
    registry.stage_subscribe({"id": "a", "expr": EXPR})
    registry.apply(3)
    reader = CatalogueReader.of(registry.catalogue)
    assert reader.columns.removed_version[:2].tolist() == [2, 0]
    assert reader.columns.handle[:2].tolist() == [1, 2]


def test_update_keeps_handle_and_window_and_replaces_the_row() -> None:
    registry = new_registry()
    registry.stage_subscribe({"id": "a", "expr": EXPR, "owner": "me", "valid_from": 3, "valid_until": 9})
    registry.apply(1)
    registry.stage_update({"id": "a", "expr": "y > 5", "valid_until": 12})
    registry.apply(1)
    counts, columns = registry.catalogue.counts(), CatalogueReader.of(registry.catalogue).columns
    assert columns.handle[:2].tolist() == [1, 1]
    assert columns.removed_version[:2].tolist() == [2, 0]
    assert [window_of(columns, counts.windows, row) for row in range(2)] == [(3, 9), (3, 12)]
    assert columns.owner[0] == columns.owner[1]


def test_metadata_with_a_non_json_number_is_refused() -> None:
    registry = new_registry()
    for number in (float("nan"), float("inf")):
        with pytest.raises(ExpressionError, match="NaN or an infinity"):
            registry.stage_subscribe({"id": "a", "expr": EXPR, "metadata": {"a": {"b": [number]}}})
    registry.stage_subscribe({"id": "a", "expr": EXPR, "metadata": {"a": None, "b": "null"}})


def described(registry: Registry, subscription_id: str) -> dict[str, Any]:
    decoded: dict[str, Any] = orjson.loads(
        orjson.dumps(describe(registry, cast(ChangeLog, None), [subscription_id]))
    )[0]
    return decoded


def test_previously_stored_metadata_is_returned_unchanged() -> None:
    """It was accepted before metadata was checked for being encodable."""
    registry = new_registry()
    stored = b'{"n":100000000000000000000,"deep":' + b"[" * 260 + b"]" * 260 + b"}"
    made = registry.stage_subscribe({"id": "a", "expr": EXPR})[0]
    registry = new_registry()
    registry.replay(lambda: [msgspec.structs.replace(made, metadata=stored)])
    assert described(registry, "a")["metadata"]["n"] == 1e20


def test_metadata_follows_a_subscription() -> None:
    registry = new_registry()
    changes = [
        registry.stage_subscribe({"id": "a", "expr": EXPR, "metadata": {"title": "T", "tags": ["x"]}})[0]
    ]
    changes.append(registry.stage_update({"id": "a", "expr": "y > 5"})[0])
    changes.append(registry.stage_subscribe({"id": "b", "expr": EXPR})[0])
    assert described(registry, "a")["error"]["code"] == "unknown_id"
    registry.apply(3)
    assert described(registry, "a") == {
        "enabled": True,
        "revision": 2,
        "set": None,
        "queue": None,
        "ok": True, "id": "a", "handle": 1, "owner": "default", "valid_from": None, "valid_until": None,
        "metadata": {"title": "T", "tags": ["x"]},
    }  # fmt: skip
    assert described(registry, "b")["metadata"] is None
    again = new_registry()
    again.replay(lambda: iter(changes))
    assert described(again, "a") == described(registry, "a")
    registry.stage_update({"id": "a", "expr": EXPR, "metadata": None})
    registry.stage_update({"id": "b", "expr": EXPR, "metadata": {"n": 1}})
    registry.rollback()
    assert described(registry, "a")["metadata"] is not None and described(registry, "b")["metadata"] is None
    registry.stage_update({"id": "a", "expr": EXPR, "metadata": None})
    registry.stage_unsubscribe("b")
    registry.stage_subscribe({"id": "b", "expr": EXPR})
    registry.apply(3)
    assert described(registry, "a")["metadata"] is None and described(registry, "b")["metadata"] is None
    registry.stage_subscribe({"id": "c", "expr": EXPR, "metadata": {"n": 2}})
    registry.stage_subscribe({"id": "d", "expr": EXPR})
    registry.apply(2)
    assert described(registry, "c")["metadata"] == {"n": 2} and described(registry, "d")["metadata"] is None


@pytest.mark.parametrize(
    ("metadata", "error"),
    [("text", ExpressionError), ([1], ExpressionError), ({"a": "x" * 5_000}, LimitError)],
)
def test_bad_metadata_is_refused(metadata: object, error: type[PubSubError]) -> None:
    registry = new_registry()
    with pytest.raises(error, match="metadata"):
        registry.stage_subscribe({"id": "a", "expr": EXPR, "metadata": metadata})


def test_rollback_discards_changes_and_never_reuses_a_handle() -> None:
    registry = new_registry()
    registry.stage_subscribe({"id": "a", "expr": EXPR})
    registry.apply(1)
    registry.stage_unsubscribe("a")
    registry.stage_subscribe({"id": "b", "expr": EXPR})
    registry.rollback()
    with pytest.raises(DuplicateIdError):
        registry.stage_subscribe({"id": "a", "expr": EXPR})
    change, answer = registry.stage_subscribe({"id": "b", "expr": EXPR})
    assert change.version == 2
    assert answer["handle"] == 3
    registry.apply(1)
    assert registry.live_count == 2


def test_assigned_ids_do_not_collide_with_given_ones() -> None:
    registry = new_registry()
    registry.stage_subscribe({"id": "s2", "expr": EXPR})
    _, answer = registry.stage_subscribe({"expr": EXPR})
    assert answer["id"] not in ("", "s2")


@pytest.mark.parametrize(
    ("item", "error"),
    [
        ("x", ExpressionError),
        ({"id": "a"}, ExpressionError),
        ({"id": "a", "expr": EXPR, "colour": 1}, ExpressionError),
        ({"id": "", "expr": EXPR}, PubSubError),
        ({"id": 7, "expr": EXPR}, PubSubError),
        ({"id": "a", "expr": "x ="}, TextSyntaxError),
        ({"id": "a", "expr": {"attr": "x", "op": "~", "value": 1}}, ExpressionError),
        ({"id": "a", "expr": EXPR, "valid_from": 5, "valid_until": 5}, WindowError),
        ({"id": "a", "expr": EXPR, "valid_from": "now"}, WindowError),
        ({"id": "a", "expr": EXPR, "valid_until": 2**63}, WindowError),
    ],
)
def test_a_bad_item_changes_nothing(item: object, error: type[PubSubError]) -> None:
    registry = new_registry()
    with pytest.raises(error):
        registry.stage_subscribe(item)
    _, answer = registry.stage_subscribe({"id": "a", "expr": EXPR})
    assert answer["handle"] == 1


@pytest.mark.parametrize("group", [1, 2, 3, 10_000])
def test_replay_loads_only_live_subscriptions(group: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry_module, "REPLAY_GROUP", group)
    registry = new_registry()
    changes: list[Change] = []
    for stage, item in (
        (registry.stage_subscribe, {"id": "a", "expr": EXPR, "owner": "me"}),
        (registry.stage_subscribe, {"id": "b", "expr": 'x = "é" OR NOT y > 2', "valid_until": 7}),
        (registry.stage_update, {"id": "a", "expr": "z <= 4"}),
        (registry.stage_unsubscribe, "b"),
        (registry.stage_subscribe, {"id": "b", "expr": EXPR}),
        (registry.stage_subscribe, {"id": "c", "expr": EXPR}),
        (registry.stage_unsubscribe, "c"),
    ):
        changes.append(stage(item)[0])
        registry.apply(1)
    again = new_registry()
    again.replay(lambda: changes)
    assert (again.version, again.live_count) == (registry.version, 2)
    reader = CatalogueReader.of(again.catalogue)
    assert again.catalogue.counts().rows == 2, "dead rows are reclaimed"
    assert reader.columns.handle[:2].tolist() == [1, 3]
    assert [reader.subscription_id(row) for row in range(2)] == ["a", "b"]
    assert reader.owner_name(int(reader.columns.owner[0])) == "me"
    assert reader.normal_form(0).predicates[0].attribute == "z"
    _, answer = again.stage_subscribe({"expr": EXPR})
    assert answer["handle"] == 5, "a handle is never given twice, not even that of a removed subscription"


@pytest.mark.parametrize("loaded", [0, 12, 20])
def test_replay_of_many_updates_replaces_the_originals_that_were_loaded(loaded: int) -> None:
    registry, again, names = new_registry(), new_registry(), [f"n{number}" for number in range(20)]
    changes = [registry.stage_subscribe({"id": name, "expr": EXPR, "metadata": {}})[0] for name in names]
    changes += [registry.stage_update({"id": name, "expr": "z = 1", "metadata": None})[0] for name in names]
    for _ in changes:
        registry.apply(1)
    again.replay(lambda: changes[:loaded])
    again.replay(lambda: changes[loaded:])
    assert (again.live_count, again.dead_count) == (20, loaded)
    assert [again.live(name)[2] for name in names] == [registry.live(name)[2] for name in names]
    assert [again.row_versions.version_of(row) for row in again.rows_of(names)] == list(range(21, 41))


def test_a_stored_subscription_that_does_not_fit_is_named() -> None:
    registry = new_registry()
    change, _ = registry.stage_subscribe({"id": "wide", "expr": "a = 'text'"})
    small = Registry(CatalogueWriter.in_memory(100), Schema([Attribute("a", "integer")]), DEFAULT_LIMITS)
    with pytest.raises(StartError, match="wide"):
        small.replay(lambda: [change])


def test_catalogue_is_full_exactly_at_its_limit() -> None:
    registry = Registry(CatalogueWriter.in_memory(200), EMPTY_SCHEMA, DEFAULT_LIMITS)
    registry.stage_subscribe({"expr": EXPR})
    for _ in range(199):  # one change is always staged
        registry.stage_subscribe({"expr": EXPR})
        registry.apply(1)
    with pytest.raises(LimitError, match="full"):
        registry.stage_subscribe({"expr": EXPR})
    registry.apply(1)
    assert registry.catalogue.counts().rows == 200
    assert not registry.staging._overlay
