"""Guards: hashes of what a row requires, which reject it without reading the catalogue.

A row requires the values of its equalities, and the *grams* (runs of four bytes) of its substrings. An event
marks the hashes of its values and grams. A row can only match if all its hashes are marked.
"""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I1, I4, U1
from pubsub_cluster.language.predicate import PredicateKind, ValueKind
from pubsub_cluster.shm.index.code_space import HAS_HI, HAS_LO, IGNORE_CASE
from pubsub_cluster.workers.kernels._jit import leaf, routine
from pubsub_cluster.workers.kernels.catalogue import ConstantSource, PredicateSource
from pubsub_cluster.workers.kernels.delta.keyed_rows import RowSource
from pubsub_cluster.workers.kernels.scalars import Word, int64, uint64
from pubsub_cluster.workers.kernels.tables import Index
from pubsub_cluster.workers.kernels.text import (
    MIX_A,
    MIX_B,
    WORD_BYTES,
    integer_of,
    same_tails,
    word_of,
)

MARK_BITS = 13
MARKS = 1 << MARK_BITS
VALUE_MARKS = MARKS // 2
"""Values have the lower marks and grams the upper ones, which a long text fills."""
ALWAYS_MARKED = 0
GUARD_HASHES = 4
NO_GUARD = 1 << (GUARD_HASHES * MARK_BITS)
"""Passes every event. All guards have this bit, so that 0 can stand for an unread row."""
HAS_GRAMS = NO_GUARD << 1
GRAM_BYTES = 4
SHARED_LITERALS_MAX = 256
"""A row with several clauses and more literals than this gets no guard."""

_RANGE, _TEXT_TEST, _TEXT = int(PredicateKind.RANGE), int(PredicateKind.TEXT), int(ValueKind.TEXT)
_LOWER_CASE = uint64(0x2020_2020)
_STAR, _QUESTION_MARK, _BACKSLASH, _K, _S = b"*?\\ks"


class Rules(NamedTuple):
    """The catalogue, and the `NameTable` number of each of its attributes."""

    rows: RowSource
    predicates: PredicateSource
    constants: ConstantSource
    name_of: I4
    predicate_operator: I1
    substring_operators: int  # a bit for each operator whose constant, but for wildcards, occurs in the text
    word_operators: int


@leaf
def _mark(name: int, word: Word) -> int:
    mixed = (word ^ word >> uint64(32) ^ uint64(name) * MIX_B) * MIX_A
    return integer_of(mixed >> uint64(65 - MARK_BITS))


@leaf
def number_mark(name: int, whole: int) -> int:
    """Return the mark of a number or a boolean."""
    return _mark(name, uint64(whole & 0x7FFF_FFFF_FFFF_FFFF))


@leaf
def text_mark(name: int, data: U1, start: int, stop: int) -> int:
    """Return the mark of a text, from its size and both ends."""
    last = word_of(data, max(start, stop - WORD_BYTES), stop)
    return _mark(name, word_of(data, start, stop) * MIX_B + last + uint64(stop - start))


@leaf
def gram_mark(data: U1, at: int) -> int:
    """Return the mark of the gram at `at`, which ignores the case of ASCII letters."""
    return VALUE_MARKS + _mark(0, word_of(data, at, at + GRAM_BYTES) | _LOWER_CASE)


@leaf
def passes(guard: int, marked: U1) -> bool:
    """Return whether all hashes of a guard are marked."""
    found = marked[Index(guard & MARKS - 1)]
    for number in range(1, GUARD_HASHES):
        found &= marked[Index(guard >> number * MARK_BITS & MARKS - 1)]
    return bool(found)


