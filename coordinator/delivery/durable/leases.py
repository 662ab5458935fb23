"""Decides which notifications of a named queue to hand out; a pure state machine.

The backlog is indexed by owner only as far as consumers need (`unindexed`, `index`). Each owner with indexed
notifications has a *lane*, which is ready, leased, or held for a digest or a retry. A leased or held lane
hands out nothing: that keeps its owner's order, and leaves other owners alone.

A consumer that crashes, or rejects a whole receive, does not say which notification was at fault. So retries
are leased apart from first attempts: one after a failure, and more as they succeed (`_retries_max`). A last
attempt is leased alone, so only a bad notification dies. One that was singled out by its consumer may share
its first retry with first attempts. A digest is retried whole, but instead of becoming dead letters together,
its notifications get one more attempt each. The webhook process splits failed requests itself.

Leases and delays are not stored; after a restart every unsettled notification is due again.
"""

from __future__ import annotations

import copy
import heapq
import itertools
import math
import secrets
import time
from array import array
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from operator import attrgetter

import msgspec

from pubsub_cluster.coordinator.delivery.durable.ages import Ages
from pubsub_cluster.coordinator.delivery.durable.dead_letters import still_dead, visit_dead
from pubsub_cluster.coordinator.delivery.durable.outbox import Outbox
from pubsub_cluster.coordinator.delivery.durable.queues import Queue
from pubsub_cluster.coordinator.delivery.durable.shares import DEAD, Share
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.protocol.queues import ATTEMPTS_MAX, RECEIVE_MAX

