"""Says when a digest is about to refuse publications. Until it is due, its consumer cannot make room."""

import math
from typing import NamedTuple

from pubsub_cluster.coordinator.queues.backlog.outbox import Outbox
from pubsub_cluster.coordinator.queues.backlog.queues import Queue

# The growth that must still fit: it warns beyond three quarters of a limit, and hands out beyond nine tenths.
WARNING_GROWTH, EARLY_GROWTH = 1 / 3, 1 / 9
REFUSED_S = 5.0  # how long room is made for a refused publication; its publisher retries sooner


class Refused(NamedTuple):
    """What a queue last had no room for."""

    added_count: int = 0
    size_bytes: int = 0
    at_s: float = -math.inf


def is_filling(outbox: Outbox, queue: Queue) -> bool:
    """Return whether a refusing digest is near one of its limits, or its tenant near a quota."""
    if not (queue.refuses and queue.defined.settings.is_digest):
        return False
    held, backlog = (queue.held_count, queue.size_bytes, len(queue.shares)), queue.tenant_backlog
    return exceeds_limit(outbox, queue, *(WARNING_GROWTH * one for one in held)) or exceeds_quota(
        outbox, queue, WARNING_GROWTH * backlog.count, WARNING_GROWTH * backlog.size_bytes
    )


def needs_room(outbox: Outbox, queue: Queue, leaving_count: int, refused: Refused, now_s: float) -> bool:
    """Return whether a digest must hand out more than `leaving_count` notifications before they are due.

    Only what it could hand out counts as growing. So dead letters or another queue's backlog make digests
    smaller, but do not turn them into single notifications while there is room.
    """
    staying_count = queue.waiting_count - queue.dead_count - leaving_count
    if not queue.refuses or staying_count <= 0:
        return False
    count = EARLY_GROWTH * staying_count - leaving_count
    size_bytes, share_count = (
        one * count / queue.waiting_count for one in (queue.size_bytes, len(queue.shares))
    )
    # The tenant's other queues may grow as this one does, as far as their backlog suggests.
    alike_count = min(
        staying_count * len(outbox.queues.of_tenant(queue.tenant)),
        staying_count + queue.tenant_backlog.count - queue.held_count,
    )
    tenant_count = EARLY_GROWTH * alike_count - leaving_count
    if exceeds_quota(outbox, queue, tenant_count, queue.size_bytes * tenant_count / queue.waiting_count):
        return True
    if now_s - refused.at_s < REFUSED_S:
        count, size_bytes = count + refused.added_count, size_bytes + refused.size_bytes
    return exceeds_limit(outbox, queue, count, size_bytes, share_count)


def exceeds_limit(outbox: Outbox, queue: Queue, count: float, size_bytes: float, share_count: float) -> bool:
    """Return whether a refusing queue would be full after growing by so much."""
    growth = map(math.ceil, (count, size_bytes, share_count))
    return outbox.usage.refusal(outbox.bounds, outbox.queues, queue, *growth) is not None


def exceeds_quota(outbox: Outbox, queue: Queue, count: float, size_bytes: float) -> bool:
    """Return whether a queue's tenant would be beyond a backlog quota after growing by so much."""
    quotas, backlog = outbox.quotas_of(queue.tenant), queue.tenant_backlog
    count_max, bytes_max = (quotas.get(name) or math.inf for name in ("durable_backlog", "durable_bytes"))
    return backlog.count + count > count_max or backlog.size_bytes + size_bytes > bytes_max
