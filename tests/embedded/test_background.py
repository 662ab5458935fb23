"""Builds and compactions run beside the callers, and answers do not depend on how far they have come."""

import contextlib
import gc
import random
import subprocess
import sys
import threading
import weakref
from unittest import mock

import pytest

from pubsub_cluster import Engine
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.embedded import compaction, index, locks, table, upkeep
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.shm.catalogue import cutover
from pubsub_cluster.shm.catalogue.id_index import IdIndex
from pubsub_cluster.tuner import policy
from tests.embedded.conftest import join_upkeep
from tests.support.forked_answers import answer_of_child
from tests.support.systems import needs_linux

pytestmark = pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")


@pytest.fixture(autouse=True)
def frequent_jobs(in_background, monkeypatch):
    monkeypatch.setattr(table, "DEAD_ROWS_MIN", 30)
    monkeypatch.setattr(policy, "CHANGES_MIN", 20)
    monkeypatch.setattr(policy, "BUILD_S_MIN", 1e6)  # only changes start builds


@contextlib.contextmanager
def held(module, name, error=None):
    """Hold a job at a function until the yielded event is set, or until the block ends; then wait for it."""
    function, may_go_on = getattr(module, name), threading.Event()

    def waiting(*arguments, **options):
        if threading.current_thread() is not threading.main_thread():
            may_go_on.wait(60)
            if error:
                raise error
        return function(*arguments, **options)

    with mock.patch.object(module, name, waiting):
        try:
            yield may_go_on
        finally:
            may_go_on.set()
            join_upkeep()


def indexed_engine(**settings):
    engine = Engine(**settings)
    engine.subscribe_many({"id": f"r{n}", "expr": f"a = {n}"} for n in range(50))
    assert engine.match({"a": 7}) == ["r7"] and engine.generation == 1
    return engine


def start_build(engine):
    engine.update_many({"id": f"r{n}", "expr": f"b = {n}"} for n in range(25))
    assert engine.match({"b": 7}) == ["r7"] and engine._table.upkeep.is_busy


def start_compaction(engine):
    engine.update_many({"id": f"r{n}", "expr": f"b = {n}"} for n in range(30))
    engine.update("r7", "b = 7")
    assert engine._table.upkeep.is_busy


JOBS = pytest.mark.parametrize("start", [start_build, start_compaction])


@pytest.mark.parametrize("is_own_process", [False, True])
def test_a_build_pauses_garbage_collection_only_in_our_own_processes(monkeypatch, is_own_process):
    monkeypatch.setattr("pubsub_cluster.base.collector._is_own_process", is_own_process)
    engine, build, states = indexed_engine(), index.build_layout, []
    monkeypatch.setattr(
        index, "build_layout", lambda *a, **k: states.append(gc.isenabled()) or build(*a, **k)
    )
    engine.update_many({"id": f"r{n}", "expr": f"b = {n}"} for n in range(25))
    engine.match({"b": 7})
    join_upkeep()
    assert states == [not is_own_process] and gc.isenabled()


