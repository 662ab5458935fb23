"""Chooses each attribute's lookup method and builds its tables (see `kernels.encoding.lookup`).

A hash table with a long probe sequence, which crafted constants could cause, is replaced by binary search.
The method does not affect labels, except that hashing gives all gaps the same one.
"""

import math
import os
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.shm.index.code_space import FIRST_NUMBER_LABEL, TEST_WIDTH, CodeSpaces
from pubsub_cluster.workers.kernels.encoding import lookup as kernels
from pubsub_cluster.workers.kernels.inputs import kernel_input
from pubsub_cluster.workers.kernels.scalars import uint64

DIRECT_SIZE_MIN = 256
"""A direct table may have this many slots, or `DIRECT_SPREAD` per constant if that is more."""
DIRECT_SPREAD = 8
DIRECT_SIZE_MAX = 1 << 22
BYTE_PLACES = 256
"""The most slots added to one table to cover all int8 values. `BYTE_PLACES_MAX` limits the total."""
BYTE_PLACES_MAX = 1 << 18
HASH_COUNT_MIN = 5
"""Fewer constants are found as fast by binary search."""
GUIDED_COUNT_MIN = 64
PROBES_MAX = 64
_SEED = int.from_bytes(os.urandom(8), "little")
_METHOD_NAMES = ("search", "direct", "hash", "guided")


class LookupChoice(NamedTuple):
    """The name of the method by which one attribute's values are looked up, for each value kind."""

    numbers: str
    number_count: int
    texts: str
    text_count: int


class LookupTables(NamedTuple):
    """What a `kernels.Lookup` has besides the code spaces."""

    number_method: I8
    number_low: I8
    number_table: I8
    number_places: I4
    text_method: I8
    text_table: I8
    text_slot: I8
    seed: int


def build_lookup(spaces: CodeSpaces, test: I4 | None = None) -> kernels.Lookup:
    """Return the lookup for `spaces`; arguments as for `lookup_tables`."""
    return lookup_of(spaces, lookup_tables(spaces, test))


def lookup_tables(spaces: CodeSpaces, test: I4 | None = None) -> LookupTables:
    """Return the tables for `spaces`.

    Parameters
    ----------
    spaces : CodeSpaces
    test : int32[4P], optional
        All label tests on these labels; without them every attribute is taken to be compared by order.
    """
    attribute_count = spaces.attribute_count
    ordered = np.ones((2, attribute_count), bool) if test is None else kinds_with_order(spaces, test)
    number_method, number_low, number_size = _number_methods(spaces, ordered[0])
    text_count = np.diff(spaces.text_start).astype(np.int64)
    text_method = np.where(~ordered[1] & (text_count >= HASH_COUNT_MIN), kernels.HASH, kernels.SEARCH)
    number_table = _starts(number_size)
    text_table = _starts(np.where(text_method == kernels.HASH, _slot_count(text_count), 0))
    places = _number_places(spaces, number_method, number_low, number_table)
    text_slot = np.full(2 * text_table[-1], -1, np.int64)
    tables = LookupTables(
        number_method, number_low, number_table, places, text_method, text_table, text_slot, _SEED
    )
    numbers, texts = lookup_of(spaces, tables)
    for attribute in np.flatnonzero(number_method == kernels.HASH).tolist():
        if kernels.fill_number_slots(attribute, numbers, places) > PROBES_MAX:
            number_method[attribute] = kernels.SEARCH
    for attribute in np.flatnonzero(text_method == kernels.HASH).tolist():
        if kernels.fill_text_slots(attribute, texts, text_slot) > PROBES_MAX:
            text_method[attribute] = kernels.SEARCH
    return tables


