"""Block prefilters: reject eight entries at a time by coarse intervals (format: `shm.index.blob`).

The few candidates that pass have their exact intervals elsewhere in memory. Those are prefetched, and their
check is deferred until the pending clusters have been scanned.
"""

import numpy as np

from pubsub_cluster.base.arrays import I4, U1
from pubsub_cluster.shm.index import blob as form
from pubsub_cluster.shm.index.blob import (
    ENTRY_MASK,
    FRONT_COLUMNS,
    FRONT_ENTRIES,
    FRONT_WORDS,
    HEAD_LABELS,
    INTERVAL_MASK,
    INTERVAL_SHIFT,
    LINE_WORDS,
)
from pubsub_cluster.workers.kernels._jit import leaf
from pubsub_cluster.workers.kernels.matching.arguments import PrefilterOffsets
from pubsub_cluster.workers.kernels.matching.check import inside
from pubsub_cluster.workers.kernels.prefetch import prefetch
from pubsub_cluster.workers.kernels.scalars import int32, int64, uint64
from pubsub_cluster.workers.kernels.tables import Blobs, EventFacts, Index, Prefilters

row_words = leaf(form.row_words)

DEFERRED_MAX = 256
"""Candidates are checked once there are more than this. The list has spare capacity for one section."""

PREFETCH_WORDS_MAX = 128
"""Beyond this, the hardware prefetcher follows the sequential reads."""

ONES = uint64(form.FRONT_ONES)
HALVES = uint64(form.FRONT_ONES * form.FRONT_HALF)
ANY_LEAST, ANY_MOST = uint64(form.FRONT_ONES * (form.FRONT_HALF - 1)), HALVES
"""The operands for a multi-valued attribute, with which every existing entry passes."""

_CODE_BITS, _CODE_MASK = uint64(16), uint64(form.HALF_MAX)
_NONE, _ONE, _SHIFT, _BYTES = uint64(0), uint64(1), uint64(7), uint64(255)


def allocate_prefilters(attribute_count: int, section_max: int) -> Prefilters:
    """Return cleared prefilter scratch for sections of up to `section_max` entries."""
    least, most = np.zeros(attribute_count, np.uint64), np.full(attribute_count, HALVES)
    deferred = DEFERRED_MAX + section_max
    return Prefilters(
        least, most, np.zeros(deferred, np.int64), np.zeros(deferred, np.int64), np.zeros(deferred, np.int32)
    )


@leaf
def write_prefilters(
    span: tuple[int, int], entry_attribute: I4, entry_label: I4, label_shift: U1, prefilters: Prefilters
) -> None:
    """Set the prefilter operands from the event's entries in `span`."""
    first, stop = span
    previous = int32(-1)
    for entry in range(first, stop):
        attribute = entry_attribute[Index(entry)]
        if attribute == previous:
            prefilters.least[Index(attribute)] = ANY_LEAST
            prefilters.most[Index(attribute)] = ANY_MOST
        else:
            label = ONES * uint64(entry_label[Index(entry)] >> label_shift[Index(attribute)])
            prefilters.least[Index(attribute)] = label
            prefilters.most[Index(attribute)] = HALVES - label
        previous = attribute


@leaf
def clear_prefilters(span: tuple[int, int], entry_attribute: I4, prefilters: Prefilters) -> None:
    """Undo `write_prefilters`."""
    first, stop = span
    for entry in range(first, stop):
        attribute = entry_attribute[Index(entry)]
        prefilters.least[Index(attribute)] = _NONE
        prefilters.most[Index(attribute)] = HALVES


@leaf
def prefilter_offsets(start: int, head: int, blob: I4) -> PrefilterOffsets:
    """Locate the parts of the prefiltered section at `start`."""
    entry_count = int64(head & ENTRY_MASK)
    words = row_words(int64((head >> INTERVAL_SHIFT) & INTERVAL_MASK))
    at = int64(start) + 1
    if (head & HEAD_LABELS) != 0:
        at += 1 + blob[Index(at)]
    at += at & 1
    rows = at + (entry_count + (FRONT_ENTRIES - 1)) // FRONT_ENTRIES * FRONT_WORDS
    return PrefilterOffsets(at, rows, rows + entry_count * words, words)


@leaf
def prefetch_prefilter(start: int, blob: I4) -> None:
    """Prefetch the rest of a section's prefilter, or its second cache line if it has none."""
    head = blob[Index(start)]
    words = int64(2 * LINE_WORDS)
    if head < 0:
        blocks = (int64(head & ENTRY_MASK) + (FRONT_ENTRIES - 1)) // FRONT_ENTRIES
        words = min(2 + blocks * FRONT_WORDS, int64(PREFETCH_WORDS_MAX))
    for line in range(LINE_WORDS, words, LINE_WORDS):
        prefetch(blob, start + line)


@leaf
def defer_candidates(
    parts: PrefilterOffsets, head: int, blobs: Blobs, prefilters: Prefilters, count: int
) -> int:
    """Append the entries that pass a prefilter to the `count` deferred ones; return the new count."""
    at, rows, targets, words = parts
    entry = int64(0)
    for block in range(at >> 1, rows >> 1, FRONT_WORDS // 2):
        code = blobs.long[Index(block)]
        held = HALVES
        for column in range(FRONT_COLUMNS):
            attribute = Index(code & _CODE_MASK)
            code >>= _CODE_BITS
            number = Index(block + 2 * column)
            held &= blobs.long[number + Index(1)] + prefilters.least[attribute]
            held &= blobs.long[number + Index(2)] + prefilters.most[attribute]
        while held != _NONE:
            low = held & (~held + _ONE)
            held ^= low
            # Each byte below that of `low` counts one.
            mine = entry + int64((((low >> _SHIFT) - _ONE) & ONES) % _BYTES)
            row = rows + mine * words
            prefetch(blobs.word, row)
            prefilters.row_at[Index(count)] = row
            prefilters.target_at[Index(count)] = targets + mine
            prefilters.head[Index(count)] = head
            count += 1
        entry += FRONT_ENTRIES
    return count


@leaf
def deferred_holds(
    number: int, blobs: Blobs, facts: EventFacts, entry_label: I4, prefilters: Prefilters
) -> bool:
    """Return whether all intervals of a listed entry hold."""
    half = 2 * prefilters.row_at[Index(number)]
    columns = int64((prefilters.head[Index(number)] >> INTERVAL_SHIFT) & INTERVAL_MASK)
    for at in range(half, half + 3 * columns, 3):
        code, lo, hi = (
            int64(blobs.half[Index(at)]),
            int64(blobs.half[Index(at + 1)]),
            int64(blobs.half[Index(at + 2)]),
        )
        if not inside(code, lo, hi, facts, entry_label):
            return False
    return True
