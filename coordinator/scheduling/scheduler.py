"""Decides which worker runs which task, and when workers and generations are replaced.

The scheduler is a pure state machine. Its inputs are method calls that carry the time, and its outputs are
lists of instructions. There is no I/O, so tests can explore any interleaving. Replicas form no fixed groups,
because one slow worker would then stall a batch while another is idle. The invariants are:

- A batch is bound at acceptance to a generation, catalogue counts and a worker pool, and has one task per
  shard. A task runs on any ready worker of its shard that has the generation mapped and a free result slot.
  Waiting tasks are served round-robin by publisher.
- With several shards, one is the batch's *leader*. If the scan is shared, the others start when the leader
  has made it. One more task on the leader's shard merges their results.
- Tests of `clear_when` are a batch with one task, for its leader. It goes ahead of all others.
- A dead worker's tasks are requeued. The task it recorded in shared memory is the suspect, and a batch
  suspected in two deaths on one shard is refused as poison. The death of its fork counts as one.
  A death in upkeep (`workers.upkeep`) has no suspect.
- A slow task is *parked*: it stays with its worker but gives up its result slot until it is ready.
- Changing the shard count starts a new pool, which becomes active when all its workers are ready.
- A generation becomes current when every ready worker has mapped it. One built over a new catalogue segment
  (an *epoch*) is also held until the coordinator releases it.
- A generation is unlinked only when it is not current, no worker is about to map it and no batch in flight is
  bound to it. A catalogue segment is unlinked with its last generation.
"""

from collections.abc import Container, Iterable

import msgspec

from pubsub_cluster.base.backoff import backoff_s
from pubsub_cluster.base.errors import BusyError, PoisonBatchError, PubSubError
from pubsub_cluster.base.limits import WORKER_START_S_MAX
from pubsub_cluster.coordinator.config import TASKS_PER_WORKER_MAX
from pubsub_cluster.coordinator.scheduling.generations import Generation, Generations
from pubsub_cluster.coordinator.scheduling.instructions import (
    BatchDivided,
    BatchDone,
    BatchRefused,
    Instruction,
    KillWorker,
    Resized,
    SendWorker,
    SpawnWorker,
    WorkerGone,
)
from pubsub_cluster.coordinator.scheduling.worker_pool import Batch, PoolManager, TaskAttempt, Work, Worker
from pubsub_cluster.system.memory import GrowingBuffer
from pubsub_cluster.workers import messages as wire

KILLS_PER_TASK_MAX = 2
UPKEEP_DEATHS_MAX = 3
STARTS_APART_S = 0.25  # stagger starts: a new process briefly runs at normal priority
RESPAWN_DELAY_S_MIN = 0.05
RESPAWN_DELAY_S_MAX = 5.0
STABLE_UPTIME_S = 30.0  # uptime that resets the restart backoff


