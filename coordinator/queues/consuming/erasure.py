"""Deletes one owner's notifications, and takes all settled ones out of the stored chunks."""

from __future__ import annotations

import time
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from itertools import takewhile

from pubsub_cluster.coordinator.queues.backlog.leases import Leases
from pubsub_cluster.coordinator.queues.backlog.outbox import Outbox
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.backlog.shares import SETTLED, Share
from pubsub_cluster.coordinator.queues.store import thinning
from pubsub_cluster.coordinator.queues.store.chunk_cache import ChunkCache
from pubsub_cluster.coordinator.queues.store.outbox_store import Job, ThinChunks
from pubsub_cluster.coordinator.steps import Steps, slices_of

STEP_ROWS = 2_048
CHECKPOINT_SIZE_BYTES, CHECKPOINT_CHUNKS = 8 << 20, 2_048  # thinned after one checkpoint


def erase_some(
    leases: Leases, cache: ChunkCache, owner: str, after: int, through: int
) -> Steps[tuple[int, int]]:
    """Delete an owner's notifications in the next chunk; return their number, and the next `after`.

    Waiting ones and dead letters go in one pass, since each can turn into the other meanwhile.
    """
    queue = leases.queue
    chunks = _open_chunks(queue, start := max(after + 1, queue.head), min(through, queue.kept))
    if (found := next(chunks, None)) is None:
        return 0, through
    share, index = found
    first = share.position(max(start, share.first))
    stop = min(bisect_left(share.rows(), share.record.chunk_ends[index]), first + STEP_ROWS)
    own = list(map(share.sequence_at, range(first, stop)))
    if not (unsettled := [one for one in own if share.state(one) != SETTLED]):
        return 0, own[-1]
    if (chunk := cache.get(share.record, index)) is None:
        following = ((one.record, at) for one, at in chunks)
        yield from cache.fetch(
            share.record, index, takewhile(lambda one: one[0].chunk_sizes[one[1]], following)
        )
        return 0, after  # its record may have been merged meanwhile
    if owner.encode() not in chunk.rows:
        return 0, own[-1]
    (run,) = queue.shares.runs(unsettled)
    erased = {one for one, name in zip(run.sequences, chunk.owners(run.rows), strict=True) if name == owner}
    return leases.discard({owner: erased}, time.monotonic()) if erased else 0, own[-1]


def _open_chunks(queue: Queue, start: int, through: int) -> Iterator[tuple[Share, int]]:
    """Yield the chunks of the open shares between two sequences."""
    for share in queue.shares.since(start):
        if share.first > through:
            return
        at, rows, ends = share.position(max(start, share.first)), share.rows(), share.record.chunk_ends
        while at < share.entry_count:
            yield share, (chunk := bisect_right(ends, rows[at]))
            at = bisect_left(rows, ends[chunk], at)


def thin_all(
    outbox: Outbox, checkpoint: Callable[[], Steps[None]], run: Callable[[Job], Steps[None]]
) -> Steps[None]:
    """Leave nothing of settled notifications in the tables. No records may be merged meanwhile."""
    chunks = ((record, at) for record in outbox.committed_records() for at in range(len(record.chunk_ends)))
    for some in slices_of(
        chunks, lambda one: one[0].chunk_sizes[one[1]], CHECKPOINT_CHUNKS, CHECKPOINT_SIZE_BYTES
    ):
        sparse = []
        for record, at in some:
            if not at:
                outbox.save_progress(record)  # the journal has the errors of former dead letters
            if record.shares and record.chunk_sizes[at] and (thinned := outbox.thinned(record, at, 1.0)):
                sparse.append((thinned, record.chunk_sizes[at]))
            yield None
        yield from checkpoint()  # or a crash could make a blank wait again
        for part in slices_of(sparse, lambda one: one[1], CHECKPOINT_CHUNKS, thinning.STEP_SIZE_BYTES):
            yield from run(ThinChunks([one for one, _ in part]))
    yield from checkpoint()
    after: int | None = 0
    while after is not None:
        yield from run(job := thinning.DropOldErrors(after))
        after = job.following
