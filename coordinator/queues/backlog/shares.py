"""Describes the stored records, and each queue's *share* of them.

Several queues may take the same notifications, but each queue settles them at its own pace. So a record holds
the rows once, and a share has only the numbers of its queue's rows and the state of each notification. A
record is deleted when its last share is settled.
"""

import math
import struct
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import compress

import msgspec
import numpy as np

from pubsub_cluster.base.arrays import I8, U4
from pubsub_cluster.coordinator.queues.backlog.stored import StoredShare

DEAD = 0x8000
"""Flag in `Share.states` beside the number of attempts."""
SETTLED = 0xFFFF
SEARCHED_STATES = 4_096  # at a time


@dataclass(slots=True, eq=False)
class OutboxRecord:
    """The notifications of one or more publications, in chunks that are read and deleted separately.

    Attributes
    ----------
    number : int
        Ascending within each queue.
    chunk_ends : sequence of int
        Rows up to the end of each chunk.
    chunk_sizes : array of uint32
        Bytes; 0 for a deleted chunk.
    queued_s : float
        On the monotonic clock.
    shares : dict of int to Share
        The open ones, by queue number.
    trim_at : int
        Unsettled notifications at which to look for chunks that are no longer needed.
    refusing_count : int
        Open shares of refusing queues. While there is one, dropping cannot free the record.
    chunk_delays_s : array of float64, or None
        If it was made by `merging`, how long after `queued_s` each chunk was queued.
    chunk_size_max : int
        No chunk has more bytes.
    """

    number: int
    chunk_ends: Sequence[int]
    chunk_sizes: array[int]
    queued_s: float = 0.0
    is_committed: bool = False
    shares: dict[int, Share] = field(default_factory=dict)
    trim_at: int = 0
    refusing_count: int = 0
    chunk_delays_s: array[float] | None = None
    chunk_size_max: int = 0
    tenant: str = ""

    def __post_init__(self) -> None:
        self.trim_at, self.chunk_size_max = self.chunk_ends[-1] // 4, max(self.chunk_sizes)

    def chunk_queued_s(self, chunk: int) -> float:
        """Return when a chunk was queued."""
        return self.queued_s if self.chunk_delays_s is None else self.queued_s + self.chunk_delays_s[chunk]

    def stored_shares(self) -> list[StoredShare]:
        """Return the open shares for a new header, without their content hashes."""
        return [
            StoredShare(
                number,
                one.last - one.first + 1,
                one.size_bytes,
                one.places,
                first=one.first,
                held_s=one.held_s,
                offsets=None if one.offsets is None else one.offsets.tobytes(),
            )
            for number, one in self.shares.items()
        ]


class Run(msgspec.Struct, gc=False):
    """Notifications in one chunk, ascending, and their rows there. It is valid until the turn ends."""

    share: Share
    chunk: int
    sequences: Sequence[int]
    rows: Sequence[int]


