"""Adds catalogue rows to the keyed delta, in time proportional to their number.

Each clause is listed under its most selective key: one equality, or two on a chosen pair of attributes.
Selectivity assumes uniformly distributed labels. Rows that cannot be keyed are returned in `left`.
"""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8, U1, U4
from pubsub_cluster.workers.kernels._jit import OK, OVERFLOW, kernel, leaf, routine
from pubsub_cluster.workers.kernels.catalogue import ConstantSource, PredicateSource
from pubsub_cluster.workers.kernels.delta.keyed_predicates import LabelSource, write_test
from pubsub_cluster.workers.kernels.delta.keyed_tables import (
    ANY_CODE,
    ATTRIBUTES_MAX,
    CLAUSES,
    CODE_BITS,
    COUNT_BITS,
    ENTRIES,
    ENTRY_WIDTH,
    HAS_SINGLE_KEYS,
    KEY_WIDTH,
    KEYS,
    LIST_CAPACITY_MIN,
    LITERALS,
    LONGEST,
    NEEDED,
    NO_TEST,
    ONE_LABEL,
    PREDICATES,
    PRUNED,
    ROW_CLAUSES_MAX,
    ROW_LITERALS_MAX,
    SET_LABELS,
    SET_LABELS_MAX,
    SETS,
    KeyedAccess,
    KeyedTables,
    Span,
    find_key,
    key_of,
    mix_key,
)
from pubsub_cluster.workers.kernels.scalars import float64, int64


class RowSource(NamedTuple):
    """The catalogue's columns of rows and clauses."""

    clause_start: U4
    literal_start: U4
    literal: I4
    removed_version: I8


@leaf
def has_capacity(clause_count: int, tables: KeyedTables) -> bool:
    """Return whether any row with `clause_count` clauses is certain to fit."""
    used = tables.used
    predicates = used[PREDICATES] + ROW_LITERALS_MAX
    entries = used[ENTRIES] + clause_count * (2 * used[LONGEST] + LIST_CAPACITY_MIN)
    return (
        2 * predicates <= tables.predicate_slot.shape[0]
        and predicates <= tables.predicate_catalogue.shape[0]
        and used[SETS] + ROW_LITERALS_MAX < tables.set_start.shape[0]
        and used[SET_LABELS] + ROW_LITERALS_MAX * SET_LABELS_MAX <= tables.set_label.shape[0]
        and used[CLAUSES] + clause_count < tables.clause_row.shape[0]
        and used[LITERALS] + ROW_LITERALS_MAX <= tables.literal.shape[0]
        and 2 * KEY_WIDTH * (used[KEYS] + clause_count) <= tables.key.shape[0]
        and entries <= tables.entry_clause.shape[0]
    )


@leaf
def find_predicate(predicate: int, slots: I4, catalogue: I4) -> int:
    """Return the slot of a catalogue predicate, or the free one where it belongs."""
    mask = slots.shape[0] - 1
    at = mix_key(predicate) & mask
    while slots[at] >= 0 and catalogue[slots[at]] != predicate:
        at = (at + 1) & mask
    return at


@leaf
def local_predicate(
    predicate: int, sources: tuple[PredicateSource, ConstantSource, LabelSource], tables: KeyedTables
) -> int:
    """Return the number of a catalogue predicate here; at its first use its test is written."""
    slots, used = tables.predicate_slot, tables.used
    at = find_predicate(predicate, slots, tables.predicate_catalogue)
    if slots[at] < 0:
        number = used[PREDICATES]
        slots[at] = number
        tables.predicate_catalogue[number] = predicate
        written = used, tables.predicate_test, tables.set_start, tables.set_label
        write_test(predicate, sources, number, written)
        used[PREDICATES] = number + 1
    return int64(slots[at])


@leaf
def is_point(literal: int, test: I4) -> bool:
    """Return whether a literal is an equality with one label."""
    at = 4 * (literal >> 1)
    return (literal & 1) == 0 and test[at + 3] < 0 and test[at + 1] == test[at + 2]


@leaf
def share_of(literal: int, test: I4, label_start: I8) -> float:
    """Estimate the fraction of events that satisfy an interval literal."""
    at = 4 * (literal >> 1)
    attribute = test[at]
    label_count = float64(label_start[attribute + 1] - label_start[attribute])
    return float64(test[at + 2] - test[at + 1] + 1) / label_count