@JOBS
def test_calls_go_on_during_a_job(start):
    engine = indexed_engine()
    with held(index, "build_layout"):
        start(engine)
        engine.unsubscribe("r7")
        engine.subscribe("b = 7 AND ANY c (@ > 1)", id="new", owner="ann")
        assert engine.match({"b": 7, "c": [2]}) == ["new"] and engine.generation == 1
    assert engine.generation == 2 and engine._table.epoch == (start is start_compaction)
    assert engine.match({"b": 7, "c": [2], "a": 40}) == ["r40", "new"]
    assert engine.match({"b": 7, "c": [1]}) == []
    assert engine.describe("new", expression=True).items() >= {
        ("owner", "ann"),
        ("expr", "b = 7 AND ANY c (@ > 1)"),
    }


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_changes_between_any_two_steps_are_kept(seed, monkeypatch):
    """Without a thread the callers do every step, one per call, so a seed fixes the interleaving."""
    monkeypatch.setattr(threading.Thread, "start", mock.Mock(side_effect=RuntimeError))
    monkeypatch.setattr(upkeep.Upkeep.advance, "__defaults__", (-1,))
    monkeypatch.setattr(table.SubscriptionTable._compact_if_due, "__defaults__", (0,))
    for module, name in [(cutover, "SLICE_ROWS"), (cutover, "SLICE_PREDICATES"), (index, "SLICE_ROWS")]:
        monkeypatch.setattr(module, name, 3)
    monkeypatch.setattr(compaction, "IDS_AT_ONCE", 7)
    monkeypatch.setattr(table, "ROOM_ROWS_FIRST", 8 << seed)
    rng, engine, naive, listed = random.Random(seed), Engine(), NaiveMatcher(), {}
    for _ in range(500):
        name, a, b = f"r{rng.randrange(50)}", rng.randrange(6), rng.randrange(40)
        rule = rng.choice(
            [f"a = {a} AND b != {b}", f"a > {a} OR c{b} = 1", f't CONTAINS "{a}"', f"a + b > {a + b}"]
        )
        if name not in listed:
            engine.subscribe(rule, id=name, owner=f"o{b}")
            naive.subscribe(name, parse_text(rule))
            listed[name] = rule
        elif rng.random() < 0.6:
            engine.update(name, rule)
            naive.update(name, parse_text(rule))
            listed[name] = rule
        else:
            engine.unsubscribe(name)
            naive.unsubscribe(name)
            del listed[name]
        event = {"a": rng.randrange(6), "b": b, f"c{b}": 1, "t": str(rng.randrange(99))}
        if rng.random() < 0.5:
            assert engine.match(event) == naive.match(event)
            assert [(one.id, one.expression) for one in engine.subscriptions()] == list(listed.items())
    assert engine._table.epoch >= 4 and engine.generation > engine._table.epoch


@JOBS
@pytest.mark.parametrize(
    "moves_rows", [Engine.rebuild, lambda one: one._table.compact(), lambda one: one._table._grow()]
)
def test_an_overtaken_job_is_dropped(start, moves_rows):
    engine = indexed_engine()
    with held(index, "build_layout"):
        start(engine)
        engine.unsubscribe("r0")
        moves_rows(engine)
        assert engine.match({"b": [0, 7]}) == ["r7"]
        state = engine.generation, engine._table.epoch
    assert (engine.generation, engine._table.epoch) == state and not engine._table.upkeep.is_busy
    assert engine.match({"b": [0, 7], "a": 40}) == ["r7", "r40"]


@JOBS
def test_a_failed_job_costs_only_speed(start, caplog):
    engine = indexed_engine()
    with held(index, "build_layout", MemoryError):
        start(engine)
    engine.update("r7", "b = 8")
    assert engine.match({"b": 8}) == ["r7", "r8"] and not engine._table.upkeep.is_busy
    assert caplog.text.count("matching may be slow") == 1 and engine.generation == 1


@pytest.mark.parametrize(
    ("owner", "name"),
    [(table.Registry, "switch_to"), (IdIndex, "renumber"), (IdIndex, "_renumber"), (index.Index, "_use")],
)
def test_a_time_limit_during_the_swap_reaches_the_caller_and_loses_nothing(owner, name, monkeypatch):
    def interrupted(*arguments):
        setattr(owner, name, function)
        function(*arguments)
        raise TimeoutError

    monkeypatch.setattr(threading.Thread, "start", mock.Mock(side_effect=RuntimeError))
    engine, function = indexed_engine(), getattr(owner, name)
    start_compaction(engine)
    monkeypatch.setattr(owner, name, interrupted)
    with pytest.raises(TimeoutError):
        for _ in range(20):
            engine.publish([{}])
    engine.update("r8", "b = 7")
    assert engine.match({"b": 7, "a": 40}) == ["r7", "r8", "r40"]
    assert [engine.describe(f"r{n}")["handle"] for n in range(50)] == list(range(1, 51))


@pytest.mark.parametrize("is_daemon", [False, True])
def test_a_daemon_starts_no_thread_once_the_main_one_has_ended(is_daemon, monkeypatch):
    engine, builders, build = indexed_engine(), [], index.build_layout
    caller = threading.Thread(target=start_build, args=(engine,), daemon=is_daemon)
    monkeypatch.setattr(threading.main_thread(), "is_alive", lambda: False)
    monkeypatch.setattr(
        index,
        "build_layout",
        lambda *all, **named: builders.append(threading.current_thread()) or build(*all, **named),
    )
    caller.start()
    caller.join()
    join_upkeep()
    assert (builders == [caller]) == is_daemon