# Sizes of the chunks that one lease may touch, which bound both the reading and the reply.
LEASE_SIZE_BYTES_MAX = 16 << 20
DIGEST_SIZE_BYTES_MAX = 128 << 20
REPLAYED_RUN_MAX = 128  # consecutive replayed notifications that are indexed together
SUCCESSES_PER_SHARED_RETRY = 128  # at most; see `Leases._retries_max`
STEP_ITEMS = 512  # lanes, or the notifications of one
SAME_TIME_S = 1e-3
EXPIRED = "the lease expired"
SKIPPED = "skipped on request"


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
    since_s : float
        The earliest time that a notification has taken over from one that it replaces in a digest.
    tidy_at, tidied : int
        The length of `pending` at which replaced notifications are taken out, and from which place on.
    is_early : bool
        Its digest is handed out before it is due, to make room.
    """

    owner: str
    pending: array[int]
    start: int = 0
    leased: int = 0
    returned: list[int] | None = None
    due_s: float = 0.0
    is_ready: bool = False
    was_singled_out: bool = False
    since_s: float = math.inf
    tidy_at: int = 64
    tidied: int = 0
    is_early: bool = False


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
    is_reviving : bool
        A `replay` is in progress, so a digest would lack some of its notifications.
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
        self.ages = Ages(queue)
        self.indexed = queue.head
        self.is_reviving = False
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
        while self._replayed:
            if (share := self.deliverable(self._replayed[0])) is not None:
                first, count = self._replayed[0], 0
                for sequence in itertools.islice(self._replayed, REPLAYED_RUN_MAX):
                    if sequence != first + count or sequence > share.last:
                        break
                    count += 1
                return share, first, count
            self._replayed.popleft()
        if (found := self.first_waiting(self.indexed)) is None:
            self.indexed = self.queue.kept + 1
            return None
        share, self.indexed = found
        return share, self.indexed, share.last - self.indexed + 1

    def first_waiting(self, start: int) -> tuple[Share, int] | None:
        """Return the share and sequence of the first notification from `start` on that is deliverable."""
        queue = self.queue
        for share in queue.shares.waiting_since(start := max(start, queue.head)):
            if share.first > queue.kept:
                break
            if (sequence := share.first_waiting(max(start, share.first))) is not None:
                return share, sequence
        return None

    def index(self, share: Share, first: int, owners: Sequence[str], now_s: float) -> None:
        """Take the owners of the notifications from `first` on, which `unindexed` has named."""
        if self._replayed:
            for _ in owners:
                self._replayed.popleft()
        else:
            self.indexed = first + len(owners)
        lanes, states, head = self._lanes, share.states, self.queue.head
        due_s = self._outbox.digest_clock.due_s(self.queue.defined.settings, share.record.queued_s)
        for sequence, owner in enumerate(owners, first):
            if states is not None and states[sequence - share.first] >= DEAD:
                continue
            lane = lanes.get(owner)
            if lane is None:
                lane = lanes[owner] = Lane(owner, array("q", (sequence,)))
                if states is None and due_s <= now_s:  # as `_enter` would
                    lane.is_ready = True
                    self._ready.append(lane)
                    self._ready_count += 1
                else:
                    self._enter(lane, due_s, now_s, 0 if states is None else states[sequence - share.first])
                continue
            pending = lane.pending
            pending.append(sequence)
            if lane.is_ready:
                self._ready_count += 1
            elif pending[lane.start] < head:  # a stuck lane must not collect what the queue has dropped
                lane.start += 1
                _compact(lane)
        if share.held_s is not None:
            for sequence, owner in enumerate(owners, first):
                if (lane := lanes.get(owner)) is not None:
                    self._take_successor(lane, share.since_s(sequence), now_s)

    def _take_successor(self, lane: Lane, since_s: float, now_s: float) -> None:
        """Keep the digest's time, or a thing that is updated often would put it off for ever."""
        is_earlier, lane.since_s = since_s < lane.since_s - SAME_TIME_S, min(lane.since_s, since_s)
        is_untidy = len(lane.pending) >= lane.tidy_at
        if (is_earlier or is_untidy) and not (lane.leased or lane.is_ready):
            del lane.pending[: lane.start]
            lane.start = 0
            if is_untidy:
                self._tidy_some(lane)
            if is_earlier:  # as in `_withdraw`, an empty lane stays in the old place
                moved = self._lanes[lane.owner] = copy.copy(lane)
                lane.pending = array("q")
                self._schedule(moved, now_s)

    def _tidy_some(self, lane: Lane) -> None:
        """Take the replaced notifications out of a stretch of a lane. The stretches outpace its growth."""
        pending = lane.pending
        first = lane.tidied if lane.tidied + STEP_ITEMS // 2 < len(pending) else 0
        kept = array("q", filter(self.deliverable, pending[first : first + STEP_ITEMS]))
        pending[first : first + STEP_ITEMS] = kept
        lane.tidied, lane.tidy_at = first + len(kept), len(pending) + STEP_ITEMS // 8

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

    def _last_whole_attempt(self) -> float:
        """Return the attempt after which a digest's notifications come one at a time; infinite if never.

        The first attempt may have failed because of another owner, so the second is always whole.
        """
        settings = self.queue.defined.settings
        return max(settings.attempts_max, 2) if settings.is_digest and settings.webhook is None else math.inf

    def _schedule(self, lane: Lane, now_s: float) -> None:
        """Make a lane that is not leased ready, hold it, or delete it."""
        pending = lane.pending
        while lane.start < len(pending):
            if (share := self.deliverable(pending[lane.start])) is not None:
                _compact(lane)
                since_s = min(lane.since_s, share.since_s(pending[lane.start]))
                due_s = lane.due_s
                if not lane.is_early:
                    due_s = max(due_s, self._outbox.digest_clock.due_s(self.queue.defined.settings, since_s))
                made = 0 if share.states is None else share.states[pending[lane.start] - share.first]
                self._enter(lane, due_s, now_s, made)
                return
            lane.start += 1
        if self._lanes.get(lane.owner) is lane:  # see `_withdraw`
            del self._lanes[lane.owner]

    def deliverable(self, sequence: int) -> Share | None:
        """Return a notification's share, unless it is settled or dead."""
        share = self.queue.shares.find(sequence) if sequence >= self.queue.head else None
        if share is None or (share.states is not None and share.states[sequence - share.first] >= DEAD):
            return None
        return share

    # ---- leasing -------------------------------------------------------------------------------

    def expire(self, now_s: float) -> None:
        """End the leases that are overdue. One that held several notifications makes no dead letter."""
        while self._deadlines and self._deadlines[0][0] <= now_s:
            _, number = heapq.heappop(self._deadlines)
            items = list(self._leases.get(number, {}).values())
            is_shared = len(items) > 1
            for item in items:
                if item.deadline_s <= now_s:
                    is_final = not is_shared and item.attempt >= self.queue.defined.settings.attempts_max
                    self.nack(number, item.sequence, 0.0, EXPIRED, now_s, is_final=is_final)

    def wake(self, count: int, now_s: float) -> None:
        """Make due lanes ready, until `count` notifications are."""
        held = self._held
        while held and held[0][0] <= now_s and self.ready_count < count and len(self._retries) < RECEIVE_MAX:
            self._schedule(heapq.heappop(held)[2], now_s)

    def wake_early(self, count: int, now_s: float, needs_room: Callable[[int], bool]) -> None:
        """Make the digests ready that are due first, while ``needs_room(ready and leased notifications)``."""
        delayed: list[tuple[float, int, Lane]] = []
        while (
            self._held
            and self.ready_count < count
            and len(delayed) + len(self._retries) < RECEIVE_MAX
            and needs_room(self.ready_count + self.leased_count)
        ):
            lane = (entry := heapq.heappop(self._held))[2]
            if lane.due_s > now_s:  # a retry keeps its delay
                delayed.append(entry)
            else:
                lane.is_early = True
                self._schedule(lane, now_s)
        for entry in delayed:
            heapq.heappush(self._held, entry)

    def next_due_s(self) -> float:
        """Return a time before which no delay or lease ends."""
        return min((heap[0][0] for heap in (self._held, self._deadlines) if heap), default=math.inf)

    def reschedule(self, ends_delays: bool) -> Steps[None]:
        """Apply the present time of digests to the held lanes, and perhaps end their retry delays."""
        held, self._held = self._held, []
        while held:
            now_s = time.monotonic()
            for _ in range(min(len(held), STEP_ITEMS)):
                lane = heapq.heappop(held)[2]
                if ends_delays:
                    lane.due_s = 0.0
                self._schedule(lane, now_s)
            if held:
                yield None

    def free(self) -> Steps[None]:
        """Drop the lanes of a deleted queue. Freeing them all at once would take long."""
        for lanes in (self._held, self._ready, self._retries):
            while len(lanes) > STEP_ITEMS:
                for _ in range(STEP_ITEMS):
                    lanes.pop()
                yield None
        while len(self._lanes) > STEP_ITEMS:
            for _ in range(STEP_ITEMS):
                self._lanes.popitem()
            yield None

    def lease(self, count_max: int, now_s: float, lease_s: float) -> tuple[int, list[Item]]:
        """Lease first attempts or retries; return the lease's number and them, each owner's in order.

        The two take turns, so that bad notifications cannot crowd out new ones. A retry that succeeds gives
        the turn to the next retry, unless it was a last attempt: those come one by one however many succeed.
        """
        is_retry = bool(self._retries) and (self._is_turn_of_retries or not self._ready)
        self._is_turn_of_retries = not is_retry
        lanes = self._retries if is_retry else self._ready
        is_digest = self.queue.defined.settings.is_digest
        items: list[Item] = []
        sizes = _Sizes()
        while lanes and len(items) < count_max and sizes.total < LEASE_SIZE_BYTES_MAX:
            lane = lanes[0]
            is_plain = not (is_digest or is_retry) and len(lane.pending) == 1
            if is_plain and self._take_singles(items, count_max, sizes, now_s + lease_s):
                continue
            count = len(lane.pending) - lane.start
            if is_digest and items and len(items) + count > count_max:
                break
            lanes.popleft()
            self._ready_count -= count * lane.is_ready
            lane.is_ready = False
            count_max = self._take(lane, items, count_max, sizes, now_s + lease_s, is_retry)
            if not lane.leased:
                self._schedule(lane, now_s)
        number = next(self._numbers)
        if items:
            self._leases[number] = {item.sequence: item for item in items}
            self.leased_count += len(items)
            self._add_deadline(number, now_s + lease_s)
        return number, items

    def _take_singles(self, items: list[Item], count_max: int, sizes: _Sizes, deadline_s: float) -> int:
        """Do `_take`, faster, for the next lanes that each have one new notification in the same chunk.

        Most lanes are like that where there are many owners. Return how many were taken.
        """
        lanes, before = self._ready, len(items)
        first = lanes[0].pending[0]
        if (share := self.deliverable(first)) is None:
            return 0
        (chunk, row), states, base = share.locate(first), share.own_states(), share.first
        places, end = share.rows(), share.record.chunk_ends[chunk]
        start = places[first - base] - row
        if sizes.total + share.record.chunk_sizes[chunk] >= LEASE_SIZE_BYTES_MAX:
            return 0
        while lanes and len(items) < count_max:
            lane = lanes[0]
            if len(lane.pending) != 1 or lane.start or not lane.is_ready:
                break
            sequence = lane.pending[0]
            if not first <= sequence <= share.last or states[at := sequence - base] or places[at] >= end:
                break
            lanes.popleft()
            states[at] = lane.start = lane.leased = 1
            lane.is_ready = False
            items.append(Item(sequence, share, chunk, places[at] - start, 1, lane, deadline_s))
        if (count := len(items) - before) and sizes.add(share, chunk):
            self._outbox.changed(self.queue, share)
        self._ready_count -= count
        return count

    def _take(
        self, lane: Lane, items: list[Item], count_max: int, sizes: _Sizes, deadline_s: float, is_retry: bool
    ) -> int:
        """Add a lane's next notifications to `items`; return `count_max`, which retries may lower."""
        pending, settings = lane.pending, self.queue.defined.settings
        is_digest = settings.is_digest
        bytes_max = DIGEST_SIZE_BYTES_MAX if is_digest else LEASE_SIZE_BYTES_MAX
        digest_end, last_whole = len(items) + RECEIVE_MAX, self._last_whole_attempt()
        while (
            lane.start < len(pending)
            and len(items) < (digest_end if is_digest else count_max)
            and sizes.total < bytes_max
        ):
            sequence = pending[lane.start]
            share = self.deliverable(sequence)
            if share is None:
                lane.start += 1
                continue
            states, offset = share.own_states(), sequence - share.first
            attempt = min(states[offset] + 1, ATTEMPTS_MAX + 1)
            is_whole = is_digest and attempt <= last_whole
            if not (is_whole and lane.leased):  # a digest stays whole
                if is_digest and lane.leased:
                    break
                if (attempt > 1 and self._is_suspect(lane, attempt - 1)) != is_retry:
                    break
                if is_retry and (count_max := min(count_max, self._retries_max(attempt))) <= len(items):
                    break
            states[offset] = attempt
            chunk, row = share.locate(sequence)
            if sizes.add(share, chunk):
                self._outbox.changed(self.queue, share)
            items.append(Item(sequence, share, chunk, row, attempt, lane, deadline_s))
            lane.start += 1
            lane.leased += 1
            if is_digest and not is_whole:
                break
            if is_digest and sizes.total < bytes_max:
                _take_rest_of_chunk(lane, items, digest_end)
        return count_max

    def _retries_max(self, attempt: int) -> int:
        """Return how many notifications a lease may hold if one of them has this attempt.

        Leases of second attempts double while they succeed. Each further attempt needs twice the successes,
        so that a good notification does not use up its attempts beside a bad one.
        """
        if attempt >= self.queue.defined.settings.attempts_max:
            return 1
        return 1 + self._retry_success_count // min(1 << (attempt - 2), SUCCESSES_PER_SHARED_RETRY)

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
            self._succeeded(item, now_s)
            return True, was_open
        share = self.queue.shares.find(sequence) if sequence <= self.queue.kept else None
        return False, share is not None and self._outbox.settle(self.queue, share, sequence)

    def ack_all(self, number: int, sequences: list[int], now_s: float) -> tuple[int, int]:
        """Return the sums of `ack` for some notifications of a lease; fastest if they are all of it."""
        items = self._leases.get(number, {})
        if len(sequences) != len(items) or items.keys() != set(sequences):
            results = [self.ack(number, sequence, now_s) for sequence in sequences]
            return sum(one[0] for one in results), sum(one[1] for one in results)
        del self._leases[number]
        self.leased_count -= len(items)
        ordered, lanes, open_count = list(map(items.__getitem__, sequences)), self._lanes, 0
        for share, own in itertools.groupby(ordered, attrgetter("share")):
            open_count += self._outbox.settle_all(self.queue, share, [item.sequence for item in own])
        for item in ordered:
            lane = item.lane
            assert lane is not None
            if item.attempt == lane.leased == 1 and lane.start == len(lane.pending) and not lane.returned:
                del lanes[lane.owner]
            else:
                self._succeeded(item, now_s)
        return len(items), open_count

    def _succeeded(self, item: Item, now_s: float) -> None:
        if item.attempt > 1:
            self._retry_success_count += 1
            self._is_turn_of_retries |= item.attempt < self.queue.defined.settings.attempts_max
        self._leave(item, now_s)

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

        `is_final` says whether a failure makes a dead letter; by default that of the last attempt does,
        unless a digest can still be taken apart.
        `is_singled_out` says that no other notification was reported with it.
        """
        item = self._unlease(number, sequence)
        if item is None:
            return False
        share, lane = item.share, item.lane
        assert lane is not None
        if self.deliverable(sequence) is not None:
            self._outbox.changed(self.queue, share)
            if error is not None:
                self.failed_count += 1
                self._retry_success_count = 0
                lane.was_singled_out = is_singled_out
            if is_final is None:
                is_last_whole = item.attempt == self._last_whole_attempt()
                is_last = item.attempt >= self.queue.defined.settings.attempts_max
                is_final = is_last and (is_singled_out or not is_last_whole)
            if error is not None and is_final:
                self._make_dead(share, sequence, error)
                self._outbox.died_count += 1
            else:
                share.own_states()[sequence - share.first] -= error is None
                lane.returned = lane.returned or []
                lane.returned.append(sequence)
                lane.due_s = max(lane.due_s, now_s + delay_s)
        self._leave(item, now_s)
        return True

    def _make_dead(self, share: Share, sequence: int, error: str) -> None:
        share.own_states()[sequence - share.first] |= DEAD
        share.errors = share.errors or {}
        share.errors[sequence] = error
        self._outbox.count_dead(self.queue, share, 1)
        self._outbox.changed(self.queue, share)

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

    def move_deadline(self, number: int, deadline_s: float) -> float:
        """Move the deadline of a whole lease, and return the one that it had."""
        items = self._leases.get(number, {}).values()
        before_s = min(map(attrgetter("deadline_s"), items), default=0.0)
        for item in items:
            item.deadline_s = deadline_s
        self._add_deadline(number, deadline_s)
        return before_s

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
        lane.is_early &= bool(lane.returned)
        if lane.since_s < math.inf and not lane.returned:  # this digest is over
            times = (self.since_s(one) for one in lane.pending[lane.start :] if self.deliverable(one))
            lane.since_s = min(times, default=math.inf)
        if lane.returned:
            returned, lane.returned = array("q", sorted(lane.returned)), None
            start = max(0, lane.start - len(returned))
            lane.pending[start : lane.start] = returned
            lane.start = start
        self._schedule(lane, now_s)

    # ---- skipping and discarding ---------------------------------------------------------------

    def skip(self, by_owner: Mapping[str, set[int]], now_s: float) -> int:
        """Make dead letters of waiting notifications, and end their leases; return how many."""
        sequences = set(itertools.chain.from_iterable(by_owner.values()))
        for share, sequence in self._with_shares(sequences):
            self._make_dead(share, sequence, SKIPPED)
        # No trace of them may stay, or a replay would hand them out twice.
        self._replayed = deque(itertools.filterfalse(sequences.__contains__, self._replayed))
        for owner, own in by_owner.items():
            self._withdraw(owner, own.__contains__, now_s)
        for number, items in list(self._leases.items()):
            for sequence in items.keys() & sequences:
                self.nack(number, sequence, 0.0, None, now_s)
        return len(sequences)

    def discard(self, by_owner: Mapping[str, set[int]], now_s: float) -> int:
        """Delete waiting notifications; return how many. Their leases stay, to keep each owner's order."""
        count = 0
        for owner, own in by_owner.items():
            count += sum(self._outbox.settle(self.queue, *one) for one in self._with_shares(own))
            self._withdraw(owner, own.__contains__, now_s)
        return count

    def can_withdraw(self, sequence: int) -> bool:
        """Return whether a notification is waiting, and not leased."""
        if (share := self.deliverable(sequence)) is None:
            return False
        was_tried = share.states is not None and share.states[sequence - share.first] > 0
        return not (was_tried and any(sequence in items for items in self._leases.values()))

    def withdraw(self, sequence: int) -> bool:
        """Settle a notification that is out of date, if `can_withdraw`."""
        share = self.deliverable(sequence) if self.can_withdraw(sequence) else None
        return share is not None and self._outbox.settle(self.queue, share, sequence)

    def since_s(self, sequence: int) -> float:
        """Return since when a waiting notification counts as queued."""
        share = self.queue.shares.find(sequence)
        assert share is not None
        return share.since_s(sequence)

    def discard_share(self, share: Share) -> int:
        """Delete a share's waiting notifications; return how many. Lanes keep them until `tidy`."""
        return self._outbox.settle_waiting(self.queue, share)

    def indexed_owners(self) -> list[str]:
        """Return the owners that have a lane."""
        return list(self._lanes)

    def tidy(self, owner: str, through: int, now_s: float) -> None:
        """Take what has been deleted, up to a sequence, out of an owner's lane."""
        if (first := self.first_waiting(0)) is None or first[1] > through:  # unless a replay has intervened
            self._withdraw(owner, through.__ge__, now_s)
        else:
            self._withdraw(owner, lambda one: one <= through and self.deliverable(one) is None, now_s)

    def _with_shares(self, sequences: Iterable[int]) -> Iterator[tuple[Share, int]]:
        return ((share, one) for one in sequences if (share := self.deliverable(one)) is not None)

    def _withdraw(self, owner: str, is_gone: Callable[[int], bool], now_s: float) -> None:
        """Take notifications out of a lane. A retry delay ends with the notification that it was for."""
        if (lane := self._lanes.get(owner)) is None:
            return
        pending, returned = lane.pending[lane.start :], sorted(lane.returned or ())
        first = next((one for one in (*returned, *pending) if is_gone(one) or self.deliverable(one)), None)
        due_s = 0.0 if first is None or is_gone(first) else lane.due_s
        kept = array("q", itertools.filterfalse(is_gone, pending))
        if lane.leased:
            lane.pending, lane.start, lane.due_s = kept, 0, due_s
            lane.returned = list(itertools.filterfalse(is_gone, returned))
        elif len(kept) < len(pending):
            # Finding its place among the held or ready lanes would be slow, so an empty lane stays there.
            self._ready_count -= len(pending) * lane.is_ready
            lane.pending, lane.start, lane.is_ready = array("q"), 0, False
            self._lanes[owner] = lane = Lane(owner, kept, due_s=due_s, since_s=lane.since_s)
            self._schedule(lane, now_s)

    # ---- dead letters --------------------------------------------------------------------------

    def dead_letters(self, after: int, count_max: int) -> Steps[list[Item]]:
        """Return the oldest dead letters with a sequence above `after`."""
        found: list[int] = []
        yield from visit_dead(self.queue, None, lambda _, sequence: found.append(sequence), after, count_max)
        return _page(still_dead(self.queue, found))

    def waiting(self, sequences: Iterable[int]) -> list[Item]:
        """Return those of the notifications that are still waiting, as far as they fit in a reply."""
        return _page(self._with_shares(sequences))

    def replay(self, sequences: Iterable[int] | None) -> Steps[int]:
        """Queue dead letters again, behind their owners' indexed notifications; return how many."""
        self.is_reviving = True
        try:
            return (yield from visit_dead(self.queue, sequences, self._revive))
        finally:
            self.is_reviving = False

    def _revive(self, share: Share, sequence: int) -> None:
        share.own_states()[sequence - share.first] = 0
        if share.errors:
            share.errors.pop(sequence, None)
        self._outbox.count_dead(self.queue, share, -1)
        self._outbox.changed(self.queue, share)
        if sequence < self.indexed:
            self._replayed.append(sequence)
        self.ages.revived(share, sequence)

    def purge(self, sequences: Iterable[int] | None) -> Steps[int]:
        """Delete dead letters; return how many."""
        return visit_dead(self.queue, sequences, partial(self._outbox.settle, self.queue))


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


