"""Scheduler examples: partitions, repeated deaths, failing builds, waiting batches and fairness."""

from collections import deque

import msgspec
import pytest

from pubsub_cluster.base.errors import PoisonBatchError
from pubsub_cluster.coordinator.scheduling.generations import CATCH_UP_ROWS, assign_partitions
from pubsub_cluster.coordinator.scheduling.instructions import (
    BatchDivided,
    BatchDone,
    BatchRefused,
    GenerationPublished,
    Instruction,
    Resized,
    SendWorker,
    SpawnWorker,
    WorkerGone,
)
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler
from pubsub_cluster.coordinator.scheduling.worker_pool import PoolManager, Work
from pubsub_cluster.coordinator.tuning.rebuild_policy import RebuildPolicy
from pubsub_cluster.coordinator.tuning.tuner_state import Build, TunerState, estimate_live
from pubsub_cluster.shm.catalogue import CatalogueWriter
from pubsub_cluster.shm.segments.owner import Owner
from pubsub_cluster.tuner.messages import BuildFailed, Built
from pubsub_cluster.workers import messages as wire

SETUP = wire.Setup(0, 2, "c", "s", "r", "n", 0, {}, {})


def test_partitions_are_distributed_evenly() -> None:
    shard_of = assign_partitions([5.0, 4.0, 3.0, 3.0, 3.0], 2)
    loads = [
        sum(cost for cost, shard in zip([5, 4, 3, 3, 3], shard_of, strict=True) if shard == s) for s in (0, 1)
    ]
    assert sorted(loads) == [8, 10]
    assert assign_partitions([], 3) == []
    assert assign_partitions([1.0], 3) == [0]


def test_ready_workers_catch_up_while_no_batch_is_in_flight():
    scheduler, counts = Scheduler(1, 2, 10.0), (100,) * 10
    for worker_idx in (0, 1):
        scheduler.worker_spawned(worker_idx, 0.0)
        scheduler.worker_hello(worker_idx, SETUP, 0.0)
    scheduler.worker_ready(0, 0.0)
    rows = 100 + CATCH_UP_ROWS
    assert scheduler.catch_up(rows, 7) == [], "without a layout nothing can be keyed"
    scheduler.layout_built(1, "layout", counts, 1, [1.0])
    scheduler.layout_attached(0, 1, 0.0)
    assert scheduler.catch_up(rows - 1, 7) == []
    assert scheduler.catch_up(rows, 7) == [SendWorker(0, wire.CatchUp(1, rows, 7))]
    assert scheduler.catch_up(rows + 1, 8) == []
    scheduler.worker_ready(1, 0.0)
    scheduler.layout_attached(1, 1, 0.0)
    assert SendWorker(1, wire.CatchUp(1, rows, 8)) in scheduler.catch_up(rows, 8)
    scheduler.batch_accepted((counts, 8, 0), Work(0), 0.0)
    assert scheduler.catch_up(9 * rows, 9) == []


def test_a_set_waits_for_a_worker_that_is_a_slice_behind_until_that_worker_dies():
    scheduler, rows = Scheduler(1, 1, 10.0), CATCH_UP_ROWS
    scheduler.worker_spawned(0, 0.0)
    scheduler.worker_hello(0, SETUP, 0.0)
    scheduler.worker_ready(0, 0.0)
    assert scheduler.index_ahead(rows - 1, 7) == []
    assert scheduler.index_ahead(rows, 7) == [SendWorker(0, wire.IndexAhead(0, rows, 7))]
    assert not scheduler.lags_behind(2 * rows - 1)
    assert scheduler.index_ahead(2 * rows, 7) == [] and scheduler.lags_behind(2 * rows)
    scheduler.worker_died(0, 0, 1.0)
    assert not scheduler.lags_behind(2 * rows)


def test_a_respawn_loop_backs_off() -> None:
    scheduler = Scheduler(1, 1, 10.0)
    delays = []
    for number in range(2_000):
        scheduler.worker_spawned(0, float(number))
        (spawn,) = [i for i in scheduler.worker_died(0, 0, number + 0.1) if isinstance(i, SpawnWorker)]
        delays.append(spawn.delay_s)
    assert delays == sorted(delays)
    assert delays[0] < 0.1
    assert delays[9] == delays[-1] == 5.0
    scheduler.worker_spawned(0, 3_000.0)
    (spawn,) = [i for i in scheduler.worker_died(0, 0, 3_100.0) if isinstance(i, SpawnWorker)]
    assert spawn.delay_s < 0.1


