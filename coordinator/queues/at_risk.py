"""Finds the queues and durable receivers that are heading for refusing publishers, for the health verdict."""

from collections.abc import Iterable, Iterator
from typing import Any

from pubsub_cluster.base.tenants import unqualified
from pubsub_cluster.coordinator.queues.backlog.digest_room import exceeds_limit, exceeds_quota
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.service import DurableService

FAILURES_IN_A_ROW = 3  # a single notification gets there after half a minute, so a target may restart


def at_risk(durable: DurableService, queues: Iterable[Queue]) -> Iterator[dict[str, Any]]:
    """Yield the name and the reason of each. Only a receiver has an ``owner``."""
    for queue in queues:
        if queue.waiting_count and not queue.is_personal and (reason := _reason(durable, queue)):
            owner = unqualified(queue.owner) if queue.owner else None
            yield {"tenant": queue.tenant, "name": queue.name, "owner": owner, "reason": reason}


def _reason(durable: DurableService, queue: Queue) -> str | None:
    if queue.refuses and (defined := queue.definition) is not None:
        if defined.suspended:
            return "suspended"
        if defined.settings.webhook and durable.consumers.of(queue).failures_in_a_row >= FAILURES_IN_A_ROW:
            return "failing"
        if defined.settings.is_digest:  # it is meant to hold a period; `digest_room` watches it
            return None
    outbox, held = durable.outbox, (queue.held_count, queue.size_bytes)
    if queue.refuses and exceeds_limit(outbox, queue, *held, len(queue.shares)):
        return "half_full"
    return "half_full" if exceeds_quota(outbox, queue, *held) else None
