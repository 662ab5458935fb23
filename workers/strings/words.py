"""Rewrites the texts of a batch as a `Reading` asks, ready for the search for substrings."""

from __future__ import annotations

import unicodedata
from collections.abc import Callable
from functools import cache, partial

import numpy as np

from pubsub_cluster.base.arrays import I8, U1, U2, expand_slices
from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.language.strings.reading import Reading
from pubsub_cluster.language.strings.spellings import JOINED_POINT, SPLIT_POINT
from pubsub_cluster.language.strings.words import (
    APOSTROPHES,
    CLASSIFIED_MAX,
    HYPHENS,
    KATAKANA,
    LETTER,
    MIDDLE_DOTS,
    NUMBER_SEPARATORS,
    PATTERN_SIGNS,
    SEPARATOR,
    class_of,
    spaced_words,
)
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.strings import words as kernels
from pubsub_cluster.workers.kernels.strings.bits import TextRows
from pubsub_cluster.workers.strings.word_table import STEP_NAME, WORD_TABLE, warm_up_word_table

NO_CLASSES: U2 = frozen(np.zeros(0, np.uint16))
_SPARSE = 16
_PAGE, _ALIKE = 64, ({"Lo"}, {"So"}, {"Cn"}, {"Co"}, {"Cs"})
_KERNEL_BYTES_MIN = 512  # Python rewrites fewer in the time that calling the kernels takes
_space_texts = FixedSignature(kernels.space_texts)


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
def _joining_classes(compounds: bool) -> U2:
    table = character_classes().copy()
    letters = np.flatnonzero(table & kernels.CLASS_MASK == LETTER).tolist()
    table[[point for point in letters if chr(point).isdecimal()]] |= kernels.DIGIT
    table[list(map(ord, APOSTROPHES))] = kernels.APOSTROPHE
    table[list(map(ord, NUMBER_SEPARATORS))] = kernels.NUMBER_SEPARATOR
    if compounds:
        table[list(map(ord, PATTERN_SIGNS))] = SEPARATOR
        table[list(map(ord, HYPHENS))] = kernels.APOSTROPHE  # they join in the same places
        table[list(map(ord, KATAKANA + MIDDLE_DOTS))] |= kernels.IN_NAME
    return frozen(table)


def rewritten(rows: TextRows, reading: Reading) -> TextRows:
    """Return `rows` with `Reading.text` of each text."""
    if not reading.by_words:
        if not reading.ignore_accents:
            return rows
        rows = _compact(rows)
        return _replaced(rows, _beyond_ascii(rows), rows, reading.text)
    if reading.whole_numbers:  # it shares the other reading's entries in the table of words
        rows = rewritten(rows, reading._replace(whole_numbers=False))
        joined = rows.data.tobytes().replace(SPLIT_POINT.encode(), JOINED_POINT.encode())
        return rows._replace(data=np.frombuffer(joined, np.uint8))
    spaced = _spaced(rows, reading)
    if not reading.joins:
        return spaced
    return _completed(*WORD_TABLE.replaced(spaced, reading), spaced, reading.words)


def rewritten_texts(data: U1, spans: list[tuple[int, int]], reading: Reading) -> list[bytes]:
    """Return `Reading.text` of the texts between some starts and stops."""
    if sum([stop - start for start, stop in spans]) < _KERNEL_BYTES_MIN:
        return [reading.text(data[start:stop].tobytes().decode()).encode() for start, stop in spans]
    starts, stops = (frozen(np.array(column, np.int64)) for column in zip(*spans, strict=True))
    unused = frozen(np.zeros(len(spans), np.int32))
    rows = rewritten(TextRows(unused, unused, starts, stops, data), reading)
    text = rows.data.tobytes()
    return [text[start:stop] for start, stop in zip(rows.start.tolist(), rows.stop.tolist(), strict=True)]


def warm_up_words() -> None:
    """Compile or load the kernels."""
    warm_up_word_table()
    none = frozen(np.zeros(0, np.int64))
    _space_texts(
        frozen(np.zeros(0, np.uint8)), none, none, NO_CLASSES, np.zeros(0, np.uint8), np.zeros(1, np.int64)
    )


def _spaced(rows: TextRows, reading: Reading) -> TextRows:
    classes = _joining_classes(reading.compounds) if reading.joins else character_classes()
    # For one event, NumPy's sum would take longer than the kernel.
    size_bytes = sum(rows.stop.tolist()) - sum(rows.start.tolist()) + len(rows.start)
    out, offsets = np.empty(2 * size_bytes, np.uint8), np.empty(len(rows.start) + 1, np.int64)
    left_count = _space_texts.call(rows.data, rows.start, rows.stop, classes, out, offsets)
    out.setflags(write=False)
    offsets.setflags(write=False)
    spaced = TextRows(rows.event, rows.group, offsets[:-1], offsets[1:], out[: offsets.item(-1)])
    return _completed(
        spaced, left_count, rows, partial(spaced_words, joins=reading.joins, compounds=reading.compounds)
    )


def _completed(rows: TextRows, left_count: int, source: TextRows, rewrite: Callable[[str], str]) -> TextRows:
    """Rewrite the texts that a kernel has left empty."""
    return _replaced(rows, np.flatnonzero(rows.start == rows.stop), source, rewrite) if left_count else rows


def _compact(rows: TextRows) -> TextRows:
    """Copy out texts that are a small part of their buffer, so that the rest is not read every time."""
    size = rows.stop - rows.start
    if _SPARSE * size.sum() >= len(rows.data):
        return rows
    stop, data = size.cumsum(), rows.data[expand_slices(rows.start, size)]
    return rows._replace(start=frozen(stop - size), stop=frozen(stop), data=frozen(data))


def _beyond_ascii(rows: TextRows) -> I8:
    """Return the rows that have a character beyond ASCII."""
    leads = np.flatnonzero(rows.data >= 0xC0)
    return np.flatnonzero(leads.searchsorted(rows.start) < leads.searchsorted(rows.stop))


def _replaced(rows: TextRows, chosen: I8, source: TextRows, rewrite: Callable[[str], str]) -> TextRows:
    """Return `rows`, in which the chosen ones have the rewritten text of `source`."""
    if not len(chosen):
        return rows
    data = source.data.data
    bounds = zip(source.start[chosen].tolist(), source.stop[chosen].tolist(), strict=True)
    texts = [b"" if len(chosen) == len(rows.start) else rows.data.tobytes()]
    for first, last in bounds:
        check_deadline(STEP_NAME)
        texts.append(rewrite(str(data[first:last], "utf-8")).encode())
    ends = np.fromiter(map(len, texts), np.int64).cumsum()
    start, stop = rows.start.copy(), rows.stop.copy()
    start[chosen], stop[chosen] = ends[:-1], ends[1:]
    return TextRows(
        rows.event, rows.group, frozen(start), frozen(stop), np.frombuffer(b"".join(texts), np.uint8)
    )
