"""Encodes values into event-major labels: the first phase in the papers.

For values grouped by attribute, `encode_numbers`, `encode_texts` and `encode_booleans` look up the labels and
`arrange` sorts them by event. `encode_entries` handles scanned rows, and `columns` dense columns. Inputs are
read-only contiguous arrays (`workers.kernels.inputs`).
"""

from pubsub_cluster.base.arrays import F8, I1, I4, I8, U1
from pubsub_cluster.shm.index.code_space import FALSE_LABEL
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.encoding.lookup import (
    Lookup,
    NumberLookup,
    TextLookup,
    number_label,
    text_label,
)
from pubsub_cluster.workers.kernels.parsing.entries import KIND_BOOLEAN, KIND_NUMBER
from pubsub_cluster.workers.kernels.scalars import (
    Word,
    int32,
    int64,
    uint64,
)
from pubsub_cluster.workers.kernels.tables import Index

# Gaps of Shell's sort (Ciura, extended): most events have few entries, but arrays may have a million.
_GAPS = (227011, 44842, 8858, 1750, 701, 301, 132, 57, 23, 10, 4, 1)
_MASK_BITS = 64


@kernel
def encode_numbers(
    event: I4, keys: tuple[I8, F8], numbers: NumberLookup, attribute: int, at: int, out: tuple[I4, I4]
) -> int:
    """Find the labels of one attribute's numbers.

    ==========  ==================================================  ===
    event       int32[k], ascending                                 in
    keys        (whole int64[k], part float64[k])                   in
    numbers     `lookup.NumberLookup`                               in
    attribute   int                                                 in
    at          first row of `out` to fill                          in
    out         (event int32[], label int32[]), rows at .. at + k   out
    ==========  ==================================================  ===

    Returns
    -------
    int
        How many rows have the event of the row before: above 0 means several values.
    """
    whole, part = keys
    out_event, out_label = out
    repeats = int64(0)
    previous = int32(-1)
    for row in range(event.shape[0]):
        out_event[at + row] = event[row]
        out_label[at + row] = number_label(numbers, int64(attribute), whole[row], part[row])
        if event[row] == previous:
            repeats += 1
        previous = event[row]
    return repeats


@kernel
def encode_texts(
    event: I4, spans: tuple[I8, I8, U1], texts: TextLookup, attribute: int, at: int, out: tuple[I4, I4]
) -> int:
    """Find the labels of one attribute's texts; as `encode_numbers`, with

    ==========  ==================================================  ==
    spans       (start int64[k], end int64[k], data uint8[])        in
    texts       `lookup.TextLookup`                                 in
    ==========  ==================================================  ==
    """
    start, end, data = spans
    out_event, out_label = out
    repeats = int64(0)
    previous = int32(-1)
    for row in range(event.shape[0]):
        out_event[at + row] = event[row]
        out_label[at + row] = text_label(texts, int64(attribute), data, start[row], end[row])
        if event[row] == previous:
            repeats += 1
        previous = event[row]
    return repeats


@kernel
def encode_booleans(event: I4, value: U1, at: int, out: tuple[I4, I4]) -> int:
    """Find the labels of one attribute's booleans (`value` uint8[k]); as `encode_numbers`."""
    out_event, out_label = out
    repeats = int64(0)
    previous = int32(-1)
    for row in range(event.shape[0]):
        out_event[at + row] = event[row]
        out_label[at + row] = FALSE_LABEL + (1 if value[row] else 0)
        if event[row] == previous:
            repeats += 1
        previous = event[row]
    return repeats


@kernel
def arrange(
    segments: tuple[I4, I8, I8], rows: tuple[I4, I4], entry_start: I8, entries: tuple[I4, I4]
) -> None:
    """Bring all columns into event-major order; an event's attributes come in the order of the segments.

    ============  ==============================================================================  ===
    segments      (attribute int32[s], first int64[s], stop int64[s]): rows of each column         in
    rows          (event int32[], label int32[])                                                   in
    entry_start   int64[n+1], zeros; becomes the first entry of each event                         out
    entries       (attribute int32[], label int32[])                                               out
    ============  ==============================================================================  ===
    """
    attribute, first, stop = segments
    event, label = rows
    out_attribute, out_label = entries
    event_count = entry_start.shape[0] - 1
    for segment in range(attribute.shape[0]):
        for row in range(first[segment], stop[segment]):
            entry_start[event[row]] += 1
    total = 0
    for at in range(event_count + 1):
        count = entry_start[at]
        entry_start[at] = total
        total += count
    for segment in range(attribute.shape[0]):
        for row in range(first[segment], stop[segment]):
            to = entry_start[event[row]]
            out_attribute[to] = attribute[segment]
            out_label[to] = label[row]
            entry_start[event[row]] = to + 1
    for at in range(event_count, 0, -1):
        entry_start[at] = entry_start[at - 1]
    entry_start[0] = 0


