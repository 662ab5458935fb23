"""The scheduler's records of the workers, of the pools that they form, and of the batches bound to each pool.

A pool has a fixed number of shards, because mixing two partitionings in one batch would lose or repeat
matches. Replicas can be added or removed in place. Changing the shard count creates a new pool, which becomes
active when all its workers are ready. The old pool stops after finishing the batches that are bound to it.
"""

from collections import deque
from dataclasses import dataclass, field

import msgspec

from pubsub_cluster.base.errors import BusyError, PubSubError
from pubsub_cluster.coordinator.scheduling.fair_queue import FairQueue
from pubsub_cluster.system.memory import GrowingBuffer
from pubsub_cluster.workers.messages import Chaining, Compiling, Counts, Scan, Sharing, Source

HISTORY_LENGTH = 64
LEAVING_RETRY_AFTER_S = 0.1


class TaskAttempt(msgspec.Struct):
    """One attempt at a task."""

    task_id: int
    batch_no: int
    slot_idx: int
    pages: GrowingBuffer | None = None  # of a long result, as far as it is read


@dataclass(slots=True, eq=False)
class Worker:
    """What the scheduler knows of one worker."""

    worker_idx: int
    pool: WorkerPool
    shard_idx: int
    replica_idx: int
    alive: bool = False
    greeted: bool = False  # messages may be sent only after its hello
    ready: bool = False  # it takes tasks
    compiling: Compiling | None = None  # its latest report, until it has its kernels
    attached: set[int] = field(default_factory=set)
    attaching: set[int] = field(default_factory=set)
    running: dict[int, TaskAttempt] = field(default_factory=dict)  # by task, oldest first
    free_slots: list[int] = field(default_factory=list)
    is_indexing: bool = False  # it has not answered `IndexAhead` yet
    restarts: int = 0
    quick_deaths: int = 0
    started_at_s: float = 0.0
    heard_at_s: float = 0.0
    upkeep_at_s: float = 0.0  # when it was last seen in upkeep
    compiled_at_s: float = 0.0  # when it last reported one more kernel
    surplus: bool = False  # takes no more tasks and leaves after those it has
    dismissed: bool = False  # asked to exit, so its death is expected
    history: deque[str] = field(default_factory=lambda: deque(maxlen=HISTORY_LENGTH))

    @property
    def place(self) -> int:
        """Zero-based position in its pool."""
        return self.replica_idx * self.pool.shards + self.shard_idx

    def is_quicker_than(self, other: Worker) -> bool:
        """Return whether it would probably answer a new task sooner."""
        if (self.compiling is None) != (other.compiling is None):
            return self.compiling is None
        return len(self.running) < len(other.running)

    def record(self, now_s: float, what: str) -> None:
        """Append to the worker's diagnostic history."""
        self.history.append(f"{now_s:.6f} {what}")


@dataclass(slots=True, eq=False)
class WorkerPool:
    """Workers that share one division of the catalogue into shards.

    Attributes
    ----------
    shards : int
    queues : list of FairQueue
        By shard: batches whose task waits for a worker.
    replicas : list of list of Worker
        The workers of each shard.
    bound_batches : int
        Batches in flight on this pool.
    """

    shards: int
    queues: list[FairQueue]
    replicas: list[list[Worker]]
    bound_batches: int = 0

    @classmethod
    def of(cls, shards: int) -> WorkerPool:
        """Return an empty pool."""
        return cls(shards, [FairQueue() for _ in range(shards)], [[] for _ in range(shards)])

    @property
    def members(self) -> list[Worker]:
        """All workers in the pool."""
        return [worker for workers in self.replicas for worker in workers]

    @property
    def replica_count(self) -> int:
        """Replicas of each shard."""
        return len(self.replicas[0])

    @property
    def has_kernels(self) -> bool:
        """Whether each shard has a ready worker that does not interpret."""
        return all(any(one.ready and not one.compiling for one in workers) for workers in self.replicas)

    def grow(self, replicas: int, indices: list[int]) -> list[Worker]:
        """Grow to `replicas` using the worker indices `indices`; return the new workers."""
        new: list[Worker] = []
        for replica_idx in range(self.replica_count, replicas):
            for shard_idx, workers in enumerate(self.replicas):
                worker = Worker(indices[len(new)], self, shard_idx, replica_idx)
                workers.append(worker)
                new.append(worker)
        return new

    def shrink(self, replicas: int) -> list[Worker]:
        """Shrink to `replicas`; return the removed workers."""
        surplus = [worker for workers in self.replicas for worker in workers[replicas:]]
        for workers in self.replicas:
            del workers[replicas:]
        for worker in surplus:
            worker.surplus = True
        return surplus

    def idlest(self, shard_idx: int, generation: int) -> Worker | None:
        """Return the worker that a task of a shard on this generation goes to, None while all are busy."""
        best: Worker | None = None
        for worker in self.replicas[shard_idx]:
            able = worker.ready and worker.free_slots and generation in worker.attached
            if able and (best is None or worker.is_quicker_than(best)):
                best = worker
        return best


