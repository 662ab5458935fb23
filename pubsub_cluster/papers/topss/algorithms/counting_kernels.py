"""Counting kernels for the three kinds of association table.

Each takes the events' predicate bit vectors, accumulates hits and compares them with the subscription
sizes. `work` is ``(uint8[capacity] sizes, uint8[capacity] hits)``, with the first `count` entries in use.
`counters` (int64[3]) accumulates satisfied predicates, table entries read and subscriptions compared. Each
returns the number of events processed, stopping early if `found` could overflow. Reference implementations
are in the tests.
"""

# NumPy types array elements as Any.
# mypy: no-warn-return-any

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U1, U8
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.scalars import uint64
from pubsub_cluster.workers.kernels.text import trailing_zeros

WORD_BITS = 64


@leaf
def _report(sizes: U1, hits: U1, count: int, found: I4, total: int) -> int:
    """Write the subscriptions all of whose predicates are satisfied; return where they end."""
    for subscription in range(count):
        found[total] = subscription
        total += 1 if hits[subscription] == sizes[subscription] else 0
    return total


@leaf
def _clear(hits: U1, count: int) -> None:
    for subscription in range(count):
        hits[subscription] = 0


@kernel
def count_bytes(
    bits: U1, matrix: U1, work: tuple[U1, U1], count: int, found: I4, begin: int, stops: I8, counters: I8
) -> int:
    """Count over a byte matrix, uint8[predicates, room]: 1 where a subscription uses a predicate.

    Parameters
    ----------
    bits : uint8[rows, ceil(predicates / 8)]
    matrix : uint8[predicates, room]
    work, count, counters
        See the module.
    found : int32[...]
        Subscriptions (out).
    begin : int
        The first event to look at.
    stops : int64[rows + 1]
        Where each event's end in `found`; in up to ``stops[begin]``, out from there on.
    """
    sizes, hits = work
    for row in range(begin, bits.shape[0]):
        if stops[row] + count > found.shape[0]:
            return row
        _clear(hits, count)
        for place in range(8 * bits.shape[1]):
            if (bits[row, place >> 3] >> (place & 7)) & 1:
                counters[0] += 1
                counters[1] += count
                associated = matrix[place]
                for subscription in range(count):
                    hits[subscription] += associated[subscription]
        stops[row + 1] = _report(sizes, hits, count, found, stops[row])
        counters[2] += count
    return bits.shape[0]


@leaf
def _add_bits(words: U8, hits: U1) -> None:
    """Add a hit for each set bit of up to 64 words.

    Whether a word of a sparse row is zero cannot be predicted, so a branch per word would take most of the
    time. The words with a first bit, and then those with further bits, are listed in a mask instead.
    """
    one = uint64(1)
    with_first, with_more = uint64(0), uint64(0)
    for number in range(words.shape[0]):
        word = words[number]
        with_first |= uint64(word != 0) << uint64(number)
    while with_first != 0:
        at = uint64(trailing_zeros(with_first))
        with_first &= with_first - one
        word = words[at]
        hits[uint64(WORD_BITS) * at + uint64(trailing_zeros(word))] += 1
        with_more |= uint64(word & (word - one) != 0) << at
    while with_more != 0:
        at = uint64(trailing_zeros(with_more))
        with_more &= with_more - one
        word = words[at] & (words[at] - one)
        while word != 0:
            hits[uint64(WORD_BITS) * at + uint64(trailing_zeros(word))] += 1
            word &= word - one


@kernel
def count_bits(
    bits: U1, matrix: U8, work: tuple[U1, U1], count: int, found: I4, begin: int, stops: I8, counters: I8
) -> int:
    """Count over a bit matrix, uint64[predicates, room / 64]; see `count_bytes`.

    64 associations are looked at at once, and passed over where there is none.
    """
    sizes, hits = work
    words = (count + WORD_BITS - 1) // WORD_BITS
    for row in range(begin, bits.shape[0]):
        if stops[row] + count > found.shape[0]:
            return row
        _clear(hits, count)
        for place in range(8 * bits.shape[1]):
            if (bits[row, place >> 3] >> (place & 7)) & 1:
                counters[0] += 1
                counters[1] += words
                for first in range(0, words, WORD_BITS):
                    _add_bits(matrix[place, first : min(first + WORD_BITS, words)], hits[WORD_BITS * first :])
        stops[row + 1] = _report(sizes, hits, count, found, stops[row])
        counters[2] += count
    return bits.shape[0]


