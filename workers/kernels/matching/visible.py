"""Filters matches down to the rows that are visible to a batch, and sorts them by handle.

Matching ignores time and may return removed rows. This step drops, in place, the rows that were removed by
the batch's version, added after it, or are outside their validity window. Short lists are sorted at once.
In a long one, the layout's rows are in order already, so only the delta's must be put in their places.
"""

from pubsub_cluster.base.arrays import I4, I8, U8
from pubsub_cluster.workers.kernels._jit import kernel, leaf, routine
from pubsub_cluster.workers.kernels.prefetch import prefetch
from pubsub_cluster.workers.kernels.scalars import uintp

ORDERED_MAX = 32
FEW_NEWER, NEWER_ONE_IN = 128, 4
"""If the delta has more of an event's rows than both this count and this share, NumPy sorts faster."""
PREFETCH_AHEAD = 48  # matches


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
        is_short = stop - first <= ORDERED_MAX
        for at in range(first, stop):
            ahead = rows[uintp(min(at + PREFETCH_AHEAD, rows.shape[0] - 1))]
            prefetch(removed_version, ahead)
            if is_short:
                prefetch(handle, ahead)
            row = rows[uintp(at)]
            removed = removed_version[uintp(row)]
            live = row < row_count and (removed == 0 or removed > version)
            if live and (window_count == 0 or is_valid(row, windows, window_count, now_us)):
                rows[uintp(kept)] = row
                kept += 1
        first = stop
        start[event + 1] = kept
        if kept - begin > ORDERED_MAX:
            unordered += 1
        else:
            order_rows(rows, begin, kept, handle)
    return unordered


@kernel
def place_newer(rows: I4, start: I8, base_rows: int, handle: U8, spare: I4) -> bool:
    """Sort by handle the events that `keep_visible` has left; return False if that is better left to NumPy.

    An event's rows below `base_rows` come first, and are in order if there are more than `ORDERED_MAX`.
    `spare` is as long as `rows`.
    """
    for event in range(start.shape[0] - 1):
        first, stop = start[event], start[event + 1]
        if stop - first <= ORDERED_MAX:
            continue
        split = stop
        while split > first and rows[split - 1] >= base_rows:
            split -= 1
        if split - first <= ORDERED_MAX:
            split = first
        if stop - split > max(FEW_NEWER, (stop - first) // NEWER_ONE_IN):
            return False
        for at in range(split, stop):
            spare[at - split] = rows[at]
        _shell_sort(spare, stop - split, handle)
        for earlier in range(stop - split - 1, -1, -1):  # from the end, so that each row moves once
            low, high, key = first, split, handle[spare[earlier]]
            while low < high:
                middle = (low + high) >> 1
                if handle[rows[middle]] < key:
                    low = middle + 1
                else:
                    high = middle
            for at in range(split - 1, low - 1, -1):
                rows[uintp(at + earlier + 1)] = rows[uintp(at)]
            rows[low + earlier], split = spare[earlier], low
    return True


@leaf
def _shell_sort(rows: I4, count: int, handle: U8) -> None:
    gap = count
    while gap > 1:
        gap = (gap // 3) | 1
        for at in range(gap, count):
            row, to = rows[at], at
            key = handle[row]
            while to >= gap and handle[rows[to - gap]] > key:
                rows[to] = rows[to - gap]
                to -= gap
            rows[to] = row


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
