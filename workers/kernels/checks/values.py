"""Tests of one value against constants or another value."""

from typing import TypeAlias

from pubsub_cluster.base.arrays import U1
from pubsub_cluster.language.predicate import PredicateKind, ValueKind
from pubsub_cluster.shm.index.code_space import HAS_HI, HAS_LO, HI_OPEN, LO_OPEN
from pubsub_cluster.workers.kernels._jit import leaf, routine, separate
from pubsub_cluster.workers.kernels.catalogue import ConstantSource, PredicateSource
from pubsub_cluster.workers.kernels.checks.instructions import (
    EQUAL,
    FAILS,
    GREATER,
    HOLDS,
    LESS,
    NO_NUMBERS,
    NO_TIMES,
    UNDECIDED,
    Scratch,
    Values,
)
from pubsub_cluster.workers.kernels.parsing.entries import KIND_BOOLEAN, KIND_NUMBER, KIND_TEXT
from pubsub_cluster.workers.kernels.parsing.readings import NUMBER, TIME, read_value
from pubsub_cluster.workers.kernels.parsing.times import NO_TIME, time_at
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.strings import like
from pubsub_cluster.workers.kernels.strings.automaton import folded_char
from pubsub_cluster.workers.kernels.words.boundaries import GAP, space_words

Value: TypeAlias = tuple[int, int, float, int]
"""An entry's kind, whole, part and stop."""

_EXISTS, _RANGE, _SET = int(PredicateKind.EXISTS), int(PredicateKind.RANGE), int(PredicateKind.SET)
_TO_ENTRY_KIND = KIND_BOOLEAN - int(ValueKind.BOOLEAN)
_STAR, _QUESTION_MARK, _BACKSLASH = b"*?\\"


@leaf
def value_at(values: Values, at: int) -> Value:
    """Return an entry or a register."""
    return int64(values.kind[at]), values.whole[at], values.part[at], values.stop[at]


@leaf
def constant_at(constants: ConstantSource, at: int) -> Value:
    """Return a constant of the catalogue; a text lies in its heap."""
    kind, whole = int64(constants.constant_kind[at]) + _TO_ENTRY_KIND, constants.constant_whole[at]
    if kind == KIND_TEXT:
        return kind, whole, 0.0, whole + constants.constant_size[at]
    return kind, whole, constants.constant_part[at], whole


@leaf
def order_of(left: Value, left_data: U1, right: Value, right_data: U1) -> int:
    """Return `LESS`, `EQUAL` or `GREATER`; 0 for values of different kinds."""
    kind, one, part, stop = left
    other_kind, other, other_part, other_stop = right
    if kind != other_kind:
        return 0
    if kind == KIND_TEXT:
        for step in range(min(stop - one, other_stop - other)):
            if left_data[one + step] != right_data[other + step]:
                return LESS if left_data[one + step] < right_data[other + step] else GREATER
        one, other = stop - one, other_stop - other
    elif kind == KIND_NUMBER and one == other and part != other_part:
        return LESS if part < other_part else GREATER
    return EQUAL if one == other else LESS if one < other else GREATER


@leaf
def reads_numbers(mode: int) -> bool:
    """Return whether a comparison of two attributes reads text as numbers, as only an order does."""
    return not mode & NO_NUMBERS and bool(mode & LESS) != bool(mode & GREATER)


@leaf
def is_time_text(value: Value, data: U1) -> bool:
    """Return whether a value is a text with a date or time."""
    return value[0] == KIND_TEXT and time_at(data, value[1], value[3])[0] != NO_TIME


@separate
def _order_with_text(left: Value, right: Value, data: U1, mode: int) -> int:
    has_time = not mode & NO_TIMES and (is_time_text(left, data) or is_time_text(right, data))
    if has_time or reads_numbers(mode):
        reading = int64(TIME if has_time else NUMBER)
        (is_read, whole, part), other = read_value(reading, left, data), read_value(reading, right, data)
        if is_read and other[0]:
            kind = int64(KIND_NUMBER)
            return order_of((kind, whole, part, whole), data, (kind, other[1], other[2], whole), data)
        if is_read or other[0]:
            return LESS if left[0] == right[0] and mode & (LESS | GREATER) == LESS | GREATER else 0
    return order_of(left, data, right, data)


@leaf
def order_of_values(left: Value, right: Value, data: U1, mode: int) -> int:
    """Return `order_of` two values of an event, read as `language.arithmetic.sides_compare` reads them."""
    if left[0] == KIND_TEXT or right[0] == KIND_TEXT:
        return _order_with_text(left, right, data, mode)
    return order_of(left, data, right, data)