@leaf
def sort_event(attribute: I4, label: I4, first: int, stop: int) -> int:
    """Sort the entries [first, stop) by attribute and label, drop repeats; return the new stop."""
    at = first + 1
    while at < stop and (
        attribute[at - 1] < attribute[at]
        or (attribute[at - 1] == attribute[at] and label[at - 1] < label[at])
    ):
        at += 1
    if at >= stop:  # usual: publishers tend to use the catalogue's attribute order
        return stop
    for gap in _GAPS:
        for at in range(first + gap, stop):
            a = attribute[at]
            b = label[at]
            to = at
            while to - gap >= first and (
                attribute[to - gap] > a or (attribute[to - gap] == a and label[to - gap] > b)
            ):
                attribute[to] = attribute[to - gap]
                label[to] = label[to - gap]
                to -= gap
            attribute[to] = a
            label[to] = b
    kept = first
    for at in range(first, stop):
        if kept == first or attribute[at] != attribute[kept - 1] or label[at] != label[kept - 1]:
            attribute[kept] = attribute[at]
            label[kept] = label[at]
            kept += 1
    return kept


@leaf
def _count_ones(word: Word) -> int:
    """Return the number of set bits of a uint64 (population count)."""
    pairs = uint64(0x3333333333333333)
    word -= (word >> uint64(1)) & uint64(0x5555555555555555)
    word = (word & pairs) + ((word >> uint64(2)) & pairs)
    word = (word + (word >> uint64(4))) & uint64(0x0F0F0F0F0F0F0F0F)
    return int64((word * uint64(0x0101010101010101)) >> uint64(56))


@leaf
def _attribute_mask(name: I4, attribute_of: I4, first: int, stop: int) -> Word:
    """Return the attributes of the entries [first, stop) as bits; 0 if one repeats or does not fit."""
    mask = uint64(0)
    for at in range(first, stop):
        attribute = attribute_of[Index(name[Index(at)])]
        if attribute >= 0:
            if attribute >= _MASK_BITS or (mask >> uint64(attribute)) & uint64(1):
                return uint64(0)
            mask |= uint64(1) << uint64(attribute)
    return mask


@kernel
def encode_entries(
    events: tuple[I8, I8],
    values: tuple[I4, I1, I8, F8, I8, U1],
    attribute_of: I4,
    lookup: Lookup,
    entry_start: I8,
    out: tuple[I4, I4],
) -> None:
    """Encode event-major entries, sorting each event's by attribute and label.

    ============  =====================================================================================  ===
    events        (first int64[n], stop int64[n]): entries of each event                                 in
    values        (name int32[], kind int8[], whole int64[], part float64[], stop int64[], data uint8[])  in
    attribute_of  int32[names], -1 for names that no predicate mentions                                  in
    lookup        `lookup.Lookup`                                                                        in
    entry_start   int64[n+1]                                                                             out
    out           (attribute int32[], label int32[]), sized for all entries                              out
    ============  =====================================================================================  ===
    """
    first, stop = events
    name, kind, whole, part, text_stop, data = values
    out_attribute, out_label = out
    to = int64(0)
    for event in range(first.shape[0]):
        entry_start[event] = start = to
        # An entry's sorted position is the number of lower bits in the mask, so most events need no sort.
        mask = _attribute_mask(name, attribute_of, first[event], stop[event])
        for at in range(Index(first[event]), Index(stop[event])):
            attribute = attribute_of[Index(name[at])]
            if attribute < 0:
                continue
            if kind[at] == KIND_NUMBER:
                label = number_label(lookup.numbers, int64(attribute), whole[at], part[at])
            elif kind[at] == KIND_BOOLEAN:
                label = int64(FALSE_LABEL + (1 if whole[at] else 0))
            else:
                label = text_label(lookup.texts, int64(attribute), data, whole[at], text_stop[at])
            place = to
            if mask:
                place = start + _count_ones(mask & ((uint64(1) << uint64(attribute)) - uint64(1)))
            out_attribute[Index(place)] = attribute
            out_label[Index(place)] = label
            to += 1
        if not mask:
            to = sort_event(out_attribute, out_label, start, to)
    entry_start[first.shape[0]] = to