def _take_rest_of_chunk(lane: Lane, items: list[Item], count_max: int) -> None:
    """Add a digest's next notifications while they are new and in the last item's chunk, as most are."""
    last, pending, at = items[-1], lane.pending, lane.start
    share, chunk, deadline_s = last.share, last.chunk, last.deadline_s
    states, places, base, end = share.own_states(), share.rows(), share.first, share.record.chunk_ends[chunk]
    first, count, stop = last.sequence - base, len(states), min(len(pending), at + count_max - len(items))
    start = places[first] - last.row
    while at < stop and first < (own := pending[at] - base) < count and not states[own] and places[own] < end:
        states[own] = 1
        items.append(Item(base + own, share, chunk, places[own] - start, 1, lane, deadline_s))
        at += 1
    lane.leased += at - lane.start
    lane.start = at


def _page(notifications: Iterable[tuple[Share, int]]) -> list[Item]:
    """Return items that are not leased, each with the attempts made so far."""
    items, sizes = [], _Sizes()
    for share, sequence in notifications:
        chunk, row = share.locate(sequence)
        made = 0 if share.states is None else share.states[sequence - share.first] & ~DEAD
        items.append(Item(sequence, share, chunk, row, made))
        if sizes.add(share, chunk) and sizes.total >= LEASE_SIZE_BYTES_MAX:
            break
    return items


def _compact(lane: Lane) -> None:
    if lane.start > 64 and 2 * lane.start > len(lane.pending):
        del lane.pending[: lane.start]
        lane.start = 0
