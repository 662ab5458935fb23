"""Checks uniform columns, whose intervals are all on one attribute (format: `shm.index.blob`).

Each entry has a byte in `Survivors.mark`, which a failed column clears. The compiler turns these loops into
SIMD instructions. They are separate functions so that each is compiled once.
"""

from pubsub_cluster.base.arrays import I4, U1, U2
from pubsub_cluster.shm.index.blob import (
    BYTE_MAX,
    COLUMN_FIRST,
    COLUMN_LAST,
    COLUMN_SHIFT,
    COLUMN_SORTED,
    COLUMN_WIDE,
    HALF_MAX,
    LINE_WORDS,
)
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.matching.arguments import UniformColumn
from pubsub_cluster.workers.kernels.prefetch import prefetch
from pubsub_cluster.workers.kernels.scalars import int64, uint32
from pubsub_cluster.workers.kernels.tables import SEVERAL, Blobs, EventFacts, Index, Survivors

WORDS_PREFETCHED, PREFETCH_WORDS_MAX = 32, 512
"""The words of a section that probing has already prefetched, and the most to prefetch here."""


@leaf
def first_from(label: int, first: int, stop: int, labels: I4) -> int:
    """Return the position of the first of the ascending ``labels[first:stop]`` that is at least `label`."""
    at, count = int64(first), int64(stop - first)
    while count > 0:
        half = count >> 1
        is_below = labels[Index(at + half)] < label
        at += (count - half) if is_below else 0
        count = half
    return at


@kernel
def any_inside(lo: int, hi: int, first: int, stop: int, entry_label: I4) -> bool:
    """Return whether one of the labels of entries [first, stop), which ascend, is in an interval."""
    at = first_from(lo, first, stop, entry_label)
    return bool(at < stop and entry_label[at] <= hi)


@kernel
def mark_below(items: U1 | U2, first: int, bound: int, entry_count: int, mark: U1) -> None:
    """Clear the marks of entries whose item exceeds `bound`, which must fit the item type."""
    least = items.dtype.type(bound)
    for entry in range(entry_count):
        mark[Index(entry)] &= items[Index(first + entry)] <= least


@kernel
def count_below(items: U1 | U2, first: int, bound: int, entry_count: int) -> int:
    """Count the items that are at most `bound`, which must fit the item type."""
    least = items.dtype.type(bound)
    count = uint32(0)
    for entry in range(entry_count):
        count = uint32(count + uint32(items[Index(first + entry)] <= least))
    return int64(count)


@kernel
def mark_several(
    items: U1 | U2,
    first: int,
    sides: tuple[bool, bool, int, int, int],
    several: tuple[int, int],
    entry_count: int,
    entry_label: I4,
    mark: U1,
) -> None:
    """Clear the marks of entries whose interval contains no label of a multi-valued attribute.

    `sides` is (has lower bounds, has upper bounds, common bound, largest item, items per side). `several` is
    the range of the attribute's values in `entry_label`.
    """
    has_first, has_last, common, top, size = sides
    first_value, stop_value = several
    last = first + size if has_first else first
    for entry in range(entry_count):
        lo = int64(items[first + entry]) if has_first else common
        hi = top - int64(items[last + entry]) if has_last else common
        mark[entry] &= any_inside(lo, hi, first_value, stop_value, entry_label)


