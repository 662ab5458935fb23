"""Limits on the outbox, and the choice of what to refuse or drop when they are reached."""

import heapq
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import islice, repeat
from typing import NamedTuple

from pubsub_cluster.base.errors import BusyError, LimitError
from pubsub_cluster.base.tenant_share import (
    HELD_PER_FREE_MAX,
    check_owner_share,
    check_share,
    free_for_tenant,
)
from pubsub_cluster.base.tenants import DEFAULT_TENANT, tenant_of
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.queues.backlog.queues import Backlog, Queue, Queues
from pubsub_cluster.coordinator.queues.backlog.shares import Share
from pubsub_cluster.protocol.queues import BACKLOG_DEFAULT
from pubsub_cluster.system.memory_limit import usable_memory_bytes

FULL_RETRY_AFTER_S = 0.5
QUEUES_PER_CHOICE = 64
LITTLE_BACKLOG_RATIO = 16
"""A queue has little backlog if the mean of its tenant's queues is this many times as large."""


class OutboxQuotas(NamedTuple):
    """Limits on the size of the outbox.

    Attributes
    ----------
    receivers_max, queues_max : int
        Durable receivers and named queues.
    notifications_max, size_bytes_max : int
        Per receiver. One publication is kept regardless of size.
    shares_max, all_size_bytes_max : int
        Across all queues.
    remembered_max : int
        Alerts (one for each key and subscription), across all queues.
    routing_bytes_max : int
        Memory of the large batches that are being routed.
    """

    receivers_max: int = 1_000
    notifications_max: int = BACKLOG_DEFAULT
    size_bytes_max: int = 4 << 30
    shares_max: int = 1_000_000
    all_size_bytes_max: int = 4 << 30
    queues_max: int = 100_000
    remembered_max: int = 2_000_000_000
    routing_bytes_max: int = 512 << 20

    @classmethod
    def of(cls, config: ClusterConfig) -> OutboxQuotas:
        """Return the configured quotas."""
        return cls(
            config.durable_receivers_max,
            config.durable_notifications_max,
            config.durable_bytes_max,
            all_size_bytes_max=config.durable_all_bytes_max,
            queues_max=config.queues_max,
            remembered_max=config.remembered_max,
            routing_bytes_max=config.routing_bytes_max or usable_memory_bytes() // 2,
        )

    def count_max(self, queue: Queue) -> int:
        """Return the number of notifications at which a queue is full."""
        return self.notifications_max if queue.definition is None else queue.definition.settings.backlog_max

    def check_new(self, queues: Queues, queue: Queue) -> None:
        """Raise `LimitError` if there is no room for another queue of this kind."""
        what, count, held, limit, name, remedy = self._kind(
            queues, queue.tenant, queue.definition is not None
        )
        if count >= limit:
            raise LimitError(f"too many {what}", seen=count, limit=limit, remedy=remedy, limit_name=name)
        check_share(queue.tenant, held, limit - count, what, remedy, name)

    def check_owner_share(self, queues: Queues, owner: str, is_named: bool) -> None:
        """Raise `LimitError` if an account bound to a qualified owner may not add a queue of this kind."""
        kind, tenant = self._kind(queues, tenant_of(owner), is_named), tenant_of(owner)
        free = free_for_tenant(tenant, kind.held, kind.limit - kind.count_all)
        held = queues.count_of_owner(owner, is_named)
        check_owner_share(held, free, kind.what, kind.remedy, kind.limit_name)

    def _kind(self, queues: Queues, tenant: str, is_named: bool) -> _Kind:
        count, held = queues.named_count, queues.named_count_of(tenant)
        if is_named:
            remedy = "Remove unused ones with `pubsub-cluster queue delete`, or raise queues_max."
            return _Kind("queues", count, held, self.queues_max, "queues_max", remedy)
        count, held = len(queues) - count, len(queues.of_tenant(tenant)) - held
        remedy = (
            "Remove unused ones with `pubsub-cluster forget`, or raise durable_receivers_max. "
            "One queue can serve all owners."
        )
        return _Kind("durable receivers", count, held, self.receivers_max, "durable_receivers_max", remedy)


class _Kind(NamedTuple):
    """The named queues or the receivers: `count_all`, of which one tenant has `held`."""

    what: str
    count_all: int
    held: int
    limit: int
    limit_name: str
    remedy: str