def lookup_of(spaces: CodeSpaces, tables: LookupTables) -> kernels.Lookup:
    """Return the kernels' view of code spaces and their tables; nothing of their size is copied."""
    number_method, number_low, number_table, places, text_method, text_table, text_slot, seed = tables
    number_count = np.diff(spaces.number_start).astype(np.int64)
    numbers = kernels.NumberLookup(
        kernel_input(number_method, np.int8),
        kernel_input(spaces.number_start, np.int64),
        kernel_input(spaces.number_whole, np.int64),
        kernel_input(spaces.number_part, np.float64),
        kernel_input(number_low, np.int64),
        kernel_input(number_table, np.int64),
        kernel_input(places, np.int32),
        kernel_input(places, np.int32),  # an attribute has places of one kind only
        uint64(seed),
    )
    texts = kernels.TextLookup(
        kernel_input(text_method, np.int8),
        kernel_input(spaces.text_start, np.int64),
        kernel_input(FIRST_NUMBER_LABEL + 2 * number_count + 1, np.int64),
        kernel_input(spaces.text_offset, np.int64),
        kernel_input(spaces.text_bytes, np.uint8),
        kernel_input(spaces.text_prefix, np.uint64),
        kernel_input(text_table, np.int64),
        kernel_input(text_slot, np.int64),
        uint64(seed),
    )
    return kernels.Lookup(numbers, texts)


def kinds_with_order(spaces: CodeSpaces, test: I4) -> npt.NDArray[np.bool_]:
    """Return for which attributes some test distinguishes between the gaps of a kind.

    For the others all values that are not constants behave alike: they may share one gap label.

    Parameters
    ----------
    spaces : CodeSpaces
    test : int32[4P]
        All tests on these labels.

    Returns
    -------
    bool[2, A]
        Numbers, texts.
    """
    attribute, lo, hi, reference = test.reshape(-1, TEST_WIDTH).astype(np.int64).T
    plain = (attribute >= 0) & (reference < 0) & (lo <= hi)
    attribute, lo, hi = attribute[plain], lo[plain], hi[plain]
    first_text = FIRST_NUMBER_LABEL + 2 * np.diff(spaces.number_start).astype(np.int64) + 1
    regions = (
        (np.full(spaces.attribute_count, FIRST_NUMBER_LABEL), first_text - 1),
        (first_text, np.diff(spaces.label_start) - 1),
    )
    found = np.zeros((2, spaces.attribute_count), bool)
    for kind, (first, last) in enumerate(regions):
        start, end = first[attribute], last[attribute]
        is_constant = (lo == hi) & ((lo - start) & 1 == 1)
        is_cut = ((start < lo) & (lo <= end)) | ((start <= hi) & (hi < end))
        found[kind, attribute[is_cut & ~is_constant]] = True
    return found


def choices_of(lookup: kernels.Lookup) -> list[LookupChoice]:
    """Return how each attribute is looked up, for reports."""
    columns = (
        lookup.numbers.number_method,
        np.diff(lookup.numbers.number_first),
        lookup.texts.text_method,
        np.diff(lookup.texts.text_first),
    )
    return [
        LookupChoice(_METHOD_NAMES[numbers], number_count, _METHOD_NAMES[texts], text_count)
        for numbers, number_count, texts, text_count in zip(*(c.tolist() for c in columns), strict=True)
    ]


def _number_methods(spaces: CodeSpaces, is_ordered: npt.NDArray[np.bool_]) -> tuple[I8, I8, I8]:
    """Return method, integer of the first place, and table size per attribute."""
    attribute_count = spaces.attribute_count
    method = np.full(attribute_count, kernels.SEARCH, np.int64)
    low = np.zeros(attribute_count, np.int64)
    size = np.zeros(attribute_count, np.int64)
    first = spaces.number_start.astype(np.int64)
    count = np.diff(first)
    byte_places_left = BYTE_PLACES_MAX
    fractions = np.concatenate((np.zeros(1, np.int64), np.cumsum(spaces.number_part != 0.0)))
    for attribute in np.flatnonzero(count).tolist():
        start, stop = int(first[attribute]), int(first[attribute + 1])
        smallest, largest = int(spaces.number_whole[start]), int(spaces.number_whole[stop - 1])
        spread = largest - smallest + 1
        is_whole = fractions[stop] == fractions[start]
        can_pad = smallest > INT64_MIN and largest < INT64_MAX
        widest = min(max(DIRECT_SIZE_MIN, DIRECT_SPREAD * (stop - start)), DIRECT_SIZE_MAX)
        if is_whole and can_pad and spread <= widest:
            method[attribute] = kernels.DIRECT
            low[attribute], size[attribute], more = _direct_places(smallest, largest, byte_places_left)
            byte_places_left -= more
        elif not is_ordered[attribute] and stop - start >= HASH_COUNT_MIN:
            method[attribute] = kernels.HASH
            size[attribute] = int(_slot_count(np.array([stop - start]))[0])
        elif stop - start >= GUIDED_COUNT_MIN and (scale := _mark_scale(_values(spaces, attribute))):
            method[attribute], marks = kernels.GUIDED, stop - start
            size[attribute] = (marks >> kernels.BUCKET_SHIFT) + 1 + marks + kernels.MARKS_COUNTED + 1
            low[attribute] = np.float64(scale).view(np.int64)
    return method, low, size


