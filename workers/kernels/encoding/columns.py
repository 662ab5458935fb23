"""Encodes dense columns straight from a payload's bytes into event-major labels.

One call handles all columns, because a call costs as much as a few thousand labels. Events are processed in
blocks, so that the strided output stays in the L1 cache. The next block is prefetched, since the hardware
cannot predict one line from each of many columns.

Integers of every width are read as eight bytes and shifted, so the payload needs eight bytes of padding.
"""

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.shm.index.code_space import FALSE_LABEL, FIRST_NUMBER_LABEL, MISSING_LABEL
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.encoding.lookup import (
    BUCKET_SHIFT,
    DIRECT,
    GUIDED,
    INT8_MAX,
    INT8_MIN,
    MARKS_COUNTED,
    Lookup,
    NumberLookup,
    bucket_of,
    mark_of,
    number_label,
    scale_of,
    text_label,
)
from pubsub_cluster.workers.kernels.parsing.entries import KIND_NUMBER, KIND_TEXT, key_of_double
from pubsub_cluster.workers.kernels.parsing.readings import PLAIN, read_value
from pubsub_cluster.workers.kernels.prefetch import prefetch
from pubsub_cluster.workers.kernels.scalars import int8, int64, uint64
from pubsub_cluster.workers.kernels.tables import Index
from pubsub_cluster.workers.kernels.text import double_of, integer_of, load_word

INTEGERS, DOUBLES, BOOLEANS, TEXTS = range(4)
COLUMN_TYPE, COLUMN_ATTRIBUTE, COLUMN_VALID, COLUMN_VALUES, COLUMN_OFFSETS, COLUMN_ITEM = 0, 1, 2, 3, 4, 5
COLUMN_UNLESS, COLUMN_READING, COLUMN_WIDTH = 6, 7, 8
NO_BUFFER = -1
BLOCK_EVENTS = LINE_BYTES = 64
_BYTES = 8


@leaf
def load_integer(data: U1, at: int, item: int) -> int:
    """Return the integer of `item` bytes at `at`; eight bytes must exist."""
    beyond = 8 * (_BYTES - item)
    return integer_of(load_word(data, at) << uint64(beyond)) >> beyond


@leaf
def prefetch_block(data: U1, columns: I8, first: int) -> None:
    """Prefetch the fixed-width values of the block that starts at event `first`."""
    for at in range(columns.shape[0]):
        if columns[at, COLUMN_TYPE] < TEXTS:
            item = columns[at, COLUMN_ITEM]
            last = columns[at, COLUMN_VALUES] + item * first + LINE_BYTES - 1
            for line in range(item):
                prefetch(data, last + LINE_BYTES * line)


@leaf
def guided_labels(
    data: U1, at: int, attribute: int, numbers: NumberLookup, to: tuple[int, int, int], label: I4
) -> None:
    """Find the labels of the doubles from `at` on; `to` as below.

    Each pass prefetches what the next one reads, since a lookup would otherwise wait for memory at each step.
    """
    scale, slots, table = scale_of(numbers, attribute), numbers.number_slot, numbers.number_table[attribute]
    first = numbers.number_first[attribute]
    count = numbers.number_first[attribute + 1] - first
    marks = table + (count >> BUCKET_SHIFT) + 1 - first  # plus a constant's number
    source, has_ties = at, False
    for place in range(to[0], to[1], to[2]):
        whole, part = key_of_double(double_of(load_word(data, source)))
        mark = mark_of(scale, whole, part)
        label[Index(place)] = mark
        prefetch(slots, table + bucket_of(mark, count))
        source += _BYTES
    for place in range(to[0], to[1], to[2]):
        near = marks + slots[Index(table + bucket_of(label[Index(place)], count))]
        prefetch(slots, near)
        prefetch(slots, near + MARKS_COUNTED)
    for place in range(to[0], to[1], to[2]):
        mark = int64(label[Index(place)])
        constant = int64(slots[Index(table + bucket_of(mark, count))])
        near = marks + constant
        for step in range(MARKS_COUNTED):  # a search would have branches that cannot be predicted
            constant += int64(slots[Index(near + step)] < mark)
        label[Index(place)] = FIRST_NUMBER_LABEL + 2 * (constant - first)
        if slots[Index(marks + constant)] <= mark:
            label[Index(place)], has_ties = MISSING_LABEL, True
            prefetch(numbers.number_whole, constant)
            prefetch(numbers.number_part, constant)
    for place in range(to[0], to[1] if has_ties else 0, to[2]):
        if label[Index(place)] == MISSING_LABEL:
            whole, part = key_of_double(double_of(load_word(data, at)))
            label[Index(place)] = number_label(numbers, attribute, whole, part)
        at += _BYTES


@leaf
def direct_labels(
    data: U1,
    values: tuple[int, int],
    attribute: int,
    numbers: NumberLookup,
    to: tuple[int, int, int],
    label: I4,
) -> None:
    """Find the labels of integers by table.

    `values` is (place in `data`, bytes of each), `to` is (first, stop, step) in `label`.
    """
    at, item = values
    first, stop, step = to
    low = numbers.number_low[attribute]
    table = numbers.number_table[attribute]
    high = low + (numbers.number_table[attribute + 1] - table - 1)
    direct = numbers.direct_label
    if item == 1 and low <= INT8_MIN and high >= INT8_MAX:  # no clamping: twice as fast
        for place in range(first, stop, step):
            value = int64(int8(data[Index(at)]))
            label[Index(place)] = direct[Index(table - low + value)]
            at += 1
        return
    for place in range(first, stop, step):
        value = load_integer(data, at, item)
        label[Index(place)] = direct[Index(table + (min(max(value, low), high) - low))]
        at += item


