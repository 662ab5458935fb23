"""Decides which notifications of a named queue to hand out; a pure state machine.

The backlog is indexed by owner only as far as consumers need (`unindexed`, `index`). Each owner with indexed
notifications has a *lane*, which is ready, leased, or held for a digest or a retry. A leased or held lane
hands out nothing: that keeps its owner's order, and leaves other owners alone.

A consumer that crashes, or rejects a whole receive, does not say which notification was at fault. So a retry
is leased alone, and only the bad notification fails again. A notification that was singled out by its
consumer may share its first retry. The webhook process splits failed requests itself.

Leases and delays are not stored; after a restart every unsettled notification is due again.
"""

from __future__ import annotations

import heapq
import itertools
import math
import secrets
from array import array
from collections import deque
from collections.abc import Iterable, Iterator, Sequence

import msgspec

from pubsub_cluster.coordinator.delivery.durable.outbox import Outbox
from pubsub_cluster.coordinator.delivery.durable.queues import Queue
from pubsub_cluster.coordinator.delivery.durable.shares import DEAD, SETTLED, Share
from pubsub_cluster.protocol.queues import ATTEMPTS_MAX, RECEIVE_MAX

# Sizes of the chunks that one lease may touch, which bound both the reading and the reply.
LEASE_SIZE_BYTES_MAX = 16 << 20
DIGEST_SIZE_BYTES_MAX = 128 << 20
REPLAYED_RUN_MAX = 128  # consecutive replayed notifications that are indexed together
# After this many retries have succeeded in a row, a receive may hold one more. Otherwise the backlog of a
# consumer that was down would drain one notification at a time.
SUCCESSES_PER_SHARED_RETRY = 128
EXPIRED = "the lease expired"


class Lane(msgspec.Struct, gc=False):
    """One owner's indexed notifications: ``pending[start:]``, of which some may be settled by now.

    Attributes
    ----------
    leased : int
        Notifications in a lease. They are no longer in `pending`.
    returned : list of int or None
        Those that were handed back, until the last one is settled.
    due_s : float
        The end of a retry delay.
    is_ready : bool
        It is ready for a first attempt, and counts towards `Leases.ready_count`.
    was_singled_out : bool
        Its last failure was reported for that notification only.
    """

    owner: str
    pending: array[int]
    start: int = 0
    leased: int = 0
    returned: list[int] | None = None
    due_s: float = 0.0
    is_ready: bool = False
    was_singled_out: bool = False


class Item(msgspec.Struct, gc=False):
    """A notification, and where it is stored. `lane` and `deadline_s` are those of its lease."""

    sequence: int
    share: Share
    chunk: int
    row: int
    attempt: int
    lane: Lane | None = None
    deadline_s: float = 0.0


