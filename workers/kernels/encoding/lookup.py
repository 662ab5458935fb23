"""Looks up a value's label (`shm.index.code_space`) by one of four methods.

- SEARCH: binary search among the attribute's constants. Always applicable.
- GUIDED: the same among the few constants of one bucket, for many constants. Buckets are equally wide. Each
  constant also has a *mark*, its rounded place on their scale. Marks take a quarter of the memory of
  constants, so more of them stay cached, and they settle the label of any value whose mark is not among them.
- DIRECT: a table indexed by value, for dense integer constants.
- HASH: a hash table, for attributes without range predicates. All other values get the first gap label.

`workers.encoding.lookups` chooses the method.
"""

from typing import NamedTuple

from pubsub_cluster.base.arrays import F8, I1, I4, I8, U1, U8
from pubsub_cluster.shm.index.code_space import FIRST_NUMBER_LABEL
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.scalars import Word, float64, int64, uint64
from pubsub_cluster.workers.kernels.tables import Index
from pubsub_cluster.workers.kernels.text import (
    MIX_A,
    MIX_B,
    WORD_BYTES,
    double_of,
    hash_of,
    integer_of,
    same_tails,
    swapped,
    word_of,
)

SEARCH, DIRECT, HASH, GUIDED = range(4)
OUTLIER_SHIFT = 6
"""Buckets leave out a 64th of the constants at each end, so that a far one does not make them wide."""
BUCKET_SHIFT, MARKS_COUNTED = 1, 8
"""A bucket has two constants on average, and seldom more than are counted at once."""
MARK_BITS = 30
MARK_MAX = (1 << MARK_BITS) - 1
PREFIX_BYTES = 8
NO_CONSTANT = -1
INT8_MIN, INT8_MAX = -128, 127
"""A DIRECT table that covers this range needs no clamping for one-byte integers."""
SIZE_SHIFT = 32
CONSTANT_MASK = (1 << SIZE_SHIFT) - 1
_PART_SCALE = 2.0**53


class NumberLookup(NamedTuple):
    """Number constants of A attributes and the tables to find them; positions are absolute, -1 for none."""

    number_method: I1  # [A]
    number_first: I8  # [A+1], the constants of an attribute
    number_whole: I8
    number_part: F8
    number_low: I8  # [A], DIRECT: the integer of the first place; GUIDED: the bits of marks per unit
    number_table: I8  # [A+1], the part of `direct_label` or `number_slot`
    direct_label: I4
    number_slot: I4  # HASH: constants; GUIDED: each bucket's first constant, the end, marks, padding
    seed: Word


class TextLookup(NamedTuple):
    """As `NumberLookup`, for texts."""

    text_method: I1  # [A]
    text_first: I8  # [A+1]
    text_base: I8  # [A], label of a text below all constants
    text_offset: I8
    text_bytes: U1
    text_prefix: U8
    text_table: I8  # [A+1], the part of `text_slot`, in slots
    text_slot: I8  # [2S]: word, then size << 32 | constant, or -1: most texts need no more memory
    seed: Word


class Lookup(NamedTuple):
    """The lookup tables for numbers and strings."""

    numbers: NumberLookup
    texts: TextLookup


@kernel
def prefix_of(data: U1, start: int, end: int) -> Word:
    """Return the first eight bytes of ``data[start:end]`` as a big-endian number, zero-padded."""
    return swapped(word_of(data, start, end))


@leaf
def compare_tails(a: U1, a_start: int, a_end: int, b: U1, b_start: int, b_end: int) -> int:
    """Compare two texts that agree in their prefixes by the bytes after them; return -1, 0 or 1."""
    a_size = a_end - a_start
    b_size = b_end - b_start
    for at in range(PREFIX_BYTES, min(a_size, b_size)):
        x = a[a_start + at]
        y = b[b_start + at]
        if x != y:
            return -1 if x < y else 1
    if a_size == b_size:
        return 0
    return -1 if a_size < b_size else 1