class Scheduler(Generations):
    """Assigns batches to workers and manages worker and generation life cycles.

    Parameters
    ----------
    shards, replicas : int
    task_timeout_s : float
        A busy worker that is silent for this long is killed.
    worker_silence_s : float
        The same for an idle worker; raised to at least `task_timeout_s`.
    catalogue : str
        The first epoch's segment.
    """

    def __init__(
        self,
        shards: int,
        replicas: int,
        task_timeout_s: float,
        worker_silence_s: float = 10.0,
        catalogue: str = "",
    ) -> None:
        self.task_timeout_s = task_timeout_s
        self.idle_silence_s = max(task_timeout_s, worker_silence_s)
        self.pool_manager = PoolManager(shards, replicas)
        super().__init__(self.pool_manager.workers, catalogue)
        self.batches: dict[int, Batch] = {}
        self.slow_batches: set[int] = set()  # a task of these was parked
        self._resuming: list[tuple[Worker, int]] = []  # parked tasks that are ready and need a slot
        self._next_task_id = 1
        self._next_batch_no = 1

    # ---- workers -------------------------------------------------------------------------------

    def start(self) -> list[Instruction]:
        """Return instructions to start every worker."""
        return [SpawnWorker(worker_idx, 0.0) for worker_idx in self.workers]

    def worker_spawned(self, worker_idx: int, now_s: float) -> None:
        """A process was started for this worker."""
        worker = self.workers[worker_idx]
        worker.alive = True
        worker.started_at_s = worker.heard_at_s = now_s
        worker.record(now_s, "spawned")

    def worker_hello(self, worker_idx: int, setup: wire.Setup, now_s: float) -> list[Instruction]:
        """Send a newly connected worker its set-up and all generations in use.

        Generation 0 always refers to the first catalogue segment.
        """
        worker = self.workers[worker_idx]
        if worker.dismissed:
            return []
        worker.greeted, worker.heard_at_s = True, now_s
        worker.attached, worker.attaching = set(), {0}  # the empty layout, over the catalogue of the setup
        worker.free_slots = list(range(TASKS_PER_WORKER_MAX))
        worker.record(now_s, "hello")
        catalogue = self.generations[0 if 0 in self.generations else self.current].catalogue
        setup = msgspec.structs.replace(setup, catalogue_segment=catalogue)
        out: list[Instruction] = [SendWorker(worker_idx, setup)]
        return out + self._attach_all(worker)

    def worker_ready(self, worker_idx: int, now_s: float) -> list[Instruction]:
        """Kernels are compiled; the worker takes tasks."""
        worker = self.workers[worker_idx]
        worker.compiling, worker.heard_at_s = None, now_s
        return self._admit(worker, now_s)

    def worker_compiling(self, worker_idx: int, report: wire.Compiling, now_s: float) -> None:
        """A worker is compiling its kernels, and could interpret tasks."""
        worker = self.workers[worker_idx]
        if worker.compiling is None or report.done > worker.compiling.done:
            worker.compiled_at_s = now_s
        worker.compiling = report

    def admit_compiling_workers(self, now_s: float) -> list[Instruction]:
        """Let the workers that still compile take tasks, unless others can do these with kernels."""
        if self.pool_manager.pool.has_kernels:
            return []
        out: list[Instruction] = []
        for worker in list(self.workers.values()):
            if worker.compiling and not (worker.ready or worker.dismissed):
                out += self._admit(worker, now_s)
        return out

    def _admit(self, worker: Worker, now_s: float) -> list[Instruction]:
        worker.ready = not worker.dismissed
        worker.attaching.discard(0)
        worker.attached.add(0)
        worker.record(now_s, "ready")
        return self._advance() + self._retire() + self._schedule(now_s)

    def worker_heard(self, worker_idx: int, now_s: float) -> None:
        """Record a heartbeat."""
        self.workers[worker_idx].heard_at_s = now_s

    def worker_died(self, worker_idx: int, at_task: int, now_s: float) -> list[Instruction]:
        """Restart a dead worker and requeue its tasks; `at_task` is the one it was running, or 0."""
        worker = self.workers[worker_idx]
        out: list[Instruction] = []
        runs = list(worker.running.values())
        for run in runs:
            batch = self.batches[run.batch_no]
            batch.running.discard(worker.shard_idx)
            if run.task_id == at_task:
                _suspect(batch, worker)
            elif at_task == wire.UPKEEP_TASK:
                _count_upkeep_death(batch)
            if batch.error is None:
                batch.waiting.add(worker.shard_idx)
        requeued = [run.batch_no for run in runs if self.batches[run.batch_no].error is None]
        worker.pool.queues[worker.shard_idx].put_back(requeued)
        ended = [run.batch_no for run in runs]
        worker.running.clear()
        worker.alive = worker.greeted = worker.ready = worker.is_indexing = False
        worker.compiling = None
        worker.attached, worker.attaching = set(), set()
        worker.restarts += 1
        worker.quick_deaths = worker.quick_deaths + 1 if now_s - worker.started_at_s < STABLE_UPTIME_S else 0
        worker.record(now_s, f"died at task {at_task}")
        for batch_no in ended:
            out += self._finish_if_over(batch_no)
        if self.pool_manager.is_over(worker):
            self.pool_manager.gone(worker)
            out.append(WorkerGone(worker_idx))
        else:
            delay_s = backoff_s(worker.quick_deaths, RESPAWN_DELAY_S_MIN, RESPAWN_DELAY_S_MAX)
            out.append(SpawnWorker(worker_idx, delay_s))
        return out + self._advance() + self._retire() + self._schedule(now_s)

    def tick(self, now_s: float, in_upkeep: Container[int] = ()) -> list[Instruction]:
        """Kill workers that exceed their start-up, task or heartbeat timeout.

        For the workers `in_upkeep`, a step may take as long as a start.
        """
        out: list[Instruction] = []
        for worker in self.workers.values():
            timeout_s = self.task_timeout_s if worker.running else self.idle_silence_s
            timeout_s = timeout_s if worker.ready or worker.dismissed else WORKER_START_S_MAX
            is_stuck = worker.compiling and now_s - worker.compiled_at_s > WORKER_START_S_MAX
            is_in_upkeep = worker.ready and worker.worker_idx in in_upkeep
            if is_in_upkeep and now_s - worker.heard_at_s <= WORKER_START_S_MAX:
                worker.upkeep_at_s = now_s
            silent_s = now_s - max(worker.heard_at_s, worker.upkeep_at_s)
            if worker.alive and (is_stuck or silent_s > timeout_s):
                worker.heard_at_s = now_s  # avoid repeating the kill
                out.append(KillWorker(worker.worker_idx))
        return out

    # ---- resizing ------------------------------------------------------------------------------

    def resize(self, shards: int, replicas: int, indices: list[int]) -> list[Instruction]:
        """Change the number of workers; accepted batches finish on their original pool.

        Parameters
        ----------
        shards, replicas : int
        indices : list of int
            Free worker indices; `PoolManager.missing` gives the number needed.

        Raises
        ------
        BusyError
            Workers of the last resize are still stopping.
        """
        new = self.pool_manager.resize(shards, replicas, indices)
        spawned: list[Instruction] = [
            SpawnWorker(worker.worker_idx, number * STARTS_APART_S, low_priority=True)
            for number, worker in enumerate(new)
        ]
        return spawned + self._dismiss()

    def _take_over(self) -> list[Instruction]:
        pool = self.pool_manager.next_pool
        if pool is None or not all(w.ready and self.current in w.attached for w in pool.members):
            return []
        self.pool_manager.take_over()
        return [Resized(pool.shards, pool.replica_count)]

    def _dismiss(self) -> list[Instruction]:
        out: list[Instruction] = []
        for worker in self.pool_manager.dispensable():
            if not worker.alive:
                self.pool_manager.gone(worker)
                out.append(WorkerGone(worker.worker_idx))
            elif worker.ready:
                out.append(SendWorker(worker.worker_idx, wire.Shutdown()))
            else:  # it may be compiling for a while yet
                out.append(KillWorker(worker.worker_idx))
            worker.dismissed, worker.greeted, worker.ready = True, False, False
        return out

    # ---- generations ---------------------------------------------------------------------------

    def layout_built(
        self,
        number: int,
        segment: str,
        base_counts: wire.Counts,
        version: int,
        partition_cost: list[float],
        new_catalogue: str = "",
    ) -> list[Instruction]:
        """Ask all workers to map a newly built generation.

        One over a new catalogue is held until `release_held` or `withdraw`.
        """
        catalogue = new_catalogue or self.generations[self.current].catalogue
        generation = Generation(number, segment, base_counts, version, partition_cost, catalogue)
        return self._await(generation, bool(new_catalogue)) + self._advance()

    def layout_attached(self, worker_idx: int, number: int, now_s: float) -> list[Instruction]:
        """A worker has mapped a generation."""
        worker = self.workers[worker_idx]
        worker.attaching.discard(number)
        worker.attached.add(number)
        worker.heard_at_s = now_s
        worker.record(now_s, f"attached {number}")
        if number == self.current:  # a new or restarted worker has to catch up too
            self.generations[number].announced_rows = 0
        return self._advance() + self._retire() + self._schedule(now_s)

    def release_held(self) -> list[Instruction]:
        """Release the held generation after the catalogue cutover."""
        self.is_held = False
        return self._advance()

    def withdraw(self) -> list[Instruction]:
        """Abandon the held generation."""
        self.pending, self.is_held = None, False
        return self._retire()

    def layout_refused(self, worker_idx: int, number: int, now_s: float) -> list[Instruction]:
        """Handle a failure to map a generation, abandoning it if it is not in use yet.

        If it is in use or held, the worker is restarted instead.
        """
        worker = self.workers[worker_idx]
        worker.attaching.discard(number)
        worker.heard_at_s = now_s
        worker.record(now_s, f"refused {number}")
        found = self.generations.get(number)
        if number == self.pending and not self.is_held:
            self.pending = None
        elif found is not None and (number in (self.current, self.pending) or found.bound_batches):
            return [KillWorker(worker_idx)]
        return self._retire()

    def _advance(self) -> list[Instruction]:
        return self._publish_if_attached() + self._take_over()

    # ---- batches -------------------------------------------------------------------------------

    def batch_accepted(
        self, moment: tuple[wire.Counts, int, int], work: Work, now_s: float
    ) -> tuple[int, list[Instruction]]:
        """Queue a batch bound to `moment` (counts, version, time); return its number and instructions."""
        batch_no = self._next_batch_no
        self._next_batch_no += 1
        pool = self.pool_manager.pool
        self.batches[batch_no] = batch = Batch(batch_no, pool, self.current, moment, work)
        self.generations[self.current].bound_batches += 1
        pool.bound_batches += 1
        shards: Iterable[int] = range(pool.shards)
        if type(work.source) is wire.ClearTests:
            shards = ()
            _queue_for_leader(batch)
        elif work.shares_scan and pool.shards > 1:
            batch.scan, shards = wire.Scan.WRITE, [batch.leader]
        for shard_idx in shards:
            batch.waiting.add(shard_idx)
            pool.queues[shard_idx].append(work.task_queue, batch_no)
        return batch_no, self._schedule(now_s)

    def task_scanned(self, worker_idx: int, task_id: int, is_shared: bool, now_s: float) -> list[Instruction]:
        """The leader has scanned its batch."""
        if (run := self.run_of(worker_idx, task_id)) is not None:
            self._start_followers(self.batches[run.batch_no], is_shared)
        return self._schedule(now_s)

    def _start_followers(self, batch: Batch, is_shared: bool) -> None:
        if batch.scan is not wire.Scan.WRITE:
            return
        batch.scan = wire.Scan.READ if is_shared else wire.Scan.OWN
        for shard_idx, queue in enumerate(batch.pool.queues):
            if shard_idx != batch.leader:
                batch.waiting.add(shard_idx)
                queue.append(batch.work.task_queue, batch.batch_no)

    def has_room(self, is_short: bool = False) -> bool:
        """Return whether a batch from `PublishQueue` would run now or be next in its task queue.

        Only one is queued at a time, so that the remaining publications coalesce further. A short one does
        not even take a worker's second slot behind another: it could not start sooner, and may grow.
        """
        pool, current = self.pool_manager.pool, self.current
        for shard_idx, queue in enumerate(pool.queues):
            if None in queue:
                return False
            if not queue:
                worker = pool.idlest(shard_idx, current)
                if worker is None or (is_short and worker.running and self._runs_small_batch(worker)):
                    return False
        return True

    def _runs_small_batch(self, worker: Worker) -> bool:
        for run in worker.running.values():
            if self.batches[run.batch_no].work.task_queue is None and run.batch_no not in self.slow_batches:
                return True
        return False

    def run_of(self, worker_idx: int, task_id: int) -> TaskAttempt | None:
        """Return the worker's attempt with this id, or None when it is stale."""
        return self.workers[worker_idx].running.get(task_id)

    def page_read(
        self, worker_idx: int, run: TaskAttempt, page: bytes, more: bool, now_s: float
    ) -> list[Instruction]:
        """A page of an attempt from `run_of` was read from its slot; `more` follow."""
        worker, batch = self.workers[worker_idx], self.batches[run.batch_no]
        worker.heard_at_s = now_s
        if more or run.pages:
            run.pages = run.pages or GrowingBuffer()
            run.pages.append(page)  # joining them at the end would take one long turn, and twice the memory
        if more:
            return [SendWorker(worker_idx, wire.Continue(run.task_id))]
        self._end_run(worker, run)
        batch.results.append(run.pages.finish() if run.pages else page)
        if batch.pool.shards > 1:
            self._start_followers(batch, False)
            if len(batch.results) == batch.pool.shards:
                _queue_for_leader(batch)
        return self._finish_if_over(run.batch_no) + self._schedule(now_s)

    def task_failed(
        self, worker_idx: int, task_id: int, error: PubSubError, now_s: float
    ) -> list[Instruction]:
        """Run a task again if its fork has died. Otherwise refuse its batch once no task runs."""
        worker = self.workers[worker_idx]
        worker.heard_at_s = now_s
        run = self.run_of(worker_idx, task_id)
        if run is None:
            return []
        self._end_run(worker, run)
        batch = self.batches[run.batch_no]
        if wire.STATUS_FIELD in error.fields:
            worker.record(
                now_s, f"the fork of task {task_id} ended with status {error.fields[wire.STATUS_FIELD]}"
            )
            _suspect(batch, worker)
        else:
            batch.error = batch.error or error
        if batch.error is None:
            batch.waiting.add(worker.shard_idx)
            worker.pool.queues[worker.shard_idx].put_back([run.batch_no])
        return self._finish_if_over(run.batch_no) + self._schedule(now_s)

    def task_parked(self, worker_idx: int, task_id: int, now_s: float) -> list[Instruction]:
        """Give a slow task's result slot to the next task."""
        if (run := self.run_of(worker_idx, task_id)) is not None:
            self.workers[worker_idx].free_slots.append(run.slot_idx)
            if type(self.batches[run.batch_no].work.source) is not wire.ClearTests:  # they hold no chunk
                self.slow_batches.add(run.batch_no)
            self._start_followers(self.batches[run.batch_no], False)
        return self._schedule(now_s)

    def task_ready(self, worker_idx: int, task_id: int, now_s: float) -> list[Instruction]:
        """Give a parked task its worker's next free result slot."""
        self._resuming.append((self.workers[worker_idx], task_id))
        return self._schedule(now_s)

    def _resume(self) -> list[Instruction]:
        out: list[Instruction] = []
        waiting, self._resuming = self._resuming, []
        for worker, task_id in waiting:
            if (run := worker.running.get(task_id)) is None:  # the worker has died
                continue
            if worker.free_slots:
                run.slot_idx = worker.free_slots.pop()
                out.append(_task(worker, run, self.batches[run.batch_no]))
            else:
                self._resuming.append((worker, task_id))
        return out

    def _end_run(self, worker: Worker, run: TaskAttempt) -> None:
        del worker.running[run.task_id]
        worker.free_slots.append(run.slot_idx)
        self.batches[run.batch_no].running.discard(worker.shard_idx)

    def _finish_if_over(self, batch_no: int) -> list[Instruction]:
        batch = self.batches.get(batch_no)
        if batch is None:
            return []
        if batch.error is not None:
            for shard_idx in batch.waiting:
                batch.pool.queues[shard_idx].remove(batch_no)
            batch.waiting.clear()
        if batch.waiting or batch.running:
            return []
        del self.batches[batch_no]
        self.slow_batches.discard(batch_no)
        self.generations[batch.generation].bound_batches -= 1
        batch.pool.bound_batches -= 1
        return [_outcome(batch)] if batch.generation == self.current else [_outcome(batch), *self._retire()]

    def _schedule(self, now_s: float) -> list[Instruction]:
        out = self._resume() if self._resuming else []
        for pool in self.pool_manager.pools:
            for shard_idx, queue in enumerate(pool.queues):
                while queue:
                    batch = self.batches[queue.head]
                    worker = pool.idlest(shard_idx, batch.generation)
                    if worker is None:
                        break
                    queue.pop()
                    out.append(self._begin_run(worker, batch, now_s))
        return out + self._dismiss() if self.pool_manager.leaving else out

    def _begin_run(self, worker: Worker, batch: Batch, now_s: float) -> SendWorker:
        run = TaskAttempt(self._next_task_id, batch.batch_no, worker.free_slots.pop())
        self._next_task_id += 1
        if not worker.running and worker.heard_at_s < now_s:
            worker.heard_at_s = now_s
        worker.running[run.task_id] = run
        batch.waiting.discard(worker.shard_idx)
        batch.running.add(worker.shard_idx)
        return _task(worker, run, batch)


