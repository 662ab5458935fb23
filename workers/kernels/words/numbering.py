"""Turns texts into the numbers of their words. A word that is new to the table gets the next number."""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8, U1, U2
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.prefetch import prefetch
from pubsub_cluster.workers.kernels.scalars import Word, int64, uint64
from pubsub_cluster.workers.kernels.tables import Index
from pubsub_cluster.workers.kernels.text import hash_of, same_tails, word_of
from pubsub_cluster.workers.kernels.words.boundaries import space_words

FULL = -1
FREE = 0
"""An empty slot. No word has this number."""
_SPACE = 32


class Vocabulary(NamedTuple):
    """A hash table of words as they are written. It is at most half full."""

    slot: I4  # a power of two of them: the number of a word, or FREE
    start: I4  # by number, in `heap`; item FREE is the next number
    heap: U1  # each word has a space before and after it


@leaf
def number_of(words: Vocabulary, place: int, data: U1, first: int, last: int) -> int:
    """Return the number of ``data[first:last]``, which a space follows, or FULL; probe from `place`."""
    slot, start, heap = words
    size, head, number = last + 1 - first, word_of(data, first, last + 1), int64(slot[Index(place)])
    while number != FREE:
        at = int64(start[Index(number)])
        if (
            start[Index(number + 1)] - at == size
            and word_of(heap, at, at + size) == head
            and same_tails(heap, at, data, first, size)
        ):
            return number
        place = place + 1 & len(slot) - 1
        number = int64(slot[Index(place)])
    number = int64(start[FREE])
    at = int64(start[number])
    if number + 1 == len(start) or at + size > len(heap):
        return int64(FULL)
    for step in range(size):
        heap[Index(at + step)] = data[Index(first + step)]
    slot[place], start[number + 1], start[FREE] = number, at + size, number + 1
    return number


@kernel
def number_words(
    texts: tuple[I8, I8, U1],
    classes: U2,
    words: Vocabulary,
    scalars: tuple[Word, bool],
    scratch: tuple[U1, I4],
    out: tuple[I8, I4],
) -> int:
    """Write the words of `texts` = (start, stop, data) to `out` = (offsets, numbers).

    `scalars` is the hash seed, and whether the texts are known to be in NFC. A text of n bytes has at most n
    words, and needs 2n + 2 and n + 1 items of `scratch`.

    Returns 0 or FULL. If the texts may not be in NFC, it returns how many stretches between spaces are in
    doubt instead, and `numbers` has the row of each, and its start and stop within the row.
    That takes up to 2n items.
    """
    start, stop, data = texts
    seed, is_normal = scalars
    spaced, ends = scratch
    offsets, numbers = out
    count, doubt_count, offsets[0] = int64(0), int64(0), 0
    for row in range(len(start)):
        end = space_words(data, start[row], stop[row], classes, spaced, int64(0))
        if end < 0 and not is_normal:
            first = start[row]
            for last in range(first, stop[row] + 1):
                if last == stop[row] or data[Index(last)] <= _SPACE:
                    if space_words(data, first, last, classes, spaced, int64(0)) < 0:
                        at, doubt_count = 3 * doubt_count, doubt_count + 1
                        numbers[at], numbers[at + 1], numbers[at + 2] = (
                            row,
                            first - start[row],
                            last - start[row],
                        )
                    first = last + 1
            if not doubt_count:
                space_words(data, start[row], stop[row], classes, spaced, int64(0))
        if doubt_count:
            continue
        space_count = int64(0)
        for at in range(max(end, ~end)):  # without branches, which would be mispredicted at every word
            ends[Index(space_count)] = at
            space_count += int(spaced[Index(at)] == _SPACE)
        # Separate loops let the cache misses of a text's words overlap.
        for word in range(space_count - 1):
            first, last = int64(ends[Index(word)]) + 1, int64(ends[Index(word + 1)])
            mixed = hash_of(spaced, first, last, word_of(spaced, first, last), seed)
            numbers[Index(count + word)] = place = int64(mixed >> uint64(33)) & len(words.slot) - 1
            prefetch(words.slot, place)
        for word in range(space_count - 1):
            first, last = int64(ends[Index(word)]) + 1, int64(ends[Index(word + 1)])
            number = number_of(words, int64(numbers[Index(count)]), spaced, first, last)
            if number == FULL:
                return FULL
            numbers[Index(count)] = number
            count += 1
        offsets[row + 1] = count
    return doubt_count
