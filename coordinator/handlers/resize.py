"""The `resize` request: change the number of workers in a running cluster."""

from pubsub_cluster.base.errors import LimitError, PubSubError
from pubsub_cluster.coordinator.config import WORKERS_MAX
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.scheduling.instructions import CarryOut
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler


def resize(
    resources: Resources, scheduler: Scheduler, carry_out: CarryOut, shards: int, replicas: int
) -> None:
    """Start a resize; see `coordinator.scheduling.worker_pool`.

    Raises
    ------
    LimitError
        There would be too many workers.
    BusyError
        Workers of the last resize are still stopping.
    SegmentError
        Shared memory is too small; nothing is changed.
    """
    if shards * replicas > WORKERS_MAX:
        raise LimitError(
            "too many workers (shards times replicas)",
            seen=shards * replicas,
            limit=WORKERS_MAX,
            limit_name="WORKERS_MAX",
        )
    indices = resources.allocate_worker_slots(scheduler.pool_manager.missing(shards, replicas))
    try:
        carry_out(scheduler.resize(shards, replicas, indices))
    except PubSubError:
        for worker_idx in indices:
            resources.release_worker_slot(worker_idx)
        raise
