"""Sorts a named queue's waiting notifications by owner, and says whose turn it is; a pure state machine.

The backlog is *indexed* only as far as needed (`unindexed`, `index`). An owner whose indexed notifications
cannot be handed out at once has a *lane*, which is ready, held for a digest or a retry, or waits for the end
of the owner's lease. That keeps its owner's order, and leaves other owners alone.

Most notifications of a plain queue need no lane. They are *fresh* for a moment, and go straight into a lease.
"""

import copy
import heapq
import itertools
import math
import time
from array import array
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable

import msgspec

from pubsub_cluster.coordinator.queues.backlog.digest_times import DigestClock
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.backlog.shares import Run
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.protocol.queues import RECEIVE_MAX

REPLAYED_RUN_MAX = 128  # consecutive replayed notifications that are indexed together
STEP_ITEMS = 512  # lanes, or the notifications of one
SAME_TIME_S = 1e-3


class Lane(msgspec.Struct, gc=False):
    """One owner's indexed notifications: ``pending[start:]``, of which some may be settled by now.

    Attributes
    ----------
    returned : list of int or None
        Those that were handed back, until the owner's last leased one is settled.
    due_s : float
        The end of a retry delay.
    is_ready : bool
        It is ready for a first attempt, and counts towards `Lanes.ready_count`.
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
    returned: list[int] | None = None
    due_s: float = 0.0
    is_ready: bool = False
    was_singled_out: bool = False
    since_s: float = math.inf
    tidy_at: int = 64
    tidied: int = 0
    is_early: bool = False


class Lanes:
    """The lanes of one named queue.

    Attributes
    ----------
    indexed : int
        The first sequence that has not been indexed.
    ready, retries : deque of Lane
        Those that begin with a first attempt, and with a retry. Remove one with `pop`.
    leased : Counter of str
        Each owner's leased notifications. They are all in one lease, and not in the owner's lane.
    """

    def __init__(self, queue: Queue, clock: DigestClock) -> None:
        self.queue, self._clock = queue, clock
        self.indexed = queue.head
        self.ready: deque[Lane] = deque()
        self.retries: deque[Lane] = deque()
        self.leased: Counter[str] = Counter()
        self._lanes: dict[str, Lane] = {}
        self._fresh: list[tuple[Run, list[str]]] = []
        self._ready_count = 0
        self._held: list[tuple[float, int, Lane]] = []
        self._replayed: deque[int] = deque()  # below `indexed`, but in no lane
        self._numbers = itertools.count()

    @property
    def ready_count(self) -> int:
        """Notifications that are ready, at most. All retries count as one, since they fill no receive."""
        return self._ready_count + bool(self.retries)

    @property
    def has_first_attempts(self) -> bool:
        """Whether any first attempt may be ready."""
        return bool(self.ready or self._fresh)

    @property
    def is_exhausted(self) -> bool:
        """Whether all is indexed, and nothing is ready or held."""
        return self.indexed > self.queue.kept and not (
            self._ready_count or self.retries or self._held or self._replayed
        )

    # ---- indexing ------------------------------------------------------------------------------

    @property
    def is_replaying(self) -> bool:
        """Whether replayed dead letters are waiting to be indexed."""
        return bool(self._replayed)

    def revived(self, sequence: int) -> None:
        """Take a dead letter that waits again."""
        if sequence < self.indexed:
            self._replayed.append(sequence)

    def skipped(self, sequences: set[int]) -> None:
        """Undo `revived` for notifications that are dead again."""
        self._replayed = deque(itertools.filterfalse(sequences.__contains__, self._replayed))

    def unindexed(self, count_max: int) -> Run | None:
        """Return the next notifications to `index`, if any."""
        queue = self.queue
        while self._replayed:
            if (share := queue.deliverable(first := self._replayed[0])) is not None:
                count = 0
                for sequence in itertools.islice(self._replayed, min(count_max, REPLAYED_RUN_MAX)):
                    if sequence != first + count:
                        break
                    count += 1
                return share.run(first, count)
            self._replayed.popleft()
        if self.indexed > queue.kept or (found := queue.first_waiting(self.indexed)) is None:
            self.indexed = queue.kept + 1
            return None
        share, self.indexed = found
        return share.run(self.indexed, count_max)

    def index(self, run: Run, owners: list[str], now_s: float, fresh_max: int = 0) -> None:
        """Take the owners of what `unindexed` has returned; only `fresh_max` if these need no lanes.

        With a `fresh_max`, `take_fresh` must follow before anything else changes.
        """
        if self._replayed:
            for _ in range(run.sequences[-1] - run.sequences[0] + 1):
                self._replayed.popleft()
        elif fresh_max and self._may_be_fresh(run, owners, fresh_max):
            run.sequences, owners = run.sequences[:fresh_max], owners[:fresh_max]
            self.indexed = run.sequences[-1] + 1
            self._add_fresh(run, owners, now_s)
            return
        else:
            self.indexed = run.sequences[-1] + 1
        if self._fresh:
            self.put_back(self.take_fresh(), now_s)
        self._add(run, owners, now_s)

    def _may_be_fresh(self, run: Run, owners: list[str], count_max: int) -> bool:
        # If a few owners have many, a receive should take whole lanes, and leave some for other consumers.
        is_mixed = len(owners) <= count_max or 2 * len(set(owners)) > len(owners)
        return is_mixed and run.share.is_untried(run.sequences)

    def _add_fresh(self, run: Run, owners: list[str], now_s: float) -> None:
        lanes, leased = self._lanes, self.leased
        if (lanes or leased) and any(waits := [one in lanes or one in leased for one in owners]):
            self._add(*_part(run, owners, waits), now_s)
            run, owners = _part(run, owners, [not one for one in waits])
        if owners:
            self._fresh.append((run, owners))
            self._ready_count += len(owners)

    def take_fresh(self) -> list[tuple[Run, list[str]]]:
        """Remove the fresh notifications. Each must be leased, or `put_back`."""
        fresh, self._fresh = self._fresh, []
        for _, owners in fresh:
            self._ready_count -= len(owners)
        return fresh

    def put_back(self, fresh: Iterable[tuple[Run, list[str]]], now_s: float) -> None:
        """Give lanes to fresh notifications that no lease has taken."""
        for run, owners in fresh:
            self._add(run, owners, now_s)

    def _add(self, run: Run, owners: list[str], now_s: float) -> None:
        lanes, share, head, due_s = self._lanes, run.share, self.queue.head, None
        for sequence, owner in zip(run.sequences, owners, strict=True):
            if (lane := lanes.get(owner)) is None:
                lane = lanes[owner] = Lane(owner, array("q", (sequence,)))
                if due_s is None:
                    due_s = self._clock.due_s(
                        self.queue.defined.settings, share.record.chunk_queued_s(run.chunk)
                    )
                if owner not in self.leased:
                    self._enter(lane, due_s, now_s, 0 if share.states is None else share.state(sequence))
                continue
            pending = lane.pending
            pending.append(sequence)
            if pending[lane.start] < head:  # a stuck lane must not collect what the queue has dropped
                lane.start += 1
                _compact(lane)
            elif lane.is_ready:
                self._ready_count += 1
        if share.held_s is not None:
            for sequence, owner in zip(run.sequences, owners, strict=True):
                self._take_successor(lanes[owner], share.since_s(sequence), now_s)

    def _take_successor(self, lane: Lane, since_s: float, now_s: float) -> None:
        """Keep the digest's time, or a key that is updated often would put it off for ever."""
        is_earlier, lane.since_s = since_s < lane.since_s - SAME_TIME_S, min(lane.since_s, since_s)
        is_untidy = len(lane.pending) >= lane.tidy_at
        if (is_earlier or is_untidy) and not (lane.owner in self.leased or lane.is_ready):
            del lane.pending[: lane.start]
            lane.start = 0
            if is_untidy:
                self._tidy_some(lane)
            if is_earlier:  # as in `withdraw`, an empty lane stays in the old place
                moved = self._lanes[lane.owner] = copy.copy(lane)
                lane.pending = array("q")
                self.schedule(moved, now_s)

    def _tidy_some(self, lane: Lane) -> None:
        """Take the replaced notifications out of a stretch of a lane. The stretches outpace its growth."""
        pending = lane.pending
        first = lane.tidied if lane.tidied + STEP_ITEMS // 2 < len(pending) else 0
        kept = array("q", filter(self.queue.deliverable, pending[first : first + STEP_ITEMS]))
        pending[first : first + STEP_ITEMS] = kept
        lane.tidied, lane.tidy_at = first + len(kept), len(pending) + STEP_ITEMS // 8

    # ---- turns ---------------------------------------------------------------------------------

    def _enter(self, lane: Lane, due_s: float, now_s: float, attempts_made: int) -> None:
        if due_s > now_s:
            heapq.heappush(self._held, (due_s, next(self._numbers), lane))
        elif attempts_made and self.is_suspect(lane, attempts_made):
            self.retries.append(lane)
        else:
            lane.is_ready = True
            self.ready.append(lane)
            self._ready_count += len(lane.pending) - lane.start

    def is_suspect(self, lane: Lane, attempts_made: int) -> bool:
        """Return whether a notification that has been tried must be kept from first attempts."""
        settings = self.queue.defined.settings
        may_share = lane.was_singled_out and attempts_made == 1 and settings.attempts_max > 2
        return settings.webhook is None and not may_share

    def schedule(self, lane: Lane, now_s: float) -> None:
        """Make a lane whose owner has no lease ready, hold it, or delete it."""
        pending = lane.pending
        while lane.start < len(pending):
            if (share := self.queue.deliverable(sequence := pending[lane.start])) is not None:
                _compact(lane)
                if lane.since_s < share.since_s(sequence) - SAME_TIME_S and self._is_due(lane.since_s, now_s):
                    self._renew_since(lane)  # what had that time may have been withdrawn
                since_s, due_s = min(lane.since_s, share.since_s(sequence)), lane.due_s
                if not lane.is_early:
                    due_s = max(due_s, self._clock.due_s(self.queue.defined.settings, since_s))
                self._enter(lane, due_s, now_s, share.state(sequence))
                return
            lane.start += 1
        if self._lanes.get(lane.owner) is lane:  # see `withdraw`
            del self._lanes[lane.owner]

    def _is_due(self, since_s: float, now_s: float) -> bool:
        return self._clock.due_s(self.queue.defined.settings, since_s) <= now_s

    def _renew_since(self, lane: Lane) -> None:
        waiting = [(self.queue.deliverable(one), one) for one in lane.pending[lane.start :]]
        lane.since_s = min((share.since_s(one) for share, one in waiting if share), default=math.inf)

    def pop(self, lanes: deque[Lane]) -> None:
        """Remove the first of `ready` or `retries`. It must then be leased or scheduled."""
        lane = lanes.popleft()
        self._ready_count -= (len(lane.pending) - lane.start) * lane.is_ready
        lane.is_ready = False

    def wake(self, count: int, now_s: float) -> bool:
        """Make due lanes ready, until `count` notifications are; return False if that must continue later."""
        held, left = self._held, STEP_ITEMS
        while held and held[0][0] <= now_s and self.ready_count < count and len(self.retries) < RECEIVE_MAX:
            if not left:
                return False
            before = len(self.ready) + len(self.retries)
            self.schedule(heapq.heappop(held)[2], now_s)
            left -= len(self.ready) + len(self.retries) == before  # all that made it due may be gone
        return True

    def wake_early(self, count: int, now_s: float, needs_room: Callable[[int], bool]) -> None:
        """Make the digests ready that are due first, while ``needs_room(ready notifications)``."""
        delayed: list[tuple[float, int, Lane]] = []
        while (
            self._held
            and self.ready_count < count
            and len(delayed) + len(self.retries) < RECEIVE_MAX
            and needs_room(self.ready_count)
        ):
            lane = (entry := heapq.heappop(self._held))[2]
            if lane.due_s > now_s:  # a retry keeps its delay
                delayed.append(entry)
            else:
                lane.is_early = True
                self.schedule(lane, now_s)
        for entry in delayed:
            heapq.heappush(self._held, entry)

    def next_due_s(self) -> float:
        """Return a time before which no held lane is due."""
        return self._held[0][0] if self._held else math.inf

    def shorten_delays(self, by_s: float) -> None:
        """Take time off every retry delay, for a test; `reschedule` must follow."""
        for lane in self._lanes.values():
            lane.due_s = max(0.0, lane.due_s - by_s)

    def due_s_of(self, owner: str, unindexed: list[int]) -> float | None:
        """Return when an owner's lane would be due with further notifications; None if it would be empty."""
        lane, deliverable = self._lanes.get(owner) or Lane(owner, array("q")), self.queue.deliverable
        first = itertools.islice(filter(deliverable, itertools.islice(lane.pending, lane.start, None)), 1)
        times_s = [share.since_s(one) for one in (*first, *unindexed) if (share := deliverable(one))]
        if not times_s:
            return None
        since_s = min(*times_s, math.inf if owner in self.leased else lane.since_s)
        return max(lane.due_s, self._clock.due_s(self.queue.defined.settings, since_s))

    def retry_of(self, owner: str, now_s: float) -> tuple[int, float] | None:
        """Return the notification for whose retry an owner's others wait, and the seconds until then."""
        if (lane := self._lanes.get(owner)) is None or lane.due_s <= now_s:
            return None
        first = next(filter(self.queue.deliverable, itertools.islice(lane.pending, lane.start, None)), None)
        return None if first is None else (first, lane.due_s - now_s)

    def reschedule(self, ends_delays: bool) -> Steps[None]:
        """Apply the present time of digests to the held lanes, and perhaps end their retry delays."""
        held, self._held = self._held, []
        while held:
            now_s = time.monotonic()
            for _ in range(min(len(held), STEP_ITEMS)):
                lane = heapq.heappop(held)[2]
                if ends_delays:
                    lane.due_s = 0.0
                self.schedule(lane, now_s)
            if held:
                yield None

    def free(self) -> Steps[None]:
        """Drop the lanes of a deleted queue. Freeing them all at once would take long."""
        for lanes in (self._held, self.ready, self.retries):
            while len(lanes) > STEP_ITEMS:
                for _ in range(STEP_ITEMS):
                    lanes.pop()
                yield None
        while len(self._lanes) > STEP_ITEMS:
            for _ in range(STEP_ITEMS):
                self._lanes.popitem()
            yield None

    # ---- settling ------------------------------------------------------------------------------

    def of_leased(self, owner: str) -> Lane:
        """Return the lane of an owner that has a lease, creating it if needed."""
        if (lane := self._lanes.get(owner)) is None:
            lane = self._lanes[owner] = Lane(owner, array("q"))
        return lane

    def release(self, owners: Collection[str], now_s: float, is_all: bool) -> None:
        """Take note that a notification of each of these owners has left its lease.

        `is_all` says that the queue has no other leases.
        """
        leased = self.leased
        if is_all and not self._lanes:
            leased.clear()
            return
        for owner in owners:
            if count := leased.pop(owner) - 1:
                leased[owner] = count
            elif owner in self._lanes:
                self._resume(self._lanes[owner], now_s)

    def _resume(self, lane: Lane, now_s: float) -> None:
        lane.is_early &= bool(lane.returned)
        if lane.since_s < math.inf and not lane.returned:  # this digest is over
            self._renew_since(lane)
        if lane.returned:
            returned, lane.returned = array("q", sorted(lane.returned)), None
            start = max(0, lane.start - len(returned))
            lane.pending[start : lane.start] = returned
            lane.start = start
        self.schedule(lane, now_s)

    def indexed_owners(self) -> list[str]:
        """Return the owners that have a lane."""
        return list(self._lanes)

    def sequences_of(self, owner: str) -> list[int]:
        """Return what an owner's lane has; some may be settled."""
        lane = self._lanes.get(owner)
        return [] if lane is None else [*(lane.returned or ()), *lane.pending[lane.start :]]

    def take_front(self, owner: str, through: int, count: int) -> list[int]:
        """Remove so many notifications from a longer lane, unless one is above `through`; then return none.

        The caller must settle them. Unlike `withdraw`, this does not go through the whole lane.
        """
        lane = self._lanes.get(owner)
        if lane is None or len(lane.pending) - lane.start <= count:
            return []
        front = lane.pending[lane.start : lane.start + count].tolist()
        if max(front) > through:
            return []
        lane.start += count
        self._ready_count -= count * lane.is_ready
        return front

    def tidy(self, owner: str, through: int, now_s: float) -> None:
        """Take what has been deleted, up to a sequence, out of an owner's lane."""
        if (first := self.queue.first_waiting(0)) is None or first[
            1
        ] > through:  # unless a replay has intervened
            self.withdraw(owner, through.__ge__, now_s)
        else:
            self.withdraw(owner, lambda one: one <= through and self.queue.deliverable(one) is None, now_s)

    def withdraw(self, owner: str, is_gone: Callable[[int], bool], now_s: float) -> None:
        """Take notifications out of a lane. A retry delay ends with the notification that it was for."""
        if (lane := self._lanes.get(owner)) is None:
            return
        pending, returned = lane.pending[lane.start :], sorted(lane.returned or ())
        first = next(
            (one for one in (*returned, *pending) if is_gone(one) or self.queue.deliverable(one)), None
        )
        due_s = 0.0 if first is None or is_gone(first) else lane.due_s
        kept = array("q", itertools.filterfalse(is_gone, pending))
        if owner in self.leased:
            lane.pending, lane.start, lane.due_s = kept, 0, due_s
            lane.returned = list(itertools.filterfalse(is_gone, returned))
        elif len(kept) < len(pending):
            # Finding its place among the held or ready lanes would be slow, so an empty lane stays there.
            self._ready_count -= len(pending) * lane.is_ready
            lane.pending, lane.start, lane.is_ready = array("q"), 0, False
            self._lanes[owner] = lane = Lane(owner, kept, due_s=due_s, since_s=lane.since_s)
            self.schedule(lane, now_s)


def _part(run: Run, owners: list[str], mask: list[bool]) -> tuple[Run, list[str]]:
    sequences = list(itertools.compress(run.sequences, mask))
    return Run(run.share, run.chunk, sequences, ()), list(itertools.compress(owners, mask))


def _compact(lane: Lane) -> None:
    if lane.start > 64 and 2 * lane.start > len(lane.pending):
        del lane.pending[: lane.start]
        lane.start = 0