class Leases:
    """The lanes, leases and dead letters of one named queue.

    Attributes
    ----------
    indexed : int
        The first sequence that has not been indexed.
    leased_count, failed_count : int
        Now, and since the start.
    """

    def __init__(self, outbox: Outbox, queue: Queue) -> None:
        self._outbox, self.queue = outbox, queue
        self._lanes: dict[str, Lane] = {}
        self._ready: deque[Lane] = deque()
        self._ready_count = 0
        self._retries: deque[Lane] = deque()  # ready lanes that begin with a retry
        self._is_turn_of_retries = True
        self._retry_success_count = 0  # since the last failure
        self._held: list[tuple[float, int, Lane]] = []
        self._replayed: deque[int] = deque()  # below `indexed`, but in no lane
        self._leases: dict[int, dict[int, Item]] = {}
        self._deadlines: list[tuple[float, int]] = []
        self._numbers = itertools.count(secrets.randbits(40))  # not those of an earlier run
        self._oldest = 0  # all below are settled or dead
        self.indexed = queue.head
        self.leased_count = self.failed_count = 0

    @property
    def ready_count(self) -> int:
        """Notifications that are ready, at most. All retries count as one, since they fill no receive."""
        return self._ready_count + bool(self._retries)

    # ---- indexing ------------------------------------------------------------------------------

    @property
    def is_replaying(self) -> bool:
        """Whether replayed dead letters are waiting to be indexed."""
        return bool(self._replayed)

    def unindexed(self) -> tuple[Share, int, int] | None:
        """Return the share, first sequence and largest count of the next notifications to `index`, if any."""
        queue = self.queue
        while self._replayed:
            if (share := self._deliverable(self._replayed[0])) is not None:
                first, count = self._replayed[0], 0
                for sequence in itertools.islice(self._replayed, REPLAYED_RUN_MAX):
                    if sequence != first + count or sequence > share.last:
                        break
                    count += 1
                return share, first, count
            self._replayed.popleft()
        for share in queue.shares.since(max(self.indexed, queue.head)):
            if share.first > queue.kept:
                break
            sequence, states = max(self.indexed, queue.head, share.first), share.states
            while states is not None and sequence <= share.last and states[sequence - share.first] >= DEAD:
                sequence += 1  # its chunk may be deleted
            self.indexed = sequence
            if sequence <= share.last:
                return share, sequence, share.last - sequence + 1
        self.indexed = queue.kept + 1
        return None

    def index(self, share: Share, first: int, owners: Sequence[str], now_s: float) -> None:
        """Take the owners of the notifications from `first` on, which `unindexed` has named."""
        if self._replayed:
            for _ in owners:
                self._replayed.popleft()
        else:
            self.indexed = first + len(owners)
        lanes, states, head = self._lanes, share.states, self.queue.head
        due_s = share.record.queued_s + self.queue.defined.settings.digest_s
        for sequence, owner in enumerate(owners, first):
            if states is not None and states[sequence - share.first] >= DEAD:
                continue
            lane = lanes.get(owner)
            if lane is None:
                lane = lanes[owner] = Lane(owner, array("q", (sequence,)))
                self._enter(lane, due_s, now_s, 0 if states is None else states[sequence - share.first])
                continue
            pending = lane.pending
            pending.append(sequence)
            if lane.is_ready:
                self._ready_count += 1
            elif pending[lane.start] < head:  # a stuck lane must not collect what the queue has dropped
                lane.start += 1
                _compact(lane)

    def _enter(self, lane: Lane, due_s: float, now_s: float, attempts_made: int) -> None:
        if due_s > now_s:
            heapq.heappush(self._held, (due_s, next(self._numbers), lane))
        elif attempts_made and self._is_suspect(lane, attempts_made):
            self._retries.append(lane)
        else:
            lane.is_ready = True
            self._ready.append(lane)
            self._ready_count += len(lane.pending) - lane.start

    def _is_suspect(self, lane: Lane, attempts_made: int) -> bool:
        """Return whether a notification that has been tried must be kept from first attempts."""
        settings = self.queue.defined.settings
        may_share = lane.was_singled_out and attempts_made == 1 and settings.attempts_max > 2
        return settings.webhook is None and not may_share

    def _schedule(self, lane: Lane, now_s: float) -> None:
        """Make a lane that is not leased ready, hold it, or delete it."""
        pending = lane.pending
        while lane.start < len(pending):
            if (share := self._deliverable(pending[lane.start])) is not None:
                _compact(lane)
                digest_due_s = share.record.queued_s + self.queue.defined.settings.digest_s
                made = 0 if share.states is None else share.states[pending[lane.start] - share.first]
                self._enter(lane, max(lane.due_s, digest_due_s), now_s, made)
                return
            lane.start += 1
        del self._lanes[lane.owner]

    def _deliverable(self, sequence: int) -> Share | None:
        """Return a notification's share, unless it is settled or dead."""
        share = self.queue.shares.find(sequence) if sequence >= self.queue.head else None
        if share is None or (share.states is not None and share.states[sequence - share.first] >= DEAD):
            return None
        return share

    # ---- leasing -------------------------------------------------------------------------------

    def expire(self, now_s: float) -> None:
        """End the leases that are overdue. One that held several notifications makes no dead letter."""
        is_digest = self.queue.defined.settings.digest_s > 0
        while self._deadlines and self._deadlines[0][0] <= now_s:
            _, number = heapq.heappop(self._deadlines)
            items = list(self._leases.get(number, {}).values())
            is_shared = any(item.lane is not items[0].lane for item in items) if is_digest else len(items) > 1
            for item in items:
                if item.deadline_s <= now_s:
                    self.nack(
                        number, item.sequence, 0.0, EXPIRED, now_s, is_final=False if is_shared else None
                    )

    def wake(self, count: int, now_s: float) -> None:
        """Make due lanes ready, until `count` notifications are."""
        held = self._held
        while held and held[0][0] <= now_s and self.ready_count < count and len(self._retries) < RECEIVE_MAX:
            self._schedule(heapq.heappop(held)[2], now_s)

    def next_due_s(self) -> float:
        """Return a time before which no delay or lease ends."""
        return min((heap[0][0] for heap in (self._held, self._deadlines) if heap), default=math.inf)

    def end_delays(self, now_s: float) -> None:
        """End all retry delays, and apply the current `digest_s`."""
        held, self._held = sorted(self._held), []
        for _, _, lane in held:
            lane.due_s = 0.0
            self._schedule(lane, now_s)

    def lease(self, count_max: int, now_s: float, lease_s: float) -> tuple[int, list[Item]]:
        """Lease first attempts or retries; return the lease's number and them, each owner's in order.

        The two take turns, so that bad notifications cannot crowd out new ones. A retry that succeeds gives
        the turn to the next retry.
        """
        is_retry = bool(self._retries) and (self._is_turn_of_retries or not self._ready)
        self._is_turn_of_retries = not is_retry
        lanes = self._retries if is_retry else self._ready
        if is_retry:
            count_max = min(count_max, 1 + self._retry_success_count // SUCCESSES_PER_SHARED_RETRY)
        is_digest = self.queue.defined.settings.digest_s > 0
        items: list[Item] = []
        sizes, is_open = _Sizes(), True
        while lanes and is_open and len(items) < count_max and sizes.total < LEASE_SIZE_BYTES_MAX:
            lane = lanes[0]
            count = len(lane.pending) - lane.start
            if is_digest and items and len(items) + count > count_max:
                break
            lanes.popleft()
            self._ready_count -= count * lane.is_ready
            lane.is_ready = False
            is_open = self._take(lane, items, count_max, sizes, now_s + lease_s, is_retry)
            if not lane.leased:
                self._schedule(lane, now_s)
        number = next(self._numbers)
        if items:
            self._leases[number] = {item.sequence: item for item in items}
            self.leased_count += len(items)
            self._add_deadline(number, now_s + lease_s)
        return number, items

    def _take(
        self, lane: Lane, items: list[Item], count_max: int, sizes: _Sizes, deadline_s: float, is_retry: bool
    ) -> bool:
        """Add a lane's next notifications to `items`; return whether those of other lanes may follow."""
        pending, settings = lane.pending, self.queue.defined.settings
        is_digest = settings.digest_s > 0
        bytes_max = DIGEST_SIZE_BYTES_MAX if is_digest else LEASE_SIZE_BYTES_MAX
        count_max = len(items) + RECEIVE_MAX if is_digest else count_max
        is_open = True
        while lane.start < len(pending) and len(items) < count_max and sizes.total < bytes_max:
            sequence = pending[lane.start]
            share = self._deliverable(sequence)
            if share is None:
                lane.start += 1
                continue
            states, offset = share.own_states(), sequence - share.first
            attempt = min(states[offset] + 1, ATTEMPTS_MAX + 1)
            if not (is_digest and lane.leased):  # a digest stays whole
                if (attempt > 1 and self._is_suspect(lane, attempt - 1)) != is_retry:
                    break
                if is_retry and attempt >= settings.attempts_max:  # never shared, whatever has succeeded
                    if items:
                        return False
                    is_open = False
            states[offset] = attempt
            chunk, row = share.locate(sequence)
            if sizes.add(share, chunk):
                self._outbox.changed(self.queue, share)
            items.append(Item(sequence, share, chunk, row, attempt, lane, deadline_s))
            lane.start += 1
            lane.leased += 1
            if not (is_open or is_digest):
                break
        return is_open

    def _add_deadline(self, number: int, deadline_s: float) -> None:
        heapq.heappush(self._deadlines, (deadline_s, number))
        if len(self._deadlines) > 2 * self.leased_count + 64:
            self._deadlines = sorted(
                {(item.deadline_s, at) for at, items in self._leases.items() for item in items.values()}
            )

    # ---- settling ------------------------------------------------------------------------------

    def ack(self, number: int, sequence: int, now_s: float) -> tuple[bool, bool]:
        """Settle a notification; return whether this lease still held it, and whether it was unsettled."""
        item = self._unlease(number, sequence)
        if item is not None:
            was_open = self._outbox.settle(self.queue, item.share, sequence)
            if item.attempt > 1:
                self._retry_success_count += 1
                self._is_turn_of_retries = True
            self._leave(item, now_s)
            return True, was_open
        share = self.queue.shares.find(sequence) if sequence <= self.queue.kept else None
        return False, share is not None and self._outbox.settle(self.queue, share, sequence)

    def nack(
        self,
        number: int,
        sequence: int,
        delay_s: float,
        error: str | None,
        now_s: float,
        *,
        is_final: bool | None = None,
        is_singled_out: bool = False,
    ) -> bool:
        """Hand a notification back, as a failure if there is an `error`; return whether it was leased.

        `is_final` says whether a failure makes a dead letter; by default that of the last attempt does.
        `is_singled_out` says that no other notification was reported with it.
        """
        item = self._unlease(number, sequence)
        if item is None:
            return False
        share, lane = item.share, item.lane
        assert lane is not None
        if self._deliverable(sequence) is not None:
            self._outbox.changed(self.queue, share)
            if error is not None:
                self.failed_count += 1
                self._retry_success_count = 0
                lane.was_singled_out = is_singled_out
            if is_final is None:
                is_final = item.attempt >= self.queue.defined.settings.attempts_max
            if error is not None and is_final:
                share.own_states()[sequence - share.first] |= DEAD
                share.errors = share.errors or {}
                share.errors[sequence] = error
                self._outbox.count_dead(self.queue, share, 1)
            else:
                share.own_states()[sequence - share.first] -= error is None
                lane.returned = lane.returned or []
                lane.returned.append(sequence)
                lane.due_s = max(lane.due_s, now_s + delay_s)
        self._leave(item, now_s)
        return True

    def extend(self, held: Iterable[tuple[int, int]], deadline_s: float) -> int:
        """Move the deadlines of (lease, sequence) pairs; return how many were still leased."""
        numbers = []
        for number, sequence in held:
            if (item := self._leases.get(number, {}).get(sequence)) is not None:
                item.deadline_s = deadline_s
                numbers.append(number)
        for number in set(numbers):
            self._add_deadline(number, deadline_s)
        return len(numbers)

    def _unlease(self, number: int, sequence: int) -> Item | None:
        items = self._leases.get(number)
        item = None if items is None else items.pop(sequence, None)
        if item is not None:
            self.leased_count -= 1
            if not items:
                del self._leases[number]
        return item

    def _leave(self, item: Item, now_s: float) -> None:
        lane = item.lane
        assert lane is not None
        lane.leased -= 1
        if lane.leased:
            return
        if lane.returned:
            returned, lane.returned = array("q", sorted(lane.returned)), None
            start = max(0, lane.start - len(returned))
            lane.pending[start : lane.start] = returned
            lane.start = start
        self._schedule(lane, now_s)

    # ---- dead letters, and figures -------------------------------------------------------------

    def dead_letters(self, after: int, count_max: int) -> list[Item]:
        """Return the oldest dead letters with a sequence above `after`."""
        items, sizes = [], _Sizes()
        for share, sequence in itertools.islice(self._dead(None, after), count_max):
            chunk, row = share.locate(sequence)
            items.append(Item(sequence, share, chunk, row, share.own_states()[sequence - share.first] - DEAD))
            if sizes.add(share, chunk) and sizes.total >= LEASE_SIZE_BYTES_MAX:
                break
        return items

    def replay(self, sequences: Iterable[int] | None) -> int:
        """Queue dead letters again, behind their owners' indexed notifications; return how many."""
        count = 0
        for share, sequence in self._dead(sequences):
            share.own_states()[sequence - share.first] = 0
            if share.errors:
                share.errors.pop(sequence, None)
            self._outbox.count_dead(self.queue, share, -1)
            self._outbox.changed(self.queue, share)
            if sequence < self.indexed:
                self._replayed.append(sequence)
            self._oldest = min(self._oldest, sequence)
            count += 1
        return count

    def purge(self, sequences: Iterable[int] | None) -> int:
        """Delete dead letters; return how many."""
        return sum(self._outbox.settle(self.queue, *one) for one in self._dead(sequences))

    def _dead(self, sequences: Iterable[int] | None, after: int = 0) -> Iterator[tuple[Share, int]]:
        queue = self.queue
        if sequences is None:
            for share in queue.shares.since(after + 1) if queue.dead_count else ():
                if share.dead_count:
                    yield from zip(itertools.repeat(share), share.dead(max(queue.head, after + 1)).tolist())
            return
        for sequence in sorted(set(sequences)):
            found = queue.shares.find(sequence) if sequence >= queue.head else None
            if found and found.states and DEAD <= found.states[sequence - found.first] != SETTLED:
                yield found, sequence

    def oldest_s(self) -> float | None:
        """Return when the oldest notification was queued that is neither settled nor dead."""
        for share in self.queue.shares.since(self._oldest):
            if share.first > self.queue.kept:
                break
            self._oldest = share.first
            if share.open_count > share.dead_count:
                return share.record.queued_s
        return None


class _Sizes:
    """The total size of some chunks, each counted once. The first is free: it is read whatever its size."""

    def __init__(self) -> None:
        self._seen: set[tuple[int, int]] = set()
        self.total = 0

    def add(self, share: Share, chunk: int) -> bool:
        """Count a chunk; return whether it is new."""
        key = share.first, chunk
        if key in self._seen:
            return False
        self.total += share.record.chunk_sizes[chunk] if self._seen else 0
        self._seen.add(key)
        return True


def _compact(lane: Lane) -> None:
    if lane.start > 64 and 2 * lane.start > len(lane.pending):
        del lane.pending[: lane.start]
        lane.start = 0
