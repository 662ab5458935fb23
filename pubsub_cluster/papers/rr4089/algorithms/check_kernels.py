"""Second-phase kernels: find an event's candidate clusters and check them (RR-4089 section 2.2).

The cluster loop is specialised, by inlining `_loop` and `_holds`, for up to `SPECIAL_MAX` residual
predicates. A block of `UNFOLD` entries fills one cache line of a column. After each block, the first
`columns` columns are prefetched `LOOKAHEAD` entries ahead. The report's listing has three errors, corrected
here: ``[j]`` for ``[k]``, a missing bit vector lookup, and the prefetch inside the inner loop.
"""

# NumPy types array elements as Any.
# mypy: no-warn-return-any

from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8, U1
from pubsub_cluster.papers.common.matching.kernel_types import PredicateArrays
from pubsub_cluster.papers.common.matching.predicate_kernels import EQ, satisfied
from pubsub_cluster.papers.rr4089.algorithms.cluster_kernels import (
    CAPACITY,
    COUNT,
    FIRST,
    NEXT,
    REST,
    ROW,
    START,
    TABLES,
    ClusterArrays,
    find,
    hash_of,
)
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.prefetch import prefetch

UNFOLD = 16
LOOKAHEAD = 64
SPECIAL_MAX = 10
EVENTS_COUNTED, CHECKED, VISITED, LOOKED_UP = range(4)
"""Counters: events, subscriptions checked, accesses visited, tables looked up."""


@leaf
def _is_set(words: I4, flags: U1, at: int) -> bool:
    """Test the predicate at ``words[at]``. Unsigned indices spare Numba's check for negative ones."""
    return flags[np.uint32(words[np.uint64(at)])] != 0


def _holds(size: int) -> Any:
    """Return a leaf that tests the first `size` predicates of an entry."""
    if size == 0:

        @leaf
        def nothing(_words: I4, _flags: U1, _at: int, _stride: int) -> bool:
            return True

        return nothing
    before = _holds(size - 1)
    last = size - 1

    @leaf
    def all_hold(words: I4, flags: U1, at: int, stride: int) -> bool:
        return before(words, flags, at, stride) and _is_set(words, flags, at + last * stride)

    return all_hold


def _loop(size: int) -> Any:
    """Return an inlined function that writes the matches among a cluster's entries [first, stop)."""
    holds = _holds(size)

    @leaf
    def entries(words: I4, flags: U1, bounds: tuple[int, int, int, int], found: I8, count: int) -> int:
        start, stride, first, stop = bounds
        for entry in range(start + first, start + stop):
            if holds(words, flags, entry, stride):
                found[count] = words[np.uint64(entry + size * stride)]
                count += 1
        return count

    return entries


_0, _1, _2, _3, _4, _5, _6, _7, _8, _9, _10 = (_loop(size) for size in range(SPECIAL_MAX + 1))


@leaf
def generic(words: I4, flags: U1, bounds: tuple[int, int, int, int], size: int, found: I8, count: int) -> int:
    """The unspecialised cluster loop, for any number of predicates."""
    start, stride, first, stop = bounds
    for entry in range(start + first, start + stop):
        at, end = entry, entry + size * stride
        while at < end and _is_set(words, flags, at):
            at += stride
        if at >= end:
            found[count] = words[np.uint64(end)]
            count += 1
    return count


@leaf
def _ask_ahead(words: I4, start: int, stride: int, columns: int, entry: int) -> None:
    for column in range(columns):
        prefetch(words, start + column * stride + entry + LOOKAHEAD)


def _blocks(loop: Any) -> Any:
    """Return a leaf that goes through a cluster, in blocks if columns are to be prefetched."""

    @leaf
    def through(
        words: I4, flags: U1, cluster: tuple[int, int, int], columns: int, found: I8, count: int
    ) -> int:
        start, stride, size = cluster
        if columns == 0:
            return loop(words, flags, (start, stride, 0, size), found, count)
        whole = size - size % UNFOLD
        for first in range(0, whole, UNFOLD):
            count = loop(words, flags, (start, stride, first, first + UNFOLD), found, count)
            _ask_ahead(words, start, stride, columns, first)
        return loop(words, flags, (start, stride, whole, size), found, count)

    return through