@leaf
def column_labels(
    data: U1,
    column: tuple[int, int, int, int, int, int, int, int],
    span: tuple[int, int],
    lookup: Lookup,
    to: tuple[int, int],
    label: I4,
) -> None:
    """Find the labels of the rows of `span` of one column; as `direct_labels`, `to` = (first, step)."""
    kind, attribute, valid, values, offsets, item, unless, reading = column
    first, stop = span
    place, step = to
    for row in range(first, stop):
        found = int64(MISSING_LABEL)
        if (valid != NO_BUFFER and data[valid + row] == 0) or (unless != NO_BUFFER and data[unless + row]):
            pass
        elif kind == BOOLEANS:
            found = int64(FALSE_LABEL + (1 if data[values + row] else 0))
        else:
            if kind == TEXTS:
                start = values + integer_of(load_word(data, offsets + _BYTES * row))
                end = values + integer_of(load_word(data, offsets + _BYTES * (row + 1)))
                value = int64(KIND_TEXT), start, 0.0, end
            elif kind == DOUBLES:
                whole, part = key_of_double(double_of(load_word(data, values + item * row)))
                value = int64(KIND_NUMBER), whole, part, whole
            else:
                value = int64(KIND_NUMBER), load_integer(data, values + item * row, item), 0.0, row
            is_number, whole, part = kind != TEXTS, value[1], value[2]
            if reading != PLAIN:
                is_number, whole, part = read_value(reading, value, data)
            elif kind == TEXTS:
                found = text_label(lookup.texts, attribute, data, value[1], value[3])
            if is_number:
                found = number_label(lookup.numbers, attribute, whole, part)
        label[Index(place)] = found
        place += step


@leaf
def drop_gaps(first: int, stop: int, columns: I8, to: int, entry_start: I8, out: tuple[I4, I4]) -> int:
    """Remove missing values from the events [first, stop), whose entries start at `to`; return the end."""
    out_attribute, out_label = out
    at = to
    for event in range(first, stop):
        entry_start[event] = to
        for column in range(columns.shape[0]):
            label = out_label[Index(at)]
            out_attribute[Index(to)] = columns[column, COLUMN_ATTRIBUTE]
            out_label[Index(to)] = label
            to += 1 if label != MISSING_LABEL else 0
            at += 1
    return to


@kernel
def encode_columns(
    data: U1,
    columns: I8,
    span: tuple[int, int],
    has_gaps: bool,
    lookup: Lookup,
    entry_start: I8,
    out: tuple[I4, I4],
) -> None:
    """Find the labels of dense columns and gather them event by event.

    ============  =============================================================================  ===
    data          uint8[], the payload and eight bytes more                                      in
    columns       int64[c, 8], by attribute ascending: type, attribute, first byte of            in
                  validity (NO_BUFFER: all rows have values), values and text offsets;
                  bytes of a value; first byte of a validity whose rows to leave out; reading
    span          (first, stop): n events of the payload                                         in
    has_gaps      whether a column has a validity; without, `entry_start` and the attributes     in
                  of `out` are not written: all events have all columns
    lookup        `lookup.Lookup`                                                                in
    entry_start   int64[n+1]                                                                     out
    out           (attribute int32[c * n], label int32[c * n])                                   out
    ============  =============================================================================  ===
    """
    width = int64(columns.shape[0])
    to = int64(0)
    begin, until = span
    _, out_label = out
    for first in range(begin, until, BLOCK_EVENTS):
        stop = min(first + BLOCK_EVENTS, until)
        end = to + (stop - first) * width
        prefetch_block(data, columns, stop)
        for at in range(width):
            kind, attribute = columns[at, COLUMN_TYPE], columns[at, COLUMN_ATTRIBUTE]
            valid, values = columns[at, COLUMN_VALID], columns[at, COLUMN_VALUES]
            item = columns[at, COLUMN_ITEM]
            unless, reading = columns[at, COLUMN_UNLESS], columns[at, COLUMN_READING]
            is_plain, method = (
                valid == NO_BUFFER and reading == PLAIN,
                lookup.numbers.number_method[attribute],
            )
            start, places = values + item * first, (to + at, end, width)
            if is_plain and kind == INTEGERS and method == DIRECT:
                direct_labels(data, (start, item), attribute, lookup.numbers, places, out_label)
            elif is_plain and kind == DOUBLES and method == GUIDED:
                guided_labels(data, start, attribute, lookup.numbers, places, out_label)
            else:
                column = kind, attribute, valid, values, columns[at, COLUMN_OFFSETS], item, unless, reading
                column_labels(data, column, (first, stop), lookup, (to + at, width), out_label)
        to = drop_gaps(first - begin, stop - begin, columns, to, entry_start, out) if has_gaps else end
    if has_gaps:
        entry_start[until - begin] = to


@kernel
def has_nan(data: U1, columns: I8, event_count: int) -> bool:
    """Return whether any float64 column contains NaN. `columns` is as for `encode_columns`."""
    found = False
    for at in range(columns.shape[0]):
        if columns[at, COLUMN_TYPE] == DOUBLES:
            valid = columns[at, COLUMN_VALID]
            for row in range(event_count):
                value = double_of(load_word(data, columns[at, COLUMN_VALUES] + _BYTES * row))
                found |= value != value and (valid == NO_BUFFER or data[valid + row] != 0)
    return found
