"""H-Tree kernels: cell assignment (HTREE sections 3.1 and 3.3), bucket updates and search.

`index` maps rows to buckets:

- int16[attributes] slot: position among the indexed attributes; -1 or out of range if not indexed.
- float64[l, 3] line: minimum, maximum and 1 / (half their distance), or 0.
- float64[l, K] knots: ascending. With K > 0, a value's position is the fraction of knots at or below it
  (Y = F(X)); otherwise it is interpolated between minimum and maximum.
- int64[l] base: weight of each cell in the bucket number, first attribute highest.
- c, and the maximum number of copies of a row.

Correctness needs only that positions lie in [0, 1] and stay monotonic in the value despite rounding.
Reference implementations are in the tests.
"""

# NumPy types array elements as Any.
# mypy: no-warn-return-any

import math

from pubsub_cluster.base.arrays import F8, I4, I8, U1
from pubsub_cluster.papers.common.matching.kernel_types import BucketIndex, ListArrays, Numeric, RangeArrays
from pubsub_cluster.papers.common.matching.list_kernels import push, remove
from pubsub_cluster.papers.htree.algorithms.range_kernels import satisfied
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.prefetch import prefetch

STEP = 4
"""Prefetch distance between stages, in buckets."""
ROW_STEP = 16
"""The same for a list of candidates, in rows."""


@leaf
def position(value: float, slot: int, line: F8, knots: F8) -> float:
    """Return where a value lies in [0, 1] on an indexed attribute."""
    count = knots.shape[1]
    if count:
        low, high = 0, count
        while low < high:
            middle = (low + high) >> 1
            if knots[slot, middle] <= value:
                low = middle + 1
            else:
                high = middle
        return low / count
    # Halved, because the difference of two doubles may overflow.
    inside = min(max(float(value), line[slot, 0]), line[slot, 1])
    return min((0.5 * inside - 0.5 * line[slot, 0]) * line[slot, 2], 1.0)


@leaf
def nearest(at: float, cells: int) -> int:
    """Return the cell with the nearest centre, the lower of two; `at` in segments."""
    return int(min(max(math.ceil(at - 0.5) - 1.0, 0.0), cells - 2.0))


@leaf
def cells_of_range(low: float, high: float, cells: int) -> tuple[int, int]:
    """Return the first and the last of the cells that have a range between two positions.

    The range is split in pieces no wider than a segment; each lies wholly in the cell with the nearest centre
    (HTREE-03). The span is widened if rounding left an end of the range uncovered.
    """
    low, high = low * cells, high * cells
    step = (high - low) / max(1.0, math.ceil(high - low))
    first, last = nearest(low + 0.5 * step, cells), nearest(high - 0.5 * step, cells)
    if first > low:
        first -= 1
    if last + 2 < high:
        last += 1
    return first, last


@leaf
def place_row(rows: RangeArrays, row: int, index: BucketIndex, first: I8, last: I8) -> int:
    """Find a row's cells on all indexed attributes and return its number of buckets.

    While that exceeds the copy limit, the widest range is treated as unconstrained.
    """
    stops, attribute, lo, hi = rows
    slots, line, knots, _, cells, most = index
    for slot in range(line.shape[0]):
        first[slot] = last[slot] = cells - 1
    copies = 1
    for at in range(stops[row], stops[row + 1]):
        number = attribute[at]
        if number < slots.shape[0] and slots[number] >= 0:
            slot = slots[number]
            low, high = position(lo[at], slot, line, knots), position(hi[at], slot, line, knots)
            first[slot], last[slot] = cells_of_range(low, high, cells)
            copies *= last[slot] - first[slot] + 1
    while copies > most:
        widest = 0
        for slot in range(1, line.shape[0]):
            if last[slot] - first[slot] > last[widest] - first[widest]:
                widest = slot
        copies //= last[widest] - first[widest] + 1
        first[widest] = last[widest] = cells - 1
    return copies


@leaf
def bucket_of(copy: int, base: I8, first: I8, last: I8) -> int:
    """Return the bucket of a row's copy; copy 0 has the lowest number."""
    bucket = 0
    for slot in range(base.shape[0] - 1, -1, -1):
        digit = first[slot]
        if copy:
            span = last[slot] - digit + 1
            digit += copy % span
            copy //= span
        bucket += digit * base[slot]
    return bucket