_b0, _b1, _b2, _b3, _b4, _b5, _b6, _b7, _b8, _b9, _b10 = (
    _blocks(one) for one in (_0, _1, _2, _3, _4, _5, _6, _7, _8, _9, _10)
)


@leaf
def _any_size(
    words: I4, flags: U1, cluster: tuple[int, int, int], rest: int, columns: int, found: I8, count: int
) -> int:
    start, stride, size = cluster
    if columns == 0:
        return generic(words, flags, (start, stride, 0, size), rest, found, count)
    for first in range(0, size, UNFOLD):
        stop = min(first + UNFOLD, size)
        count = generic(words, flags, (start, stride, first, stop), rest, found, count)
        _ask_ahead(words, start, stride, columns, first)
    return count


@leaf
def check(
    words: I4, flags: U1, cluster: tuple[int, int, int], rest: int, columns: int, found: I8, count: int
) -> int:
    """Append a cluster's matches at ``found[count]``; return the new count.

    Parameters
    ----------
    words : int32[...]
    flags : uint8[predicates]
        The bit vector.
    cluster : (int, int, int)
        Start, capacity, entries.
    rest : int
        Predicates left.
    columns : int
        To be prefetched; 0: none.
    found : int64[...]
    count : int
    """
    if rest == 0:
        return _b0(words, flags, cluster, columns, found, count)
    if rest == 1:
        return _b1(words, flags, cluster, columns, found, count)
    if rest == 2:
        return _b2(words, flags, cluster, columns, found, count)
    if rest == 3:
        return _b3(words, flags, cluster, columns, found, count)
    if rest == 4:
        return _b4(words, flags, cluster, columns, found, count)
    if rest == 5:
        return _b5(words, flags, cluster, columns, found, count)
    if rest == 6:
        return _b6(words, flags, cluster, columns, found, count)
    if rest == 7:
        return _b7(words, flags, cluster, columns, found, count)
    if rest == 8:
        return _b8(words, flags, cluster, columns, found, count)
    if rest == 9:
        return _b9(words, flags, cluster, columns, found, count)
    if rest == 10:
        return _b10(words, flags, cluster, columns, found, count)
    return _any_size(words, flags, cluster, rest, columns, found, count)


@kernel
def check_cluster(
    words: I4, flags: U1, cluster: tuple[int, int, int], rest: int, columns: int, found: I8, is_special: bool
) -> int:
    """See `check`; `is_special` False: by the loop for any number of predicates."""
    none: Any = np.int64(0)  # see `match_events`
    if is_special:
        return check(words, flags, cluster, rest, columns, found, none)
    return _any_size(words, flags, cluster, rest, columns, found, none)


@kernel
def check_rows(words: I4, flags: U1, size: int, rest: int, found: I8) -> int:
    """As `check_cluster`, for entries stored row after row, each with its subscription behind."""
    count = 0
    for entry in range(size):
        at = entry * (rest + 1)
        end = at + rest
        while at < end and _is_set(words, flags, at):
            at += 1
        if at == end:
            found[count] = words[np.uint64(end)]
            count += 1
    return count


@kernel
def count_reads(words: I4, flags: U1, cluster: tuple[int, int, int], rest: int, reads: I8) -> None:
    """Add to ``reads[i]`` how often column i is read in a cluster, and to ``lines[i]`` of which cache lines.

    `reads` is int64[2, columns].
    """
    start, stride, size = cluster
    for column in range(rest):
        line = -1
        for entry in range(size):
            is_read = True
            for before in range(column):
                is_read = is_read and flags[words[start + before * stride + entry]] != 0
            if is_read:
                reads[0, column] += 1
                if (start + column * stride + entry) // UNFOLD != line:
                    line = (start + column * stride + entry) // UNFOLD
                    reads[1, column] += 1


