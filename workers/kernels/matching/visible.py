"""Filters matches down to the rows that are visible to a batch, and sorts them by handle.

Matching ignores time and may return removed rows. This step drops, in place, the rows that were removed by
the batch's version, added after it, or are outside their validity window. Long lists are left for NumPy to
sort, which is faster.
"""

from __future__ import annotations

from pubsub_cluster.base.arrays import I4, I8, U8
from pubsub_cluster.workers.kernels._jit import kernel, leaf, routine
from pubsub_cluster.workers.kernels.prefetch import prefetch

ORDERED_MAX = 32
PREFETCH_AHEAD = 16  # matches


@kernel
def keep_visible(
    rows: I4,
    start: I8,
    moment: tuple[int, int, int, int],
    catalogue: tuple[U8, I8],
    windows: tuple[I4, I8, I8],
    refused: I8,
) -> int:
    """Keep the visible rows of each event; return the number of events left unsorted.

    Where there are at most `ORDERED_MAX` of them, they are put in the order of their handles.

    =========  ==============================================================================  ======
    rows       int32[k], grouped by event; afterwards as `start` says, the rest is garbage     in/out
    start      int64[n+1], ascending from 0                                                    in/out
    moment     (rows, windows, version, microseconds): int64 each, what the batch is bound to  in
    catalogue  (handle uint64[], removed_version int64[])                                      in
    windows    (window_row int32[], window_from int64[], window_until int64[]); rows ascend    in
    refused    int64[r], ascending: events that match nothing                                  in
    =========  ==============================================================================  ======
    """
    row_count, window_count, version, now_us = moment
    handle, removed_version = catalogue
    first, kept, next_refused, unordered = start[0], 0, 0, 0
    for event in range(start.shape[0] - 1):
        stop, begin = start[event + 1], kept
        if next_refused < refused.shape[0] and refused[next_refused] == event:
            next_refused += 1
            first = stop
        for at in range(first, stop):
            ahead = rows[min(at + PREFETCH_AHEAD, rows.shape[0] - 1)]
            prefetch(removed_version, ahead)
            prefetch(handle, ahead)
            row = rows[at]
            removed = removed_version[row]
            live = row < row_count and (removed == 0 or removed > version)
            if live and (window_count == 0 or is_valid(row, windows, window_count, now_us)):
                rows[kept] = row
                kept += 1
        first = stop
        start[event + 1] = kept
        if kept - begin > ORDERED_MAX:
            unordered += 1
        else:
            order_rows(rows, begin, kept, handle)
    return unordered


@routine
def is_valid(row: int, windows: tuple[I4, I8, I8], window_count: int, now_us: int) -> bool:
    """Return whether a row has no validity window, or one that `now_us` is in."""
    window_row, window_from, window_until = windows
    low, high = 0, window_count
    while low < high:
        middle = (low + high) >> 1
        if window_row[middle] < row:
            low = middle + 1
        else:
            high = middle
    if low == window_count or window_row[low] != row:
        return True
    return window_from[low] <= now_us and now_us < window_until[low]


@leaf
def order_rows(rows: I4 | I8, first: int, stop: int, handle: U8) -> None:
    """Order ``rows[first:stop]`` by handle, by insertion: they are few."""
    for at in range(first + 1, stop):
        row, to = rows[at], at
        key = handle[row]
        while to > first and handle[rows[to - 1]] > key:
            rows[to] = rows[to - 1]
            to -= 1
        rows[to] = row
