"""Limits on the outbox, and the choice of what to refuse or drop when they are reached."""

from __future__ import annotations

import heapq
from collections import deque
from dataclasses import dataclass, field
from itertools import islice, repeat
from typing import NamedTuple

from pubsub_cluster.base.errors import BusyError, LimitError
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.delivery.durable.queues import Queue, Queues
from pubsub_cluster.coordinator.delivery.durable.shares import Record, Share
from pubsub_cluster.coordinator.tenant_share import HELD_PER_FREE_MAX, check_share

FULL_RETRY_AFTER_S = 0.5
QUEUES_PER_CHOICE = 64


class OutboxQuotas(NamedTuple):
    """Limits on the size of the outbox.

    Attributes
    ----------
    receivers_max, queues_max : int
        Durable receivers and named queues.
    notifications_max, size_bytes_max : int
        Per receiver; the oldest are dropped first. One publication is kept regardless of size.
    shares_max, all_size_bytes_max : int
        Across all queues.
    """

    receivers_max: int = 1_000
    notifications_max: int = 100_000
    size_bytes_max: int = 256 << 20
    shares_max: int = 1_000_000
    all_size_bytes_max: int = 4 << 30
    queues_max: int = 100_000

    @classmethod
    def of(cls, config: ClusterConfig) -> OutboxQuotas:
        """Return the configured quotas."""
        return cls(
            config.durable_receivers_max,
            config.durable_notifications_max,
            config.durable_bytes_max,
            all_size_bytes_max=config.durable_all_bytes_max,
            queues_max=config.queues_max,
        )

    def check_new(self, queues: Queues, queue: Queue) -> None:
        """Raise `LimitError` if there is no room for another queue of this kind."""
        count, held = queues.named_count, queues.named_count_of(queue.tenant)
        what, limit, name, command = "queues", self.queues_max, "queues_max", "queue delete"
        if queue.definition is None:
            count, held = len(queues) - count, len(queues.of_tenant(queue.tenant)) - held
            what, limit, name = "durable receivers", self.receivers_max, "durable_receivers_max"
            command = "forget"
        remedy = f"Remove unused ones with `pubsub-cluster {command}`, or raise {name}."
        if queue.definition is None:
            remedy += " One queue can serve all owners."
        if count >= limit:
            raise LimitError(f"too many {what}", seen=count, limit=limit, remedy=remedy, limit_name=name)
        check_share(queue.tenant, held, limit - count, what, remedy, name)


@dataclass(slots=True)
class Usage:
    """What the outbox holds.

    Attributes
    ----------
    size_bytes, share_count : int
        Of all records.
    refusing_bytes, dropping_bytes, refusing_shares : int
        Sums over the queues of each kind. An event counts once for each queue that has it.
    """

    size_bytes: int = 0
    share_count: int = 0
    refusing_bytes: int = 0
    dropping_bytes: int = 0
    refusing_shares: int = 0
    _chosen: deque[tuple[Queue, Share]] = field(default_factory=deque)  # the next to drop

    def add(self, queue: Queue, size_bytes: int, shares: int) -> None:
        """Count a change of a queue's size."""
        queue.size_bytes += size_bytes
        queue.tenant_backlog.size_bytes += size_bytes
        self.share_count += shares
        if queue.refuses:
            self.refusing_bytes += size_bytes
            self.refusing_shares += shares
        else:
            self.dropping_bytes += size_bytes

    def check_room(self, bounds: OutboxQuotas, queue: Queue, count: int, size_bytes: int) -> None:
        """Raise `BusyError` if a refusing queue cannot take `count` notifications in a record of this size.

        It gets four fifths of the room that other refusing queues leave, so that it cannot block them.
        """
        held, most = queue.held_count, queue.defined.settings.backlog_max
        if held and held + count > most:
            raise _full(queue, held + count, most, "backlog_max")
        # Bytes that dropping cannot free.
        fixed = max(self.size_bytes - self.dropping_bytes, min(self.size_bytes, self.refusing_bytes))
        free = bounds.all_size_bytes_max - fixed - size_bytes
        if fixed and queue.size_bytes > HELD_PER_FREE_MAX * free:
            raise _full(queue, fixed + size_bytes, bounds.all_size_bytes_max, "durable_all_bytes_max")
        if len(queue.shares) >= HELD_PER_FREE_MAX * (bounds.shares_max - self.refusing_shares):
            raise _full(queue, self.refusing_shares, bounds.shares_max, "shares_max")

    def record_to_drop(self, bounds: OutboxQuotas, queues: Queues) -> Record | None:
        """While a limit is exceeded, return the oldest droppable record of the tenant with the most."""
        has_too_many = self.share_count > bounds.shares_max
        if not has_too_many and self.size_bytes <= bounds.all_size_bytes_max:
            if self._chosen:
                self._chosen.pop()  # so that an old choice runs out
            return None
        while self._chosen:
            queue, share = self._chosen.popleft()
            if share.open_count and not queue.refuses:
                return share.record
        self._chosen = _oldest_droppable(queues, has_too_many)
        return self._chosen.popleft()[1].record if self._chosen else None


def _oldest_droppable(queues: Queues, by_count: bool) -> deque[tuple[Queue, Share]]:
    """Return the oldest shares of the tenant with the most; enough to pay for looking at every queue."""
    tenants = [[one for one in own if one.shares and not one.refuses] for own in queues.by_tenant()]
    largest = max(
        tenants,
        key=lambda own: sum(len(one.shares) if by_count else one.size_bytes for one in own),
        default=[],
    )
    count = 1 + len(queues) // QUEUES_PER_CHOICE
    oldest = heapq.nsmallest(count, largest, lambda one: one.shares.oldest.record.number)
    merged = heapq.merge(
        *(zip(repeat(one), one.shares) for one in oldest), key=lambda one: one[1].record.number
    )
    return deque(islice(merged, count))


def _full(queue: Queue, seen: int, limit: int, limit_name: str) -> BusyError:
    remedy = "Consume its notifications, purge its dead letters, or set its on_full to drop_oldest"
    return BusyError(
        f"the queue `{queue.name}` is full",
        seen=seen,
        limit=limit,
        remedy=f"{remedy}." if limit_name == "shares_max" else f"{remedy}; or raise {limit_name}.",
        limit_name=limit_name,
        retry_after_s=FULL_RETRY_AFTER_S,
    )
