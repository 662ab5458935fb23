"""Scatters an event into scratch arrays indexed by attribute or predicate.

Digits form keys; labels and flags decide the residual predicates. They are written separately, because one
event is probed while the previous one is still to be checked. A part's several digits are its *options*.
"""

from pubsub_cluster.base.arrays import I4, I8, U2
from pubsub_cluster.workers.kernels._jit import leaf, routine
from pubsub_cluster.workers.kernels.matching.arguments import EventEntries
from pubsub_cluster.workers.kernels.scalars import int32, int64
from pubsub_cluster.workers.kernels.tables import (
    NO_DIGIT,
    SEEN_SIZE,
    SEVERAL,
    SEVERAL_DIGITS,
    Digits,
    EventFacts,
    FlagLists,
    Index,
    Points,
    Slices,
)


@leaf
def point_of(attribute: int, label: int, points: Points) -> int:
    """Return the point predicate of a label, -1 for none."""
    base = points.point_base[Index(attribute)]
    if base < 0:
        return int32(-1)
    return points.label_point[Index(base + label)]


@leaf
def slice_of(attribute: int, label: int, slices: Slices) -> int:
    """Return the slice of a label; the attribute has slices."""
    first = int64(slices.slice_start[attribute])
    lo = first
    hi = int64(slices.slice_start[attribute + 1])
    while hi - lo > 1:
        mid = (lo + hi) >> 1
        if slices.slice_label[Index(mid)] <= label:
            lo = mid
        else:
            hi = mid
    return lo - first


@leaf
def set_options(code: int, first: int, stop: int, digits: Digits) -> None:
    """Make ``option_digit[first:stop]`` the digits of a part code."""
    if stop - first == 1:
        digits.digit_of[code] = digits.option_digit[first]
    elif stop > first:
        digits.digit_of[code] = SEVERAL_DIGITS
        digits.option_start[code] = first
        digits.option_count[code] = stop - first


@routine
def list_points(
    attribute: int, span: tuple[int, int], offset: int, points: Points, entry_label: I4, digits: Digits
) -> int:
    """List the points of the labels of the entries of `span`; return the next free option."""
    first, stop = span
    digits.digit_of[2 * attribute] = NO_DIGIT
    at = int64(offset)
    for entry in range(first, stop):
        point = point_of(attribute, entry_label[entry], points)
        if point >= 0:
            digits.option_digit[at] = point
            at += 1
    set_options(2 * attribute, int64(offset), at, digits)
    return at


@leaf
def list_cells(
    attribute: int, span: tuple[int, int], offset: int, slices: Slices, entry_label: I4, digits: Digits
) -> int:
    """List the distinct cells of the labels of the entries of `span`; return the next free option."""
    first, stop = span
    cell_count = int64(slices.slice_start[attribute + 1] - slices.slice_start[attribute] - 1)
    at = int64(offset)
    for entry in range(first, stop):
        above = slice_of(attribute, entry_label[entry], slices)
        for cell in range(max(above - 1, 0), min(above + 1, cell_count)):
            known = False
            for option in range(offset, at):
                known |= digits.option_digit[option] == cell
            if not known:
                digits.option_digit[at] = cell
                at += 1
    set_options(2 * attribute + 1, int64(offset), at, digits)
    return at


@leaf
def list_options(
    event: int, has_cells: bool, points: Points, slices: Slices, entries: EventEntries, digits: Digits
) -> None:
    """List the options of attributes with several values, and the cells of all."""
    entry_start, entry_attribute, entry_label = entries
    entry = entry_start[event]
    stop = entry_start[event + 1]
    offset = int64(0)
    while entry < stop:
        first = entry
        attribute = int64(entry_attribute[Index(entry)])
        entry += 1
        while entry < stop and entry_attribute[Index(entry)] == attribute:
            entry += 1
        span = first, entry
        if entry - first > 1:
            offset = list_points(attribute, span, offset, points, entry_label, digits)
        if has_cells and slices.slice_start[attribute + 1] > slices.slice_start[attribute]:
            offset = list_cells(attribute, span, offset, slices, entry_label, digits)


@leaf
def write_digits(
    event: int,
    points: Points,
    slices: Slices,
    entries: EventEntries,
    event_points: tuple[I4, int],
    digits: Digits,
) -> tuple[int, bool]:
    """Write an event's digits, and list its points in `event_points` = (array, offset) for `flag_points`.

    Returns the number of points and whether every attribute is single-valued.
    """
    entry_start, entry_attribute, entry_label = entries
    point_list, offset = event_points
    previous = int32(-1)
    has_cells = slices.slice_label.shape[0] != 0
    is_single = True
    count = int64(0)
    for entry in range(entry_start[event], entry_start[event + 1]):
        attribute = entry_attribute[Index(entry)]
        point = point_of(attribute, entry_label[Index(entry)], points)
        point_list[Index(offset + count)] = point
        count += 1 if point >= 0 else 0
        digits.digit_of[Index(2 * attribute)] = point
        is_single &= attribute != previous
        previous = attribute
    if has_cells or not is_single:
        list_options(event, has_cells, points, slices, entries, digits)
    return count, is_single