@leaf
def _number_hash(whole: int, part: float, seed: Word) -> Word:
    found = (uint64(whole) ^ seed) * MIX_A
    if -1.0 < part < 1.0:
        found ^= uint64(int64(part * _PART_SCALE)) * MIX_B
    return (found ^ (found >> uint64(32))) * MIX_A


@leaf
def direct_label(numbers: NumberLookup, attribute: int, whole: int) -> int:
    """Return the label of an integer of a DIRECT attribute."""
    low = numbers.number_low[attribute]
    table = numbers.number_table[attribute]
    high = low + (numbers.number_table[attribute + 1] - table - 1)
    return int64(numbers.direct_label[Index(table + (min(max(whole, low), high) - low))])


@leaf
def number_label(numbers: NumberLookup, attribute: int, whole: int, part: float) -> int:
    """Return the label of a number key."""
    first = numbers.number_first[attribute]
    stop = numbers.number_first[attribute + 1]
    method = numbers.number_method[attribute]
    if method == DIRECT:
        label = direct_label(numbers, attribute, whole)
        if part != 0.0 and (label - FIRST_NUMBER_LABEL) & 1:
            label += 1 if part > 0.0 else -1
        return label
    if method == HASH:
        table = numbers.number_table[attribute]
        mask = numbers.number_table[attribute + 1] - table - 1
        at = int64(_number_hash(whole, part, numbers.seed) >> uint64(33)) & mask
        found = numbers.number_slot[table + at]
        while found >= 0:
            if numbers.number_whole[found] == whole and numbers.number_part[found] == part:
                return int64(FIRST_NUMBER_LABEL + 2 * (found - first) + 1)
            at = (at + 1) & mask
            found = numbers.number_slot[table + at]
        return int64(FIRST_NUMBER_LABEL)
    lo = _first_not_below(numbers, attribute, whole, part)
    label = int64(FIRST_NUMBER_LABEL + 2 * (lo - first))
    if lo < stop and numbers.number_whole[lo] == whole and numbers.number_part[lo] == part:
        label += 1
    return label


@leaf
def scale_of(numbers: NumberLookup, attribute: int) -> tuple[float, float]:
    """Return the value at which a GUIDED attribute's marks begin, and the marks per unit."""
    first = numbers.number_first[attribute]
    at = Index(first + ((numbers.number_first[attribute + 1] - first) >> OUTLIER_SHIFT))
    origin = float64(numbers.number_whole[at]) + numbers.number_part[at]
    return origin, double_of(uint64(numbers.number_low[attribute]))


@leaf
def mark_of(scale: tuple[float, float], whole: int, part: float) -> int:
    """Return the mark of a number key. Rounding is harmless: it keeps the order."""
    return int64(min(max((float64(whole) + part - scale[0]) * scale[1], 0.0), float64(MARK_MAX)))


@leaf
def bucket_of(mark: int, constant_count: int) -> int:
    """Return a mark's bucket, counted from its attribute's first."""
    return int64(mark * (constant_count >> BUCKET_SHIFT) >> MARK_BITS)


@leaf
def _first_not_below(numbers: NumberLookup, attribute: int, whole: int, part: float) -> int:
    lo, hi = int64(numbers.number_first[attribute]), int64(numbers.number_first[attribute + 1])
    if numbers.number_method[attribute] == GUIDED:
        mark = mark_of(scale_of(numbers, attribute), whole, part)
        bucket = numbers.number_table[attribute] + bucket_of(mark, hi - lo)
        lo, hi = int64(numbers.number_slot[Index(bucket)]), int64(numbers.number_slot[Index(bucket + 1)])
    while lo < hi:
        mid = (lo + hi) >> 1
        constant = numbers.number_whole[mid]
        if constant < whole or (constant == whole and numbers.number_part[mid] < part):
            lo = mid + 1
        else:
            hi = mid
    return lo


@leaf
def has_constant_within(
    numbers: NumberLookup, attribute: int, lo: tuple[int, float], hi: tuple[int, float]
) -> bool:
    """Return whether an attribute has a constant in a closed range of number keys."""
    stop = numbers.number_first[attribute + 1]
    at = _first_not_below(numbers, attribute, lo[0], lo[1])
    return at < stop and (numbers.number_whole[at], numbers.number_part[at]) <= hi


