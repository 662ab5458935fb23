"""Tracks notifications until durable receivers acknowledge them; a pure state machine.

A *receiver* is identified by an owner and a name. A *record* holds all durable notifications of one
publication, and a *share* is one receiver's part of it. Each receiver's sequence numbers start at 1, and its
queue is the contiguous range ``head`` to ``next - 1``. Acknowledgements are cumulative and quotas evict the
oldest entries, so the queue shrinks only from the front and a gap in the sequence means loss.

A record is sent only after it is `committed`. If its write `failed`, it and all later records are rolled
back; only then are sequence numbers reused.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.delivery.durable.receivers import (
    Receiver,
    Receivers,
    Record,
    Share,
    StoredReceiver,
)
from pubsub_cluster.coordinator.tenant_share import check_share
from pubsub_cluster.language.errors import LimitError, ProtocolError
from pubsub_cluster.language.tenants import tenant_of

KNOWN_EVENTS_MAX = 200_000
"""Recent events remembered from before a restart, to deduplicate retried publications."""


class OutboxQuotas(NamedTuple):
    """Limits on the size of the outbox.

    Attributes
    ----------
    receivers_max : int
    notifications_max, size_bytes_max : int
        Per receiver; the oldest are dropped first. One publication is kept regardless of size.
    shares_max, all_size_bytes_max : int
        Across all receivers; the tenant with the largest backlog loses its oldest record first.
    """

    receivers_max: int = 1_000
    notifications_max: int = 100_000
    size_bytes_max: int = 256 << 20
    shares_max: int = 1_000_000
    all_size_bytes_max: int = 4 << 30

    @classmethod
    def of(cls, config: ClusterConfig) -> OutboxQuotas:
        """Return the configured quotas."""
        return cls(
            config.durable_receivers_max,
            config.durable_notifications_max,
            config.durable_bytes_max,
            all_size_bytes_max=config.durable_all_bytes_max,
        )


class StoredShare(NamedTuple):
    """A share as it is stored."""

    receiver: int
    first: int
    event_idxs: list[int]
    size_bytes: int


class RecordHeader(NamedTuple):
    """What a start needs to know of a stored record.

    Attributes
    ----------
    size_bytes, body_crc : int
        Of the body.
    fingerprint : int or None
        Of the batch's content; None if an earlier release stored the record.
    """

    number: int
    publisher: str
    batch_id: str
    size_bytes: int
    shares: list[StoredShare]
    fingerprint: int | None
    body_crc: int


class Staged(NamedTuple):
    """An uncommitted record and its shares."""

    number: int
    shares: list[StoredShare]


class Push(NamedTuple):
    """The next range of notifications to send to a receiver from one record."""

    receiver: Receiver
    record: int
    sequence: int
    count_max: int


class Settled(NamedTuple):
    """A checkpoint to persist: advanced receivers and records that can be deleted."""

    receivers: list[StoredReceiver]
    finished: list[int]


class Outbox:
    """All durable receivers and their pending notifications.

    Parameters
    ----------
    bounds : OutboxQuotas

    Attributes
    ----------
    dropped : Counter of str
        Notifications dropped so far by tenant, including those of forgotten receivers.
    """

    def __init__(self, bounds: OutboxQuotas) -> None:
        self._bounds = bounds
        self.receivers = Receivers()
        self._records: dict[int, Record] = {}  # the oldest first
        self._known: dict[tuple[str, str, int | None], dict[int, set[int]]] = {}
        self._moved: set[Receiver] = set()
        self._finished: list[int] = []
        self._next_record = self._next_receiver = 1
        self.size_bytes = self.share_count = 0
        self.dropped: Counter[str] = Counter()

    # ---- the start -----------------------------------------------------------------------------

    def restore(
        self,
        receivers: Sequence[StoredReceiver],
        records: Iterable[RecordHeader],
        last_receiver: int,
        forgotten_dropped: Mapping[str, int] | None = None,
    ) -> None:
        """Load the stored state. Sequences that no record holds count as dropped.

        Parameters
        ----------
        receivers : sequence of StoredReceiver
        records : iterable of RecordHeader
            Numbers ascending.
        last_receiver : int
            The largest number that a receiver has ever had.
        forgotten_dropped : mapping of str to int, optional
            By tenant, the dropped notifications of forgotten receivers.
        """
        self.dropped.update(forgotten_dropped)
        ends: dict[Receiver, int] = {}
        for number, owner, name, acked, head, dropped, last in receivers:
            receiver = Receiver(number, owner, name, acked, head, head - 1, head, dropped, is_open=True)
            self.receivers.enter(receiver)
            self.dropped[tenant_of(owner)] += dropped
            ends[receiver] = last
        recent: deque[RecordHeader] = deque()
        recent_count = 0
        for header in records:
            record = self._records[header.number] = Record(
                header.number, header.size_bytes, is_committed=True
            )
            self.size_bytes += header.size_bytes
            for share in header.shares:
                self._take_over(record, share)
            recent.append(header)
            recent_count += sum(len(share.event_idxs) for share in header.shares)
            while recent_count > KNOWN_EVENTS_MAX:
                recent_count -= sum(len(share.event_idxs) for share in recent.popleft().shares)
            self._next_record = header.number + 1
            if not record.open_count:
                self._finish(record)
        for header in recent:
            known = self._known.setdefault((header.publisher, header.batch_id, header.fingerprint), {})
            for share in header.shares:
                known.setdefault(share.receiver, set()).update(share.event_idxs)
        self._next_receiver = last_receiver + 1
        for receiver, last in ends.items():
            self._fill_gap(receiver, last)
            self._keep_within_bounds(receiver)
        self._keep_all_within_bounds()

    def _fill_gap(self, receiver: Receiver, last: int) -> None:
        """Extend a queue to `last` with a lost record, so that it stays contiguous."""
        if last >= receiver.next:
            share = Share(Record(0, 0, is_committed=True, is_lost=True), receiver, receiver.next, last, 0)
            self._add(share)
            receiver.kept = last
            self._count_unreadable(share)

    def _take_over(self, record: Record, stored: StoredShare) -> None:
        receiver = self.receivers.get(stored.receiver)
        last = stored.first + len(stored.event_idxs) - 1
        if receiver is None or last < receiver.head:
            return
        while receiver.queue and receiver.queue[-1].last >= stored.first:
            # A write reported as failed reached the disk, and its sequences were reused.
            refused = receiver.queue.pop()
            receiver.size_bytes -= refused.size_bytes
            self._close(refused)
        self._fill_gap(receiver, stored.first - 1)
        self._add(Share(record, receiver, stored.first, last, stored.size_bytes))
        receiver.kept = last
        receiver.size_bytes += stored.size_bytes

    # ---- receivers -----------------------------------------------------------------------------

    def make(self, owner: str, name: str) -> Receiver:
        """Create a receiver. It gets no notifications until it is stored and `is_open`.

        Raises
        ------
        LimitError
            The receiver limit is reached.
        """
        if len(self.receivers) >= self._bounds.receivers_max:
            raise LimitError(
                "too many durable receivers",
                seen=len(self.receivers),
                limit=self._bounds.receivers_max,
                remedy="Remove unused receivers with `pubsub-cluster forget`.",
                limit_name="durable_receivers_max",
            )
        tenant, free = tenant_of(owner), self._bounds.receivers_max - len(self.receivers)
        remedy = "Remove unused receivers with `pubsub-cluster forget`, or raise durable_receivers_max."
        held = len(self.receivers.of_tenant(tenant))
        check_share(tenant, held, free, "durable receivers", remedy, "durable_receivers_max")
        receiver = Receiver(self._next_receiver, owner, name)
        self._next_receiver += 1
        self.receivers.enter(receiver)
        return receiver

    def forget(self, receiver: Receiver) -> bytes | None:
        """Remove a receiver and its notifications; return its connection."""
        identity = receiver.identity
        self.receivers.remove(receiver)
        self._moved.discard(receiver)
        while receiver.queue:
            self._close(receiver.queue.popleft())
        return identity

    # ---- publications --------------------------------------------------------------------------

    def stage(
        self,
        publisher: str,
        batch_id: str,
        fingerprint: int,
        events_by_owner: Mapping[str, Sequence[tuple[int, int]]],
        size_bytes: int,
    ) -> Staged | None:
        """Queue the notifications of a publication, pending commit.

        Parameters
        ----------
        publisher, batch_id : str
        fingerprint : int
            Of the batch's content. Other content under a used batch id is a new publication.
        events_by_owner : mapping of str to sequence of (int, int)
            By owner: index of each event, ascending, and about how many bytes it takes.
        size_bytes : int
            Of the record's body.

        Returns
        -------
        Staged or None
            None if there is nothing new, as when a publication is retried after a restart.
        """
        known = self._known.get((publisher, batch_id, fingerprint), {})
        record = Record(self._next_record, size_bytes)
        stored: list[StoredShare] = []
        for owner, events in events_by_owner.items():
            for receiver in self.receivers.of(owner):
                if not receiver.is_open:
                    continue
                before = known.get(receiver.number, ())
                new = [event for event in events if event[0] not in before]
                if not new:
                    continue
                first = receiver.next
                share_bytes = sum(size for _, size in new)
                self._add(Share(record, receiver, first, first + len(new) - 1, share_bytes))
                stored.append(StoredShare(receiver.number, first, [idx for idx, _ in new], share_bytes))
        if not stored:
            return None
        self._next_record += 1
        self._records[record.number] = record
        self.size_bytes += size_bytes
        return Staged(record.number, stored)

    def committed(self, number: int) -> list[Receiver]:
        """Mark a record durable; return the receivers that now have something to send."""
        record = self._records[number]
        record.is_committed = True
        found: list[Receiver] = []
        for share in record.shares:
            receiver = share.receiver
            if receiver in self.receivers:
                receiver.kept = share.last
                receiver.size_bytes += share.size_bytes
                self._keep_within_bounds(receiver)
                found.append(receiver)
        if not record.open_count:
            self._finish(record)
        self._keep_all_within_bounds()
        return found

    def failed(self, number: int) -> None:
        """Roll back a record whose write failed, and all later ones."""
        for record in list(reversed(self._records.values())):
            if record.number < number:
                return
            for share in record.shares:
                receiver = share.receiver
                if receiver in self.receivers:
                    assert receiver.queue[-1] is share, "failed records must be the newest ones"
                    receiver.queue.pop()
                    receiver.next = share.first
                    self.share_count -= 1
            del self._records[record.number]
            self.size_bytes -= record.size_bytes

    def _add(self, share: Share) -> None:
        share.record.shares.append(share)
        share.record.open_count += 1
        share.receiver.queue.append(share)
        share.receiver.next = share.last + 1
        self.share_count += 1

    # ---- sending -------------------------------------------------------------------------------

    def next_push(self, receiver: Receiver) -> Push | None:
        """Return what a receiver is to be sent now, if anything."""
        credit = receiver.window - (receiver.pushed - receiver.head)
        if receiver.identity is None or receiver.is_blocked or credit <= 0:
            return None
        queue = receiver.queue
        while receiver.cursor < len(queue):
            share = queue[receiver.cursor]
            if share.record.is_lost:
                receiver.pushed = max(receiver.pushed, share.last + 1)
            elif share.last >= receiver.pushed:
                break
            receiver.cursor += 1
        if receiver.cursor == len(queue) or not queue[receiver.cursor].record.is_committed:
            return None
        share = queue[receiver.cursor]
        count = min(credit, share.last - receiver.pushed + 1)
        return Push(receiver, share.record.number, receiver.pushed, count)

    def upcoming(self, receiver: Receiver, count: int, size_bytes: int) -> list[int]:
        """Return the records that a receiver is sent next, at least one and within `size_bytes`."""
        found: list[int] = []
        for place in range(receiver.cursor, min(receiver.cursor + count, len(receiver.queue))):
            record = receiver.queue[place].record
            size_bytes -= record.size_bytes
            if not record.is_committed or (found and size_bytes < 0):
                break
            if not record.is_lost:
                found.append(record.number)
        return found

    def pushed(self, push: Push, count: int) -> None:
        """Mark `count` notifications as in flight."""
        push.receiver.pushed += count
        self._moved.add(push.receiver)  # for `StoredReceiver.last`

    def acknowledge(self, number: int, sequence: int) -> Receiver | None:
        """Acknowledge up to `sequence`; return the receiver, or None if it was removed.

        Raises
        ------
        ProtocolError
            There is no such notification yet.
        """
        receiver = self.receivers.get(number)
        if receiver is None:
            return None
        if sequence > receiver.kept:
            raise ProtocolError(
                "cannot acknowledge a notification that has not been sent", seen=sequence, limit=receiver.kept
            )
        if sequence > receiver.acked:
            receiver.acked = sequence
            self._moved.add(receiver)
            self._advance(receiver, sequence + 1)
        receiver.is_blocked = False
        return receiver

    # ---- bounds, and what is over --------------------------------------------------------------

    def lost(self, number: int) -> int:
        """Mark a record unreadable; return the number of receivers that will see a gap."""
        record = self._records.get(number)
        if record is None or record.is_lost:
            return 0
        record.is_lost = True
        for share in list(record.shares):
            receiver = share.receiver
            if receiver in self.receivers and receiver.head <= share.last:
                self._count_unreadable(share)
        return len(record.shares)

    def _count_unreadable(self, share: Share) -> None:
        receiver = share.receiver
        count = share.last - max(share.first, receiver.head) + 1
        receiver.unreadable_count += count
        self._count_dropped(receiver, count)
        self._advance(receiver, receiver.head)

    def _count_dropped(self, receiver: Receiver, count: int) -> None:
        receiver.dropped += count
        self.dropped[tenant_of(receiver.owner)] += count
        self._moved.add(receiver)

    def settled(self, is_final: bool = False) -> Settled | None:
        """Return a checkpoint of the progress since the last call, or None.

        A final one also has the end of every queue.
        """
        if is_final:
            self._moved.update(receiver for receiver in self.receivers if receiver.queue)
        if not self._moved and not self._finished:
            return None
        moved, self._moved = self._moved, set()
        finished, self._finished = self._finished, []
        rows = [
            StoredReceiver(r.number, r.owner, r.name, r.acked, r.head, r.dropped - r.unreadable_count, r.kept)
            for r in moved
        ]
        return Settled(rows, finished)

    def settle_again(self, settled: Settled) -> None:
        """Requeue a checkpoint whose write failed."""
        found = [self.receivers.get(row.number) for row in settled.receivers]
        self._moved.update(receiver for receiver in found if receiver is not None)
        self._finished += settled.finished

    def _drop(self, record: Record) -> None:
        for share in list(record.shares):
            receiver = share.receiver
            if receiver in self.receivers and receiver.head <= share.last:
                self._give_up(receiver, share.last + 1)

    def _keep_within_bounds(self, receiver: Receiver) -> None:
        excess = receiver.waiting_count - self._bounds.notifications_max
        if excess > 0:
            self._give_up(receiver, receiver.head + excess)
        while receiver.size_bytes > self._bounds.size_bytes_max and receiver.queue[0].last < receiver.kept:
            self._give_up(receiver, receiver.queue[0].last + 1)

    def _keep_all_within_bounds(self) -> None:
        while self.size_bytes > self._bounds.all_size_bytes_max or self.share_count > self._bounds.shares_max:
            oldest, *others = [record for record, _ in zip(self._records.values(), range(2), strict=False)]
            if not others or not others[0].is_committed:
                return
            record = self._oldest_of_largest_backlog() or oldest
            if not record.is_committed:
                return
            self._drop(record)

    def _oldest_of_largest_backlog(self) -> Record | None:
        tenants = self.receivers.by_tenant()
        if len(tenants) < 2:
            return None
        if self.share_count > self._bounds.shares_max:
            largest = max(tenants, key=lambda own: sum(len(one.queue) for one in own))
        else:
            largest = max(tenants, key=lambda own: sum(one.size_bytes for one in own))
        firsts = (one.queue[0].record for one in largest if one.queue)
        return min(firsts, key=lambda record: record.number, default=None)

    def _give_up(self, receiver: Receiver, head: int) -> None:
        before = receiver.head + receiver.unreadable_count
        self._advance(receiver, head)
        # Unreadable notifications are counted already.
        self._count_dropped(receiver, receiver.head + receiver.unreadable_count - before)

    def _advance(self, receiver: Receiver, head: int) -> None:
        before, receiver.head = receiver.head, max(receiver.head, head)
        queue = receiver.queue
        while queue and (queue[0].last < receiver.head or queue[0].record.is_lost):
            share = queue.popleft()
            if share.record.is_lost:
                receiver.unreadable_count -= share.last - max(share.first, before) + 1
            receiver.head = max(receiver.head, share.last + 1)
            receiver.cursor = max(0, receiver.cursor - 1)
            receiver.size_bytes -= share.size_bytes
            self._close(share)
        receiver.pushed = max(receiver.pushed, receiver.head)

    def _close(self, share: Share) -> None:
        record = share.record
        record.open_count -= 1
        self.share_count -= 1
        if not record.open_count and record.is_committed:
            self._finish(record)

    def _finish(self, record: Record) -> None:
        if self._records.pop(record.number, None) is not None:
            self._finished.append(record.number)
            self.size_bytes -= record.size_bytes
