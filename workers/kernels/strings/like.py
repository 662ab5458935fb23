"""LIKE patterns tested on UTF-8 bytes.

After a mismatch, only the latest star takes one more character: the earliest place for a piece between two
stars is always the best one. That is quadratic for repetitive texts, so the steps are limited to a multiple
of the text's size, and the few tests that run out are left to the linear search in `language.strings.match`.
"""

from pubsub_cluster.base.arrays import U1
from pubsub_cluster.workers.kernels._jit import leaf, routine
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.strings.automaton import Folding, folded_char
from pubsub_cluster.workers.kernels.tables import Index

# An encoded pattern is a flag (1: ignore case), then UTF-8 mixed with these bytes, which UTF-8 never uses.
ONE_CHARACTER, STAR, LAST_STAR, END = 0xFC, 0xFD, 0xFE, 0xFF
NO_PATTERN = -1

FAILS, HOLDS, UNDECIDED = 0, 1, 2
STEPS_PER_BYTE, STEPS_MIN = 4, 1_024


@leaf
def next_character(data: U1, at: int) -> int:
    """Return where the character after the one at `at` starts."""
    lead = data[at]
    return at + 1 + int(lead >= 0xC0) + int(lead >= 0xE0) + int(lead >= 0xF0)


@leaf
def tail_start(data: U1, at: int, stop: int, patterns: U1, place: int) -> int:
    """Return where the starless rest of a pattern must start to end at `stop`; below `at` if it cannot."""
    while patterns[place] != END:
        if patterns[place] & 0xC0 != 0x80:
            stop -= 1
            while stop > at and data[stop] & 0xC0 == 0x80:
                stop -= 1
        place += 1
    return stop


@leaf
def next_candidate(data: U1, at: int, stop: int, wanted: int, ignores_case: bool) -> int:
    """Skip the characters that cannot start with the byte `wanted`, even when folded."""
    if ignores_case:
        while at < stop and data[Index(at)] < 0x80 and data[Index(at)] | 0x20 != wanted | 0x20:
            at += 1
    else:
        while at < stop and data[Index(at)] != wanted:
            at += 1
    return at


@routine
def confirm_like(text: tuple[U1, int, int], patterns: U1, place: int, folding: Folding) -> int:
    """Test (data, start, stop), valid UTF-8, on the pattern at `place`; return FAILS, HOLDS or UNDECIDED."""
    data, at, stop = text
    ignores_case = patterns[place] != 0
    place += 1
    retry_place, retry_at = NO_PATTERN, at
    for _ in range(STEPS_MIN + STEPS_PER_BYTE * (stop - at)):
        wanted = patterns[place]
        if wanted == END:
            return HOLDS if at == stop else FAILS
        if wanted == LAST_STAR:
            tail = tail_start(data, at, stop, patterns, place + 1)
            if tail < at:
                return FAILS
            at, place, retry_place = tail, place + 1, NO_PATTERN
        elif wanted == STAR:
            if patterns[place + 1] < ONE_CHARACTER:
                at = next_candidate(data, at, stop, patterns[place + 1], ignores_case)
            retry_place, retry_at = place, at
            place += 1
        elif at >= stop:
            return FAILS
        elif wanted == ONE_CHARACTER:
            at, place = next_character(data, at), place + 1
        else:
            chunk, size = int64(data[at]), int64(1)
            if ignores_case and chunk >= 0x80:
                chunk, size, at = folded_char(data, at, chunk, folding)
            else:
                chunk, at = int64(folding.lower[chunk]) if ignores_case else chunk, at + 1
            while size > 0 and patterns[place] == chunk & 0xFF:
                chunk, size, place = chunk >> 8, size - 1, place + 1
            if size > 0:
                if retry_place == NO_PATTERN:
                    return FAILS
                at, place = next_character(data, retry_at), retry_place
    return UNDECIDED