@routine
def choose_key(span: Span, tables: KeyedTables, access: KeyedAccess, point_of: I4) -> tuple[int, int, int]:
    """Return the key for the clause of the literals of `span`, and the one or two literals in it.

    `point_of` is int32[A], all -1 before and after. Literals are -1 where there is none.
    """
    first, stop = span
    literal, test, label_start = tables.literal, tables.predicate_test, access.label_start
    best, one, two = float64(2.0), int64(-1), int64(-1)
    for at in range(first, stop):
        mine = int64(literal[at])
        if is_point(mine, test):
            point_of[test[4 * (mine >> 1)]] = mine
            share = share_of(mine, test, label_start)
            if share < best:
                best, one = share, mine
    if one < 0:
        return int64(-1), one, two
    for at in range(first, stop):
        mine = int64(literal[at])
        if not is_point(mine, test):
            continue
        attribute = test[4 * (mine >> 1)]
        for pair in range(access.pair_start[attribute], access.pair_start[attribute + 1]):
            other = int64(point_of[access.pair_second[pair]])
            if other >= 0:
                share = share_of(mine, test, label_start) * share_of(other, test, label_start)
                if share < best:
                    best, one, two = share, mine, other
    for at in range(first, stop):
        mine = int64(literal[at])
        if is_point(mine, test):
            point_of[test[4 * (mine >> 1)]] = -1
    key = slot_of(one, test, label_start)
    if two < 0:
        access.key_kinds[test[4 * (one >> 1)]] |= HAS_SINGLE_KEYS
        return key_of(key, int64(ONE_LABEL)), one, two
    return key_of(key, slot_of(two, test, label_start)), one, two


@leaf
def slot_of(literal: int, test: I4, label_start: I8) -> int:
    """Return the label slot of a point."""
    at = 4 * (literal >> 1)
    return int64(label_start[test[at]] + test[at + 1])


@routine
def narrowest(span: Span, but: int, tables: KeyedTables, label_start: I8) -> int:
    """Return the most selective interval literal in `span` other than `but`, or -1."""
    first, stop = span
    test = tables.predicate_test
    best, found = float64(2.0), int64(-1)
    for at in range(first, stop):
        literal = int64(tables.literal[at])
        tested = 4 * (literal >> 1)
        if (literal & 1) == 0 and literal != but and test[tested + 3] < 0 and test[tested] < ATTRIBUTES_MAX:
            share = share_of(literal, test, label_start)
            if share < best:
                best, found = share, literal
    return found


@leaf
def interval_of(literal: int, test: I4, code_shift: U1) -> int:
    """Pack a literal as a coarse interval. For -1, or an attribute that does not fit, it always holds."""
    attribute = int64(test[4 * (literal >> 1)]) if literal >= 0 else int64(ATTRIBUTES_MAX)
    if attribute >= ATTRIBUTES_MAX:
        return int64(ANY_CODE)
    at = 4 * (literal >> 1)
    shift = int64(code_shift[attribute])
    lo, hi = int64(test[at + 1]) >> shift, int64(test[at + 2]) >> shift
    return attribute << (2 * CODE_BITS) | lo << CODE_BITS | ((hi - lo) & ANY_CODE)


@leaf
def move_entry(at: int, old: KeyedTables, to: int, new: KeyedTables) -> None:
    """Copy entry `at` of `old` to entry `to` of `new`, which may be the same tables."""
    for number in range(ENTRY_WIDTH):
        new.entry[ENTRY_WIDTH * to + number] = old.entry[ENTRY_WIDTH * at + number]
    new.entry_clause[to] = old.entry_clause[at]


@routine
def enter_clause(
    key: int, intervals: tuple[int, int], clause: int, tables: KeyedTables, code_shift: U1
) -> None:
    """Append a clause to the list of its key; `intervals` are two literals, or -1."""
    used = tables.used
    at = find_key(key, tables.key)
    if tables.key[at + 1] < 0:
        tables.key[at], tables.key[at + 1] = key, used[ENTRIES] << COUNT_BITS
        used[KEYS] += 1
        used[ENTRIES] += LIST_CAPACITY_MIN
        used[LONGEST] = max(used[LONGEST], LIST_CAPACITY_MIN)
    first = int64(tables.key[at + 1]) >> COUNT_BITS
    count = int64(tables.key[at + 1]) - (first << COUNT_BITS)
    if count >= LIST_CAPACITY_MIN and count & (count - 1) == 0:  # the capacity is the next power of two
        new = int64(used[ENTRIES])
        for number in range(count):
            move_entry(first + number, tables, new + number, tables)
        first = new
        used[ENTRIES] += 2 * count
        used[LONGEST] = max(used[LONGEST], 2 * count)
    tables.key[at + 1] = (first << COUNT_BITS) + count + 1
    to = first + count
    one, two = intervals
    tables.entry[ENTRY_WIDTH * to] = interval_of(one, tables.predicate_test, code_shift)
    tables.entry[ENTRY_WIDTH * to + 1] = interval_of(two, tables.predicate_test, code_shift)
    tables.entry_clause[to] = clause


@routine
def list_clause(
    span: Span,
    literal: I4,
    sources: tuple[PredicateSource, ConstantSource, LabelSource],
    tables: KeyedTables,
    first: int,
) -> int:
    """Write the literals of one catalogue clause from ``tables.literal[first]`` on.

    Returns
    -------
    int
        Their end; -1 if one of them has no test.
    """
    start, stop = span
    to = first
    for at in range(start, stop):
        code = int64(literal[at])
        number = local_predicate(code >> 1, sources, tables)
        if tables.predicate_test[4 * number] == NO_TEST:
            return int64(-1)
        tables.literal[to] = 2 * number + (code & 1)
        to += 1
    return to