@leaf
def _equality_mark(
    predicate: int, predicates: PredicateSource, constants: ConstantSource, name_of: I4
) -> int:
    """Return the mark that all values in a range have; otherwise `ALWAYS_MARKED`."""
    if predicates.predicate_flags[predicate] & (HAS_LO | HAS_HI) != HAS_LO | HAS_HI:
        return int64(ALWAYS_MARKED)
    name = int64(name_of[predicates.predicate_attribute[predicate]])
    lo, hi = predicates.predicate_lo_whole[predicate], predicates.predicate_hi_whole[predicate]
    if predicates.predicate_value_kind[predicate] != _TEXT:
        return number_mark(name, lo) if lo == hi else int64(ALWAYS_MARKED)
    heap, size = constants.heap, int64(constants.constant_size[lo])
    start, other = constants.constant_whole[lo], constants.constant_whole[hi]
    is_one_text = lo == hi or (
        size == constants.constant_size[hi]
        and word_of(heap, start, start + size) == word_of(heap, other, other + size)
        and same_tails(heap, start, heap, other, size)
    )
    return text_mark(name, heap, start, start + size) if is_one_text else int64(ALWAYS_MARKED)


@leaf
def _is_in_all(literal: int, first_clause: int, stop_clause: int, rows: RowSource) -> bool:
    for clause in range(first_clause, stop_clause):
        is_found = False
        for at in range(rows.literal_start[clause], rows.literal_start[clause + 1]):
            is_found |= rows.literal[at] == literal
        if not is_found:
            return False
    return True


@leaf
def _is_literal_gram(heap: U1, first: int, ignores_case: bool) -> bool:
    """Return whether a gram of a pattern is sure to occur in a text that satisfies it."""
    for at in range(first, first + GRAM_BYTES):
        byte = heap[at]
        if byte in (_STAR, _QUESTION_MARK, _BACKSLASH):
            return False
        if ignores_case and (byte >= 0x80 or byte | 0x20 in (_K, _S)):  # signs beyond ASCII fold to these two
            return False
    return True


@leaf
def _with_grams(guard: int, count: int, predicate: int, rules: Rules) -> tuple[int, int]:
    """Fill a guard of `count` hashes with grams from all over the constant of a text predicate."""
    flags, constants = int64(rules.predicates.predicate_flags[predicate]), rules.constants
    if (
        flags & ~IGNORE_CASE
        or not rules.substring_operators >> int64(rules.predicate_operator[predicate]) & 1
    ):
        return guard, count
    constant = rules.predicates.predicate_constant_start[predicate]
    at, gram_count = (
        constants.constant_whole[constant],
        int64(constants.constant_size[constant]) - GRAM_BYTES + 1,
    )
    stop, stride = at + gram_count, max(gram_count // GUARD_HASHES, 1)
    while at < stop and count < GUARD_HASHES:
        if _is_literal_gram(constants.heap, at, flags != 0):
            guard |= HAS_GRAMS | gram_mark(constants.heap, at) << count * MARK_BITS
            count += 1
            at += stride
        else:
            at += 1
    return guard, count


@routine
def guard_of(row: int, rules: Rules) -> int:
    """Return a row's guard, from the literals that all its clauses have. Equalities come first."""
    rows = rules.rows
    end = int64(rows.clause_start[row + 1])
    clause, stop = int64(rows.clause_start[row]) >> 1, end >> 1
    first = int64(rows.literal_start[clause])
    is_large = stop > clause + 1 and int64(rows.literal_start[stop]) - first > SHARED_LITERALS_MAX
    guard, count = int64(NO_GUARD), int64(0)
    if end & 1 or clause == stop or is_large:
        return guard
    for kind in (_RANGE, _TEXT_TEST):
        for at in range(first, int64(rows.literal_start[clause + 1])):
            literal = int64(rows.literal[at])
            is_usable = literal & 1 == 0 and rules.predicates.predicate_kind[literal >> 1] == kind
            if not is_usable or count == GUARD_HASHES or not _is_in_all(literal, clause + 1, stop, rows):
                continue
            if kind == _TEXT_TEST:
                guard, count = _with_grams(guard, count, literal >> 1, rules)
                continue
            mark = _equality_mark(literal >> 1, rules.predicates, rules.constants, rules.name_of)
            if mark != ALWAYS_MARKED:
                guard |= mark << count * MARK_BITS
                count += 1
    return guard
