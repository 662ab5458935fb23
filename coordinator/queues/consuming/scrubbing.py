"""Takes all settled notifications out of the stored chunks, before a scrub rewrites the file."""

from collections.abc import Callable

from pubsub_cluster.coordinator.queues.backlog.outbox import Outbox
from pubsub_cluster.coordinator.queues.store import thinning
from pubsub_cluster.coordinator.queues.store.outbox_store import Job, ThinChunks
from pubsub_cluster.coordinator.steps import Steps, slices_of

CHECKPOINT_SIZE_BYTES, CHECKPOINT_CHUNKS = 8 << 20, 2_048  # thinned after one checkpoint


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
