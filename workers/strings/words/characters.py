"""The tables of characters by which kernels split a text into words."""

import unicodedata
from functools import cache

import numpy as np

from pubsub_cluster.base.arrays import U2
from pubsub_cluster.language.strings.words import (
    APOSTROPHES,
    CLASSIFIED_MAX,
    HYPHENS,
    KATAKANA,
    LETTER,
    MIDDLE_DOTS,
    NUMBER_SEPARATORS,
    PATTERN_SIGNS,
    POINTS,
    SEPARATOR,
    SINGLE,
    class_of,
)
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels.words import boundaries as kernels

NO_CLASSES: U2 = frozen(np.zeros(0, np.uint16))
_PAGE, _ALIKE = 64, ({"Lo"}, {"So"}, {"Cn"}, {"Co"}, {"Cs"})


@cache
def character_classes() -> U2:
    """Return the kernel's table of characters."""
    table, combining = np.zeros((2, CLASSIFIED_MAX), np.uint16)
    text = np.arange(CLASSIFIED_MAX, dtype="<u4").tobytes().decode("utf-32-le", "surrogatepass")
    composed: dict[str, str] = {}
    for first in range(0, CLASSIFIED_MAX, _PAGE):
        page, chars = slice(first, first + _PAGE), text[first : first + _PAGE]
        # Most pages are all Han or all unassigned, and a batch waits while the table is made.
        if set(map(unicodedata.category, chars)) in _ALIKE and class_of(first) == class_of(page.stop - 1):
            table[page] = class_of(first)
        else:
            table[page] = list(map(class_of, range(first, page.stop)))
            combining[page] = list(map(unicodedata.combining, chars))
        if not unicodedata.is_normalized("NFD", chars):
            composed |= {
                char: parts for char in chars if (parts := unicodedata.normalize("NFD", char)) != char
            }
    firsts, seconds, bases = set[str](), set[str](), set[str]()
    for char, parts in composed.items():
        if unicodedata.normalize("NFC", char) != char:
            combining[ord(char)] = kernels.UNSTABLE
            continue
        seconds.update(parts[1:])
        bases.update(char, parts[0])
        if not unicodedata.combining(parts[-1]):
            firsts.update(parts[0], unicodedata.normalize("NFC", parts[:-1]))
    for char in seconds | {char for char, parts in composed.items() if parts[0] in seconds}:
        table[ord(char)] |= kernels.JOINS_PREVIOUS
    table[list(map(ord, firsts))] |= kernels.JOINS_NEXT
    table[list(map(ord, bases))] |= kernels.TAKES_MARK
    table[combining > 0] |= kernels.TAKES_MARK  # a mark can compose across another
    table |= combining << kernels.COMBINING_SHIFT
    classes: U2 = frozen(table)
    return classes


@cache
def classes_for(joins: bool, compounds: bool, points: bool) -> U2:
    """Return the table with which the kernel splits as `spaced_words` does with these arguments."""
    if not joins:
        return character_classes()
    table = character_classes().copy()
    letters = np.flatnonzero(table & kernels.CLASS_MASK == LETTER).tolist()
    table[[point for point in letters if chr(point).isdecimal()]] |= kernels.DIGIT
    table[list(map(ord, APOSTROPHES))] = kernels.APOSTROPHE
    table[list(map(ord, NUMBER_SEPARATORS))] = kernels.NUMBER_SEPARATOR
    if compounds:
        table[list(map(ord, PATTERN_SIGNS))] = SEPARATOR
        table[list(map(ord, HYPHENS + POINTS))] = kernels.APOSTROPHE  # they join in the same places
        table[list(map(ord, KATAKANA + MIDDLE_DOTS))] |= kernels.IN_NAME
    if points:
        table[list(map(ord, POINTS))] = SINGLE
    return frozen(table)