def _suspect(batch: Batch, worker: Worker) -> None:
    """Count the death of a process that was matching a batch, and fail the batch at the limit."""
    kills = batch.kills.get(worker.shard_idx, 0) + 1
    batch.kills[worker.shard_idx] = kills
    if kills >= (1 if batch.work.is_group else KILLS_PER_TASK_MAX) and batch.error is None:
        batch.error = PoisonBatchError(
            "a worker died twice while matching this batch",
            seen=kills,
            limit=KILLS_PER_TASK_MAX - 1,
            remedy="The batch is saved in the poison folder of the data directory; include it in a "
            "bug report.",
            history=list(worker.history)[-8:],
        )


def _count_upkeep_death(batch: Batch) -> None:
    """Hand a batch back at the limit. It is bound to its generation, while a retry may find a newer one."""
    batch.upkeep_deaths += 1
    if batch.upkeep_deaths >= UPKEEP_DEATHS_MAX and batch.error is None:
        batch.error = BusyError(
            "workers keep dying while they index subscriptions",
            seen=batch.upkeep_deaths,
            limit=UPKEEP_DEATHS_MAX - 1,
            remedy="The batch is not at fault; publish it again. Check the host for a lack of memory.",
            retry_after_s=1.0,
        )


def _queue_for_leader(batch: Batch) -> None:
    batch.waiting.add(batch.leader)
    batch.pool.queues[batch.leader].append_urgent(batch.batch_no)


def _task(worker: Worker, run: TaskAttempt, batch: Batch) -> SendWorker:
    work, shards = batch.work, batch.pool.shards
    source, plan, scan, chaining = work.source, work.plan, batch.scan, work.chaining
    if len(batch.results) == shards:
        source, scan = wire.ShardResults(work.event_count, batch.results), wire.Scan.OWN
    elif shards > 1:
        plan, chaining = b"", chaining and wire.Chaining(chaining.keys, chaining.is_brief, is_last=False)
    task = wire.Task(
        run.task_id, batch.generation, *batch.moment, source, run.slot_idx, work.sharing, plan, scan, chaining
    )
    return SendWorker(worker.worker_idx, task)


def _outcome(batch: Batch) -> Instruction:
    if batch.error is None:
        return BatchDone(batch.batch_no, batch.results[-1])
    return BatchDivided(batch.batch_no) if batch.work.is_group else BatchRefused(batch.batch_no, batch.error)
