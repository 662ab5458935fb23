"""`language.strings.word_patterns.is_found` on UTF-8 bytes.

From each occurrence of a term, the search reads on until it has all terms or too many other words. That is
quadratic for repetitive texts, so its steps are limited, and Python's single pass takes over, as in `like`.

An encoded pattern is a head of `HEAD_BYTES`, then its spellings and `END`. A spelling is the number of its
term, its size and its bytes without the first space. Sizes and the distance take three bytes, lowest first.
"""

from __future__ import annotations

from pubsub_cluster.base.arrays import U1
from pubsub_cluster.language.strings import word_patterns
from pubsub_cluster.workers.kernels._jit import leaf, routine
from pubsub_cluster.workers.kernels.scalars import int64, uint8
from pubsub_cluster.workers.kernels.strings.automaton import Folding, folded_char
from pubsub_cluster.workers.kernels.strings.like import END, FAILS, HOLDS, UNDECIDED
from pubsub_cluster.workers.kernels.tables import Index

OF_WORDS = 2
"""The first byte, which no LIKE pattern starts with."""
IS_FOLDED, TERM_COUNT, DISTANCE, HEAD_BYTES, NUMBER_BYTES = 1, 2, 3, 6, 3
STEPS_PER_BYTE, STEPS_MIN = 8, 16_384

_BLOCK_BYTES, _SCREENED_MAX = 32, 64
_LONG_S = 0xC5  # the first byte of the only character in NFC that folds to ASCII
_SPACE, _SKIP = 32, ord(word_patterns.SKIP)
_GAP, _DECIMALS, _ENDING = word_patterns.UNCOUNTED.encode()


@leaf
def number_at(patterns: U1, place: int) -> int:
    """Return a size or a distance."""
    return int64(patterns[place]) | int64(patterns[place + 1]) << 8 | int64(patterns[place + 2]) << 16


@leaf
def spelling_end(
    text: tuple[U1, int, int], spelling: tuple[U1, int, int], is_folded: bool, folding: Folding
) -> int:
    """Return where a spelling ends if the text starts with it; otherwise the complement of where it fails."""
    data, at, stop = text
    patterns, place, last = spelling
    while place < last:
        if at >= stop:
            return ~at
        if patterns[Index(place)] == _SKIP:
            place += 1
            while data[Index(at)] != _SPACE and data[Index(at)] != patterns[Index(place)]:
                at += 1
        chunk, size = int64(data[Index(at)]), int64(1)
        if is_folded and chunk >= 0x80:
            chunk, size, at = folded_char(data, at, chunk, folding)
        else:
            chunk, at = int64(folding.lower[chunk]) if is_folded else chunk, at + 1
        while size > 0 and patterns[Index(place)] == chunk & 0xFF:
            chunk, size, place = chunk >> 8, size - 1, place + 1
        if size > 0:
            return ~at
    return at


@leaf
def may_begin_in_block(data: U1, at: int, patterns: U1, place: int) -> bool:
    """Return whether a block may have the first three letters of a spelling from `place` on."""
    is_found = False
    while patterns[Index(place)] != END and not is_found:
        begin = place + 1 + NUMBER_BYTES
        place = begin + number_at(patterns, place + 1)
        begin += 2 * int(patterns[Index(begin)] == _SKIP)
        if begin + 3 > place:
            return True
        a, b, c = patterns[Index(begin)], patterns[Index(begin + 1)], patterns[Index(begin + 2)]
        if a | b | c >= 0x80 or b == _SKIP or c == _SKIP:
            return True
        first, second, third = uint8(a | 0x20), uint8(b | 0x20), uint8(c | 0x20)
        is_found = data[Index(at + _BLOCK_BYTES)] == _LONG_S or data[Index(at + _BLOCK_BYTES + 1)] == _LONG_S
        for step in range(_BLOCK_BYTES):  # without branches, so that it becomes vector instructions
            here = Index(at) + Index(step)
            x, y, z = data[here], data[here + Index(1)], data[here + Index(2)]
            is_found |= (uint8(x | 0x20) == first) & (uint8(y | 0x20) == second) & (
                uint8(z | 0x20) == third
            ) | (x == _LONG_S)
    return is_found


@routine
def confirm_words(text: tuple[U1, int, int], patterns: U1, head: int, folding: Folding) -> int:
    """Test (data, start, stop), spaced words, on the pattern at `head`; return FAILS, HOLDS or UNDECIDED."""
    data, start, stop = text
    is_folded, distance = patterns[head + IS_FOLDED] != 0, number_at(patterns, head + DISTANCE)
    wanted = (int64(1) << int64(patterns[head + TERM_COUNT])) - 1
    steps_left = STEPS_MIN + STEPS_PER_BYTE * (stop - start)
    found, other_count, covered = int64(0), int64(0), int64(0)
    at, retry_at = int64(start + 1), int64(0)  # the first occurrence that follows another word
    # Skipping blocks takes no steps, so it is only for patterns with few spellings.
    screened, place = int64(stop), int64(head + HEAD_BYTES)
    for _ in range(_SCREENED_MAX):
        place += 1 + NUMBER_BYTES + number_at(patterns, place + 1)
        if patterns[Index(place)] == END:
            screened = at
            break
    while at < stop:
        if found == 0 and at >= screened:
            while at + _BLOCK_BYTES + 2 < stop and not may_begin_in_block(
                data, at, patterns, head + HEAD_BYTES
            ):
                at += _BLOCK_BYTES
            screened = at + _BLOCK_BYTES
            while data[Index(at - 1)] != _SPACE:
                at -= 1
        first, place = data[Index(at)], int64(head + HEAD_BYTES)
        while patterns[Index(place)] != END:
            term, begin = int64(patterns[Index(place)]), place + 1 + NUMBER_BYTES
            place = begin + number_at(patterns, place + 1)
            end = spelling_end((data, at, stop), (patterns, begin, place), is_folded, folding)
            steps_left -= max(end, ~end) - at
            if steps_left < 0:
                return UNDECIDED
            if end >= 0:
                found, covered = found | int64(1) << term, max(covered, end)
                retry_at = at if other_count > 0 and retry_at == 0 else retry_at
        if found == wanted:
            return HOLDS
        if found != 0 and at >= covered:
            other_count += int((first != _GAP) & (first != _DECIMALS) & (first != _ENDING))
        while data[Index(at)] != _SPACE:
            at, steps_left = at + 1, steps_left - 1
        at += 1
        if first == _SPACE or other_count > distance:  # two spaces end a version
            at = at if first == _SPACE or retry_at == 0 else retry_at
            found, other_count, covered, retry_at = int64(0), int64(0), int64(0), int64(0)
    return FAILS