def test_repeatedly_failing_builds_are_retried() -> None:
    tuner = TunerState(Owner("c", 1, 1), RebuildPolicy(30.0))
    for number in range(2_000):
        tuner.building = Build(number, "asked for", 0.0)
        tuner.failed(BuildFailed(number, {}), 0.0)
    assert tuner.paused_until_s == 60.0
    for number in range(2_000):  # with an epoch: the next epoch waits, not the next generation
        tuner.building = Build(number, "asked for", 0.0, epoch=1)
        tuner.failed(BuildFailed(number, {}), 0.0)
    assert tuner.policy.reclaim_from_s == 600.0


def test_only_the_first_build_after_a_drift_replans():
    tuner, catalogue = (
        TunerState(Owner("c", 1, 1), RebuildPolicy(30.0), ready=True),
        CatalogueWriter.in_memory(1),
    )
    for second, cost_ratio in enumerate([1.0] * 3 + [5.0] * 3):
        tuner.observed(cost_ratio, second)
    for expected in (True, False):
        tuner.building, tuner.policy.asked = None, True
        assert tuner.fold(catalogue, 0, 0, False, 10.0).has_drifted is expected


def test_live_rows_are_counted_or_estimated() -> None:
    """Up to a few thousand rows are counted exactly; more are sampled evenly."""
    columns = CatalogueWriter.in_memory(200_000).columns
    columns.removed_version[:100_000] = 7
    columns.removed_version[100_000:150_000:2] = 9
    assert estimate_live(columns, 99_000, 101_000, 9) == 500
    assert estimate_live(columns, 99_000, 101_000, 8) == 1_000
    assert estimate_live(columns, 99_000, 101_000, 6) == 2_000
    assert estimate_live(columns, 101_000, 101_000, 9) == 0
    assert estimate_live(columns, 0, 200_000, 8) == pytest.approx(100_000, rel=0.01)
    assert estimate_live(columns, 0, 200_000, 9) == pytest.approx(75_000, rel=0.01)


@pytest.mark.parametrize(
    ("event_count", "held", "interval_s"),
    [(1, 0, 1.0), (1, 10_000, 1.0), (1_000, 0, 0.05), (1_000, 10_000, 1.0)],
)
def test_samples_are_taken_periodically(event_count: int, held: int, interval_s: float) -> None:
    tuner = TunerState(Owner("c", 1, 1), RebuildPolicy(30.0), ready=True)
    tuner.policy.sample_count = held
    tuner.lend(0, 100.0)
    assert not tuner.wants_sample(event_count, 200.0)  # it has not released its chunk
    tuner.lent_chunk = None
    assert not tuner.wants_sample(event_count, 100.0 + 0.9 * interval_s)
    assert tuner.wants_sample(event_count, 100.0 + 1.1 * interval_s)


def test_build_that_hung_at_low_priority_is_retried_at_normal_priority() -> None:
    catalogue, tuner = (
        CatalogueWriter.in_memory(1),
        TunerState(Owner("c0c0c0c0", 1, 1), RebuildPolicy(30.0), ready=True),
    )
    waits = []
    for now_s in (0.0, 1_000.0, 2_000.0):
        tuner.policy.asked = tuner.ready = True
        request = tuner.fold(catalogue, 0, 0, False, now_s)
        assert request is not None
        waits.append(request.can_wait)
        if now_s:
            tuner.built(Built(request.generation, "", (), 0, [], {}), now_s)
        else:
            assert tuner.hangs(999.0)
            tuner.died(999.0)
            tuner.paused_until_s = 0.0
    assert waits == [True, False, True]


def test_new_worker_maps_the_catalogue_of_waiting_batches() -> None:
    """A batch of the empty generation, an epoch, and only then the death of its worker."""
    scheduler = Scheduler(1, 1, 10.0, catalogue="catalogue1")
    scheduler.worker_spawned(0, 0.0)
    scheduler.worker_hello(0, SETUP, 0.0)
    scheduler.worker_ready(0, 0.0)
    scheduler.batch_accepted(((), 0, 0), Work(0), 0.0)
    scheduler.layout_built(1, "layout1", (0,), 0, [1.0], "catalogue2")
    scheduler.layout_attached(0, 1, 0.0)
    assert scheduler.release_held() == [GenerationPublished(1)]
    scheduler.worker_died(0, 0, 0.0)
    scheduler.worker_spawned(0, 1.0)
    now = msgspec.structs.replace(SETUP, catalogue_segment="catalogue2")
    setup, attach = [i.message for i in scheduler.worker_hello(0, now, 1.0) if isinstance(i, SendWorker)]
    assert isinstance(setup, wire.Setup) and setup.catalogue_segment == "catalogue1"
    assert isinstance(attach, wire.AttachLayout) and attach.catalogue_segment == "catalogue2"