@kernel
def first_buckets(rows: RangeArrays, index: BucketIndex, cells: tuple[I8, I8], bucket: I8) -> int:
    """Find the bucket of the first copy of each row; return the number of all copies.

    Parameters
    ----------
    rows : tuple
        As in `range_kernels`.
    index : tuple
    cells : (int64[l], int64[l])
        Work.
    bucket : int64[n]
        Out.
    """
    first, last = cells
    copies = 0
    for row in range(bucket.shape[0]):
        copies += place_row(rows, row, index, first, last)
        bucket[row] = bucket_of(0, index[3], first, last)
    return copies


@kernel
def count_copies(
    rows: RangeArrays, begin: int, stop: int, index: BucketIndex, cells: tuple[I8, I8], heads: I4
) -> None:
    """Add the rows [begin, stop) to the lengths of their lists."""
    first, last = cells
    for row in range(begin, stop):
        for copy in range(place_row(rows, row, index, first, last)):
            heads[bucket_of(copy, index[3], first, last), 1] += 1


@kernel
def add_rows(
    rows: RangeArrays, stop: int, index: BucketIndex, cells: tuple[I8, I8], lists: ListArrays, progress: I8
) -> bool:
    """Push rows to the lists of their buckets.

    Parameters
    ----------
    rows : tuple
    stop : int
    index, cells : tuple
    lists : tuple
        As in `list_kernels`.
    progress : int64[3]
        The row and the copy to begin with, updated to where it ended; the most copies of a row (out).

    Returns
    -------
    bool
        False: the pool is full; grow it and call again.
    """
    first, last = cells
    for row in range(progress[0], stop):
        copies = place_row(rows, row, index, first, last)
        progress[2] = max(progress[2], copies)
        for copy in range(progress[1], copies):
            if not push(lists, bucket_of(copy, index[3], first, last), row):
                progress[0], progress[1] = row, copy
                return False
        progress[1] = 0
    progress[0] = stop
    return True


@kernel
def remove_rows(
    rows: RangeArrays, gone: I8, index: BucketIndex, cells: tuple[I8, I8], lists: ListArrays
) -> int:
    """Remove rows from their buckets; return the number of comparisons."""
    first, last = cells
    compared = 0
    for at in range(gone.shape[0]):
        copies = place_row(rows, gone[at], index, first, last)
        for copy in range(copies):
            compared += remove(lists, bucket_of(copy, index[3], first, last), gone[at])
    return compared


@kernel
def positions(values: Numeric, attributes: I8, line: F8, knots: F8, out: F8) -> None:
    """Find where events lie on indexed attributes.

    Parameters
    ----------
    values : T[n, attributes]
        Minus infinity: no value.
    attributes : int64[l]
    line, knots : array
    out : float64[n, l]
        Out: -1 where there is no value.
    """
    for event in range(values.shape[0]):
        for slot in range(attributes.shape[0]):
            value = values[event, attributes[slot]]
            if value > -math.inf:
                out[event, slot] = position(value, slot, line, knots)
            else:
                out[event, slot] = -1.0


@leaf
def probe(at: F8, index: BucketIndex, heads: I4, work: tuple[I8, I8, I8, I8]) -> tuple[int, int]:
    """List the buckets of an event that are not empty; return how many, and how many were looked at."""
    base, cells = index[3], index[4]
    digits, counts, turn, spans = work
    total = 1
    levels = base.shape[0]
    for slot in range(levels):
        counts[slot] = 0
        if at[slot] >= 0.0:
            segment = at[slot] * cells
            low = max(math.ceil(segment) - 2, 0)
            for cell in range(low, min(math.floor(segment), cells - 2) + 1):
                digits[slot, counts[slot]] = cell * base[slot]
                counts[slot] += 1
        digits[slot, counts[slot]] = (cells - 1) * base[slot]
        counts[slot] += 1
        turn[slot] = 0
        total *= counts[slot]
    bucket = 0
    for slot in range(levels):
        bucket += digits[slot, 0]
    used = 0
    for _ in range(total):
        start, size = heads[bucket, 0], heads[bucket, 1]
        spans[used, 0], spans[used, 1] = start, start + size
        used += size > 0
        slot = levels - 1
        while slot >= 0:
            bucket -= digits[slot, turn[slot]]
            turn[slot] += 1
            if turn[slot] < counts[slot]:
                bucket += digits[slot, turn[slot]]
                break
            turn[slot] = 0
            bucket += digits[slot, 0]
            slot -= 1
    return used, total


