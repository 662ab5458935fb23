"""The cache in a saved engine changes only the time that loading takes."""

import random
from unittest import mock

import pytest

from pubsub_cluster import Attribute, Cluster, Engine, Schema
from pubsub_cluster.base import installation
from pubsub_cluster.base.errors import LimitError, StoreError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.embedded import cache, index, table
from pubsub_cluster.storage.packed_file import opened
from pubsub_cluster.workers.kernels._sources import imported_sources

RULES = [
    "a = {0} AND b IN ({1}, 7.5, true)",
    'a > {0} OR NOT t PREFIX "{1}"',
    't CONTAINS WORDS "runs {1}" STEMMED "english"',
    "ANY c (@ > {0} AND @ < {1})",
    't BETWEEN STRING "é{0}" AND STRING "é{1}x"',
    "a = `b`",
]


@pytest.fixture(scope="module")
def engine():
    rng, made = random.Random(1), Engine(injected_clock=True)
    items = [
        {
            "id": f"é{n}",
            "expr": rng.choice(RULES).format(rng.randrange(4), rng.randrange(5, 9)),
            "owner": f"o{n % 7}",
            "metadata": {"n": n} if n % 3 else None,
            "enabled": n % 11 > 0,
            "valid_until": 5 if n % 13 == 0 else None,
        }
        for n in range(1_300)
    ]
    assert not [one for one in made.subscribe_many(items) if isinstance(one, Exception)]
    made.update_many({"id": f"é{n}", "expr": f"a = {n % 5}"} for n in range(500, 0, -9))
    made.unsubscribe_many(f"é{n}" for n in range(0, 1_300, 10))
    return made


@pytest.fixture
def path(engine, tmp_path):
    engine.save(tmp_path / "rules")
    return tmp_path / "rules"


def outcome(engine):
    events = [{"a": n % 5, "b": n % 9, "c": [n % 8], "t": f"é{n % 9} running {n % 9}"} for n in range(45)]
    return engine.describe_many(engine, expressions=True), [engine.match(event, at=9) for event in events]


def loaded(path, **settings):
    """Return the engine, and whether its expressions were compiled."""
    with mock.patch.object(
        table.Registry, "replay", autospec=True, side_effect=table.Registry.replay
    ) as replay:
        return Engine.load(path, injected_clock=True, **settings), replay.called


def damage(path, column):
    with opened(path, "backup") as file:
        start = file._sections[column]["start"]
    data = bytearray(path.read_bytes())
    data[start] ^= 1
    path.write_bytes(data)


def test_a_cached_engine_is_neither_compiled_nor_indexed(engine, path):
    expected = outcome(engine)
    with mock.patch.object(index, "build_layout", side_effect=AssertionError):
        made, was_compiled = loaded(path)
        path.write_bytes(b"")  # nothing may still be mapped
        assert outcome(made) == expected and not was_compiled and made.generation == 1


@pytest.mark.long
@pytest.mark.parametrize("updates", [5, 4_000])  # the second compacts before the first match
def test_a_cached_engine_changes_like_a_compiled_one(path, updates):
    def changed(engine):
        seen = [engine.subscribe("a = 1 AND b IN (5, 7.5, true)", owner="o1"), engine.unsubscribe("é1")]
        seen += [engine.update("é11", enabled=True), engine._table.registry.catalogue.counts().predicates]
        engine.update_many({"id": "é2", "expr": f"b = {n % 9}"} for n in range(updates))
        engine.update("é3", "a = 2")
        return seen, outcome(engine)

    compiled, was_compiled = loaded(path, cache=False)
    assert changed(loaded(path)[0]) == changed(compiled) and was_compiled


@pytest.mark.long
@pytest.mark.parametrize(
    "column", ["catalogue.literal", "layout.cluster_blob", "sources", "metadata", "paused"]
)
def test_a_damaged_cache_is_ignored(engine, path, column, caplog):
    damage(path, column)
    made, was_compiled = loaded(path)
    assert outcome(made) == outcome(engine) and was_compiled and "is unusable" in caplog.text


def test_damaged_expressions_are_refused_despite_the_cache(path):
    damage(path, "changes-1")
    with pytest.raises(StoreError, match="damaged"):
        Engine.load(path)


def test_the_cache_of_other_code_is_ignored(engine, path, monkeypatch):
    monkeypatch.setattr(cache, "source_digest", lambda _: "other")
    made, was_compiled = loaded(path)
    assert outcome(made) == outcome(engine) and was_compiled


@pytest.mark.parametrize("changed", ["_IMPORTED_NS", "_IMPORTED_IDENTITY"])
def test_a_process_that_outlives_an_upgrade_neither_reads_nor_writes_a_cache(engine, path, changed):
    with mock.patch.object(installation, changed, 0):
        assert loaded(path)[1]
        engine.save(path)
    assert loaded(path)[1]


@pytest.mark.parametrize(("zone", "is_cached"), [("Europe/Berlin", False), ("UTC", True), ("+01:00", True)])
def test_constants_in_a_named_time_zone_are_not_cached(zone, is_cached, tmp_path):
    made = Engine(Schema([Attribute("t", "timestamp", zone=zone)]))
    made.subscribe_many([{"expr": 't = "2027-01-01T10:00:00"'}] * 1_001)
    made.save(tmp_path / "rules")
    assert loaded(tmp_path / "rules")[1] != is_cached


def test_the_key_covers_the_compiler_and_the_builder():
    names = {"/".join(one.parts[-2:]) for one in imported_sources(cache.Path(cache.__file__))}
    assert names >= {
        "compiler/normalise.py",
        "dialects/patterns.py",
        "dialects/sql.py",
        "syntax/text_form.py",
        "catalogue/codec.py",
        "index/blob.py",
        "packing/pack.py",
    }


def test_other_limits_are_applied_to_new_expressions(path):
    engine = Engine.load(path, limits=Limits(nodes_per_subscription_max=2))
    assert len(engine) == len(Engine.load(path))
    with pytest.raises(LimitError, match="connectives"):
        engine.subscribe("a = 1 AND b = 2")
    with pytest.raises(LimitError, match="rows_max"):
        Engine.load(path, rows_max=1_000)


def test_a_file_may_have_no_cache(engine, path, monkeypatch):
    engine.save(path, cache=False)
    assert loaded(path)[1]
    monkeypatch.setattr(cache, "build_layout", mock.Mock(side_effect=MemoryError))
    engine.save(path)
    made, was_compiled = loaded(path)
    assert outcome(made) == outcome(engine) and was_compiled


@pytest.mark.cluster
def test_a_cluster_restores_the_expressions_alone(engine, path):
    damage(path, "sources")
    with Cluster(shards=1, replicas=1) as cluster, cluster.client() as client:
        client.restore(path)
        assert list(client.subscriptions()) == list(engine.subscriptions())
