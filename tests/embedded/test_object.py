"""An engine as a Python object: forked, pickled, copied and dropped."""

import contextlib
import copy
import gc
import multiprocessing
import os
import pickle
import subprocess
import sys
import threading
import weakref
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from pubsub_cluster import Engine, PubSubError
from pubsub_cluster.base.errors import CallerError, DomainError, LimitError, SegmentError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.embedded import locks, saving, table
from pubsub_cluster.language.schema import Attribute, Schema
from pubsub_cluster.shm.catalogue.store import CatalogueStore
from tests.support.forked_answers import answer_of_child

pytestmark = pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")


class Named(Engine):
    def __init__(self, name: str) -> None:
        schema, limits = Schema([Attribute("a", "integer")]), Limits(name_size_bytes_max=20)
        super().__init__(schema, limits, rows_max=4, injected_clock=True)
        self.name = name


@contextlib.contextmanager
def paused_in(call: Callable[[], object], owner: object, name: str, pause_s: float) -> Iterator[None]:
    """Make a call in a thread, which waits before one step until the block ends, or for `pause_s`."""
    step, has_paused, may_go_on = getattr(owner, name), threading.Event(), threading.Event()

    def paused(*arguments: Any) -> Any:
        setattr(owner, name, step)
        has_paused.set()
        may_go_on.wait(pause_s)
        return step(*arguments)

    setattr(owner, name, paused)
    thread = threading.Thread(target=call)
    thread.start()
    try:
        assert has_paused.wait(30)
        yield
    finally:
        may_go_on.set()
        thread.join()


@pytest.mark.usefixtures("interpreted")
def test_a_fork_waits_for_the_call_of_another_thread() -> None:
    engine = Engine()
    with paused_in(lambda: engine.subscribe("a = 1", id="s"), engine._table, "_record", 0.3):
        assert answer_of_child(lambda: (engine.unsubscribe("s"), engine.match({"a": 1}))) == "(None, [])"
    assert engine.match({"a": 1}) == ["s"]


