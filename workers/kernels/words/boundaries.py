"""`language.strings.words.spaced_words` on UTF-8 bytes, for text that is already in NFC.

The table of characters has the class in its low bits, some flags, and the canonical combining class in its
high byte. With these the kernel notices text that may not be in NFC, which Python then normalises.
Only the table for joined words has the classes `APOSTROPHE` and `NUMBER_SEPARATOR`, and the flag `DIGIT`.
"""

from pubsub_cluster.base.arrays import U1, U2
from pubsub_cluster.language.strings import words
from pubsub_cluster.workers.kernels._jit import leaf, routine
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.tables import Index

CLASS_MASK, COMBINING_SHIFT = 7, 8
JOINS_NEXT, JOINS_PREVIOUS = 8, 16
"""Two adjacent characters with these flags may compose."""
TAKES_MARK = 64
"""NFC may change this character together with a combining mark after it that has `JOINS_PREVIOUS`."""
APOSTROPHE, NUMBER_SEPARATOR, DIGIT = 6, 7, 32
IN_NAME = 128
"""Only in the table for compounds: katakana, and the middle dots that leave no gap after them."""
UNSTABLE = 255
"""In place of the combining class: NFC may change this character whatever stands before it."""
GAP = ord(words.GAP)

_SEPARATOR, _LETTER, _UNSPACED = words.SEPARATOR, words.LETTER, words.UNSPACED
_MARK, _IGNORED = words.MARK, words.IGNORED
_TAGS_START, _TAGS_STOP = words.TAGS.start, words.TAGS.stop
_SPACE = 32


@leaf
def entry_at(data: U1, at: int, classes: U2) -> tuple[int, int]:
    """Return the table's entry for the character at `at`, and the character's size."""
    point, size = int64(data[at]), int64(1)
    if point >= 0x80:
        size = 2 + int(point >= 0xE0) + int(point >= 0xF0)
        point &= 0x7F >> size
        for step in range(1, size):
            point = point << 6 | int64(data[at + step]) & 0x3F
    entry = int64(_IGNORED if _TAGS_START <= point < _TAGS_STOP else _SEPARATOR)
    if point < len(classes):
        entry = int64(classes[Index(point)])
    return entry, size


@leaf
def next_entry(data: U1, at: int, stop: int, classes: U2) -> int:
    """Return the entry of the first visible character from `at` on."""
    following = int64(_IGNORED)
    while at < stop and following & CLASS_MASK == _IGNORED:
        following, size = entry_at(data, at, classes)
        at += size
    return following


@leaf
def is_joining(kind: int, data: U1, at: int, stop: int, classes: U2, out: U1, to: int) -> bool:
    """Return whether a character of this kind joins the word that ends at `to` with what is at `at`."""
    following = next_entry(data, at, stop, classes)
    last = to - 1
    while out[last] & 0xC0 == 0x80:
        last -= 1
    preceding, _ = entry_at(out, last, classes)
    return following & CLASS_MASK == _LETTER and (kind == APOSTROPHE or preceding & following & DIGIT != 0)


@routine
def space_words(data: U1, at: int, stop: int, classes: U2, out: U1, to: int) -> int:
    """Write the spaced words of valid UTF-8 at `to`; n bytes need up to 2n + 2.

    Returns their end, or its complement if the text may not be in NFC.
    """
    out[to] = _SPACE
    to += 1
    in_word, is_normal, previous = False, True, int64(TAKES_MARK)
    # Where the last one-character word ends in `data`, and where the last unspaced one ends in `out`.
    single_stop, unspaced_end = int64(-1), int64(-1)
    while at < stop:
        before = int64(in_word)
        while at < stop and data[Index(at)] < 0x80:
            kind = int64(classes[data[Index(at)]]) & CLASS_MASK
            if kind > _LETTER:
                break
            # By arithmetic, since a branch would be mispredicted at every word: a letter is 1, a separator 0.
            out[Index(to)] = _SPACE + (int64(data[Index(at)]) - _SPACE) * kind
            at, to, before = at + 1, to + (kind | before), kind
        in_word = before != 0
        if at == stop:
            break
        entry, size = entry_at(data, at, classes)
        kind, is_adjacent = entry & CLASS_MASK, at == single_stop
        at += size
        if kind == _IGNORED:
            single_stop = at if is_adjacent else single_stop
            previous |= TAKES_MARK
            continue
        if kind >= APOSTROPHE:
            if (
                is_adjacent
                and entry & previous & IN_NAME
                and next_entry(data, at, stop, classes) & CLASS_MASK == _UNSPACED
            ):
                single_stop = at
            joins = in_word and is_joining(kind, data, at, stop, classes, out, to)
            kind = int64(_LETTER if joins else _SEPARATOR)
        if entry >= JOINS_PREVIOUS:
            combining = entry >> COMBINING_SHIFT
            is_normal &= combining != UNSTABLE and not 0 < combining < previous >> COMBINING_SHIFT
            if entry & JOINS_PREVIOUS and combining:
                # Most ASCII characters do not become `previous`.
                is_normal &= previous & TAKES_MARK == 0 and data[at - size - 1] >= 0x80
            elif entry & JOINS_PREVIOUS:
                is_normal &= previous & JOINS_NEXT == 0
        previous = entry
        is_letter = kind == _LETTER or (kind == _MARK and not is_adjacent)
        is_unspaced = kind == _UNSPACED or (kind == _MARK and is_adjacent and to == unspaced_end)
        if in_word and not is_letter:
            out[to] = _SPACE
            to += 1
        elif kind == _MARK and is_adjacent:
            to -= 1
        elif kind == _UNSPACED and to == unspaced_end and not is_adjacent:
            out[to], out[to + 1] = GAP, _SPACE
            to += 2
        in_word = is_letter
        if kind != _SEPARATOR:
            for step in range(size):
                out[to + step] = data[at - size + step]
            out[to + size] = _SPACE
            to += size + int(not is_letter)
            single_stop = single_stop if is_letter else at
            unspaced_end = to if is_unspaced else unspaced_end
    out[to] = _SPACE
    to += int(in_word)
    return to if is_normal else ~to
