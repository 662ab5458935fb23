"""Prepares the tests that `bits.find_bits` leaves to Python, and stores their results.

A test takes about a microsecond, so the bookkeeping around it would take longer in Python than the test.
"""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.workers.kernels._jit import OK, OVERFLOW, kernel, leaf
from pubsub_cluster.workers.kernels.scalars import Word, int64, uint64
from pubsub_cluster.workers.kernels.strings.bits import (
    STAMP,
    TextRows,
    TextTable,
    find_text,
    has_capacity,
    keep_text,
)
from pubsub_cluster.workers.kernels.text import MIX_A, hash_of, same_tails, word_of

TEXT_WORDS = 4
"""A distinct text is listed as its start, its stop, its group and its first slow row."""


class SlowRows(NamedTuple):
    """The strings that need Python. The arrays may have unused items at the end."""

    row: I4  # in `TextRows`
    group: I4
    span: I8  # two per string: where its outputs start and stop
    number: I4  # the same for equal strings with the same group and outputs, in the order of first occurrence


@leaf
def _same_outputs(span: I8, one: int, other: int, output: I4) -> bool:
    """Compare two slow rows. Equal strings can differ: a pattern may move to Python between them."""
    first, other_first, size = span[2 * one], span[2 * other], span[2 * one + 1] - span[2 * one]
    if size != span[2 * other + 1] - other_first:
        return False
    at = int64(0)
    while at < size and output[first + at] == output[other_first + at]:
        at += 1
    return bool(at == size)


@kernel
def list_tests(
    rows: TextRows,
    slow: SlowRows,
    scalars: tuple[int, Word],
    output: I4,
    stamps: tuple[I8, I8],
    out: tuple[I4, I8, I4, I4],
) -> tuple[int, int]:
    """Number the distinct strings, and list each of their candidates once. Return both counts.

    `scalars` is (number of slow rows, hash seed), and `output` the bits that `find_bits` wrote. `stamps` is
    (the last stamp of each candidate bit, `TextTable.state`). `out` is:

    - hash slots, a power of two and more than the slow rows;
    - the distinct strings, `TEXT_WORDS` items each;
    - the string's number and the bit of each test, as many as `output` at most.
    """
    slow_count, seed = scalars
    seen, state = stamps
    slot, texts, test_text, test_bit = out
    data, mask = rows.data, slot.shape[0] - 1
    for at in range(slot.shape[0]):
        slot[at] = -1
    text_count, test_count = int64(0), int64(0)
    for at in range(slow_count):
        start, stop, group = rows.start[slow.row[at]], rows.stop[slow.row[at]], int64(slow.group[at])
        word = word_of(data, start, stop)
        place = int64(hash_of(data, start, stop, word, seed ^ (uint64(group) * MIX_A)) >> uint64(33)) & mask
        while slot[place] >= 0:
            other = TEXT_WORDS * int64(slot[place])
            if (
                texts[other + 1] - texts[other] == stop - start
                and texts[other + 2] == group
                and word_of(data, texts[other], texts[other + 1]) == word
                and same_tails(data, texts[other], data, start, stop - start)
                and _same_outputs(slow.span, int64(at), texts[other + 3], output)
            ):
                break
            place = (place + 1) & mask
        if slot[place] < 0:
            slot[place], own = text_count, TEXT_WORDS * text_count
            texts[own], texts[own + 1], texts[own + 2], texts[own + 3] = start, stop, group, at
            state[STAMP] += 1
            for item in range(slow.span[2 * at], slow.span[2 * at + 1]):
                bit = ~output[item]
                if bit >= 0 and seen[bit] != state[STAMP]:
                    seen[bit] = state[STAMP]
                    test_text[test_count], test_bit[test_count] = text_count, bit
                    test_count += 1
            text_count += 1
        slow.number[at] = slot[place]
    return text_count, test_count


@kernel
def add_results(
    rows: TextRows,
    slow: SlowRows,
    scalars: tuple[int, int, int, Word],
    results: tuple[I4, I4, I4],
    known_max: I8,
    table: TextTable,
    out: tuple[I4, I4],
) -> tuple[int, int, int, int]:
    """Append the bits that Python found to `out` = (event, bit), and cache all bits of each string.

    `scalars` is (first slow row, number of slow rows, pairs in `out`, hash seed). `results` is a list of
    (number of a string, bit) pairs, then scratch space with one item per string and one per pair. Strings
    whose numbers lie beyond the former are skipped: their tests were interrupted.

    Returns a status, the slow row and the number of pairs to resume with, and the number of bits of that row.
    OVERFLOW means that `out` or `table` has no room for them.
    """
    first, slow_count, count, seed = scalars
    found, last, earlier = results
    out_event, out_bit = out
    count = int64(count)
    for number in range(last.shape[0]):
        last[number] = -1
    for pair in range(earlier.shape[0]):
        number = found[2 * pair]
        if number < last.shape[0]:
            earlier[pair], last[number] = last[number], pair
    for at in range(first, slow_count):
        if slow.number[at] >= last.shape[0]:
            continue
        row, group = slow.row[at], int64(slow.group[at])
        needed, link = slow.span[2 * at + 1] - slow.span[2 * at], last[slow.number[at]]
        while link >= 0:
            needed, link = needed + 1, earlier[link]
        size = rows.stop[row] - rows.start[row]
        is_known = size <= known_max[group]
        if count + needed > out_bit.shape[0] or (is_known and not has_capacity(table, size, needed)):
            return OVERFLOW, at, count, needed
        before, link = count, last[slow.number[at]]
        while link >= 0:
            out_event[count], out_bit[count] = rows.event[row], found[2 * link + 1]
            count, link = count + 1, earlier[link]
        if not is_known:
            continue
        text = rows.data, rows.start[row], rows.stop[row]
        word = word_of(rows.data, rows.start[row], rows.stop[row])
        place = find_text(table, text, group, word, seed)
        if table.slot[place] < 0:
            stop = count  # the cache takes one range, so borrow the space behind the new bits
            for item in range(slow.span[2 * at], slow.span[2 * at + 1]):
                if out_bit[item] >= 0:
                    out_bit[stop] = out_bit[item]
                    stop += 1
            keep_text(table, text, group, place, word, (out_bit, before, stop))
    return OK, int64(slow_count), count, int64(0)
