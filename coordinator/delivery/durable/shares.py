"""Stored publications, and each queue's part of them."""

from __future__ import annotations

import math
import struct
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from operator import attrgetter

import numpy as np

from pubsub_cluster.base.arrays import I8

DEAD = 0x8000
"""Flag in `Share.states` beside the number of attempts."""
SETTLED = 0xFFFF
SEARCHED_STATES = 4_096  # at a time
_last = attrgetter("last")


@dataclass(slots=True, eq=False)
class OutboxRecord:
    """The stored notifications of one publication, in chunks that are read and deleted separately.

    Attributes
    ----------
    number : int
        Ascending within each queue.
    chunk_ends : sequence of int
        Rows up to the end of each chunk.
    chunk_sizes : list of int
        Bytes; 0 for a deleted chunk.
    queued_s : float
        On the monotonic clock.
    shares : dict of int to Share
        The open ones, by queue number.
    trim_at : int
        Unsettled notifications at which to look for chunks that are no longer needed.
    refusing_count : int
        Open shares of refusing queues. While there is one, dropping cannot free the record.
    """

    number: int
    chunk_ends: Sequence[int]
    chunk_sizes: list[int]
    queued_s: float = 0.0
    is_committed: bool = False
    shares: dict[int, Share] = field(default_factory=dict)
    trim_at: int = 0
    refusing_count: int = 0

    def __post_init__(self) -> None:
        self.trim_at = self.chunk_ends[-1] // 4


@dataclass(slots=True, eq=False)
class Share:
    """One queue's part of a record: the sequences ``first`` to ``last``.

    Attributes
    ----------
    places : bytes or None
        The row of each notification in the record, as ascending uint32; None for all rows.
    open_count : int
        Unsettled notifications, including `dead_count` dead letters. At 0 the share is closed.
    states : array of uint16, or None
        For each notification, `SETTLED` or its attempts; None before the first lease. It is meaningless for
        sequences below the queue's head.
    errors : dict of int to str, or None
        Of dead letters, by sequence.
    held_s : bytes or None
        For each notification, as float64, how long the one that it replaces had been held for a digest.
    is_refusing : bool
        It is counted as a refusing queue's. That follows a change of the queue's ``on_full`` in steps.
    """

    record: OutboxRecord
    first: int
    last: int
    size_bytes: int
    places: bytes | None
    open_count: int
    dead_count: int = 0
    states: array[int] | None = None
    errors: dict[int, str] | None = None
    held_s: bytes | None = None
    is_refusing: bool = False

    def since_s(self, sequence: int) -> float:
        """Return since when a notification counts as queued, on the monotonic clock."""
        if self.held_s is None:
            return self.record.queued_s
        held_s: float = struct.unpack_from("<d", self.held_s, 8 * (sequence - self.first))[0]
        return self.record.queued_s - held_s

    def earliest_s(self, head: int) -> float:
        """Return the least `since_s` of the waiting notifications from `head` on; infinite for none."""
        if self.open_count == self.dead_count:
            return math.inf
        if self.held_s is None:
            return self.record.queued_s
        start = max(0, head - self.first)
        held_s = np.frombuffer(self.held_s, "<f8")[start:]
        if self.states is not None:
            held_s = held_s[np.frombuffer(self.states, np.uint16)[start:] < DEAD]
        return self.record.queued_s - float(held_s.max(initial=0.0))

    def own_states(self) -> array[int]:
        """Return `states`, creating it if needed."""
        if self.states is None:
            self.states = array("H", bytes(2 * (self.last - self.first + 1)))
        return self.states

    def locate(self, sequence: int) -> tuple[int, int]:
        """Return a notification's chunk, and its row there."""
        place, ends = sequence - self.first, self.record.chunk_ends
        if self.places is not None:
            place = memoryview(self.places).cast("I")[place]
        chunk = bisect_right(ends, place)
        return chunk, place - ends[chunk - 1] if chunk else place

    def rows(self) -> Sequence[int]:
        """Return the row of each notification in the record."""
        return range(self.record.chunk_ends[-1]) if self.places is None else memoryview(self.places).cast("I")

    def run(self, sequence: int, count_max: int) -> tuple[int, Sequence[int]]:
        """Return a notification's chunk, and the rows there of it and its successors."""
        offset, ends = sequence - self.first, self.record.chunk_ends
        places = self.rows()
        chunk = bisect_right(ends, places[offset])
        stop = min(bisect_left(places, ends[chunk], offset), offset + count_max)
        start = ends[chunk - 1] if chunk else 0
        return chunk, [place - start for place in places[offset:stop]]

    def dead(self, head: int, count_max: int | None = None) -> I8:
        """Return the sequences of the dead letters among the first notifications from `head` on."""
        first = max(head, self.first)
        states = np.frombuffer(self.own_states(), np.uint16)[first - self.first :][:count_max]
        return np.flatnonzero((states >= DEAD) & (states != SETTLED)) + first

    def first_waiting(self, start: int) -> int | None:
        """Return the first sequence from one of its own on that is neither settled nor dead."""
        if self.states is None or self.states[start - self.first] < DEAD:
            return start
        states = np.frombuffer(self.states, np.uint16)
        for at in range(start - self.first, len(states), SEARCHED_STATES):
            if len(found := np.flatnonzero(states[at : at + SEARCHED_STATES] < DEAD)):
                return self.first + at + int(found[0])
        return None

    def settle_waiting(self) -> None:
        """Mark all notifications as settled, except the dead letters."""
        states = np.frombuffer(self.own_states(), np.uint16)
        states[states < DEAD] = SETTLED
        self.open_count = self.dead_count

    def needed_rows(self, head: int, chunk: int) -> list[int]:
        """Return the rows in a chunk of the unsettled notifications."""
        ends, places, states = self.record.chunk_ends, self.rows(), self.states
        start = ends[chunk - 1] if chunk else 0
        offsets = range(max(bisect_left(places, start), head - self.first), bisect_left(places, ends[chunk]))
        return [places[at] - start for at in offsets if states is None or states[at] != SETTLED]

    def needed_chunks(self, head: int) -> set[int]:
        """Return the chunks that hold unsettled notifications."""
        ends = np.array(self.record.chunk_ends, np.uint32)
        stops = ends if self.places is None else np.frombuffer(self.places, np.uint32).searchsorted(ends)
        starts = np.maximum(np.append(0, stops[:-1]), head - self.first)
        chunks = np.flatnonzero(starts < stops)
        if self.states is not None and len(chunks):
            least = np.minimum.reduceat(np.frombuffer(self.states, np.uint16), starts[chunks])
            chunks = chunks[least != SETTLED]
        return set(chunks.tolist())


