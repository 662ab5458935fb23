"""Tracks notifications until they are settled; a pure state machine.

A *record* holds all stored notifications of one publication, or of small ones that were matched together.
A *share* is one queue's part of it. Each queue numbers its notifications, with a gap at each recovery.
A notification is *settled* once it is acknowledged, purged, discarded or dropped; a share is closed when all
of its notifications are, and a record is deleted with its last share.

A record is handed out only after it is `committed`. If its write `failed`, it and all later records are
rolled back; only then are sequence numbers reused.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections import Counter, OrderedDict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import islice
from operator import attrgetter
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.coordinator.queues.backlog.digest_times import DigestClock
from pubsub_cluster.coordinator.queues.backlog.merging import Merge, Unmerged
from pubsub_cluster.coordinator.queues.backlog.progress import ProgressLog
from pubsub_cluster.coordinator.queues.backlog.queues import Backlog, Definition, Queue, Queues
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas, Usage, fair_cuts
from pubsub_cluster.coordinator.queues.backlog.resends import Known, LatestPublications
from pubsub_cluster.coordinator.queues.backlog.shares import SETTLED, OutboxRecord, Share
from pubsub_cluster.coordinator.queues.backlog.stored import (
    COMMANDS_MAX,
    Checkpoint,
    Command,
    JournalEntry,
    Narrowed,
    Progress,
    RecordHeader,
    StoredQueue,
    StoredShare,
    Thinned,
)
from pubsub_cluster.coordinator.steps import Steps

THINNING_SIZE_BYTES = 1 << 10  # what the statements for one chunk count as
STEP_SHARES = 512
TRIMMED_SHARES_MAX = 64  # with more open shares, a record is not searched for unneeded chunks
NARROWED_ENTRIES_MIN, NARROWED_RATIO = 256, 16  # of a share's entries to its unsettled notifications


class Push(NamedTuple):
    """The next range of notifications to send to a receiver from one share."""

    receiver: Queue
    share: Share
    sequence: int
    count_max: int


class Outbox:
    """All queues and their unsettled notifications.

    Parameters
    ----------
    bounds : OutboxQuotas
    first_sequence : int
        Of a new queue.

    Attributes
    ----------
    dropped : Counter of str
        Notifications dropped so far by tenant, including those of deleted queues.
    overflowing : set of Queue
        Those that have dropped or refused something since the caller cleared it.
    quotas_of : callable
        Returns a tenant's quotas, which `PublishQuotas` enforces.
    pending_bytes_of : callable
        Returns what counts against a tenant's quota ``pending_bytes``.
    """

    def __init__(self, bounds: OutboxQuotas, first_sequence: int = 1) -> None:
        self.bounds, self.first_sequence = bounds, first_sequence
        self.queues = Queues()
        self.usage = Usage()
        self.digest_clock = DigestClock()
        self.quotas_of: Callable[[str], Mapping[str, int]] = lambda _: {}
        self.pending_bytes_of: Callable[[str], int] = lambda _: 0
        self.dropped: Counter[str] = Counter()
        self.overflowing: set[Queue] = set()
        self._records: OrderedDict[int, OutboxRecord] = OrderedDict()  # the staged ones last, in order
        self.unmerged = Unmerged()
        self._known: Known = {}
        self._next_record = self._next_queue = 1
        self._redefined: set[Queue] = set()  # until `apply_limits` has ended
        # What the next checkpoint has to cover:
        self._moved: set[Queue] = set()
        self._progress = ProgressLog()
        self._narrowed: dict[OutboxRecord, None] = {}
        self._thinned: set[OutboxRecord] = set()
        self._trimmed: list[tuple[int, int]] = []
        self._finished: list[int] = []
        self._commands: list[Command] = []
        self._has_loss = False
        self._failed: Checkpoint | None = None
        self._sparse: OrderedDict[OutboxRecord, int] = OrderedDict()  # each with the next chunk to look at
        self.died_count = 0  # notifications whose failure has made them dead letters since the start

    # ---- the start -----------------------------------------------------------------------------

    def restore(
        self,
        queues: Sequence[tuple[StoredQueue, Definition | None]],
        records: Iterable[tuple[RecordHeader, Mapping[int, Progress]]],
        last_queue: int,
        queued_s: Callable[[float], float] = float,
        journal: Iterable[JournalEntry] = (),
    ) -> None:
        """Load the stored state. Notifications that no record holds count as dropped.

        Parameters
        ----------
        queues : sequence of (StoredQueue, Definition or None)
        records : iterable of (RecordHeader, mapping of int to Progress)
            Numbers ascending; the progress is by queue number.
        last_queue : int
            The largest number that a queue has ever had.
        queued_s : callable
            Converts `RecordHeader.stored_at` to the monotonic clock.
        journal : iterable of JournalEntry
        """
        for row, definition in queues:
            queue = Queue(*row[:3], definition, acked=row.acked, head=row.head, is_open=True)
            queue.is_bound = row.is_bound
            self.queues.enter(queue)
            self._count_dropped(queue, row.dropped)
        self._moved.clear()
        latest = LatestPublications()
        for header, progress in records:
            record = self._new_record(header, queued_s(header.stored_at))
            if header.sources is not None:  # as `queued_s` does, this allows for a clock that was set back
                times = np.frombuffer(header.sources.stored_at)
                record.queued_s, last_s = queued_s(float(times.min())), queued_s(float(times.max()))
                delays_s = np.minimum(times - times.min(), last_s - record.queued_s)
                record.chunk_delays_s = array("d", delays_s.tobytes())
            for share in header.shares:
                self._take_over(record, share, progress.get(share.queue))
            record.is_committed = True
            self.unmerged.add(record)
            self._thin(record)
            latest.add(header)
        self._known, self._next_queue = latest.known(), last_queue + 1
        for entry in journal:
            self._replay(entry)
        for row, _ in queues:
            self._count_missing(self.queues[row.number], row)
        # Headers still list the chunks that were deleted, which must not count against the limits.
        self.checkpoint_again(
            Checkpoint([], [], [], [one for own in self._thinned for one in self._trim(own)])
        )
        self._keep_all_within_bounds()

    def _take_over(self, record: OutboxRecord, stored: StoredShare, progress: Progress | None) -> None:
        queue = self.queues.get(stored.queue)
        if queue is None:
            return
        for refused in list(queue.shares.since(stored.first)):
            # A write reported as failed reached the disk, and its sequences were reused.
            if refused.record.chunk_delays_s is not None:  # it was this write, and a merge has spanned it
                return
            self._close(queue, refused)
        queue.kept = last = stored.first + stored.count - 1
        if last < queue.head or (progress is not None and progress.states is None):
            return
        share = Share.of(record, stored)
        share.open_count -= (start := share.position(queue.head))
        if progress is not None and progress.states is not None:
            share.restore(progress.states, progress.offsets)
            share.open_count -= share.own_states()[start:].count(SETTLED)
            share.dead_count, share.errors = len(share.dead(start)), progress.errors
        if share.open_count > 0:
            self._add(queue, share)
            self._count_committed(queue, share)

    def _replay(self, entry: JournalEntry) -> None:
        for change in entry.changes:
            if (queue := self.queues.get(change.queue)) is not None:
                self.set_states(queue, change.sequences, change.state, change.error)
        self._progress.replayed(entry.number)

    def _count_missing(self, queue: Queue, row: StoredQueue) -> None:
        last = max(row.last, row.head - 1)
        queue.kept = queue.kept_at_start = max(queue.kept, last)
        queue.next = queue.kept + 1
        expected = (last - row.head + 1 if row.waiting is None else row.waiting) + queue.kept - last
        self._count_dropped(queue, max(0, expected - queue.waiting_count))
        self._advance(queue, queue.head)
        self._keep_within_bounds(queue)

    # ---- queues --------------------------------------------------------------------------------

    def make(self, owner: str, name: str, define: Callable[[int], Definition] | None = None) -> Queue:
        """Create a receiver, or a named queue with the definition for its number; raises `LimitError`.

        It gets no notifications until it is stored and `is_open`.
        """
        queue = Queue(self._next_queue, owner, name, None if define is None else define(self._next_queue))
        queue.head = queue.next = queue.pushed = self.first_sequence
        queue.acked = queue.kept = self.first_sequence - 1
        self.bounds.check_new(self.queues, queue)
        self._next_queue += 1
        self.queues.enter(queue)
        return queue

    def redefine(self, queue: Queue, definition: Definition) -> None:
        """Replace a named queue's definition. If its limits differ, `apply_limits` must follow."""
        limits = attrgetter("on_full", "backlog_max")
        if limits(definition.settings) != limits(queue.defined.settings):
            self._redefined.add(queue)
        with self._recounted(queue):
            self.queues.redefine(queue, definition)

    def apply_limits(self, queue: Queue) -> Steps[None]:
        """Apply a redefined queue's ``on_full`` and ``backlog_max`` to what it holds."""
        start, through = 0, queue.next if queue in self._redefined else 0
        while start < through and (some := list(islice(queue.shares.since(start), STEP_SHARES))):
            for share in some:
                self.usage.set_refusing(queue, share, queue.refuses)
            start = some[-1].last + 1
            if len(some) == STEP_SHARES:
                yield None
        count, most = 0, queue.defined.settings.backlog_max
        while queue.waiting_count > most and not queue.refuses:
            self._give_up(queue, min(queue.shares.oldest.last + 1, queue.head + queue.waiting_count - most))
            if (count := count + 1) % STEP_SHARES == 0:
                yield None
        self._redefined.discard(queue)

    def mark_bound(self, receiver: Queue) -> None:
        """Note that an account bound to its owner uses a receiver, which makes it personal."""
        if not receiver.is_bound:
            with self._recounted(receiver):
                receiver.is_bound = True
            for share in receiver.shares:
                self.usage.set_refusing(receiver, share, False)
            self._moved.add(receiver)

    @contextmanager
    def _recounted(self, queue: Queue) -> Iterator[None]:
        """Take a queue out of the totals while its kind changes."""
        size_bytes = queue.size_bytes
        self.usage.add_bytes(queue, -size_bytes)
        queue.tenant_backlog.count -= queue.held_count
        queue.tenant_backlog.holders.pop(queue, None)
        yield
        backlog = self.queues.backlog_of(queue.tenant, queue.is_personal)
        queue.tenant_backlog = backlog if queue in self.queues else Backlog()
        self.usage.add_bytes(queue, size_bytes)
        queue.tenant_backlog.count += queue.held_count
        queue.tenant_backlog.holders[queue] = None

    def forget(self, queue: Queue) -> bytes | None:
        """Remove a queue, and return its connection. Call `free_some` while it is in `Queues.deleted`."""
        identity = queue.identity
        for share in list(queue.shares.since(queue.kept + 1)):  # their commits must not find the queue
            self._close(queue, share)
        queue.next = queue.kept + 1
        with self._recounted(queue):  # no other queue may lose anything for its sake
            self.queues.remove(queue)
        self.queues.deleted[queue.number] = queue
        self.free_some(queue)
        return identity

    def free_some(self, queue: Queue) -> None:
        """Close some shares of a removed queue."""
        for share in list(islice(queue.shares, STEP_SHARES)):
            self._close(queue, share)
        queue.tenant_backlog.holders.pop(queue, None)
        if not queue.shares:
            del self.queues.deleted[queue.number]
            self._keep_all_within_bounds()

    # ---- publications --------------------------------------------------------------------------

    def queues_with(self, publisher: str, batch_id: str, fingerprint: int) -> set[int]:
        """Return the queues for which a publication was stored before the start."""
        return {number for number, _ in self._known.get((publisher, batch_id, fingerprint), ())}

    def without_known(self, header: RecordHeader) -> RecordHeader:
        """Remove the shares that were stored before a restart, if this is a retried publication."""
        known = self._known.get((header.publisher, header.batch_id, header.fingerprint))
        if not known:
            return header
        return header._replace(
            shares=[one for one in header.shares if (one.queue, one.content_hash) not in known]
        )

    def reserve_number(self) -> int:
        """Return the number for a record. Until that is staged, no other may be for its queues."""
        self._next_record += 1
        return self._next_record - 1

    def stage(self, header: RecordHeader, now_s: float = 0.0) -> RecordHeader:
        """Queue a publication's shares, pending commit; return the header with its numbers filled in."""
        header = header._replace(number=header.number or self._next_record)
        record = self._new_record(header, now_s)
        self.digest_clock.follow()
        for one in header.shares:
            queue = self.queues[one.queue]
            one.first, queue.next = queue.next, queue.next + one.count
            self._add(queue, Share.of(record, one))
        return header

    def committed(self, number: int, make_room: Callable[[], None] = lambda: None) -> list[tuple[Queue, int]]:
        """Mark a record durable; return its queues, each with the notifications it got.

        `make_room` may settle what the record replaces, before a full queue drops anything.
        """
        found = self.show(number)
        make_room()
        self.apply_bounds(queue for queue, _ in found)
        return found

    def show(self, number: int) -> list[tuple[Queue, int]]:
        """Do the first half of `committed`; `apply_bounds` must follow."""
        record = self._records[number]
        record.is_committed = True
        self.unmerged.add(record)
        if not record.shares:
            self._thin(record)
        found = []
        for queue_number, share in list(record.shares.items()):
            queue = self.queues[queue_number]
            queue.kept = share.last
            found.append((queue, share.open_count))
            self._count_committed(queue, share)
        return found

    def apply_bounds(self, queues: Iterable[Queue]) -> None:
        """Drop what is too much, now that these queues have grown."""
        for queue in queues:
            self._keep_within_bounds(queue)
        self._keep_all_within_bounds()

    def failed(self, number: int) -> None:
        """Roll back a record whose write failed, and all later ones."""
        while number in self._records:  # they are in the order of staging, which a reserved number is not
            _, record = self._records.popitem()
            self.usage.size_bytes -= sum(record.chunk_sizes)
            for queue_number, share in list(record.shares.items()):
                queue = self.queues[queue_number]
                queue.next = share.first
                self._close(queue, share)

    def _new_record(self, header: RecordHeader, queued_s: float) -> OutboxRecord:
        ends, sizes = array("I", header.chunk_ends), array("I", header.chunk_sizes)
        record = OutboxRecord(header.number, ends, sizes, queued_s)
        self._records[record.number] = record
        self._next_record = max(self._next_record, record.number + 1)
        self.usage.size_bytes += sum(header.chunk_sizes)
        return record

    def _add(self, queue: Queue, share: Share) -> None:
        share.record.shares[queue.number], share.record.tenant = share, queue.tenant
        queue.shares.append(share)
        self.usage.add_share(queue, share, 1)

    def _count_committed(self, queue: Queue, share: Share) -> None:
        queue.waiting_count += share.open_count
        queue.dead_count += share.dead_count
        self.usage.add_bytes(queue, share.size_bytes)

    # ---- receivers -----------------------------------------------------------------------------

    def next_push(self, receiver: Queue) -> Push | None:
        """Return what a receiver is to be sent now, if anything."""
        if receiver.identity is None or receiver.is_blocked or receiver.pushed > receiver.kept:
            return None
        credit = receiver.window - (receiver.pushed - receiver.head)
        share = next(receiver.shares.since(receiver.pushed), None) if credit > 0 else None
        if share is None or not share.record.is_committed:
            return None
        receiver.pushed = max(receiver.pushed, share.first)
        return Push(receiver, share, receiver.pushed, min(credit, share.last - receiver.pushed + 1))

    def pushed(self, push: Push, count: int) -> None:
        """Mark `count` notifications as in flight."""
        push.receiver.pushed += count
        self._moved.add(push.receiver)  # for `StoredQueue.last`

    def acknowledge(self, number: int, sequence: int) -> Queue | None:
        """Acknowledge up to `sequence`; return the receiver, or None if there is none of this number.

        Raises
        ------
        ProtocolError
            There is no such notification yet.
        """
        receiver = self.queues.get(number)
        if receiver is None or receiver.definition is not None:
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

    # ---- named queues --------------------------------------------------------------------------

    def carried_out(self, command: Command) -> None:
        """Have the next checkpoint store the request that has just changed some shares."""
        self._commands.append(command)

    def settle(self, queue: Queue, sequences: Sequence[int]) -> int:
        """Settle distinct, ascending notifications; return how many were not settled already."""
        return self.set_states(queue, sequences, SETTLED)

    def set_states(self, queue: Queue, sequences: Sequence[int], state: int, error: str | None = None) -> int:
        """Give a state to those of some distinct, ascending notifications that are unsettled; count them.

        `error` is that of a failed attempt.
        """
        sequences = sequences[bisect_left(sequences, queue.head) : bisect_right(sequences, queue.kept)]
        total, changed, share_count = 0, self._progress.changed, len(queue.shares)
        for share, start, stop in queue.shares.grouped(sequences):
            changed[share], dead_count = queue, share.dead_count
            total += (count := share.set_states(sequences, start, stop, state, error))
            queue.dead_count += share.dead_count - dead_count
            if state == SETTLED:
                if count == share.open_count:
                    self._close(queue, share)
                    continue
                share.open_count -= count
                queue.waiting_count -= count
                queue.tenant_backlog.count -= count
            if dead_count or share.dead_count:
                queue.shares.recounted(share)
        if total:
            self._moved.add(queue)
            self._progress.note(queue, sequences, state, error)
        if len(queue.shares) < share_count:
            self._advance(queue, queue.head)
        return total

    def settle_waiting(self, queue: Queue, share: Share) -> int:
        """Settle all of a share's notifications but its dead letters; return how many."""
        count = share.open_count - share.dead_count
        self._moved.add(queue)
        self._progress.save(queue, share)
        if share.dead_count:
            share.settle_waiting()
            queue.shares.recounted(share)
            queue.waiting_count -= count
            queue.tenant_backlog.count -= count
        else:
            self._close(queue, share)
            self._advance(queue, queue.head)
        return count

    # ---- losses --------------------------------------------------------------------------------

    def lost(self, number: int, chunk: int | None = None) -> int:
        """Drop a record of which a chunk cannot be read; return the number of queues that lose by it.

        A merged record loses only that chunk, so nothing until a read has shown which it is.
        """
        record = self._records.get(number)
        if record is None or not (record.is_committed and record.chunk_sizes[chunk or 0]):
            return 0
        if record.chunk_delays_s is not None:
            return 0 if chunk is None else self._lose_chunk(record, chunk)
        shares, self._has_loss = list(record.shares.items()), True
        for queue_number, share in shares:
            queue = self.queues[queue_number]
            self._count_dropped(queue, share.open_count)
            self._close(queue, share)
            self._advance(queue, queue.head)
        return len(shares)

    def _lose_chunk(self, record: OutboxRecord, chunk: int) -> int:
        queue_count, self._has_loss = 0, True
        for number, share in list(record.shares.items()):
            count = self.settle(queue := self.queues[number], share.sequences_in(chunk))
            self._count_dropped(queue, count)
            queue_count += count > 0
        record.trim_at = record.chunk_ends[-1] * len(record.shares)  # the next checkpoint deletes the chunk
        return queue_count

    def shed(self, tenant: str, excess: int, in_bytes: bool) -> None:
        """Drop this many notifications, or bytes, from the tenant's largest personal queues, oldest first."""
        amount = attrgetter("size_bytes" if in_bytes else "held_count")
        for queue, cut in list(fair_cuts(self.queues.backlog_of(tenant, is_personal=True), amount, excess)):
            most = amount(queue) - cut
            while queue.waiting_count and amount(queue) > most:
                head = queue.shares.oldest.last + 1 if in_bytes else queue.head + queue.held_count - most
                self._give_up(queue, min(head, queue.kept + 1))

    def not_stored(self, queue: Queue, count: int) -> None:
        """Count notifications as dropped that were left out of their record."""
        self._count_dropped(queue, count)
        self.overflowing.add(queue)

    def _count_dropped(self, queue: Queue, count: int) -> None:
        if count:
            queue.dropped += count
            self.dropped[queue.tenant] += count
            self._moved.add(queue)

    def _give_up(self, queue: Queue, head: int) -> None:
        before = queue.waiting_count
        self._advance(queue, head)
        self._count_dropped(queue, before - queue.waiting_count)
        self.overflowing.add(queue)

    def _keep_within_bounds(self, queue: Queue) -> None:
        if queue.refuses or queue in self._redefined:
            return
        if queue.definition is None:
            while queue.size_bytes > self.bounds.size_bytes_max and queue.shares.oldest.last < queue.kept:
                self._give_up(queue, queue.shares.oldest.last + 1)
        most = self.bounds.count_max(queue)
        while queue.waiting_count > most:
            self._give_up(queue, queue.head + queue.waiting_count - most)

    def _keep_all_within_bounds(self) -> None:
        if self.queues.deleted:  # their space is about to be free
            return
        while (found := self.usage.share_to_drop(self.bounds, self.queues)) is not None:
            (queue, share), second = found, next(islice(self._records.values(), 1, None), None)
            if second is None or not (second.is_committed and share.record.is_committed):
                return
            self._give_up(queue, share.last + 1)
            if (record := share.record).chunk_delays_s is not None:  # other queues may keep a merged record
                record.trim_at = record.chunk_ends[-1] * len(record.shares)
                self._trimmed += self._trim(record)

    def _advance(self, queue: Queue, head: int) -> None:
        """Settle all notifications below `head`, and move the queue's head to its oldest open share."""
        shares = queue.shares
        while shares and (share := shares.oldest).first < head:
            if share.last >= head:
                self._settle_front(queue, share, head)
                if share.open_count:
                    break
            self._close(queue, share)
        queue.head = max(queue.head, head, shares.oldest.first if shares else queue.kept + 1)
        if shares and (share := shares.oldest).offsets is not None:  # or dropping would crawl through a gap
            queue.head = share.sequence_at(share.position(queue.head))
        queue.pushed = max(queue.pushed, queue.head)

    def _settle_front(self, queue: Queue, share: Share, head: int) -> None:
        start, stop = share.position(queue.head), share.position(head)
        count = max(0, stop - start)
        if share.states is not None and count:
            count -= share.states[start:stop].count(SETTLED)
            if share.dead_count and count:
                share.dead_count -= (dead_count := len(share.dead(start, stop)))
                queue.dead_count -= dead_count
        share.open_count -= count
        queue.waiting_count -= count
        queue.tenant_backlog.count -= count

    def _close(self, queue: Queue, share: Share) -> None:
        record = share.record
        if record.is_committed:
            queue.waiting_count -= share.open_count
            queue.dead_count -= share.dead_count
            self.usage.add_bytes(queue, -share.size_bytes)
        self.usage.add_share(queue, share, -1)
        share.open_count = share.dead_count = 0
        share.states = share.places = share.held_s = share.errors = None  # the log may keep it for a while
        share.owner_tags = None
        queue.shares.one_closed()
        self._progress.closed(share)
        del record.shares[queue.number]
        if record.is_committed and len(record.shares) <= TRIMMED_SHARES_MAX:
            self._thin(record)

    def _thin(self, record: OutboxRecord) -> None:
        """Finish a record without open shares, or have the next checkpoint look for its unneeded chunks."""
        if not record.shares:
            del self._records[record.number]
            self._sparse.pop(record, None)
            self.unmerged.remove(record)
            self._finished.append(record.number)
            self.usage.size_bytes -= sum(record.chunk_sizes)
        elif record.trim_at:
            self._thinned.add(record)

    # ---- checkpoints ---------------------------------------------------------------------------

    def checkpoint(self, is_final: bool = False) -> Checkpoint | None:
        """Return a checkpoint of the progress since the last call, or None.

        A final one also has the end of every queue.
        """
        if is_final:
            self._moved.update(queue for queue in self.queues if queue.shares)
        before, self._failed = self._failed or Checkpoint([], [], [], []), None
        self._thinned.update(
            [one.record for one in self._progress.changed if one.open_count <= one.record.trim_at]
        )
        chunks = [chunk for record in self._thinned for chunk in self._trim(record)]
        snapshots, journal, journal_start = self._progress.take()
        progress = {one[:2]: one for one in before.progress + snapshots}
        journal_start = max(journal_start, before.journal_start)
        self._moved.update(filter(None, [self.queues.get(row.number) for row in before.queues]))
        checkpoint = Checkpoint(
            [
                StoredQueue(
                    q.number, q.owner, q.name, q.acked, q.head, q.dropped, q.kept, q.waiting_count, q.is_bound
                )
                for q in self._moved
                if q in self.queues
            ],
            before.finished + self._finished,
            [one for one in progress.values() if one.record in self._records],
            before.chunks + self._trimmed + chunks,
            before.has_loss or self._has_loss,
            (*before.commands, *self._commands)[-COMMANDS_MAX:],
            [one for one in (*before.journal, *journal) if one.number >= journal_start],
            journal_start,
            [Narrowed(one.number, one.stored_shares()) for one in self._narrowed if one.shares],
        )
        self._moved, self._narrowed, self._thinned, self._finished = set(), {}, set(), []
        self._has_loss, self._commands, self._trimmed = False, [], []
        return checkpoint if any(checkpoint) else None

    def checkpoint_again(self, checkpoint: Checkpoint) -> None:
        """Have the next checkpoint cover one whose write failed."""
        self._failed = checkpoint

    def _trim(self, record: OutboxRecord) -> list[tuple[int, int]]:
        """Give up the chunks and entries of settled notifications, so that a dead letter pins little."""
        if not 0 < len(record.shares) <= TRIMMED_SHARES_MAX:
            return []
        open_count = sum(share.open_count for share in record.shares.values())
        if open_count > record.trim_at:
            return []
        record.trim_at = open_count // 2
        if any(self.queues[number].is_keyed_digest for number in record.shares):
            self._sparse[record] = 0
        for number, share in record.shares.items():
            is_sparse = share.entry_count >= max(NARROWED_ENTRIES_MIN, NARROWED_RATIO * share.open_count)
            if is_sparse and (queue := self.queues[number]).definition is not None:
                share.narrow(queue.head)
                self._progress.save(queue, share)
                self._narrowed[record] = None
        needed = {0}  # it is stored with the header
        for number, share in record.shares.items() if len(record.chunk_ends) > 1 else ():
            needed |= share.needed_chunks(self.queues[number].head)
        unneeded = [at for at, size in enumerate(record.chunk_sizes) if size and at not in needed]
        for number, share in record.shares.items() if unneeded else ():
            if share.states is not None:  # or damage to the journal would make a deleted chunk needed again
                self._progress.save(self.queues[number], share)
        self.resize(record.number, dict.fromkeys(unneeded, 0))
        return [(record.number, at) for at in unneeded]

    def merged(self, merge: Merge) -> None:
        """Follow a merge that is stored. Its records may have been settled since it was planned."""
        record, numbers = merge.record, set(merge.job.numbers)
        for queue, share in merge.shares():
            if share.states is not None:
                self._progress.save(queue, share)
            if share.open_count:
                queue.shares.replace(share)
                self.usage.add_share(queue, share, 1)
                self.usage.add_bytes(queue, share.size_bytes)
            else:
                del record.shares[queue.number]
        for source in merge.sources:
            for number, share in source.shares.items():
                self.usage.add_share(queue := self.queues[number], share, -1)
                self.usage.add_bytes(queue, -share.size_bytes)
                self._progress.closed(share)
                share.open_count = share.dead_count = 0
            if source.shares:
                source.shares.clear()
                self._thin(source)
        self._finished = [number for number in self._finished if number not in numbers]
        self._records[record.number] = record
        self._records.move_to_end(record.number, last=False)
        self.usage.size_bytes += sum(record.chunk_sizes)
        self._thin(record)

    def sparse_chunks(self, size_bytes: int) -> Iterator[Thinned]:
        """Look at so many more bytes of keyed digests' trimmed records, for chunks that are mostly settled.

        Call it right after `checkpoint`, and thin the chunks only once that checkpoint is stored.
        """
        while self._sparse and size_bytes > 0:
            record, start = next(iter(self._sparse.items()))
            ends = record.chunk_ends
            chunk = next((at for at in range(start, len(ends)) if record.chunk_sizes[at]), None)
            if chunk is None:
                del self._sparse[record]
                continue
            self._sparse[record] = chunk + 1
            size_bytes -= record.chunk_sizes[chunk] + THINNING_SIZE_BYTES
            if (thinned := self.thinned(record, chunk, 0.5)) is not None:
                yield thinned

    def thinned(self, record: OutboxRecord, chunk: int, part_max: float) -> Thinned | None:
        """Return the rows of a chunk that are needed, unless they are all, or more than that part."""
        ends, queues = record.chunk_ends, self.queues
        rows = {row for at, one in record.shares.items() for row in one.needed_rows(queues[at].head, chunk)}
        count = ends[chunk] - (ends[chunk - 1] if chunk else 0)
        is_sparse = len(rows) <= min(part_max * count, count - 1)
        return Thinned(record.number, chunk, sorted(rows)) if is_sparse else None

    def committed_records(self) -> Iterator[OutboxRecord]:
        """Yield the records that exist now and are stored."""
        return (one for one in list(self._records.values()) if one.is_committed)

    def save_progress(self, record: OutboxRecord) -> None:
        """Have the next checkpoint store a record's progress whole, so that it needs no journal."""
        for number, share in record.shares.items():
            if share.states is not None:
                self._progress.save(self.queues[number], share)

    def resize(self, number: int, sizes: Mapping[int, int]) -> None:
        """Count the new sizes of some chunks of a record, unless they have been deleted."""
        if (record := self._records.get(number)) is None:
            return
        sizes = {at: size for at, size in sizes.items() if record.chunk_sizes[at]}
        freed_bytes = sum(record.chunk_sizes[at] - size for at, size in sizes.items())
        self.usage.size_bytes -= freed_bytes
        if record.refusing_count:
            refusing = self.queues[next(one for one, share in record.shares.items() if share.is_refusing)]
            self.usage.add_pinned(refusing.refusing_backlog, -freed_bytes)
        for at, size in sizes.items():
            record.chunk_sizes[at] = size
        size_bytes = sum(record.chunk_sizes)
        for one, share in record.shares.items():
            if (queue := self.queues[one]).definition is not None and share.size_bytes > size_bytes:
                self.usage.add_bytes(queue, size_bytes - share.size_bytes)
                share.size_bytes = size_bytes