def _values(spaces: CodeSpaces, attribute: int) -> F8:
    own = slice(spaces.number_start[attribute], spaces.number_start[attribute + 1])
    return spaces.number_whole[own] + spaces.number_part[own]


def _mark_scale(values: F8) -> float:
    """Return the marks per unit with which the constants span them all; 0 if doubles cannot express that."""
    outliers = len(values) >> kernels.OUTLIER_SHIFT
    spread = values.item(-1 - outliers) - values.item(outliers)
    return kernels.MARK_MAX / spread if 1e-290 < spread < math.inf else 0.0


def _direct_places(smallest: int, largest: int, byte_places_left: int) -> tuple[int, int, int]:
    """Return a direct table's first value, its size, and the slots added to cover all int8 values.

    One extra slot at each end represents all values beyond it. One-byte columns are the most common input.
    """
    low, high = smallest - 1, largest + 1
    least, most = min(low, kernels.INT8_MIN), max(high, kernels.INT8_MAX)
    more = (most - least) - (high - low)
    if more > min(BYTE_PLACES, byte_places_left):
        return low, high - low + 1, 0
    return least, most - least + 1, more


def _number_places(spaces: CodeSpaces, method: I8, low: I8, table: I8) -> I4:
    """Return the labels of attributes by table, the buckets of guided ones, and free slots of the others."""
    label = np.full(int(table[-1]), -1, np.int32)
    for attribute in np.flatnonzero(method == kernels.DIRECT).tolist():
        first, stop = int(spaces.number_start[attribute]), int(spaces.number_start[attribute + 1])
        start, end = int(table[attribute]), int(table[attribute + 1])
        place = spaces.number_whole[first:stop] - low[attribute]
        is_constant = np.zeros(end - start, np.int32)
        is_constant[place] = 1
        # Constants up to and including a value count twice; a constant itself is one label below its gap.
        label[start:end] = FIRST_NUMBER_LABEL + 2 * np.cumsum(is_constant) - is_constant
    for attribute in np.flatnonzero(method == kernels.GUIDED).tolist():
        values = _values(spaces, attribute)
        with np.errstate(over="ignore"):  # as in `kernels.mark_of`
            scaled = (values - values[len(values) >> kernels.OUTLIER_SHIFT]) * _mark_scale(values)
        marks, bucket_count = (
            scaled.clip(0, kernels.MARK_MAX).astype(np.int64),
            len(values) >> kernels.BUCKET_SHIFT,
        )
        sizes = np.bincount(marks * bucket_count >> kernels.MARK_BITS, minlength=bucket_count)
        padding = np.full(kernels.MARKS_COUNTED + 1, kernels.MARK_MAX + 1)
        label[table[attribute] : table[attribute + 1]] = np.concatenate(
            (spaces.number_start[attribute] + _starts(sizes), marks, padding)
        )
    return label


def _slot_count(count: I8) -> I8:
    """Return a power of two of at least twice `count`."""
    found: I8 = np.int64(1) << np.ceil(np.log2(2 * np.maximum(count, 1))).astype(np.int64)
    return found


def _starts(size: I8) -> I8:
    start = np.zeros(len(size) + 1, np.int64)
    np.cumsum(size, out=start[1:])
    return start