class ShareLog:
    """A queue's open shares in sequence order. Closed ones are removed in bulk, for amortised O(1)."""

    __slots__ = ("_count", "_front", "_has_waiting", "_shares")

    def __init__(self) -> None:
        self._shares: list[Share] = []
        self._has_waiting = (
            bytearray()
        )  # 0 for a share of only dead letters, so that a search skips it quickly
        self._front = self._count = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Share]:
        return self.since(0)

    @property
    def oldest(self) -> Share:
        """The first share; the log must not be empty."""
        return self._shares[self._front]

    def since(self, sequence: int) -> Iterator[Share]:
        """Yield the shares that end at `sequence` or later. Shares may be closed meanwhile."""
        shares = self._shares
        at = bisect_left(shares, sequence, self._front, key=_last)
        while at < len(shares):
            if shares[at].open_count:
                yield shares[at]
            at += 1

    def waiting_since(self, sequence: int) -> Iterator[Share]:
        """As `since`, without the shares that have only dead letters. None may be closed meanwhile."""
        at = bisect_left(self._shares, sequence, self._front, key=_last)
        while (at := self._has_waiting.find(1, at)) >= 0:
            if (share := self._shares[at]).open_count > share.dead_count:
                yield share
            else:
                self._has_waiting[at] = 0
            at += 1

    def recounted(self, share: Share) -> None:
        """Take note that the counts of an open share with dead letters, or that had some, have changed."""
        at = bisect_left(self._shares, share.last, self._front, key=_last)
        self._has_waiting[at] = share.open_count > share.dead_count

    def find(self, sequence: int) -> Share | None:
        """Return the open share that has a sequence."""
        at = bisect_left(self._shares, sequence, self._front, key=_last)
        share = self._shares[at] if at < len(self._shares) else None
        return share if share is not None and share.open_count and share.first <= sequence else None

    def append(self, share: Share) -> None:
        """Add a share, which must follow all others."""
        self._shares.append(share)
        self._has_waiting.append(share.open_count > share.dead_count)
        self._count += 1

    def one_closed(self) -> None:
        """Take note that a share has been closed."""
        shares = self._shares
        self._count -= 1
        while len(shares) > self._front and not shares[-1].open_count:  # its sequences may be used again
            shares.pop()
            self._has_waiting.pop()
        while self._front < len(shares) and not shares[self._front].open_count:
            self._front += 1
        if len(shares) > 2 * self._count:
            self._shares, self._front = [one for one in shares if one.open_count], 0
            self._has_waiting = bytearray([one.open_count > one.dead_count for one in self._shares])