def test_forked_child_refuses_an_engine_that_was_in_use(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(locks, "FORK_WAIT_S_MAX", 0.01)
    busy, idle = Engine(), Engine()
    with paused_in(lambda: busy.subscribe("a = 1", id="s"), busy._table, "_record", 60):
        assert "Fork between calls" in answer_of_child(lambda: list(busy))
        assert answer_of_child(lambda: list(idle)) == "[]"
    assert list(busy) == ["s"]


def test_a_child_can_save_while_its_parent_does(tmp_path: Path) -> None:
    engine = Engine()
    with paused_in(lambda: engine.save(tmp_path / "parent"), saving, "write", 60):
        assert answer_of_child(lambda: engine.save(tmp_path / "child")) == "None"
    assert sorted(os.listdir(tmp_path)) == ["child", "parent"]


@pytest.mark.usefixtures("interpreted")
@pytest.mark.parametrize("duplicate", [copy.copy, copy.deepcopy, lambda one: pickle.loads(pickle.dumps(one))])
def test_a_copy_is_equal_and_independent(duplicate: Callable[[Named], Named]) -> None:
    engine = Named("rules")
    engine.subscribe("a = 1", id="kept", owner="ops", metadata={"n": 1})
    engine.subscribe("a = 1", id="expired", valid_until=50)
    engine.subscribe("a = 1", id="removed")
    engine.unsubscribe("removed")
    engine.match({}, at=100)
    engine.generation = 7
    made = duplicate(engine)
    assert (type(made), made.name, made.generation) == (Named, "rules", 7)
    assert made.describe_many(made, expressions=True) == engine.describe_many(engine, expressions=True)
    assert made.match({"a": 1}, at=10) == ["kept"]  # the clock does not run backwards
    assert made.subscribe("a = 2").handle == engine.subscribe("a = 3").handle
    assert engine.match({"a": 2}) == made.match({"a": 3}) == []
    with pytest.raises(DomainError):
        made.subscribe('a = "x"')
    with pytest.raises(CallerError):
        made.subscribe("a = 1", id="x" * 21)
    assert [
        isinstance(one, LimitError) for one in made.subscribe_many([{"expr": "a = 1"}] * 2, strict=False)
    ] == [
        False,
        True,
    ]


@pytest.mark.long
def test_a_spawned_pool_takes_an_engine() -> None:
    engine = Engine()
    engine.subscribe("a = 1", id="s")
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        assert pool.map_async(engine.match, [{"a": 1}, {"a": 2}], 2).get(120) == [["s"], []]
        pool.close()
        pool.join()


@pytest.mark.filterwarnings("ignore::pubsub_cluster.base.user_warnings.PubSubWarning")
@pytest.mark.parametrize("kernels", [False, True])
def test_memory_is_released_with_the_last_reference(
    kernels: bool, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    def use() -> None:
        engine = Engine()
        texts = ["a = 1", "ANY a (@ > 1)", 't MATCHES "a.b"', "NUMBER(a) > a", "a =", *["b = 1"] * 20]
        engine.subscribe_many([{"id": f"s{n}", "expr": one} for n, one in enumerate(texts)], strict=False)
        engine.match({"a": [1, 2], "t": "axb"})
        engine.publish(b'{"a": 1}\nnot JSON', strict=False)
        engine.describe_many(["unknown"])
        for call in (
            lambda: engine.subscribe("a ="),
            lambda: engine.publish(b"not JSON"),
            lambda: engine.subscribe_many(["a ="]),
            lambda: engine.explain("s0", b"not JSON"),
            lambda: engine.match({"a": object()}),
            lambda: engine.match(b"not JSON"),
        ):
            with contextlib.suppress(PubSubError):
                call()

    def private(*arguments: Any) -> CatalogueStore:
        store = create(*arguments)
        maps.append(weakref.ref(store.family.segment._buffer.obj))
        return store

    if not kernels:
        request.getfixturevalue("interpreted")
    use()  # imports, and loading kernels, leave cycles of their own
    maps: list[weakref.ref[Any]] = []
    create = CatalogueStore.private
    monkeypatch.setattr(CatalogueStore, "private", private)
    monkeypatch.setattr(table, "ROOM_ROWS_FIRST", 4)
    gc.disable()
    try:
        use()
        assert len(maps) > 1 and not any(reference() for reference in maps)
    finally:
        gc.enable()


@pytest.mark.long
def test_fifty_small_engines_fit_a_data_limit() -> None:
    script = """
import resource
from pubsub_cluster import Engine
resource.setrlimit(resource.RLIMIT_DATA, (4 << 30, 4 << 30))
engines = [Engine() for _ in range(50)]
for n, engine in enumerate(engines):
    engine.subscribe(f"a = {n}", id="s")
    engine.rebuild()
print([engine.match({"a": 7}) for engine in engines].index(["s"]))
"""
    assert subprocess.check_output([sys.executable, "-c", script], text=True, timeout=600) == "7\n"


@pytest.mark.long
def test_growth_changes_no_result(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    def history() -> list[Any]:
        engine = Engine()
        seen: list[Any] = [engine.subscribe(f"a = {n}", metadata={"n": n}) for n in range(10)]
        seen += [engine.match({"a": 3}), engine.update(seen[3].id, "a = 4"), engine.unsubscribe(seen[0].id)]
        items = [{"expr": f"a = {n}" if n % 9 else "a =", "owner": f"o{n}"} for n in range(300)]
        seen += map(str, engine.subscribe_many(items, strict=False))
        seen += engine.update_many(
            {"id": id, "expr": f'a = 4 OR b = "{id * 9_000}"'} for id in list(engine)[:20]
        )
        engine.save(tmp_path / "saved")
        for one in (engine, Engine.load(tmp_path / "saved")):
            seen += [one.subscribe("a = 4"), one.match({"a": 4}), one.describe_many(one, expressions=True)]
        return seen

    expected = history()
    monkeypatch.setattr(table, "ROOM_ROWS_FIRST", 1)
    assert history() == expected


@pytest.mark.usefixtures("interpreted")
def test_an_engine_that_cannot_grow_names_a_remedy_and_stays_usable(monkeypatch: pytest.MonkeyPatch) -> None:
    def no_memory(*_: object, **__: object) -> None:
        raise OSError(12, "Cannot allocate memory")

    monkeypatch.setattr(table, "ROOM_ROWS_FIRST", 4)
    engine = Engine()
    engine.subscribe("a = 1", id="s")
    with monkeypatch.context() as patch, pytest.raises(SegmentError, match=r"ulimit -d.*smaller rows_max"):
        patch.setattr("mmap.mmap", no_memory)
        engine.subscribe_many({"id": f"r{n}", "expr": "a = 1"} for n in range(9))
    engine.subscribe("a = 1", id="r0")
    assert engine.match({"a": 1}) == ["s", "r0"]


def test_a_batch_of_numbers_is_checked_unless_it_has_the_shape_of_the_last():
    engine = Engine(limits=Limits(name_size_bytes_max=8))
    engine.subscribe("a > 1", id="s")
    for values, counts in ([1, 2], [0, 1]), ([3, 0], [1, 0]), ([3], [1]):
        assert engine.publish({"a": np.array(values)}).counts.tolist() == counts
    for _ in range(2):
        with pytest.raises(PubSubError, match="name"):
            engine.publish({"a" * 9: np.array([3])})