def test_batch_survives_a_resize_and_a_death_in_the_old_pool() -> None:
    """Two shards take over while a batch waits for the old single shard, whose worker dies once."""
    scheduler = Scheduler(1, 1, 10.0)
    scheduler.worker_spawned(0, 0.0)
    scheduler.worker_hello(0, SETUP, 0.0)
    scheduler.worker_ready(0, 0.0)
    batch_no, _ = scheduler.batch_accepted(((), 0, 0), Work(0), 0.0)
    assert scheduler.pool_manager.missing(2, 1) == 2
    scheduler.resize(2, 1, [1, 2])
    out: list[Instruction] = []
    for worker_idx in (1, 2):
        assert scheduler.pool_manager.pool.shards == 1
        scheduler.worker_spawned(worker_idx, 0.0)
        scheduler.worker_hello(worker_idx, SETUP, 0.0)
        out += scheduler.worker_ready(worker_idx, 0.0)
    assert out == [Resized(2, 1)]
    out = scheduler.worker_died(0, 0, 0.0)
    assert [i for i in out if isinstance(i, SpawnWorker)], "no worker is left to answer"
    scheduler.worker_spawned(0, 1.0)
    scheduler.worker_hello(0, SETUP, 1.0)
    (task,) = [i.message for i in scheduler.worker_ready(0, 1.0) if isinstance(i, SendWorker)]
    assert isinstance(task, wire.Task)
    out = scheduler.page_read(0, scheduler.run_of(0, task.task_id), b"result", False, 1.0)
    assert out == [BatchDone(batch_no, b"result"), SendWorker(0, wire.Shutdown())]
    assert scheduler.worker_died(0, 0, 1.0) == [WorkerGone(0)]
    assert sorted(scheduler.workers) == [1, 2]


def next_task(scheduler: Scheduler, now_s: float) -> int:
    """Start the only worker; return the first task that it is sent."""
    scheduler.worker_spawned(0, now_s)
    scheduler.worker_hello(0, SETUP, now_s)
    sent = [i.message for i in scheduler.worker_ready(0, now_s) if isinstance(i, SendWorker)]
    return next(message.task_id for message in sent if isinstance(message, wire.Task))


def test_only_deaths_while_matching_poison_a_batch() -> None:
    """An undetected dead worker is still sent tasks, and a live one has several at a time."""
    scheduler = Scheduler(1, 1, 10.0)
    first, _ = scheduler.batch_accepted(((), 0, 0), Work(0), 0.0)
    second, _ = scheduler.batch_accepted(((), 0, 0), Work(0), 0.0)
    for now_s in (1.0, 2.0, 3.0):
        task_id = next_task(scheduler, now_s)
        scheduler.worker_died(0, task_id - 1, now_s)  # its predecessor's batch is still recorded there
    task_id = next_task(scheduler, 4.0)
    scheduler.worker_died(0, task_id + 1, 4.0)  # the first one's page was lost with its worker
    task_id = next_task(scheduler, 5.0)
    scheduler.worker_died(0, task_id, 5.0)
    assert sorted(scheduler.batches) == [first, second], "one death in each is not poison"
    task_id = next_task(scheduler, 6.0)
    (refused,) = [i for i in scheduler.worker_died(0, task_id, 6.0) if isinstance(i, BatchRefused)]
    assert refused.batch_no == first and isinstance(refused.error, PoisonBatchError)
    next_task(scheduler, 7.0)
    assert list(scheduler.batches) == [second]


def test_coalesced_batch_is_split_only_if_a_worker_had_started_it() -> None:
    scheduler = Scheduler(1, 1, 10.0)
    batch_no, _ = scheduler.batch_accepted(((), 0, 0), Work(0, is_group=True), 0.0)
    next_task(scheduler, 1.0)
    scheduler.worker_died(0, 0, 1.0)
    assert list(scheduler.batches) == [batch_no]
    assert BatchDivided(batch_no) in scheduler.worker_died(0, next_task(scheduler, 2.0), 2.0)


class OneWorker:
    """One worker with one task at a time, and the order of its answers."""

    def __init__(self) -> None:
        self.scheduler = Scheduler(1, 1, 10.0)
        self.scheduler.worker_spawned(0, 0.0)
        self.scheduler.worker_hello(0, SETUP, 0.0)
        self.scheduler.workers[0].free_slots = [0]
        self.running: deque[int] = deque()
        self.scheduler.worker_ready(0, 0.0)

    def take(self, instructions: list[Instruction]) -> None:
        sent = [i.message for i in instructions if isinstance(i, SendWorker)]
        self.running += [message.task_id for message in sent if isinstance(message, wire.Task)]

    def publish(self, task_queue: str | None) -> int:
        batch_no, instructions = self.scheduler.batch_accepted(
            ((), 0, 0), Work(0, task_queue=task_queue), 0.0
        )
        self.take(instructions)
        return batch_no

    def answer(self) -> int:
        """Let the worker answer its task; return the batch."""
        run = self.scheduler.run_of(0, self.running.popleft())
        out = self.scheduler.page_read(0, run, b"", False, 0.0)
        self.take(out)
        return next(i.batch_no for i in out if isinstance(i, BatchDone))