class PoolManager:
    """Tracks the active pool, its successor during a resize, and draining workers.

    Parameters
    ----------
    shards, replicas : int

    Attributes
    ----------
    pool : WorkerPool
        The active pool.
    next_pool : WorkerPool or None
        Becomes active when all its workers are ready.
    pools : list of WorkerPool
        All pools that still have workers.
    workers : dict of int to Worker
    leaving : list of Worker
        Surplus replicas and the workers of replaced pools.
    """

    def __init__(self, shards: int, replicas: int) -> None:
        self.pool = WorkerPool.of(shards)
        self.next_pool: WorkerPool | None = None
        self.pools = [self.pool]
        self.leaving: list[Worker] = []
        new = self.pool.grow(replicas, list(range(shards * replicas)))
        self.workers = {worker.worker_idx: worker for worker in new}
        self._first = new

    @property
    def has_started(self) -> bool:
        """Whether each of the first workers is ready or was replaced; resizes add none to wait for."""
        return all(worker.ready for worker in self.pool.members if worker in self._first)

    @property
    def resizing(self) -> tuple[int, int] | None:
        """Shards and replicas of the next pool, or None."""
        return (self.next_pool.shards, self.next_pool.replica_count) if self.next_pool else None

    def missing(self, shards: int, replicas: int) -> int:
        """Return how many new workers a resize needs."""
        if (shards, replicas) == self.resizing:
            return 0
        have = len(self.pool.members) if shards == self.pool.shards else 0
        return max(0, shards * replicas - have)

    def resize(self, shards: int, replicas: int, indices: list[int]) -> list[Worker]:
        """Begin a resize; return the new workers. See `Scheduler.resize`."""
        if (shards, replicas) == self.resizing:
            return []
        if self.leaving:
            raise BusyError(
                "workers removed by the previous resize are still stopping",
                seen=len(self.leaving),
                remedy="Retry after `retry_after_s`.",
                retry_after_s=LEAVING_RETRY_AFTER_S,
            )
        if self.next_pool is not None:
            self.leaving += self.next_pool.members
            self.next_pool = None
        if shards != self.pool.shards:
            self.next_pool = WorkerPool.of(shards)
            self.pools.append(self.next_pool)
            new = self.next_pool.grow(replicas, indices)
        else:
            self.leaving += self.pool.shrink(replicas)
            new = self.pool.grow(replicas, indices)
        self.workers.update({worker.worker_idx: worker for worker in new})
        return new

    def take_over(self) -> None:
        """Activate the next pool and start draining the current one."""
        assert self.next_pool is not None
        self.leaving += self.pool.members
        self.pool, self.next_pool = self.next_pool, None

    def is_over(self, worker: Worker) -> bool:
        """Return whether a worker is leaving and not needed any more."""
        is_idle = not worker.running and (worker.surplus or not worker.pool.bound_batches)
        return is_idle and worker in self.leaving

    def dispensable(self) -> list[Worker]:
        """Return the drained workers that have not been dismissed yet."""
        return [worker for worker in self.leaving if not worker.dismissed and self.is_over(worker)]

    def gone(self, worker: Worker) -> None:
        """Forget a worker."""
        self.leaving.remove(worker)
        del self.workers[worker.worker_idx]
        left = {id(other.pool) for other in self.workers.values()}
        self.pools = [pool for pool in self.pools if id(pool) in left]


class Work(msgspec.Struct, frozen=True, gc=False):
    """What the workers are to do for a batch.

    Attributes
    ----------
    plan : bytes
        The replies to write (`shm.buffers.results`).
    is_group : bool
        It has several publications, which are retried one by one if it fails.
    task_queue : str or None
        The key of its task queue in `FairQueue`: the publisher, or None for a batch from `PublishQueue`.
    shares_scan : bool
        One shard should scan it for all.
    """

    source: Source
    event_count: int = 0
    plan: bytes = b""
    is_group: bool = False
    task_queue: str | None = None
    sharing: Sharing = Sharing.NOBODY
    shares_scan: bool = False
    chaining: Chaining | None = None


class Batch(msgspec.Struct):
    """An accepted batch: what it is bound to and which shards still owe an answer."""

    batch_no: int
    pool: WorkerPool
    generation: int
    moment: tuple[Counts, int, int]  # catalogue counts, version and timestamp
    work: Work
    scan: Scan = Scan.OWN  # for its next task
    waiting: set[int] = set()
    running: set[int] = set()
    results: list[bytes] = []  # of each shard, then the merged one
    kills: dict[int, int] = {}  # by shard
    upkeep_deaths: int = 0  # of workers that it waited for
    error: PubSubError | None = None

    @property
    def leader(self) -> int:
        """The shard that scans and merges. Large batches take turns; small ones keep their order instead."""
        return 0 if self.work.task_queue is None else self.batch_no % self.pool.shards
