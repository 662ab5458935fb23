"""Match count and last match time of each subscription since start-up.

Counters are indexed by handle, which is stable across updates and epochs, modulo `COUNTED_MAX`. A
subscription is no longer counted once that many newer ones have been created. Only touched pages use memory.
The handles that a recovery has skipped do not count as subscriptions.
"""

import mmap
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8, U8
from pubsub_cluster.shm.buffers.match_runs import MatchRuns

COUNTED_MAX = 1 << 25
SECOND_MAX = (1 << 32) - 1
TALLIED_MIN, ROWS_PER_TALLIED_MAX = 4_096, 8
"""A tally has a number for every row, so it pays only for so many matches."""
UNCOUNTED_S_MAX, STEP_ROWS, ROWS_PER_BASE = 2.0, 1 << 17, 512  # counting a base takes as long as so many rows


@dataclass(slots=True)
class _Uncounted:
    """The matches of a base (`MatchRuns`) in one second: its events, and the rows that some lacked."""

    rows: I4
    handle_of_row: U8
    second: int
    event_count: int = 0
    dropped: list[tuple[I8, int]] = field(default_factory=list)
    due_s: float | None = None


class MatchCounters:
    """Match counters indexed by subscription handle.

    Parameters
    ----------
    next_handle : callable
        Returns the handle that the next subscription will have.
    counted_max : int
        A power of two.
    """

    def __init__(self, next_handle: Callable[[], int], counted_max: int = COUNTED_MAX) -> None:
        self._next_handle = next_handle
        self._counted_max = counted_max
        self._counts = _untouched(counted_max, np.uint64)
        self._last_s = _untouched(counted_max, np.uint32)
        self._end = next_handle()  # slots are valid for smaller handles
        self._is_used, self._latest_s = False, 0
        self._gaps: list[tuple[int, int]] = []  # the handle that follows each, and its size; the last first
        self._uncounted: dict[int, _Uncounted] = {}  # by token, the oldest first

    def leave_out_gaps(self, handles: U8) -> None:
        """Give no slots to long runs of unused handles. Call it with all handles, before any is counted."""
        if (following := self._next_handle()) > self._counted_max:
            ends = np.append(np.sort(handles).view(np.int64), following)
            sizes = np.diff(ends, prepend=0) - 1
            is_long = sizes >= self._counted_max
            self._gaps = list(zip(ends[is_long].tolist(), sizes[is_long].tolist(), strict=True))[::-1]

    def add_rows(self, rows: I4, handle_of_row: U8, event_count: int, second: int) -> None:
        """Do `add` for the matches of some events, given as catalogue rows.

        Events such as price ticks match the same rows again and again. A tally in the narrowest type stays
        in the processor's cache, and then each row's handle and counters are visited once.
        """
        if len(rows) >= TALLIED_MIN and (row_count := int(rows.max()) + 1) <= ROWS_PER_TALLIED_MAX * len(
            rows
        ):
            tally = np.zeros(row_count, np.min_scalar_type(event_count))  # an event matches a row once
            np.add.at(tally, rows, tally.dtype.type(1))
            matched = np.flatnonzero(tally != 0)
            self.add(handle_of_row.take(matched), second, tally.take(matched).astype(np.uint64))
        else:
            self.add(handle_of_row.take(rows), second)

    def add_bases(self, runs: MatchRuns, handle_of_row: U8, second: int) -> None:
        """Do `add` for the bases of some runs. Their rows are visited once a second, not for each batch."""
        cuts = runs.dropped.searchsorted(runs.bounds[: len(runs.tokens) + 1]).tolist()
        lengths = (runs.stop[: len(runs.tokens)] - runs.start[: len(runs.tokens)]).tolist()
        for (token, first, rows), length, low, high in zip(
            runs.bases(), lengths, cuts, cuts[1:], strict=False
        ):
            if (own := self._uncounted.get(token)) is None or own.second != second:
                self._count_base(token)
                own = self._uncounted[token] = _Uncounted(rows.copy(), handle_of_row, second)
            own.event_count += length
            if low < high:
                own.dropped.append((runs.dropped[low:high] - first, length))

    def tick(self, now_s: float) -> None:
        """Count some of the bases that have waited for a while."""
        room = STEP_ROWS
        for token, own in list(self._uncounted.items()):
            own.due_s = own.due_s or now_s + UNCOUNTED_S_MAX
            if own.due_s <= now_s and room > 0:
                room -= len(own.rows) + ROWS_PER_BASE
                self._count_base(token)

    def _count_base(self, token: int) -> None:
        if (own := self._uncounted.pop(token, None)) is None:
            return
        times = np.full(len(own.rows), own.event_count)
        for at, length in own.dropped:
            times[at] -= length
        self.add(own.handle_of_row.take(own.rows[times > 0]), own.second, times[times > 0].view(np.uint64))

    def add(self, handles: npt.NDArray[np.uint64], second: int, times: U8 | None = None) -> None:
        """Count matches, once or `times` each, of events that were accepted in a second since the epoch."""
        self._make_room()
        self._is_used = True
        places, counted = self._places(handles)
        np.add.at(self._counts, places, np.uint64(1) if times is None else times[counted])
        second = min(max(second, 0), SECOND_MAX)  # an injected clock can have any time
        is_latest, self._latest_s = second >= self._latest_s, max(second, self._latest_s)
        self._last_s[places] = second if is_latest else np.maximum(self._last_s[places], second)

    def of(self, handles: npt.NDArray[np.uint64]) -> tuple[npt.NDArray[np.uint64], npt.NDArray[np.int64]]:
        """Return the matches of subscriptions, and when they matched last.

        Returns
        -------
        uint64[n]
        int64[n]
            Seconds since the epoch; 0 where there was no match.
        """
        for token in list(self._uncounted):
            self._count_base(token)
        self._make_room()
        places, counted = self._places(handles)
        counts, last_s = np.zeros(len(handles), np.uint64), np.zeros(len(handles), np.int64)
        counts[counted], last_s[counted] = self._counts[places], self._last_s[places]
        return counts, last_s

    def _places(
        self, handles: npt.NDArray[np.uint64]
    ) -> tuple[npt.NDArray[np.int64], npt.NDArray[np.bool_] | slice]:
        """Return the slots of the handles still counted, and a selector for those handles."""
        counted: npt.NDArray[np.bool_] | slice = slice(None)
        for end, size in self._gaps:
            handles = np.where(handles >= end, handles - np.uint64(size), handles)
        if self._end > self._counted_max:
            counted = handles >= np.uint64(self._end - self._counted_max)
            handles = handles[counted] & np.uint64(self._counted_max - 1)
        return handles.view(np.int64), counted

    def _make_room(self) -> None:
        """Clear the slots that new subscriptions reuse."""
        end = max(self._next_handle() - sum([size for _, size in self._gaps]), self._end)
        start = max(self._end, self._counted_max, end - self._counted_max)
        self._end = end
        if start < end and self._is_used:
            low = start & (self._counted_max - 1)
            stop = low + end - start
            for places in (slice(low, stop), slice(0, max(0, stop - self._counted_max))):
                self._counts[places], self._last_s[places] = 0, 0


def _untouched(count: int, dtype: Any) -> npt.NDArray[Any]:
    """Return zeros that take up memory only where something is written."""
    size_bytes = count * np.dtype(dtype).itemsize
    memory = mmap.mmap(-1, size_bytes, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
    return np.frombuffer(memory, dtype)