@leaf
def look_ahead(rows: RangeArrays, pool: I4, spans: I8, span: int, used: int) -> None:
    """Prefetch the first row of upcoming buckets in three stages: id, offsets, ranges."""
    stops, attribute, lo, hi = rows
    if span + 3 * STEP < used:
        prefetch(pool, spans[span + 3 * STEP, 0])
    if span + 2 * STEP < used:
        prefetch(stops, pool[spans[span + 2 * STEP, 0]])
    if span + STEP < used:
        at = stops[pool[spans[span + STEP, 0]]]
        prefetch(attribute, at)
        prefetch(lo, at)
        prefetch(hi, at)


@kernel
def match(
    data: tuple[RangeArrays, BucketIndex, ListArrays],
    values: Numeric,
    at: F8,
    most: int,
    work: tuple[I8, I8, I8, I8],
    begin: int,
    stops: I8,
    found: I4,
    seen: I8,
) -> int:
    """Find the rows that match each event of [begin, n) (HTREE section 3.1).

    Parameters
    ----------
    data : (rows, index, lists)
    values : T[n, attributes]
    at : float64[n, l]
        Positions.
    most : int
        An event is done when it has this many matches.
    work : (int64[l, 4], int64[l], int64[l], int64[4**l + 1, 2])
        Cells that are looked at and how many, turns of a counter, and where lists stand.
    begin : int
    stops : int64[n + 1]
        Where the matches of each event end in `found`; in up to ``stops[begin]``, out from there on.
    found : int32[...]
        Rows (out).
    seen : int64[n, 2]
        Buckets looked at and subscriptions compared (out).

    Returns
    -------
    int
        n, or the event at which `found` was full.
    """
    rows, index, lists = data
    heads, pool, _ = lists
    spans = work[3]
    room = found.shape[0]
    for event in range(begin, values.shape[0]):
        total = stops[event]
        used, seen[event, 0] = probe(at[event], index, heads, work)
        compared = 0
        is_done = False
        for span in range(used):
            look_ahead(rows, pool, spans, span, used)
            for place in range(spans[span, 0], spans[span, 1]):
                compared += 1
                if satisfied(rows, pool[place], values, event):
                    if total == room:
                        return event
                    found[total] = pool[place]
                    total += 1
                    if total - stops[event] == most:
                        is_done = True
                        break
            if is_done:
                break
        seen[event, 1] = compared
        stops[event + 1] = total
    return values.shape[0]


@leaf
def distinct_rows(pool: I4, spans: I8, used: int, marks: U1, candidates: I4) -> int:
    """List the rows of some buckets, each once, and return their count. `marks` is 0 between calls."""
    count = 0
    for span in range(used):
        if span + STEP < used:
            prefetch(pool, spans[span + STEP, 0])
        for place in range(spans[span, 0], spans[span, 1]):
            row = pool[place]
            candidates[count] = row
            count += 1 if marks[row] == 0 else 0
            marks[row] = 1
    for at in range(count):
        marks[candidates[at]] = 0
    return count


@kernel
def match_distinct(
    data: tuple[RangeArrays, BucketIndex, ListArrays, U1, I4],
    values: Numeric,
    at: F8,
    most: int,
    work: tuple[I8, I8, I8, I8],
    begin: int,
    stops: I8,
    found: I4,
    seen: I8,
) -> int:
    """As `match`, but compare a row once even if several of the event's buckets hold a copy.

    `data` ends with the two arrays of `distinct_rows`, each longer than the number of rows.
    """
    rows, index, (heads, pool, _), marks, candidates = data
    starts, attribute, lo, hi = rows
    for event in range(begin, values.shape[0]):
        total = stops[event]
        used, seen[event, 0] = probe(at[event], index, heads, work)
        count = distinct_rows(pool, work[3], used, marks, candidates)
        seen[event, 1] = count
        for place in range(count):
            if place + 2 * ROW_STEP < count:
                prefetch(starts, candidates[place + 2 * ROW_STEP])
                ahead = starts[candidates[place + ROW_STEP]]
                prefetch(attribute, ahead)
                prefetch(lo, ahead)
                prefetch(hi, ahead)
            if satisfied(rows, candidates[place], values, event):
                if total == found.shape[0]:
                    return event
                found[total] = candidates[place]
                total += 1
                if total - stops[event] == most:
                    seen[event, 1] = place + 1
                    break
        stops[event + 1] = total
    return values.shape[0]
