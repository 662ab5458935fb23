"""`Engine.save` and `Engine.load`."""

import errno
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import pytest

from pubsub_cluster import Attribute, Cluster, Engine, Schema, attr
from pubsub_cluster.base.errors import CallerError, EventError, LimitError, StoreError
from pubsub_cluster.base.limits import Limits
from tests.support.systems import replaced_syncs

pytestmark = pytest.mark.usefixtures("interpreted")


@pytest.fixture
def engine() -> Engine:
    made = Engine(Schema([Attribute("a", "integer")]), Limits(name_size_bytes_max=50), rows_max=3_000)
    made.subscribe("a = 0", id="é", owner="ann", valid_from=5, metadata={"tags": ["x"]})
    made.subscribe(attr("b") < float("inf"), id="tree")
    made.subscribe("a = 1", id="over", valid_until=7)
    made.update("é", "a = 1")
    made.unsubscribe(made.subscribe("a = 1").id)
    return made


@pytest.fixture
def path(engine: Engine, tmp_path: Path) -> Path:
    engine.save(tmp_path / "rules")
    return tmp_path / "rules"


def contents(engine: Engine) -> list[object]:
    return list(engine.describe_many(engine, expressions=True))


def test_load_restores_everything_that_was_saved(engine: Engine, path: Path) -> None:
    loaded = Engine.load(str(path))
    assert contents(loaded) == contents(engine)
    assert loaded.match({"a": 1, "b": 1}) == ["é", "tree"]
    assert loaded.subscribe("a = 2").handle == 5
    with pytest.raises(EventError):
        loaded.match({"a": "text"})
    with pytest.raises(LimitError):
        loaded.subscribe("a = 1", id="x" * 51)


@pytest.mark.long
def test_compacted_and_empty_engines_can_be_saved(engine: Engine, path: Path) -> None:
    engine.subscribe_many({"id": f"r{n}", "expr": "a = 5"} for n in range(1_100))
    engine.update_many({"id": f"r{n * 7 % 1_100}", "expr": f"a = {n}"} for n in range(4_100))
    engine.save(path)
    Engine.load(path).save(path)
    assert contents(Engine.load(path)) == contents(engine)
    Engine().save(path)
    assert len(Engine.load(path)) == 0


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda data: data[:-1], "truncated"),
        (lambda data: data.replace(b"a = 1", b"a = 2"), "damaged"),
        (lambda data: data[:8] + b"\x63" + data[9:], "unsupported format"),
        (lambda data: b"", "empty"),
    ],
)
def test_a_damaged_file_is_refused(path: Path, damage: Callable[[bytes], bytes], message: str) -> None:
    path.write_bytes(damage(path.read_bytes()))
    with pytest.raises(StoreError, match=message):
        Engine.load(path)


def test_too_small_a_capacity_is_refused(path: Path) -> None:
    with pytest.raises(LimitError, match="rows_max"):
        Engine.load(path, rows_max=2)


def test_a_failed_save_loses_nothing(path: Path) -> None:
    full = OSError(errno.ENOSPC, "No space")
    with replaced_syncs(mock.Mock(side_effect=full)), pytest.raises(StoreError, match="No space"):
        Engine().save(path)
    assert list(path.parent.iterdir()) == [path] and len(Engine.load(path)) == 3
    path.write_text("notes")
    for target in (path, path.parent, path.parent / "missing" / "rules"):
        with pytest.raises(StoreError):
            Engine().save(target)
    assert path.read_text() == "notes"


def test_engines_may_save_to_one_path_at_once(engine: Engine, path: Path) -> None:
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda one: one.save(path), [engine, Engine()] * 10))
    assert contents(Engine.load(path)) in ([], contents(engine))


@pytest.mark.cluster
def test_a_cluster_and_an_engine_exchange_files(path: Path) -> None:
    with Cluster(shards=1, replicas=1) as cluster, cluster.client() as client:
        client.restore(path)
        assert client.publish([{"a": 1, "b": 1}], ids=True).ids_of(0) == ["é", "tree"]
        client.update("tree", "a = 2")
        with cluster.client(tenant="acme") as acme:
            acme.apply("rules", [{"id": "tree", "owner": "ann", "expr": "a = 3", "metadata": {"n": 1}}])
            theirs = list(acme.subscriptions())
        client.backup(path, full=False)
        listed = list(client.subscriptions())
    other = Engine.load(path, tenant="acme")
    assert list(other.subscriptions()) == theirs and other.match({"a": 3}) == ["tree"]
    with pytest.raises(CallerError, match="no subscriptions of this tenant"):
        Engine.load(path, tenant="acne")
    with pytest.raises(CallerError, match=r'left out; seen \["acme", "default"\]'):
        Engine.load(path)
    loaded = Engine.load(path, tenant="default")
    assert list(loaded.subscriptions()) == listed
    assert loaded.match({"a": 2}) == ["tree"]