@dataclass(slots=True)
class Usage:
    """What the outbox holds.

    Attributes
    ----------
    size_bytes, share_count : int
        Of all records.
    pinned_bytes, refusing_shares : int
        The sums of these fields of every `Backlog`.
    """

    size_bytes: int = 0
    share_count: int = 0
    pinned_bytes: int = 0
    refusing_shares: int = 0
    _chosen: deque[tuple[Queue, Share]] = field(default_factory=deque)  # the next to drop

    def add_bytes(self, queue: Queue, size_bytes: int) -> None:
        """Count a change of a queue's size."""
        queue.size_bytes += size_bytes
        queue.tenant_backlog.size_bytes += size_bytes
        if queue.refuses:
            queue.tenant_backlog.refusing_bytes += size_bytes

    def add_share(self, queue: Queue, share: Share, sign: int) -> None:
        """Count a share that a queue gains, with a `sign` of 1, or loses, with -1."""
        backlog = queue.tenant_backlog
        self.share_count += sign
        backlog.count += sign * share.open_count
        backlog.holders[queue] = None
        self.set_refusing(queue, share, sign > 0 and queue.refuses)

    def set_refusing(self, queue: Queue, share: Share, is_refusing: bool) -> None:
        """Count a share as one that cannot be dropped, or stop that."""
        if sign := is_refusing - share.is_refusing:
            share.is_refusing, backlog, record = is_refusing, queue.refusing_backlog, share.record
            self.refusing_shares += sign
            backlog.refusing_shares += sign
            record.refusing_count += sign
            if record.refusing_count == (sign > 0):  # the first or the last
                self.add_pinned(backlog, sign * sum(record.chunk_sizes))

    def add_pinned(self, backlog: Backlog, size_bytes: int) -> None:
        """Count a change of the bytes that dropping cannot free."""
        self.pinned_bytes += size_bytes
        backlog.pinned_bytes += size_bytes

    def check_room(
        self, bounds: OutboxQuotas, queues: Queues, queue: Queue, count: int, size_bytes: int
    ) -> None:
        """Raise `BusyError` if a refusing queue has no room for `count` notifications of this size."""
        if (error := self.refusal(bounds, queues, queue, count, size_bytes)) is not None:
            raise error

    def refusal(
        self,
        bounds: OutboxQuotas,
        queues: Queues,
        queue: Queue,
        count: int,
        size_bytes: int,
        share_count: int = 0,
    ) -> BusyError | None:
        """Return why a refusing queue cannot grow by so much, if it cannot.

        The queue gets four fifths of the room that other refusing queues leave, so that it cannot block them.
        So does its tenant. Beyond that, only its queues with little backlog go on: they are not the cause.
        """
        held, most, is_receiver = queue.held_count, bounds.count_max(queue), queue.definition is None
        if held and held + count > most:
            name = "durable_notifications_max" if is_receiver else "backlog_max"
            return _full(queue, held + count, most, name)
        if held and is_receiver and queue.size_bytes + size_bytes > bounds.size_bytes_max:
            return _full(queue, queue.size_bytes + size_bytes, bounds.size_bytes_max, "durable_bytes_max")
        bytes_max = HELD_PER_FREE_MAX * (bounds.all_size_bytes_max - self.pinned_bytes - size_bytes)
        shares_max = HELD_PER_FREE_MAX * (bounds.shares_max - self.refusing_shares - share_count)
        own = queue.tenant_backlog
        is_beyond_share = own.pinned_bytes > bytes_max or own.refusing_shares >= shares_max
        if is_beyond_share and (queue.tenant != DEFAULT_TENANT or len(queues.by_tenant()) > 1):
            parts = LITTLE_BACKLOG_RATIO * len(queues.of_tenant(queue.tenant))
            if own.pinned_bytes > bytes_max:
                bytes_max = min(bytes_max, own.refusing_bytes // parts)
            if own.refusing_shares >= shares_max:
                shares_max = min(shares_max, 1 + own.refusing_shares // parts)
        if self.pinned_bytes and queue.size_bytes > bytes_max:
            seen = self.pinned_bytes + size_bytes
            return _full(queue, seen, bounds.all_size_bytes_max, "durable_all_bytes_max")
        if len(queue.shares) >= shares_max:
            return _full(queue, self.refusing_shares, bounds.shares_max, "shares_max")
        return None

    def share_to_drop(self, bounds: OutboxQuotas, queues: Queues) -> tuple[Queue, Share] | None:
        """While a limit is exceeded, return an old droppable share of those who hold the most."""
        has_too_many = self.share_count > bounds.shares_max
        if not has_too_many and self.size_bytes <= bounds.all_size_bytes_max:
            if self._chosen:
                self._chosen.pop()  # so that an old choice runs out
            return None
        while self._chosen:
            queue, share = self._chosen.popleft()
            if share.open_count and not queue.refuses:
                return queue, share
        self._chosen = _oldest_droppable(queues, has_too_many)
        return self._chosen.popleft() if self._chosen else None


def _oldest_droppable(queues: Queues, by_count: bool) -> deque[tuple[Queue, Share]]:
    """Return the oldest shares of the largest tenant's largest holders; enough to pay for the search."""

    def amount(own: list[Queue]) -> int:
        return sum(len(one.shares) if by_count else one.size_bytes for one in own)

    tenants = [[one for one in own if one.shares and not one.refuses] for own in queues.by_tenant()]
    holders = [(amount(own), own) for own in _by_holder(max(tenants, key=amount, default=[]))]
    most = max((held for held, _ in holders), default=0)
    largest = [one for held, own in holders if 2 * held >= most for one in own]
    count = 1 + len(queues) // QUEUES_PER_CHOICE
    oldest = heapq.nsmallest(count, largest, lambda one: one.shares.oldest.record.number)
    merged = heapq.merge(
        *(zip(repeat(one), one.shares) for one in oldest), key=lambda one: one[1].record.number
    )
    return deque(islice(merged, count))


def _by_holder(queues: Iterable[Queue]) -> list[list[Queue]]:
    """Group one owner's queues, so that it gains nothing by having many. Any other queue stands alone."""
    groups: defaultdict[str | Queue, list[Queue]] = defaultdict(list)
    for queue in queues:
        groups[queue.sole_owner or queue].append(queue)
    return list(groups.values())


def fair_cuts(backlog: Backlog, amount: Callable[[Queue], int], excess: int) -> Iterator[tuple[Queue, int]]:
    """Yield queues and what each is to lose, so that `excess` goes, and the largest holders lose first."""
    backlog.holders = {queue: None for queue in backlog.holders if queue.shares}
    holders = _by_holder(backlog.holders)
    for own, cut in _levelled([(own, sum(map(amount, own))) for own in holders], excess):
        yield from _levelled([(queue, amount(queue)) for queue in own], cut)


def _levelled[Holder](amounts: list[tuple[Holder, int]], excess: int) -> Iterator[tuple[Holder, int]]:
    """Cut the largest amounts to a common level. For 9, 7 and 2 and an excess of 4, the cuts are 3 and 1."""
    amounts.sort(key=lambda one: -one[1])
    total = level = 0
    for count, (_, amount) in enumerate(amounts, 1):
        total += amount
        level = max(0, (total - excess) // count)
        if count == len(amounts) or level >= amounts[count][1]:
            break
    for holder, amount in amounts:
        if (cut := min(excess, amount - level)) <= 0:
            return
        yield holder, cut
        excess -= cut


def _full(queue: Queue, seen: int, limit: int, limit_name: str) -> BusyError:
    if queue.definition is None:
        remedy = "Start its listener, or remove it with `pubsub-cluster forget` (`status` names its owner)"
    elif queue.definition.is_catching_up:
        remedy = "A start has suspended it: finish the recovery and run `pubsub-cluster queue resume --all`"
    elif queue.definition.settings.webhook is not None:
        remedy = (
            "Repair its webhook's target, then run `pubsub-cluster queue resume` and `queue replay`. If the "
            "target is gone, run `queue delete`, or set its on_full to drop_oldest"
        )
    else:
        remedy = "Consume its notifications, purge its dead letters, or set its on_full to drop_oldest"
    return BusyError(
        f"{queue.title} is full",
        seen=seen,
        limit=limit,
        remedy=f"{remedy}." if limit_name == "shares_max" else f"{remedy}; or raise {limit_name}.",
        limit_name=limit_name,
        retry_after_s=FULL_RETRY_AFTER_S,
    )