@leaf
def clear_digits(event: int, entries: EventEntries, part_codes: I4, digit_of: I4) -> None:
    """Undo `write_digits` for the parts that keys use. An `event` of -1 clears all of them."""
    entry_start, entry_attribute, _ = entries
    if event < 0 or part_codes.shape[0] <= entry_start[event + 1] - entry_start[event]:
        for at in range(part_codes.shape[0]):
            digit_of[Index(part_codes[Index(at)])] = NO_DIGIT
    else:
        for entry in range(entry_start[event], entry_start[event + 1]):
            code = 2 * entry_attribute[Index(entry)]
            digit_of[Index(code)] = NO_DIGIT
            digit_of[Index(code + 1)] = NO_DIGIT


@leaf
def seen_at(attribute: int, label: int) -> int:
    """Return a label's position in `EventFacts.seen`. Only every second label is a constant."""
    return Index((int64(label >> 1) + 1_021 * int64(attribute)) & (SEEN_SIZE - 1))


@leaf
def write_labels(span: tuple[int, int], entry_attribute: I4, entry_label: I4, facts: EventFacts) -> None:
    """Write the labels of the entries of `span` into scratch."""
    first, stop = span
    previous = int32(-1)
    for entry in range(first, stop):
        attribute = entry_attribute[Index(entry)]
        label = entry_label[Index(entry)]
        if attribute == previous:
            if facts.label_of[Index(attribute)] != SEVERAL:
                facts.several[Index(2 * attribute)] = entry - 1
                facts.seen[seen_at(attribute, entry_label[Index(entry - 1)])] = 1
            facts.seen[seen_at(attribute, label)] = 1
            facts.several[Index(2 * attribute + 1)] = entry + 1
            label = int32(SEVERAL)
        facts.label_of[Index(attribute)] = label
        previous = attribute


@leaf
def clear_labels(span: tuple[int, int], entry_attribute: I4, entry_label: I4, facts: EventFacts) -> None:
    """Undo `write_labels`."""
    first, stop = span
    for entry in range(first, stop):
        attribute = entry_attribute[Index(entry)]
        if facts.label_of[Index(attribute)] == SEVERAL:
            for value in range(entry, facts.several[Index(2 * attribute + 1)]):
                facts.seen[seen_at(attribute, entry_label[Index(value)])] = 0
        facts.label_of[Index(attribute)] = 0


@leaf
def flag_points(event_points: tuple[I4, int, int], pair: int, flag_pair: U2) -> None:
    """Write `pair` to the flags of listed points: `event_points` is (points, first item, how many)."""
    point_list, offset, count = event_points
    for at in range(offset, offset + count):
        flag_pair[Index(point_list[Index(at)])] = pair


@leaf
def flag_tests(event: int, pair: int, flags: FlagLists, entries: EventEntries, flag_pair: U2) -> None:
    """Write `pair` to the flags of the tests, other than points and bits, that hold for an event."""
    entry_start, entry_attribute, entry_label = entries
    for entry in range(entry_start[event], entry_start[event + 1]):
        base = flags.flag_base[Index(entry_attribute[Index(entry)])]
        if base >= 0:
            at = base + entry_label[Index(entry)]
            for number in range(flags.flag_start[Index(at)], flags.flag_start[Index(at + 1)]):
                flag_pair[Index(flags.flag_test[Index(number)])] = pair


@leaf
def set_flags(
    event: int,
    entries: EventEntries,
    bits: tuple[I8, I4],
    attribute_point: I4,
    flags: FlagLists,
    flag_pair: U2,
    pair: int,
) -> None:
    """Write `pair`, `PAIR_HOLDS` or `PAIR_FAILS`, to the flags that hold for an event, except points."""
    bit_start, bit = bits
    base = int64(attribute_point[attribute_point.shape[0] - 1])
    for at in range(bit_start[event], bit_start[event + 1]):
        flag_pair[base + bit[at]] = pair
    if flags.flag_test.shape[0] > 0:
        flag_tests(event, pair, flags, entries, flag_pair)


@leaf
def option_of(code: int, number: int, digits: Digits) -> int:
    """Return the `number`-th digit of a part code that has one or several."""
    digit = digits.digit_of[Index(code)]
    if digit >= 0:
        return digit
    return digits.option_digit[Index(digits.option_start[Index(code)] + number)]


@leaf
def option_count_of(code: int, digits: Digits) -> int:
    """Return how many digits a part code has."""
    digit = digits.digit_of[Index(code)]
    if digit >= 0:
        return int32(1)
    return int32(0) if digit == NO_DIGIT else digits.option_count[Index(code)]


@leaf
def has_option(code: int, digit: int, digits: Digits) -> bool:
    """Return whether a digit is among those of a part code."""
    found = False
    for option in range(option_count_of(code, digits)):
        found |= option_of(code, int64(option), digits) == digit
    return found