@leaf
def is_member(value: Value, data: U1, constants: ConstantSource, first: int, stop: int) -> bool:
    """Search constants that are sorted by kind and value."""
    while first < stop:
        middle = (first + stop) >> 1
        member = constant_at(constants, middle)
        order = order_of(value, data, member, constants.heap)
        if order == EQUAL:
            return True
        if order == LESS or value[0] < member[0]:
            stop = middle
        else:
            first = middle + 1
    return False


@leaf
def _is_in_range(
    value: Value, data: U1, predicate: int, predicates: PredicateSource, constants: ConstantSource
) -> bool:
    flags = predicates.predicate_flags[predicate]
    for end in range(2):
        if flags & (HAS_HI if end else HAS_LO):
            whole = (predicates.predicate_hi_whole if end else predicates.predicate_lo_whole)[predicate]
            part = (predicates.predicate_hi_part if end else predicates.predicate_lo_part)[predicate]
            bound = (value[0], whole, part, whole)
            if value[0] == KIND_TEXT:
                bound = constant_at(constants, whole)
            order = order_of(value, data, bound, constants.heap)
            if order == (GREATER if end else LESS):
                return False
            if order == EQUAL and flags & (HI_OPEN if end else LO_OPEN):
                return False
    return True


@leaf
def value_holds(
    value: Value, data: U1, predicate: int, predicates: PredicateSource, constants: ConstantSource
) -> bool:
    """Test one value on a predicate of the catalogue that is neither a text test nor a comparison."""
    kind = predicates.predicate_kind[predicate]
    if kind == _EXISTS:
        return True
    if kind != _SET and predicates.predicate_value_kind[predicate] + _TO_ENTRY_KIND != value[0]:
        return False
    if kind == _RANGE:
        return _is_in_range(value, data, predicate, predicates, constants)
    first = int64(predicates.predicate_constant_start[predicate])
    stop = first + predicates.predicate_constant_count[predicate]
    return is_member(value, data, constants, first, stop) == (kind == _SET)


@routine
def fits_pattern(text: Value, data: U1, pattern: Value, heap: U1, ignores_case: int, scratch: Scratch) -> int:
    """Return the outcome of a folded LIKE pattern."""
    (_, start, _, stop), (_, at, _, end), encoded = text, pattern, scratch.pattern
    if end - at + 2 > len(encoded):
        return UNDECIDED
    encoded[0] = ignores_case
    to, last_star = 1, 0
    while at < end:
        byte = int64(heap[at])
        if byte == _BACKSLASH and at + 1 < end:
            at += 1
            byte = int64(heap[at])
        elif byte == _STAR:
            byte, last_star = like.STAR, to
        elif byte == _QUESTION_MARK:
            byte = like.ONE_CHARACTER
        encoded[to] = byte
        at, to = at + 1, to + 1
    encoded[to] = like.END
    if last_star:
        encoded[last_star] = like.LAST_STAR
    answer = like.confirm_like((data, start, stop), encoded, int64(0), scratch.folding)
    return HOLDS if answer == like.HOLDS else FAILS if answer == like.FAILS else UNDECIDED


@routine
def has_phrase(text: Value, data: U1, phrase: Value, heap: U1, ignores_case: int, scratch: Scratch) -> int:
    """Return the outcome of ``contains words``: the spaced words fit the spaced phrase between two stars."""
    (_, start, _, stop), (_, first, _, last) = text, phrase
    encoded, spaced = scratch.pattern, scratch.text
    # Spacing doubles a size at most, and folding adds half.
    if 3 * (last - first + 3) > len(encoded) or 2 * (max(stop - start, last - first) + 1) > len(spaced):
        return UNDECIDED
    end = space_words(heap, first, last, scratch.word_classes, spaced, int64(0))
    encoded[0], encoded[1] = ignores_case, like.STAR
    at, to, has_gap = int64(0), 2, False
    while at < end:
        chunk, size = int64(spaced[at]), int64(1)
        has_gap |= chunk == GAP
        if ignores_case and chunk >= 0x80:
            chunk, size, at = folded_char(spaced, at, chunk, scratch.folding)
        else:
            chunk, at = int64(scratch.folding.lower[chunk]) if ignores_case else chunk, at + 1
        for step in range(size):
            encoded[to + step] = chunk >> 8 * step & 0xFF
        to += size
    encoded[to], encoded[to + 1] = like.LAST_STAR, like.END
    stop = space_words(data, start, stop, scratch.word_classes, spaced, int64(0))
    if end < 0 or stop < 0:
        return UNDECIDED
    answer = like.confirm_like((spaced, int64(0), stop), encoded, int64(0), scratch.folding)
    # A phrase with a gap has further spellings.
    return HOLDS if answer == like.HOLDS else FAILS if answer == like.FAILS and not has_gap else UNDECIDED
