"""`clear_when` is validated like an expression, and stored like metadata."""

from dataclasses import replace

import msgspec
import pytest

from pubsub_cluster.base.budget import NotQuick
from pubsub_cluster.base.errors import TextSyntaxError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.protocol.change_items import ChangeItem
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.registry.staging import Pace
from pubsub_cluster.shm.catalogue import CatalogueWriter
from pubsub_cluster.storage.details import Details
from pubsub_cluster.storage.packed_file import PackedWriter, opened

RULE = {"id": "a", "expr": "c > 8", "clear_when": "c < 6"}


def new_registry(limits=DEFAULT_LIMITS):
    return Registry(CatalogueWriter.in_memory(1_000), EMPTY_SCHEMA, limits)


def change(registry, op, *items):
    """Apply items as they come from the wire."""
    results = registry.stage_many(op, msgspec.json.decode(msgspec.json.encode(items), type=list[ChangeItem]))
    registry.apply(len(registry.staged_changes()))
    return results


def test_an_update_keeps_replaces_or_removes_it_and_leaves_the_checksum():
    registry = new_registry()
    summaries = registry.summaries()
    change(registry, Op.SUBSCRIBE, RULE)
    for given, stored in (({}, b'"c < 6"'), ({"clear_when": "c<5"}, b'"c<5"'), ({"clear_when": None}, None)):
        change(registry, Op.UPDATE, {"id": "a", "expr": "c > 8", **given})
        assert registry.details.clear_when.get("a") == stored
    assert len(set(summaries.checksum[:4])) == 1
    assert summaries.size_bytes[:4].tolist() == [14, 14, 12, 7]


def test_a_bulk_load_shares_one_object_and_stores_no_predicate(monkeypatch, tmp_path):
    registry = new_registry()
    monkeypatch.setattr(registry.staging, "subscribe", None)  # the path for single items
    change(registry, Op.SUBSCRIBE, *(RULE | {"id": str(number)} for number in range(50)))
    assert registry.catalogue.counts().predicates == 1
    registry.stage_unsubscribe("7")
    registry.apply(1)
    with PackedWriter(tmp_path / "file", "snapshot") as file:
        registry.details.write(file)
        file.finish({})
    with opened(tmp_path / "file", "snapshot") as file:
        for details in (registry.details, registry.details.copy(), Details.read(file)):
            assert list(details.clear_when.values()) == [b'"c < 6"'] * 49
            assert len(set(map(id, details.clear_when.values()))) == 1


def test_errors_and_warnings_name_it():
    registry, conditions = new_registry(), ["c <", "c < 1 AND c > 2", "NOT c = 1"]
    error, (made, warned), (_, unindexed) = change(
        registry, Op.SUBSCRIBE, *(RULE | {"id": one, "clear_when": one} for one in conditions)
    )
    assert type(error) is TextSyntaxError
    assert error.fields["member"] == "clear_when"
    [warning] = warned["warnings"]
    assert all(text.startswith("in `clear_when`: ") for text in (str(error), warning["message"]))
    assert "warnings" not in unindexed
    assert new_registry().answer_of(made)["warnings"] == [warning]  # for a request resent after a restart


@pytest.mark.parametrize("condition", [r'c MATCHES "\\pL{20}"', f"c IN {tuple(range(2_000))}"], ids=len)
def test_an_expensive_one_waits_for_the_compiler(condition):
    def later(*_):
        raise NotQuick

    registry = new_registry()
    registry.set_pace(Pace(compile=later))
    assert change(registry, Op.SUBSCRIBE, RULE | {"clear_when": condition}) == []


def test_a_replay_takes_one_beyond_the_limits():
    [(made, _)] = change(new_registry(), Op.SUBSCRIBE, RULE | {"clear_when": f"c IN {tuple(range(50))}"})
    registry = new_registry(replace(DEFAULT_LIMITS, nodes_per_subscription_max=10))
    registry.replay(lambda: [made])
    registry.check_conditions(lambda: True)
    assert registry.details.clear_when["a"] == made.clear_when
