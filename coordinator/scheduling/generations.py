"""Takes each generation of the layout through its life cycle: attach, activate and unlink.

Matching must go on while the layout is replaced. So the workers map a new generation before batches are bound
to it, and the old generation is unlinked only after its last batch. This part of the scheduler sees batches
only as a reference count on each generation.
"""

import heapq
from collections.abc import Sequence
from dataclasses import dataclass, field

from pubsub_cluster.coordinator.scheduling.instructions import (
    GenerationPublished,
    Instruction,
    SendWorker,
    UnlinkSegment,
)
from pubsub_cluster.coordinator.scheduling.worker_pool import Worker
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.messages import Counts

CATCH_UP_ROWS = 2_048  # a batch indexes fewer in about a millisecond


@dataclass(slots=True)
class Generation:
    """A layout and its users. Generation 0 is the empty layout: everything is delta."""

    number: int
    segment: str | None
    base_counts: Counts
    version: int
    partition_cost: list[float] = field(default_factory=list)
    catalogue: str = ""  # the segment whose rows it holds
    bound_batches: int = 0
    announced_rows: int = 0  # of the last `CatchUp` or `IndexAhead`
    assignments: dict[int, bytes] = field(
        default_factory=dict
    )  # the shard of each partition, by number of shards

    def shard_of_partition(self, shards: int) -> bytes:
        """Return the shard of each partition for a given shard count."""
        if shards not in self.assignments:
            self.assignments[shards] = bytes(assign_partitions(self.partition_cost, shards))
        return self.assignments[shards]


def assign_partitions(partition_cost: Sequence[float], shard_count: int) -> list[int]:
    """Return the shard of each partition: longest processing time first.

    Parameters
    ----------
    partition_cost : sequence of float
        Expected cost per event of each partition, any unit.
    shard_count : int

    Returns
    -------
    list of int
        Shard index of each partition. In order of decreasing cost, each goes to the least loaded shard. The
        maximum load is within 4/3 of the optimum (Graham 1969).
    """
    shard_of = [0] * len(partition_cost)
    loads = [(0.0, shard_idx) for shard_idx in range(shard_count)]
    for partition in sorted(range(len(partition_cost)), key=lambda p: (-partition_cost[p], p)):
        load, shard_idx = heapq.heappop(loads)
        shard_of[partition] = shard_idx
        heapq.heappush(loads, (load + partition_cost[partition], shard_idx))
    return shard_of


class Generations:
    """The current, pending and retiring generations.

    Parameters
    ----------
    workers : dict of int to Worker
    catalogue : str
        The first epoch's segment.

    Attributes
    ----------
    generations : dict of int to Generation
    current : int
        New batches are bound to it.
    pending : int or None
        About to become current.
    is_held : bool
        Whether the pending generation needs an explicit release.
    """

    def __init__(self, workers: dict[int, Worker], catalogue: str) -> None:
        self.workers = workers
        self.generations = {0: Generation(0, None, (), 0, catalogue=catalogue)}
        self.current = 0
        self.pending: int | None = None
        self.is_held = False

    @property
    def is_mapped(self) -> bool:
        """There is a pending generation, and every ready worker has it mapped."""
        ready = [worker for worker in self.workers.values() if worker.ready]
        return bool(ready) and all(self.pending in worker.attached for worker in ready)

    def catch_up(self, row_count: int, version: int) -> list[Instruction]:
        """Have idle workers index new rows, so that the first batch after a pause does not wait for it."""
        generation = self.generations[self.current]
        # A batch in flight has an older version, for which a worker would have to rebuild its delta.
        if not self.current or generation.bound_batches:
            return []
        message = wire.CatchUp(self.current, row_count, version)
        return [SendWorker(worker.worker_idx, message) for worker in self._to_tell(row_count)]

    def index_ahead(self, row_count: int, version: int) -> list[Instruction]:
        """Have the workers index rows that are written but not visible, once they have done the last ones."""
        if self._is_indexing:
            return []
        workers = [worker for worker in self._to_tell(row_count) if not worker.compiling]
        for worker in workers:
            worker.is_indexing = True
        return [
            SendWorker(one.worker_idx, wire.IndexAhead(self.current, row_count, version)) for one in workers
        ]

    def lags_behind(self, row_count: int) -> bool:
        """Return whether the next `index_ahead` is due, but has to wait for a worker."""
        return self._has_news(row_count) and self._is_indexing

    @property
    def _is_indexing(self) -> bool:
        return any(worker.ready and worker.is_indexing for worker in self.workers.values())

    def _has_news(self, row_count: int) -> bool:
        generation = self.generations[self.current]
        base_rows = generation.base_counts[0] if self.current else 0
        return row_count >= max(generation.announced_rows, base_rows) + CATCH_UP_ROWS

    def _to_tell(self, row_count: int) -> list[Worker]:
        """Return the workers to tell of new rows, if there are enough of those, and count them as told."""
        if not self._has_news(row_count):
            return []
        self.generations[self.current].announced_rows = row_count
        return [one for one in self.workers.values() if one.ready and self.current in one.attached]

    def _await(self, generation: Generation, is_held: bool) -> list[Instruction]:
        """Ask all workers to map a new generation."""
        if generation.number <= max(self.generations):
            raise AssertionError(f"{generation.number} is not new; known {sorted(self.generations)}")
        self.generations[generation.number] = generation
        self.pending, self.is_held = generation.number, is_held
        return [self._attach(worker, generation) for worker in self.workers.values() if worker.greeted]

    def _attach_all(self, worker: Worker) -> list[Instruction]:
        """Have a new worker map what is in use; its setup names the catalogue of the empty generation."""
        out: list[Instruction] = [
            self._attach(worker, self.generations[number]) for number in sorted(self.generations) if number
        ]
        if 0 not in self.generations:
            out.append(SendWorker(worker.worker_idx, wire.DropLayout(0)))
        return out

    def _attach(self, worker: Worker, generation: Generation) -> SendWorker:
        shard_of_partition = generation.shard_of_partition(worker.pool.shards)
        mine = bytes(1 if shard == worker.shard_idx else 0 for shard in shard_of_partition)
        named = generation.number, generation.segment or "", generation.base_counts
        message = wire.AttachLayout(*named, mine, generation.catalogue)
        worker.attaching.add(generation.number)
        return SendWorker(worker.worker_idx, message)

    def _publish_if_attached(self) -> list[Instruction]:
        return [] if self.is_held or not self.is_mapped else self.activate_pending()

    def activate_pending(self) -> list[Instruction]:
        """Bind new batches to the pending generation. They wait for workers that have not mapped it yet."""
        if self.pending is None:
            return []
        self.current, self.pending = self.pending, None
        return [GenerationPublished(self.current), *self._retire()]

    def _retire(self) -> list[Instruction]:
        out: list[Instruction] = []
        for number, generation in list(self.generations.items()):
            if number in (self.current, self.pending) or generation.bound_batches:
                continue
            if any(number in worker.attaching for worker in self.workers.values()):
                continue  # a worker may still attach it by name
            if number == 0 and generation.catalogue == self.generations[self.current].catalogue:
                continue
            del self.generations[number]
            for worker in self.workers.values():
                if worker.greeted:
                    worker.attached.discard(number)
                    out.append(SendWorker(worker.worker_idx, wire.DropLayout(number)))
            if generation.segment:
                out.append(UnlinkSegment(generation.segment))
            if all(other.catalogue != generation.catalogue for other in self.generations.values()):
                out.append(UnlinkSegment(generation.catalogue))
        return out