@kernel
def count_lists(
    bits: U1,
    lists: tuple[I8, I4],
    work: tuple[U1, U1],
    count: int,
    found: I4,
    begin: int,
    stops: I8,
    counters: I8,
) -> int:
    """Count over lists, ``(int64[predicates, 3] slots, int32[...] ids)`` (`arena`); see `count_bytes`."""
    sizes, hits = work
    slots, ids = lists
    for row in range(begin, bits.shape[0]):
        if stops[row] + count > found.shape[0]:
            return row
        _clear(hits, count)
        for place in range(8 * bits.shape[1]):
            if (bits[row, place >> 3] >> (place & 7)) & 1:
                first = slots[place, 0]
                counters[0] += 1
                counters[1] += slots[place, 1]
                for at in range(first, first + slots[place, 1]):
                    hits[ids[at]] += 1
        stops[row + 1] = _report(sizes, hits, count, found, stops[row])
        counters[2] += count
    return bits.shape[0]


@kernel
def write_sizes(stops: I8, sizes: U1) -> int:
    """Write each subscription's number of predicates; return the largest, which may not fit in a byte."""
    most = 0
    for one in range(sizes.shape[0]):
        size = stops[one + 1] - stops[one]
        sizes[one] = size & 0xFF
        most = max(most, size)
    return most


@kernel
def set_bytes(matrix: U1, numbers: I4, stops: I8, columns: I8) -> None:
    """Associate each of the subscriptions int64[n] with its predicates numbers[stops[i]:stops[i + 1]]."""
    for one in range(columns.shape[0]):
        for at in range(stops[one], stops[one + 1]):
            matrix[numbers[at], columns[one]] = 1


@kernel
def set_bits(matrix: U8, numbers: I4, stops: I8, columns: I8) -> None:
    """As `set_bytes`, in a bit matrix."""
    for one in range(columns.shape[0]):
        column = columns[one]
        bit = np.uint64(1) << np.uint64(column % WORD_BITS)
        for at in range(stops[one], stops[one + 1]):
            matrix[numbers[at], column // WORD_BITS] |= bit


@kernel
def append_all(
    arena: tuple[I8, I4, I8], numbers: I4, stops: I8, columns: I8, begin: int, step: int, counters: I8
) -> int:
    """Append subscriptions to the lists of their predicates; a full list moves to the arena's end.

    Parameters
    ----------
    arena : (int64[lists, 3], int32[...], int64[1])
        See `arena.Arena`.
    numbers, stops, columns : int32[p], int64[n + 1], int64[n]
        See `set_bytes`.
    begin : int
        The first of the predicates to look at.
    step : int
        Growth step of a list, in ids; 0 doubles its capacity.
    counters : int64[1]
        Grows by the ids moved.

    Returns
    -------
    int
        p, or the predicate whose list did not fit in the arena.
    """
    slots, ids, top = arena
    for one in range(columns.shape[0]):
        for at in range(max(begin, stops[one]), stops[one + 1]):
            number = numbers[at]
            first, size, room = slots[number, 0], slots[number, 1], slots[number, 2]
            if size == room:
                room = size + step if step > 0 else max(4, 2 * size)
                if top[0] + room > ids.shape[0]:
                    return at
                for moved in range(size):
                    ids[top[0] + moved] = ids[first + moved]
                counters[0] += size
                first = top[0]
                slots[number, 0], slots[number, 2] = first, room
                top[0] += room
            ids[first + size] = columns[one]
            slots[number, 1] = size + 1
    return numbers.shape[0]


@kernel
def remove_from(arena: tuple[I8, I4, I8], numbers: I4, column: int) -> None:
    """Take a subscription out of the lists of its predicates int32[p]; the last id takes its place."""
    slots, ids, _ = arena
    for at in range(numbers.shape[0]):
        first, size = slots[numbers[at], 0], slots[numbers[at], 1]
        place = first
        while ids[place] != column:
            place += 1
        ids[place] = ids[first + size - 1]
        slots[numbers[at], 1] = size - 1


@kernel
def repack(arena: tuple[I8, I4, I8], packed: I4) -> int:
    """Copy the lists of an arena, with their rooms, without gaps into int32[...]; return where they end."""
    slots, ids, _ = arena
    top = 0
    for number in range(slots.shape[0]):
        first = slots[number, 0]
        for at in range(slots[number, 1]):
            packed[top + at] = ids[first + at]
        slots[number, 0] = top
        top += slots[number, 2]
    return top