@leaf
def hashed_text(texts: TextLookup, attribute: int, data: U1, start: int, stop: int) -> int:
    """Return the constant that equals the text ``data[start:stop]`` of a HASH attribute, -1 for none."""
    size = stop - start
    word = word_of(data, start, stop)
    table = texts.text_table[attribute]
    mask = texts.text_table[attribute + 1] - table - 1
    at = integer_of(hash_of(data, start, stop, word, texts.seed) >> uint64(33)) & mask
    known = texts.text_slot[Index(2 * (table + at) + 1)]
    while known >= 0:
        if texts.text_slot[Index(2 * (table + at))] == integer_of(word) and known >> SIZE_SHIFT == size:
            constant = known & CONSTANT_MASK
            if size <= WORD_BYTES or same_tails(
                texts.text_bytes, texts.text_offset[Index(constant)], data, start, size
            ):
                return constant
        at = (at + 1) & mask
        known = texts.text_slot[Index(2 * (table + at) + 1)]
    return int64(NO_CONSTANT)


@leaf
def text_label(texts: TextLookup, attribute: int, data: U1, start: int, stop: int) -> int:
    """Return the label of the text ``data[start:stop]``."""
    first = texts.text_first[attribute]
    base = texts.text_base[attribute]
    if texts.text_method[attribute] == HASH:
        constant = hashed_text(texts, attribute, data, start, stop)
        return int64(base + 2 * (constant - first) + 1) if constant >= 0 else int64(base)
    prefix = swapped(word_of(data, start, stop))
    lo = first
    hi = texts.text_first[attribute + 1]
    while lo < hi:
        mid = (lo + hi) >> 1
        constant = texts.text_prefix[mid]
        if constant != prefix:
            order = -1 if constant < prefix else 1
        else:
            order = compare_tails(
                texts.text_bytes, texts.text_offset[mid], texts.text_offset[mid + 1], data, start, stop
            )
        if order == 0:
            return int64(base + 2 * (mid - first) + 1)
        if order < 0:
            lo = mid + 1
        else:
            hi = mid
    return int64(base + 2 * (lo - first))


@kernel
def fill_number_slots(attribute: int, numbers: NumberLookup, slots: I4) -> int:
    """Enter an attribute's number constants into its slots (int32, all -1); return the longest probe."""
    table = numbers.number_table[attribute]
    mask = numbers.number_table[attribute + 1] - table - 1
    longest = 0
    for constant in range(numbers.number_first[attribute], numbers.number_first[attribute + 1]):
        found = _number_hash(numbers.number_whole[constant], numbers.number_part[constant], numbers.seed)
        at = int64(found >> uint64(33)) & mask
        probes = 1
        while slots[table + at] >= 0:
            at = (at + 1) & mask
            probes += 1
        slots[table + at] = constant
        longest = max(longest, probes)
    return longest


@kernel
def fill_text_slots(attribute: int, texts: TextLookup, slots: I8) -> int:
    """Enter an attribute's text constants into its slots (`text_slot`, all -1); return the longest probe."""
    table = texts.text_table[attribute]
    mask = texts.text_table[attribute + 1] - table - 1
    longest = 0
    for constant in range(texts.text_first[attribute], texts.text_first[attribute + 1]):
        start, stop = texts.text_offset[constant], texts.text_offset[constant + 1]
        word = word_of(texts.text_bytes, start, stop)
        found = hash_of(texts.text_bytes, start, stop, word, texts.seed)
        at = integer_of(found >> uint64(33)) & mask
        probes = 1
        while slots[2 * (table + at) + 1] >= 0:
            at = (at + 1) & mask
            probes += 1
        slots[2 * (table + at)] = integer_of(word)
        slots[2 * (table + at) + 1] = (stop - start) << SIZE_SHIFT | constant
        longest = max(longest, probes)
    return longest