@needs_linux("the size of the data segment")
def test_jobs_take_little_address_space_under_a_limit():
    script = """
import resource, threading, psutil
from pubsub_cluster.system.memory import release_thread_memory
resource.setrlimit(resource.RLIMIT_DATA, (8 << 30, 8 << 30))
before = psutil.Process().memory_info().data
thread = threading.Thread(target=release_thread_memory)
thread.start()
thread.join()
print((psutil.Process().memory_info().data - before) >> 20)
"""
    assert int(subprocess.check_output([sys.executable, "-c", script], timeout=600)) < 32


def test_removed_rows_do_not_count_towards_the_match_limit_during_a_job(monkeypatch):
    monkeypatch.setattr("pubsub_cluster.workers.matching.visible.CANDIDATES_MIN", 1)
    engine = indexed_engine(limits=Limits(matches_per_batch_max=30))
    with held(index, "build_layout"):
        with pytest.raises(LimitError):
            engine.match({"a": list(range(50))})
        start_build(engine)
        assert len(engine.match({"a": list(range(50))})) == 25


def test_a_full_catalogue_does_not_wait_for_the_job():
    engine = indexed_engine(rows_max=50)
    with held(index, "build_layout"):
        start_compaction(engine)
        engine.update_many({"id": f"r{n % 50}", "expr": f"c = {n}"} for n in range(4_500))
        assert engine.match({"c": 4_457}) == ["r7"]


def test_growth_keeps_the_index(monkeypatch):
    monkeypatch.setattr(table, "ROOM_ROWS_FIRST", 256)
    engine = indexed_engine()
    reader = engine._table.reader
    while engine._table.reader is reader:
        engine.subscribe(f'b = "{len(engine)}{"x" * 60_000}"')
    engine.subscribe("a = 7", id="later")
    assert engine.match({"a": 7}) == ["r7", "later"]
    assert engine.generation == 1


@pytest.mark.long
@JOBS
@pytest.mark.parametrize("waits", [True, False])
def test_a_forked_child_goes_on_without_the_thread(start, waits, monkeypatch):
    def ask():
        may_go_on.set()
        for n in range(300):
            engine.update("r7", f"c = {n}")
            assert engine.match({"c": n, "a": 40}) == ["r7", "r40"]
        join_upkeep()
        return engine.generation > 1

    engine = indexed_engine()
    with held(index, "build_layout") as may_go_on:
        start(engine)
        if waits:
            threading.Timer(0.1, may_go_on.set).start()
        else:
            monkeypatch.setattr(locks, "FORK_WAIT_S_MAX", 0.01)
        assert answer_of_child(ask) == "True"
    assert engine.match({"b": 7}) == ["r7"]


@JOBS
def test_an_engine_dropped_during_a_job_is_freed_after_it(start):
    engine = indexed_engine()
    gc.disable()
    try:
        with held(index, "build_layout"):
            start(engine)
            reference = weakref.ref(engine._table)
            del engine
        assert reference() is None
    finally:
        gc.enable()


@pytest.mark.long
def test_only_a_large_changing_engine_starts_a_thread_and_exit_waits_for_it():
    script = """
import atexit, threading
from pubsub_cluster import Engine
started, start = [], threading.Thread.start
threading.Thread.start = lambda thread: (started.append(thread), start(thread))
engine = Engine()
engine.subscribe_many({"id": f"r{n}", "expr": f"a = {n % 99} AND b = {n % 98}"} for n in range(12_000))
engine.rebuild()
print(len(engine.match({"a": 1, "b": 1})), len(started))
engine.unsubscribe_many(f"r{n}" for n in range(3_500))
print(len(engine.match({"a": 1, "b": 1})), len(started))
atexit.register(lambda: print(engine.generation))
"""
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, timeout=600, check=True
    )
    assert (done.stdout, done.stderr) == ("2 0\n1 1\n2\n", "")