@leaf
def uniform_parts(at: int, entry_count: int, blob: I4) -> UniformColumn:
    """Decode the header of the uniform column at ``blob[at]``."""
    code = blob[Index(at)]
    sides = ((code & COLUMN_FIRST) // COLUMN_FIRST) + ((code & COLUMN_LAST) // COLUMN_LAST)
    data = at + 1
    common = int64(0)
    if sides < 2:
        common = int64(blob[Index(data)])
        data += 1
    shift = 1 if (code & COLUMN_WIDE) != 0 else 2
    return UniformColumn(code, common, data, data + ((sides * entry_count + (1 << shift) - 1) >> shift))


@leaf
def reach_of(parts: UniformColumn, entry_count: int, blobs: Blobs, facts: EventFacts) -> int:
    """Return how many leading entries can pass a column; all of them unless it is sorted."""
    code, _, data, _ = parts
    label = int64(facts.label_of[Index(code >> COLUMN_SHIFT)])
    if (code & COLUMN_SORTED) == 0 or label == SEVERAL:
        return int64(entry_count)
    is_wide = (code & COLUMN_WIDE) != 0
    top = int64(HALF_MAX if is_wide else BYTE_MAX)
    bound = label if (code & COLUMN_FIRST) != 0 else top - label
    if is_wide:
        return count_below(blobs.half, 2 * data, bound, entry_count)
    return count_below(blobs.byte, 4 * data, bound, entry_count)


@leaf
def mark_uniform(
    parts: UniformColumn, counts: tuple[int, int], blobs: Blobs, facts: EventFacts, entry_label: I4, mark: U1
) -> None:
    """Clear the marks of the entries that a uniform column fails.

    `counts` are the section's entries, and how many of the first are looked at.
    """
    code, common, data, _ = parts
    entry_count, reach = counts
    attribute = code >> COLUMN_SHIFT
    label = int64(facts.label_of[Index(attribute)])
    has_first, has_last = (code & COLUMN_FIRST) != 0, (code & COLUMN_LAST) != 0
    is_wide = (code & COLUMN_WIDE) != 0
    top = int64(HALF_MAX if is_wide else BYTE_MAX)
    first = 2 * data if is_wide else 4 * data
    if label == SEVERAL:
        several = facts.several[2 * attribute], facts.several[2 * attribute + 1]
        sides = has_first, has_last, common, top, entry_count
        if is_wide:
            mark_several(blobs.half, first, sides, several, reach, entry_label, mark)
        else:
            mark_several(blobs.byte, first, sides, several, reach, entry_label, mark)
    elif (not has_first and label < common) or (not has_last and label > common):
        for entry in range(reach):
            mark[Index(entry)] = 0
    elif is_wide:
        if has_first:
            mark_below(blobs.half, first, label, reach, mark)
            first += entry_count
        if has_last:
            mark_below(blobs.half, first, top - label, reach, mark)
    else:
        if has_first:
            mark_below(blobs.byte, first, label, reach, mark)
            first += entry_count
        if has_last:
            mark_below(blobs.byte, first, top - label, reach, mark)


@leaf
def uniform_hold(
    at: int, shape: tuple[int, int], blobs: Blobs, facts: EventFacts, entry_label: I4, kept: Survivors
) -> tuple[int, int]:
    """Write the entries that pass the uniform columns at word `at` to `kept.survivor`.

    `shape` is (columns, entries). Returns the number of survivors and the position after the columns.
    """
    columns, entry_count = shape
    survivor, mark, mark_word = kept
    for line in range(
        at + WORDS_PREFETCHED, at + min((columns * entry_count) >> 2, PREFETCH_WORDS_MAX), LINE_WORDS
    ):
        prefetch(blobs.word, line)
    parts = uniform_parts(at, entry_count, blobs.word)
    reach = reach_of(parts, entry_count, blobs, facts)
    word_count = (reach + 7) >> 3
    mark_word[Index(max(word_count - 1, 0))] = 0
    for entry in range(reach):
        mark[Index(entry)] = 1
    for _ in range(columns):
        parts = uniform_parts(at, entry_count, blobs.word)
        mark_uniform(parts, (entry_count, reach), blobs, facts, entry_label, mark)
        at = parts.stop
    count = int64(0)
    for word in range(word_count):
        if mark_word[Index(word)] != 0:
            for entry in range(8 * word, 8 * word + 8):
                survivor[Index(count)] = entry
                count += mark[Index(entry)]
    return count, at