@dataclass(slots=True, eq=False)
class Share:
    """One queue's part of a record: the sequences ``first`` to ``last``.

    `places`, `states` and `held_s` have an entry for each notification, at its `position`.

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
    offsets : array of uint32, or None
        If settled notifications have been left out (`narrow`): the sequences of the others, less `first`.
    owner_tags : uint32[n] or None
        For each notification, a hash of its owner if an erasure has read that, or 0.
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
    offsets: array[int] | None = None
    owner_tags: U4 | None = None

    @classmethod
    def of(cls, record: OutboxRecord, stored: StoredShare) -> Share:
        """Return a share of a header, with nothing settled."""
        first, count = stored.first, stored.count
        share = cls(record, first, first + count - 1, stored.size_bytes, stored.places, count)
        share.held_s = stored.held_s
        if stored.offsets is not None:
            share.offsets = array("I", stored.offsets)
            share.open_count = len(share.offsets)
        return share

    @property
    def entry_count(self) -> int:
        """Notifications that have a position."""
        return self.last - self.first + 1 if self.offsets is None else len(self.offsets)

    def position(self, sequence: int) -> int:
        """Return the position of a notification, or that of the next if it has none."""
        offset = sequence - self.first if sequence > self.first else 0
        return offset if self.offsets is None else bisect_left(self.offsets, offset)

    def sequence_at(self, position: int) -> int:
        """Return the notification at a position."""
        return self.first + (position if self.offsets is None else self.offsets[position])

    def state(self, sequence: int) -> int:
        """Return the state of one of its sequences."""
        at = offset = sequence - self.first
        offsets = self.offsets
        if offsets is not None and (
            (at := bisect_left(offsets, at)) == len(offsets) or offsets[at] != offset
        ):
            return SETTLED
        return 0 if self.states is None else self.states[at]

    def own_states(self) -> array[int]:
        """Return `states`, creating it if needed."""
        if self.states is None:
            self.states = array("H", bytes(2 * self.entry_count))
        return self.states

    def set_states(
        self, sequences: Sequence[int], start: int, stop: int, state: int, error: str | None
    ) -> int:
        """Do `Outbox.set_states` for a slice of the sequences, but leave `open_count` as it is."""
        states, first, count = self.states or self.own_states(), self.first, stop - start
        if self.offsets is None and error is None and not (self.dead_count or self.errors):
            at = sequences[start] - first
            if count > 1 and sequences[stop - 1] - first < at + count:
                if b"\xff\xff" not in states[at : at + count].tobytes():  # none is `SETTLED`
                    states[at : at + count] = array("H", [state]) * count
                    return count
            elif count == 1 and states[at] != SETTLED:
                states[at] = state
                return 1
        for sequence in sequences[start:stop]:
            if (before := self.state(sequence)) == SETTLED:
                count -= 1
                continue
            states[self.position(sequence)] = state
            self.dead_count += (DEAD <= state < SETTLED) - (before >= DEAD)
            if error is not None:
                self.errors = self.errors or {}
                self.errors[sequence] = error
            elif self.errors:
                self.errors.pop(sequence, None)
        return count

    def rows(self) -> Sequence[int]:
        """Return the row of each notification in the record."""
        return range(self.entry_count) if self.places is None else memoryview(self.places).cast("I")

    def chunk_of(self, sequence: int) -> int:
        """Return an unsettled notification's chunk."""
        return bisect_right(self.record.chunk_ends, self.rows()[self.position(sequence)])

    def since_s(self, sequence: int) -> float:
        """Return since when a notification counts as queued, on the monotonic clock."""
        since_s, delays_s = self.record.queued_s, self.record.chunk_delays_s
        if self.offsets is not None and self.state(sequence) == SETTLED:  # it may have no position
            return since_s
        if delays_s is not None:
            since_s += delays_s[self.chunk_of(sequence)]
        if self.held_s is not None:
            since_s -= struct.unpack_from("<d", self.held_s, 8 * self.position(sequence))[0]
        return since_s

    def earliest_s(self, head: int) -> float:
        """Return the least `since_s` of the waiting notifications from `head` on; infinite for none."""
        record, start = self.record, self.position(head)
        if self.open_count == self.dead_count:
            return math.inf
        if self.held_s is None:
            first = None if record.chunk_delays_s is None else self.first_waiting(head)
            return record.queued_s if first is None else self.since_s(first)
        held_s = np.frombuffer(self.held_s, "<f8")[start:]
        if record.chunk_delays_s is not None:
            chunks = np.searchsorted(record.chunk_ends, self.rows()[start:], "right")
            held_s = held_s - np.frombuffer(record.chunk_delays_s)[chunks]
        if self.states is not None:
            held_s = held_s[np.frombuffer(self.states, np.uint16)[start:] < DEAD]
        return record.queued_s - float(held_s.max(initial=-math.inf))

    def run(self, sequence: int, count_max: int) -> Run:
        """Return what waits in one chunk among `count_max` sequences, of which the first must wait."""
        at, ends, places = self.position(sequence), self.record.chunk_ends, self.rows()
        chunk = bisect_right(ends, places[at])
        stop = min(bisect_left(places, ends[chunk], at), self.position(sequence + count_max))
        start, first = ends[chunk - 1] if chunk else 0, self.first
        sequences: Sequence[int] = range(first + at, first + stop)
        if self.offsets is not None:
            sequences = [first + offset for offset in self.offsets[at:stop]]
        rows: Sequence[int] = range(places[at] - start, places[stop - 1] - start + 1)
        if len(rows) > stop - at:
            rows = [place - start for place in places[at:stop]]
        if self.states is not None and any(states := self.states[at:stop]):
            is_waiting = [state < DEAD for state in states]
            sequences, rows = list(compress(sequences, is_waiting)), list(compress(rows, is_waiting))
        return Run(self, chunk, sequences, rows)

    def is_untried(self, sequences: Sequence[int]) -> bool:
        """Return whether some ascending notifications, and all between them, wait for their first attempt."""
        states = self.states
        return states is None or not any(
            states[self.position(sequences[0]) : self.position(sequences[-1] + 1)]
        )

    def waiting_chunks(self, start: int) -> Iterator[int]:
        """Yield the chunks of the waiting notifications from a sequence on."""
        at, ends, places = self.position(start), self.record.chunk_ends, self.rows()
        while (at := self._next_waiting(at)) < len(places):
            yield (chunk := bisect_right(ends, places[at]))
            at = bisect_left(places, ends[chunk], at)

    def dead(self, start: int, stop: int | None = None) -> I8:
        """Return the sequences of the dead letters between two positions."""
        states = np.frombuffer(self.own_states(), np.uint16)[start:stop]
        positions = np.flatnonzero((states >= DEAD) & (states != SETTLED)) + start
        return _entries(self.offsets, positions).astype(np.int64) + self.first

    def first_waiting(self, start: int) -> int | None:
        """Return its first sequence from `start` on that is neither settled nor dead."""
        if (at := self._next_waiting(self.position(start))) >= self.entry_count:
            return None
        return self.sequence_at(at)

    def _next_waiting(self, start: int) -> int:
        if self.states is None or start >= len(self.states) or self.states[start] < DEAD:
            return start
        states = np.frombuffer(self.states, np.uint16)
        for at in range(start, len(states), SEARCHED_STATES):
            if len(found := (states[at : at + SEARCHED_STATES] < DEAD).nonzero()[0]):
                return at + int(found[0])
        return len(states)

    def settle_waiting(self) -> None:
        """Mark all notifications as settled, except the dead letters."""
        states = np.frombuffer(self.own_states(), np.uint16)
        states[states < DEAD] = SETTLED
        self.open_count = self.dead_count

    def narrow(self, head: int) -> None:
        """Leave out the settled notifications, so that the others cost only their own entries."""
        states, start = np.frombuffer(self.own_states(), np.uint16), self.position(head)
        kept = np.flatnonzero(states[start:] != SETTLED) + start
        self.states = array("H", states[kept].tobytes())
        self.offsets = array("I", _entries(self.offsets, kept).tobytes())
        self.places = _entries(self.places, kept).tobytes()
        if self.owner_tags is not None:
            self.owner_tags = self.owner_tags[kept]
        if self.held_s is not None:
            self.held_s = np.frombuffer(self.held_s, "<f8")[kept].tobytes()

    def restore(self, states: bytes, offsets: bytes | None) -> None:
        """Take stored `states` with their `offsets`, which may be from before or after a `narrow`."""
        if offsets is not None or self.offsets is not None:
            given = np.frombuffer(states, np.uint16)
            theirs = _entries(offsets, np.arange(len(given)))
            own = _entries(self.offsets, np.arange(self.entry_count))
            at = np.minimum(theirs.searchsorted(own), len(given) - 1)
            states = np.where(theirs[at] == own, given[at], np.uint16(SETTLED)).tobytes()
        self.states = array("H", states)

    def sequences_in(self, chunk: int) -> list[int]:
        """Return the notifications in a chunk; some may be settled."""
        ends, places = self.record.chunk_ends, self.rows()
        own = range(bisect_left(places, ends[chunk - 1]) if chunk else 0, bisect_left(places, ends[chunk]))
        return list(map(self.sequence_at, own))

    def needed_rows(self, head: int, chunk: int) -> list[int]:
        """Return the rows in a chunk of the unsettled notifications."""
        ends, places, states = self.record.chunk_ends, self.rows(), self.states
        start = ends[chunk - 1] if chunk else 0
        own = range(max(bisect_left(places, start), self.position(head)), bisect_left(places, ends[chunk]))
        return [places[at] - start for at in own if states is None or states[at] != SETTLED]

    def needed_chunks(self, head: int) -> set[int]:
        """Return the chunks that hold unsettled notifications."""
        ends = np.array(self.record.chunk_ends, np.uint32)
        stops = ends if self.places is None else np.frombuffer(self.places, np.uint32).searchsorted(ends)
        starts = np.maximum(np.append(0, stops[:-1]), self.position(head))
        chunks = np.flatnonzero(starts < stops)
        if self.states is not None and len(chunks):
            least = np.minimum.reduceat(np.frombuffer(self.states, np.uint16), starts[chunks])
            chunks = chunks[least != SETTLED]
        return set(chunks.tolist())