@routine
def drop_literals(span: Span, one: int, two: int, literal: I4) -> int:
    """Take the literals of a key out of those of `span`; return the new end."""
    first, stop = span
    to = first
    for at in range(first, stop):
        if literal[at] != one and literal[at] != two:
            literal[to] = literal[at]
            to += 1
    return to


@routine
def add_row(
    row: int,
    clauses: Span,
    rows: RowSource,
    sources: tuple[PredicateSource, ConstantSource, LabelSource],
    access: KeyedAccess,
    tables: KeyedTables,
    point_of: I4,
) -> bool:
    """Add a row with the given catalogue clauses; return False if it cannot be keyed."""
    used = tables.used
    first_clause, first_literal = used[CLAUSES], used[LITERALS]
    to = first_literal
    for clause in range(clauses.first, clauses.stop):
        span = Span(int64(rows.literal_start[clause]), int64(rows.literal_start[clause + 1]))
        stop = list_clause(span, rows.literal, sources, tables, to)
        has_key = False
        for at in range(to, max(stop, to)):
            has_key |= is_point(int64(tables.literal[at]), tables.predicate_test)
        if not has_key:
            return False
        mine = first_clause + clause - clauses.first
        tables.clause_start[mine] = to
        tables.clause_start[mine + 1] = stop
        to = stop
    several = clauses.stop - clauses.first > 1
    stop_clause = first_clause + clauses.stop - clauses.first
    kept = first_literal
    for clause in range(first_clause, stop_clause):
        span = Span(int64(tables.clause_start[clause]), int64(tables.clause_start[clause + 1]))
        key, one, two = choose_key(span, tables, access, point_of)
        stop = drop_literals(span, one, two, tables.literal)
        interval = narrowest(Span(span.first, stop), int64(-1), tables, access.label_start)
        second = narrowest(Span(span.first, stop), interval, tables, access.label_start)
        enter_clause(key, (interval, second), clause, tables, access.code_shift)
        tables.clause_row[clause] = row
        tables.clause_first[clause] = first_clause if several else -1
        tables.clause_start[clause] = kept
        for at in range(span.first, stop):
            tables.literal[kept] = tables.literal[at]
            kept += 1
    tables.clause_start[stop_clause] = kept
    used[CLAUSES], used[LITERALS] = stop_clause, kept
    return True


@kernel
def add_rows(
    span: tuple[int, int, int, int, int],
    rows: RowSource,
    sources: tuple[PredicateSource, ConstantSource, LabelSource],
    access: KeyedAccess,
    tables: KeyedTables,
    point_of: I4,
    left: I4,
) -> tuple[int, int, int]:
    """Add catalogue rows that are not removed yet.

    ========  =============================================================================  ======
    span      (first row, stop row, shard, shard count, version): rows of other shards and   in
              those removed at this version or before are left out
    rows      RowSource                                                                      in
    sources   (PredicateSource, ConstantSource, LabelSource)                                 in
    access    KeyedAccess; attributes that get keys of one label are marked                  in/out
    tables    KeyedTables                                                                    in/out
    point_of  int32[A], -1                                                                   in/out
    left      int32[stop - first]: rows that keys cannot hold                                out
    ========  =============================================================================  ======

    Returns
    -------
    tuple of (status, row, count)
        OK, or OVERFLOW and the row to resume from; and how many rows are in `left`.
    """
    first, stop, shard_idx, shard_count, version = span
    left_count = int64(0)
    for row in range(first, stop):
        if row % shard_count != shard_idx:
            continue
        removed = rows.removed_version[row]
        if 0 < removed <= version:
            tables.used[PRUNED] = max(tables.used[PRUNED], removed)
            continue
        end = int64(rows.clause_start[row + 1])
        clauses = Span(int64(rows.clause_start[row]) >> 1, end >> 1)
        clause_count = clauses.stop - clauses.first
        if clause_count == 0:
            continue
        literals = int64(rows.literal_start[clauses.stop]) - int64(rows.literal_start[clauses.first])
        holds = (end & 1) == 0 and clause_count <= ROW_CLAUSES_MAX and literals <= ROW_LITERALS_MAX
        if holds:
            if not has_capacity(clause_count, tables):
                tables.used[NEEDED] = clause_count
                return OVERFLOW, row, left_count
            holds = add_row(row, clauses, rows, sources, access, tables, point_of)
        if not holds:
            left[left_count] = row
            left_count += 1
    return OK, stop, left_count


@kernel
def rehash_predicates(tables: KeyedTables) -> None:
    """Enter all predicates into `predicate_slot`, all -1."""
    for number in range(tables.used[PREDICATES]):
        predicate = int64(tables.predicate_catalogue[number])
        at = find_predicate(predicate, tables.predicate_slot, tables.predicate_catalogue)
        tables.predicate_slot[at] = number


@kernel
def rehash_keys(key: I8, tables: KeyedTables) -> None:
    """Insert the keys of a smaller hash table into the empty one of `tables`."""
    for old in range(0, key.shape[0], KEY_WIDTH):
        if key[old + 1] >= 0:
            at = find_key(key[old], tables.key)
            tables.key[at], tables.key[at + 1] = key[old], key[old + 1]
