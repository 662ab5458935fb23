"""The `resize` request: change the number of workers in a running cluster."""

from __future__ import annotations

from typing import Any

from pubsub_cluster.base.errors import LimitError, ProtocolError, PubSubError
from pubsub_cluster.coordinator.config import WORKERS_MAX
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.scheduling.instructions import CarryOut
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler


def resize(resources: Resources, scheduler: Scheduler, carry_out: CarryOut, header: dict[str, Any]) -> None:
    """Start a resize; see `coordinator.scheduling.worker_pool`.

    Raises
    ------
    ProtocolError, LimitError
        A count is invalid, or there would be too many workers.
    BusyError
        Workers of the last resize are still stopping.
    SegmentError
        Shared memory is too small; nothing is changed.
    """
    shards, replicas = (_number(header, name) for name in ("shards", "replicas"))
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


def _number(header: dict[str, Any], name: str) -> int:
    found = header[name]
    if type(found) is not int or found < 1:
        raise ProtocolError(f"`{name}` must be a positive integer", seen=found)
    return found
