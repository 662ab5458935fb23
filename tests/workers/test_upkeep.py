"""Catching up with the catalogue kills no worker and counts against no batch."""

import os
import signal
import time
from contextvars import copy_context

import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.base.deadline import TimeSlice, check_deadline
from pubsub_cluster.base.errors import BusyError, PoisonBatchError
from pubsub_cluster.base.limits import WORKER_START_S_MAX
from pubsub_cluster.coordinator.scheduling.instructions import BatchRefused, KillWorker
from pubsub_cluster.coordinator.scheduling.scheduler import UPKEEP_DEATHS_MAX, Scheduler
from pubsub_cluster.coordinator.scheduling.worker_pool import Work
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.matching.engine import MatchEngine
from pubsub_cluster.workers.matching.warm_up import one_event
from pubsub_cluster.workers.upkeep import ForkObserver, WorkerObserver, observer

# Each file beside it makes one build or match of a delta's part slow, fatal or endless.
# The file `park` sends every task to a fork before it has reached the delta.
SITECUSTOMIZE = """
import os, pathlib, sys, time

def disturbed(function, name):
    def run(part, *arguments):
        is_warm_up = not len(arguments[1] if name == "build" else part.rows)
        for path in [] if is_warm_up else sorted(pathlib.Path(__file__).parent.glob(name + ".*")):
            path.unlink()
            if path.suffix == ".die":
                os._exit(1)
            time.sleep(float(path.suffix[1:]))
        return function(part, *arguments)
    return run

if "pubsub_cluster.workers.process" in sys.orig_argv:
    from pubsub_cluster.workers.delta.bitmaps import BitmapPart
    BitmapPart.__init__ = disturbed(BitmapPart.__init__, "build")
    BitmapPart.match = disturbed(BitmapPart.match, "match")
    from pubsub_cluster.workers.tasks import OutOfTime, TaskMatcher

    def match_or_park(*arguments, match=TaskMatcher.match, **in_fork):
        if not in_fork and pathlib.Path(__file__).with_name("park").exists():
            arguments[0].counts = arguments[0].counts._make(arguments[1].counts)
            raise OutOfTime("a slow pattern of the layout")
        return match(*arguments, **in_fork)

    TaskMatcher.match = match_or_park
if "pubsub_cluster.tuner.process" in sys.orig_argv:
    from pubsub_cluster.tuner import builder
    builder.build_layout = lambda *_, **__: time.sleep(600)
"""


def start_worker(scheduler):
    scheduler.worker_spawned(0, 0.0)
    scheduler.worker_hello(0, wire.Setup(0, 1, "c", "s", "r", "n", 0, {}, {}), 0.0)
    scheduler.worker_ready(0, 0.0)


@pytest.fixture
def scheduler():
    scheduler = Scheduler(1, 1, 10.0)
    start_worker(scheduler)
    scheduler.batch_accepted(((1,) * 10, 1, 0), Work(0), 0.0)
    return scheduler


def test_the_timeout_of_a_task_begins_after_upkeep(scheduler):
    assert scheduler.tick(100.0, [0]) == scheduler.tick(109.0) == []
    assert scheduler.tick(111.0) == [KillWorker(0)]


def test_upkeep_may_last_only_while_it_makes_progress(scheduler):
    for step in range(1, 5):
        assert scheduler.tick(step * WORKER_START_S_MAX, [0]) == []
        scheduler.worker_heard(0, step * WORKER_START_S_MAX)
    assert scheduler.tick(6 * WORKER_START_S_MAX, [0]) == [KillWorker(0)]


def test_repeated_deaths_in_upkeep_hand_the_batch_back(scheduler):
    for _ in range(UPKEEP_DEATHS_MAX):
        assert scheduler.batches
        out = scheduler.worker_died(0, wire.UPKEEP_TASK, 0.0)
        start_worker(scheduler)
    assert [type(one.error) for one in out if isinstance(one, BatchRefused)] == [BusyError]


def test_a_long_delta_is_indexed_once_and_in_steps(monkeypatch):
    monkeypatch.setattr("pubsub_cluster.workers.delta.index.PART_ROWS_MAX", 10)
    monkeypatch.setattr("pubsub_cluster.workers.delta.index.INDEX_ROWS", 10)
    monkeypatch.setattr("pubsub_cluster.workers.upkeep.PROGRESS_INTERVAL_S", 0)
    writer, seen, context = CatalogueWriter.in_memory(64), [], copy_context()
    for handle in range(1, 31):
        writer.append(handle, str(handle), "owner", normalise(parse_text(f"a < {handle}")))
    engine, worker = MatchEngine(CatalogueReader.of(writer)), WorkerObserver(seen.append, seen.append)
    context.run(observer.set, worker)
    worker.begin(7)
    for _ in range(2):
        context.run(engine.index_backlog, 0, 30, (0, 1), 30)
    assert seen == [7, *[wire.UPKEEP_TASK, wire.Heartbeat(), 7] * 3]
    assert sorted(engine.match(one_event(), 0, writer.counts()).rows) == list(range(30))


@pytest.mark.parametrize("process", [ForkObserver(), WorkerObserver(id, id)], ids=["fork", "worker"])
def test_upkeep_does_not_use_up_a_time_slice(process, monkeypatch):
    now_s = 1.0
    for clock in ("monotonic", "thread_time", "process_time"):
        monkeypatch.setattr(time, clock, lambda: now_s)
    with TimeSlice(1.0):
        check_deadline("first")
        with process.upkeep():
            now_s += 100
        check_deadline("second")


def test_the_deadline_of_a_fork_pauses_even_if_upkeep_fails():
    signal.setitimer(signal.ITIMER_PROF, 1_000)
    try:
        with pytest.raises(MemoryError), ForkObserver().upkeep():
            assert signal.getitimer(signal.ITIMER_PROF)[0] == 0
            raise MemoryError
    finally:
        left_s, _ = signal.setitimer(signal.ITIMER_PROF, 0)
    assert left_s > 900


@pytest.mark.cluster
def test_only_its_own_work_makes_a_batch_poison(tmp_data_dir, tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(SITECUSTOMIZE)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=os.pathsep)
    with (
        Cluster(tmp_data_dir, task_timeout_s=3.0, worker_silence_s=600.0) as cluster,
        cluster.client(timeout_s=300) as client,
    ):

        def publish(*faults):
            for name in faults:
                (tmp_path / name).touch()
            return client.publish([{"x": 2}] * 5_000).counts.tolist()

        client.subscribe_many({"expr": f"x > {number}"} for number in range(100))
        assert publish("build.1.die", "build.2.die", "build.3.die", "build.4.5") == [2] * 5_000
        status = client.status()
        assert (status["counters"]["worker_restarts"], status["watchdog"]["killed"]) == (3, 0)
        with pytest.raises(PoisonBatchError):
            publish("match.1.die", "match.2.600")
        assert client.status()["watchdog"]["killed"] == 1

        client.subscribe_many({"expr": f"x < -{number}"} for number in range(5_000))
        assert publish("park", "build.1.die", "build.2.die") == [2] * 5_000
