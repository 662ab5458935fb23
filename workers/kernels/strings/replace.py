"""`language.strings.reading.Reading.words` on UTF-8 bytes, from a table of words that Python fills.

A record in the table is `HEAD_BYTES`, the word with a space, and the versions that differ from the one before
them. Each is its size and its bytes, which end with a space unless the word is dropped.
"""

from __future__ import annotations

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.prefetch import prefetch
from pubsub_cluster.workers.kernels.scalars import Word, int64, uint64
from pubsub_cluster.workers.kernels.tables import Index
from pubsub_cluster.workers.kernels.text import MIX_A

HEAD_BYTES, SIZE_BYTES_MAX, VERSIONS_MAX = 4, 255, 6
READING, WORD_SIZE, LONGEST_SIZE, VERSIONS = range(HEAD_BYTES)
"""`VERSIONS` has a bit for each version that the record holds."""
FREE = 0
_SPACE = 32


class WordTable(NamedTuple):
    """A hash table that is at most half full. No record starts at `FREE`."""

    slot: I4  # a power of two of them: where a record starts, or FREE
    records: U1


class Rewriting(NamedTuple):
    """Text i is spaced in ``data[start[i]:stop[i]]`` and goes to ``out[out_start[i]:out_stop[i]]``."""

    data: U1
    start: I8
    stop: I8
    out: U1
    out_start: I8
    out_stop: I8
    missing: U1  # as large as `data`
    words: I8  # [w, 2], for one text: where each word stops; its slot, and later its record


@leaf
def hash_word(data: U1, at: int, reading: int, seed: Word, slot_count: int) -> tuple[int, int]:
    """Return where the word at `at` stops, which is at a space, and its first slot."""
    mixed = seed + uint64(reading)
    while data[Index(at)] != _SPACE:
        mixed = (mixed ^ mixed >> uint64(29) ^ uint64(data[Index(at)])) * MIX_A
        at += 1
    return at, int64(mixed >> uint64(33)) & slot_count - 1


@leaf
def find_record(table: WordTable, place: int, data: U1, start: int, stop: int, reading: int) -> int:
    """Return the record of a word, or FREE; `place` is its first slot."""
    slot, records = table
    record = int64(slot[Index(place)])
    while record != FREE:
        if records[Index(record + WORD_SIZE)] == stop - start and records[Index(record + READING)] == reading:
            at, shift = start, record + HEAD_BYTES - start
            while at < stop and data[Index(at)] == records[Index(at + shift)]:
                at += 1
            if at == stop:
                break
        place = place + 1 & len(slot) - 1
        record = int64(slot[Index(place)])
    return record


@leaf
def write_version(records: U1, words: I8, word_count: int, version: int, out: U1, to: int) -> int:
    """Write a version of a text at `to`; return its end."""
    out[to] = _SPACE
    to += 1
    for word in range(word_count):
        record = words[word, 1]
        at = record + HEAD_BYTES + int64(records[Index(record + WORD_SIZE)]) + 2
        size = int64(records[Index(at - 1)])
        for later in range(1, version + 1):
            if records[Index(record + VERSIONS)] >> later & 1:
                at, size = at + size + 1, int64(records[Index(at + size)])
        for step in range(size):
            out[Index(to + step)] = records[Index(at + step)]
        to += size
    return to


@kernel
def index_words(table: WordTable, record: int, stop: int, seed: Word) -> None:
    """Enter the records in ``table.records[record:stop]``, which are of new words."""
    slot, records = table
    while record < stop:
        last, place = hash_word(
            records, record + HEAD_BYTES, int64(records[record + READING]), seed, len(slot)
        )
        while slot[place] != FREE:
            place = place + 1 & len(slot) - 1
        slot[place] = record
        for version in range(VERSIONS_MAX):
            if records[record + VERSIONS] >> version & 1:
                last += 1 + int64(records[last + 1])
        record = last + 1


@kernel
def replace_words(
    texts: Rewriting, table: WordTable, reading: int, seed: Word, to: int
) -> tuple[int, int, int]:
    """Rewrite the texts whose output is still empty, from ``out[to]`` on.

    A text is left empty if it does not fit or a word is not in the table. Such words are copied to `missing`,
    with their spaces. Returns the new `to`, the number of texts left and the bytes in `missing`.
    """
    data, start, stop, out, out_start, out_stop, missing, words = texts
    slot, records = table
    left_count, missing_size = 0, 0
    for row in range(len(start)):
        if out_start[row] < out_stop[row]:
            continue
        # Separate passes over a text's words let their cache misses overlap.
        word_count, first = 0, start[row] + 1
        while first < stop[row]:
            last, place = hash_word(data, first, reading, seed, len(slot))
            prefetch(slot, place)
            words[word_count, 0], words[word_count, 1] = last, place
            word_count, first = word_count + 1, last + 1
        for word in range(word_count):
            prefetch(records, int64(slot[Index(words[word, 1])]))
        first, size, is_known = start[row] + 1, int64(1), True
        versions, needed = int64(1), int64(0)
        for word in range(word_count):
            last = words[word, 0]
            words[word, 1] = record = find_record(table, words[word, 1], data, first, last, reading)
            if record == FREE:
                is_known = False
                for at in range(first, last + 1):
                    missing[missing_size] = data[at]
                    missing_size += 1
            else:
                versions |= int64(records[Index(record + VERSIONS)])
                size += int64(records[Index(record + LONGEST_SIZE)])
            first = last + 1
        for version in range(VERSIONS_MAX):
            needed += size * (versions >> version & 1)
        if not is_known or to + needed > len(out):
            left_count += 1
            continue
        out_start[row] = to
        for version in range(VERSIONS_MAX):
            if versions >> version & 1:
                to = write_version(records, words, word_count, version, out, to)
        out_stop[row] = to
    return to, left_count, missing_size