def test_publishers_take_turns() -> None:
    one_worker = OneWorker()
    flood = [one_worker.publish("flood") for _ in range(8)]
    assert one_worker.scheduler.has_room(is_short=True), "large batches of others do not delay a group"
    group = one_worker.publish(None)
    assert not one_worker.scheduler.has_room(), "one group that waits is enough"
    other = [one_worker.publish("other") for _ in range(2)]
    answered = [one_worker.answer() for _ in range(11)]
    assert answered == [*flood[:2], group, other[0], flood[2], other[1], *flood[3:]]


def test_a_short_queue_waits_only_for_a_running_small_batch() -> None:
    one_worker = OneWorker()
    scheduler = one_worker.scheduler
    scheduler.workers[0].free_slots = [0, 1]
    one_worker.publish("large")
    assert scheduler.has_room(is_short=True), "a stream of large batches must not starve it"
    one_worker.answer()
    one_worker.publish(None)
    assert scheduler.has_room() and not scheduler.has_room(is_short=True)
    one_worker.answer()
    assert scheduler.has_room(is_short=True)
    one_worker.publish(None)
    scheduler.task_parked(0, one_worker.running[0], 0.0)
    assert scheduler.has_room(is_short=True), "a parked batch may take seconds"


def test_requeued_tasks_run_first_after_a_worker_death() -> None:
    one_worker = OneWorker()
    first, second, other = one_worker.publish("a"), one_worker.publish("a"), one_worker.publish("b")
    one_worker.take(one_worker.scheduler.worker_died(0, 0, 0.0))
    one_worker.running.clear()
    one_worker.scheduler.worker_spawned(0, 1.0)
    one_worker.scheduler.worker_hello(0, SETUP, 1.0)
    one_worker.scheduler.workers[0].free_slots = [0]
    one_worker.take(one_worker.scheduler.worker_ready(0, 1.0))
    assert [one_worker.answer() for _ in range(3)] == [first, second, other]


def test_each_worker_of_a_pool_has_its_own_place() -> None:
    pool_manager = PoolManager(2, 2)
    assert sorted(worker.place for worker in pool_manager.workers.values()) == [0, 1, 2, 3]
    assert [worker.place for worker in pool_manager.resize(2, 3, [4, 5])] == [4, 5]
    assert [worker.place for worker in pool_manager.resize(3, 1, [6, 7, 8])] == [0, 1, 2], "a new pool"


def test_a_start_does_not_wait_for_the_workers_of_a_resize() -> None:
    for shape in ((1, 1), (1, 3), (2, 1)):
        pools = PoolManager(1, 2)
        pools.resize(*shape, [2, 3])
        assert not pools.has_started
        pools.workers[0].ready = True
        assert pools.has_started == (shape == (1, 1))
        pools.workers[1].ready = True
        assert pools.has_started


def two_compiling_replicas():
    scheduler = Scheduler(1, 2, 10.0)
    for worker_idx in scheduler.workers:
        scheduler.worker_spawned(worker_idx, 0.0)
        scheduler.worker_hello(worker_idx, SETUP, 0.0)
        scheduler.worker_compiling(worker_idx, wire.Compiling(1, 2, False, ""), 0.0)
    return scheduler


def test_a_worker_interprets_only_while_no_other_has_kernels():
    scheduler = two_compiling_replicas()
    scheduler.worker_ready(0, 1.0)
    scheduler.admit_compiling_workers(1.0)
    assert not scheduler.workers[1].ready
    scheduler.batch_accepted(((), 0, 0), Work(0), 1.0)
    scheduler.worker_died(0, 0, 2.0)
    (sent,) = scheduler.admit_compiling_workers(2.0)
    assert sent.worker_idx == 1 and isinstance(sent.message, wire.Task)


def test_a_replica_with_kernels_is_preferred():
    scheduler = two_compiling_replicas()
    scheduler.admit_compiling_workers(1.0)
    scheduler.worker_ready(1, 2.0)
    _, (sent,) = scheduler.batch_accepted(((), 0, 0), Work(0), 2.0)
    assert sent.worker_idx == 1


def test_a_worker_that_compiles_without_progress_is_killed():
    scheduler = two_compiling_replicas()
    scheduler.admit_compiling_workers(1.0)
    for worker_idx, done in enumerate((2, 1)):
        scheduler.worker_heard(worker_idx, 299.0)
        scheduler.worker_compiling(worker_idx, wire.Compiling(done, 3, False, ""), 299.0)
    assert not scheduler.tick(299.0)
    assert [kill.worker_idx for kill in scheduler.tick(301.0)] == [1]