def _entries(column: bytes | array[int] | None, positions: I8) -> U4:
    """Return some entries of `Share.places` or `Share.offsets`."""
    return positions.astype(np.uint32) if column is None else np.frombuffer(column, np.uint32)[positions]


class ShareLog:
    """A queue's open shares in sequence order. Closed ones are removed in bulk, for amortised O(1)."""

    __slots__ = ("_count", "_front", "_has_waiting", "_lasts", "_shares")

    def __init__(self) -> None:
        self._shares: list[Share] = []
        self._lasts: list[int] = []
        self._has_waiting = bytearray()  # 0 for a share of only dead letters, so that a search skips it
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
        """Yield the shares that end at `sequence` or later. They may be closed meanwhile, but not merged."""
        shares = self._shares
        at = bisect_left(self._lasts, sequence, self._front)
        while at < len(shares):
            if shares[at].open_count:
                yield shares[at]
            at += 1

    def waiting_since(self, sequence: int) -> Iterator[Share]:
        """As `since`, without the shares that have only dead letters. None may be closed meanwhile."""
        at = bisect_left(self._lasts, sequence, self._front)
        while (at := self._has_waiting.find(1, at)) >= 0:
            if (share := self._shares[at]).open_count > share.dead_count:
                yield share
            else:
                self._has_waiting[at] = 0
            at += 1

    def recounted(self, share: Share) -> None:
        """Take note that the counts of an open share with dead letters, or that had some, have changed."""
        at = bisect_left(self._lasts, share.last, self._front)
        self._has_waiting[at] = share.open_count > share.dead_count

    def find(self, sequence: int) -> Share | None:
        """Return the open share that has a sequence."""
        at = bisect_left(self._lasts, sequence, self._front)
        share = self._shares[at] if at < len(self._shares) else None
        return share if share is not None and share.open_count and share.first <= sequence else None

    def grouped(self, sequences: Sequence[int], at: int = 0) -> Iterator[tuple[Share, int, int]]:
        """Yield the open shares of ascending sequences from an index on, each with its slice of them."""
        count = len(sequences)
        while at < count:
            if (index := bisect_left(self._lasts, sequences[at], self._front)) >= len(self._lasts):
                return
            share, stop = self._shares[index], at + 1
            if share.open_count and share.first <= sequences[at]:
                if stop < count and sequences[stop] <= share.last:
                    stop = bisect_right(sequences, share.last, stop)
                yield share, at, stop
            at = stop

    def runs(self, sequences: Sequence[int], start: int = 0) -> Iterator[Run]:
        """Find ascending notifications from an index on. Settled ones may be left out."""
        for share, first, stop in self.grouped(sequences, start):
            own, ends, at = sequences[first:stop], share.record.chunk_ends, 0
            if len(own) == 1 and share.offsets is None:  # most of a digest
                place = own[0] - share.first if share.places is None else share.rows()[own[0] - share.first]
                chunk = bisect_right(ends, place)
                yield Run(share, chunk, own, (place - ends[chunk - 1] if chunk else place,))
                continue
            if share.offsets is not None:
                own = [one for one in own if share.state(one) != SETTLED]
            places: Sequence[int]
            if share.offsets is None and own[-1] - own[0] < len(own):
                places = share.rows()[own[0] - share.first : own[-1] - share.first + 1]
            else:
                places = list(map(share.rows().__getitem__, map(share.position, own)))
            while at < len(own):
                chunk = bisect_right(ends, places[at])
                end, base = bisect_left(places, ends[chunk], at + 1), ends[chunk - 1] if chunk else 0
                rows: Sequence[int] = range(places[at] - base, places[end - 1] - base + 1)
                if len(rows) > end - at:
                    rows = [place - base for place in places[at:end]]
                yield Run(share, chunk, own[at:end], rows)
                at = end

    def append(self, share: Share) -> None:
        """Add a share, which must follow all others."""
        self._shares.append(share)
        self._lasts.append(share.last)
        self._has_waiting.append(share.open_count > share.dead_count)
        self._count += 1

    def replace(self, merged: Share) -> None:
        """Put a share in the place of those that it spans, before they are closed."""
        own = slice(
            bisect_left(self._lasts, merged.first, self._front), bisect_right(self._lasts, merged.last)
        )
        self._count += 1 - sum([one.open_count > 0 for one in self._shares[own]])
        self._shares[own], self._lasts[own] = [merged], [merged.last]
        self._has_waiting[own] = [merged.open_count > merged.dead_count]

    def one_closed(self) -> None:
        """Take note that a share has been closed."""
        shares = self._shares
        self._count -= 1
        while len(shares) > self._front and not shares[-1].open_count:  # its sequences may be used again
            shares.pop()
            self._lasts.pop()
            self._has_waiting.pop()
        while self._front < len(shares) and not shares[self._front].open_count:
            self._front += 1
        if len(shares) > 2 * self._count:
            self._shares, self._front = [one for one in shares if one.open_count], 0
            self._has_waiting = bytearray([one.open_count > one.dead_count for one in self._shares])
            self._lasts = [one.last for one in self._shares]