@kernel
def test_predicates(
    index: PredicateArrays, values: F8, first: int, stops: I8, found: I4, counters: I8
) -> int:
    """First phase: write the predicates that events from `first` on satisfy; return the event not done.

    Parameters
    ----------
    index : tuple
        `predicate_kernels`.
    values : float64[events, attributes]
    first : int
    stops : int64[events + 1]
        Predicates of event e are ``found[stops[e - first]:stops[e - first + 1]]`` (out).
    found : int32[...]
        Large enough to hold every predicate at least once.
    counters : int64[...]
        See `predicate_kernels.satisfied`.
    """
    room = index[0][:, 1].sum()
    count = 0
    stops[0] = 0
    for event in range(first, values.shape[0]):
        if count + room > found.shape[0]:
            return event
        count += satisfied(index, values[event], found[count:], counters)
        stops[event - first + 1] = count
    return values.shape[0]


@leaf
def candidates_of(
    held: ClusterArrays, predicates: I4, bounds: tuple[int, int], work: tuple[U1, I4, I4, I8], counters: I8
) -> int:
    """Set the bit vector and list the accesses that an event satisfies; return how many.

    Table lookups are pipelined: all hash slots are prefetched first, then their accesses.
    """
    flags, equal, chosen, waiting = work
    count = 1
    chosen[0] = 0
    for at in range(bounds[0], bounds[1]):
        predicate = predicates[at]
        flags[predicate] = 1
        if held.comparison[predicate] == EQ:
            equal[held.attribute[predicate]] = predicate
            if held.single[predicate] >= 0:
                chosen[count] = held.single[predicate]
                count += 1
    mask = held.keys.shape[0] - 1
    asked = 0
    for at in range(held.counts[TABLES]):
        value = hash_of(held.tables, held.live[at], equal)
        if value >= 0:
            waiting[asked, 0], waiting[asked, 1] = held.live[at], value
            prefetch(held.keys, value & mask)
            asked += 1
    for at in range(asked):
        access = held.keys[waiting[at, 1] & mask]
        if access >= 0:
            prefetch(held.access, ROW * access)
    for at in range(asked):
        access = held.keys[find(held, waiting[at, 0], equal, waiting[at, 1])]
        if access >= 0:
            chosen[count] = access
            count += 1
            if held.access[access, FIRST] >= 0:
                prefetch(held.clusters, ROW * held.access[access, FIRST])
    counters[VISITED] += count
    counters[LOOKED_UP] += asked
    return count


@kernel
def match_events(
    held: ClusterArrays,
    owner: I8,
    predicates: I4,
    stops: I8,
    work: tuple[U1, I4, I4, I8],
    out: tuple[I8, I8, I8],
    how: tuple[int, int, int, I8],
) -> tuple[int, int]:
    """Run the second phase; return the first unprocessed event and the match count.

    Parameters
    ----------
    held : ClusterArrays
    owner : int64[subscriptions]
    predicates : int32[...]
    stops : int64[events + 1]
        Of the first phase.
    work : (uint8[predicates], int32[attributes], int32[...], int64[tables, 2])
        The bit vector, 0 between calls; an event's equalities, -1 between calls; accesses; look-ups.
    out : (int64[...], int64[...], int64[...])
        Matches of one event by subscription; events and owners of all matches (out).
    how : (int, int, int, int64[4])
        First event, last one; columns to be prefetched; counters.
    """
    found, events, owners = out
    flags, equal, chosen, _ = work
    begin, end, columns, counters = how
    total = 0
    for event in range(begin, end):
        bounds = (stops[event], stops[event + 1])
        count = candidates_of(held, predicates, bounds, work, counters)
        matched: Any = np.int64(0)  # not a literal: `check` would be compiled for that, too
        for at in range(count):
            row = held.access[chosen[at], FIRST]
            while row >= 0:
                size, rest = held.clusters[row, COUNT], held.clusters[row, REST]
                cluster = (held.clusters[row, START], held.clusters[row, CAPACITY], size)
                asked = min(columns, rest + 1)
                matched = check(held.words, flags, cluster, rest, asked, found, matched)
                counters[CHECKED] += size
                row = held.clusters[row, NEXT]
        for at in range(bounds[0], bounds[1]):
            flags[predicates[at]] = 0
            equal[held.attribute[predicates[at]]] = -1
        if total + matched > events.shape[0]:
            return event, total
        for at in range(matched):
            events[total], owners[total] = event, owner[found[at]]
            total += 1
        counters[EVENTS_COUNTED] += 1
    return end, total
