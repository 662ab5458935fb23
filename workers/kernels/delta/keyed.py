"""Matches the keyed delta: looks up an event's keys and checks the clauses listed under them.

Two events are in flight: the lists of the next one are prefetched while this one's are checked. The coarse
intervals stored in a list reject most clauses without reading their literals.
"""

from pubsub_cluster.base.arrays import I4, I8, U1, U4
from pubsub_cluster.workers.kernels._jit import OK, OVERFLOW, kernel, leaf, routine
from pubsub_cluster.workers.kernels.delta.keyed_tables import (
    ANY_CODE,
    CODE_BITS,
    COUNT_BITS,
    COUNT_MASK,
    ENTRY_WIDTH,
    HAS_PAIR_KEYS,
    HAS_SINGLE_KEYS,
    KEPT_MAX,
    ONE_LABEL,
    ClauseList,
    EventLabels,
    EventScope,
    KeyedAccess,
    KeyedFacts,
    KeyedTables,
    Span,
    find_key,
    key_of,
)
from pubsub_cluster.workers.kernels.matching.check import label_passes
from pubsub_cluster.workers.kernels.prefetch import prefetch
from pubsub_cluster.workers.kernels.scalars import int32, int64
from pubsub_cluster.workers.kernels.tables import PENDING_MAX, SEVERAL, Index

LINE_ENTRIES = 8
"""Entries in one cache line."""
AHEAD_LINES = 16


@leaf
def is_full(span: Span, entry_attribute: I4, attribute_count: int) -> bool:
    """Return whether `span` has exactly one value for every attribute."""
    if span.stop - span.first != attribute_count:
        return False
    differ = int64(0)
    for attribute in range(attribute_count):  # no early exit, so that the loop is vectorised
        differ |= int64(entry_attribute[Index(span.first + attribute)]) ^ attribute
    return differ == 0


@leaf
def write_event(span: Span, entries: tuple[I4, I4], base: int, code_shift: U1, facts: KeyedFacts) -> bool:
    """Write labels and codes of the entries of `span`; `base` is the first item of the event's half.

    Returns
    -------
    bool
        Whether every attribute has one value.
    """
    entry_attribute, entry_label = entries
    attribute_count = int64(code_shift.shape[0])
    if is_full(span, entry_attribute, attribute_count):
        for number in range(attribute_count):
            label = entry_label[Index(span.first + number)]
            facts.label_of[Index(base + number)] = label
            facts.code_of[Index(base + number)] = label >> code_shift[Index(number)]
        return True
    previous = int32(-1)
    is_single = True
    for entry in range(span.first, span.stop):
        attribute = entry_attribute[Index(entry)]
        label = entry_label[Index(entry)]
        code = label >> code_shift[Index(attribute)]
        if attribute == previous:
            if facts.label_of[Index(base + attribute)] != SEVERAL:
                facts.several[Index(2 * (base + attribute))] = entry - 1
            facts.several[Index(2 * (base + attribute) + 1)] = entry + 1
            label = int32(SEVERAL)
            code = ANY_CODE
            is_single = False
        facts.label_of[Index(base + attribute)] = label
        facts.code_of[Index(base + attribute)] = code
        previous = attribute
    return is_single


@leaf
def clear_event(span: Span, entry_attribute: I4, base: int, facts: KeyedFacts) -> None:
    """Undo `write_event`."""
    attribute_count = int64(facts.label_of.shape[0] >> 1)
    if attribute_count <= 2 * (span.stop - span.first):
        for attribute in range(attribute_count):
            facts.label_of[Index(base + attribute)] = 0
            facts.code_of[Index(base + attribute)] = 0
        return
    for entry in range(span.first, span.stop):
        attribute = entry_attribute[Index(entry)]
        facts.label_of[Index(base + attribute)] = 0
        facts.code_of[Index(base + attribute)] = 0


@leaf
def is_inside(interval: int, base: int, code_of: U1) -> bool:
    """Return whether the code of the event is in an interval."""
    code = code_of[Index(base + (interval >> (2 * CODE_BITS)))]
    # One wrapping comparison covers both bounds; which one fails is unpredictable.
    return ((code - (interval >> CODE_BITS)) & ANY_CODE) <= (interval & ANY_CODE)


@leaf
def may_hold(interval: int, base: int, code_of: U1) -> bool:
    """Like `is_inside`, but true for a multi-valued attribute."""
    code = code_of[Index(base + (interval >> (2 * CODE_BITS)))]
    return is_inside(interval, base, code_of) | (code == ANY_CODE)


@routine
def literals_hold(clause: int, tables: KeyedTables, base: int, facts: KeyedFacts, entry_label: I4) -> bool:
    """Return whether all literals of a clause, apart from its key, hold for the current event."""
    test, set_start, set_label = tables.predicate_test, tables.set_start, tables.set_label
    for place in range(tables.clause_start[clause], tables.clause_start[clause + 1]):
        literal = tables.literal[place]
        at = 4 * (literal >> 1)
        attribute = base + test[at]
        label = facts.label_of[attribute]
        holds = False
        if label != SEVERAL:
            holds = label_passes(label, test, at, set_start, set_label)
        else:
            for entry in range(facts.several[2 * attribute], facts.several[2 * attribute + 1]):
                holds |= label_passes(entry_label[entry], test, at, set_start, set_label)
        if holds == ((literal & 1) == 1):
            return False
    return True


@routine
def check_clause(
    entry: int, tables: KeyedTables, labels: EventLabels, scope: EventScope, out: tuple[I4, I4, int]
) -> int:
    """Like `check_list`, for one entry."""
    base, facts, entry_label = labels
    event, row_stop, version, stamp, removed_version = scope
    out_event, out_row, count = out
    clause = int64(tables.entry_clause[entry])
    if not literals_hold(
        clause, tables, base, facts, entry_label
    ):  # usual, so test it before reading the row
        return count
    row = tables.clause_row[clause]
    if row >= row_stop or 0 < removed_version[row] <= version:
        return count
    first = tables.clause_first[clause]
    if first >= 0:
        if tables.stamp[first] == stamp:
            return count
        tables.stamp[first] = stamp
    if count < out_event.shape[0]:
        out_event[count] = event
        out_row[count] = row
    return count + 1


@leaf
def check_list(
    clauses: ClauseList, tables: KeyedTables, labels: EventLabels, scope: EventScope, out: tuple[I4, I4, int]
) -> int:
    """Append the matches of a list to `out` = (events, rows, count), for a single-valued event.

    Returns the new count. If it exceeds the arrays' length, the excess pairs were not written.
    """
    base, facts, _ = labels
    out_event, out_row, count = out
    intervals, kept = tables.entry, facts.kept
    end = clauses.first + clauses.size
    for first in range(clauses.first, end, KEPT_MAX):
        left = int64(0)
        for entry in range(first, min(first + KEPT_MAX, end)):
            kept[Index(left)] = entry  # branch-free, because the outcome is unpredictable
            left += 1 if is_inside(int64(intervals[Index(ENTRY_WIDTH * entry)]), base, facts.code_of) else 0
        for number in range(left):
            passed = int64(kept[Index(number)])
            if is_inside(int64(intervals[Index(ENTRY_WIDTH * passed + 1)]), base, facts.code_of):
                count = check_clause(passed, tables, labels, scope, (out_event, out_row, count))
    return count


@leaf
def find_list(first: int, second: int, tables: KeyedTables) -> ClauseList:
    """Return the clauses under the key of two label slots; empty if the key is absent."""
    found = tables.key[Index(find_key(key_of(first, second), tables.key) + 1)]
    if found < 0:
        return ClauseList(int64(0), int64(0))
    return ClauseList(found >> COUNT_BITS, found & COUNT_MASK)


@leaf
def queue_list(clauses: ClauseList, pending: I4, found: int, entry: U4) -> int:
    """Prefetch a non-empty list and append it to `pending`; return the new end."""
    if clauses.size > 0:
        pending[Index(2 * found)] = clauses.first
        pending[Index(2 * found + 1)] = clauses.size
        found += 1
        lines = min(AHEAD_LINES, clauses.size // LINE_ENTRIES + 1)
        for line in range(lines):
            prefetch(entry, ENTRY_WIDTH * (clauses.first + line * LINE_ENTRIES))
    return found


@leaf
def find_lists(
    span: Span,
    attributes: tuple[I4, I4],
    access: KeyedAccess,
    tables: KeyedTables,
    half: tuple[int, KeyedFacts],
    offset: int,
) -> int:
    """Queue the lists of a single-valued event in `facts.pending` from `offset` on; return their end.

    The caller ensures that the event has at most `PENDING_MAX` keys.
    """
    base, facts = half
    label_start = access.label_start
    found = offset
    key_attribute, entry_attribute = attributes
    by_key = key_attribute.shape[0] <= span.stop - span.first
    for number in range(key_attribute.shape[0] if by_key else span.stop - span.first):
        if by_key:
            attribute = int64(key_attribute[Index(number)])
        else:
            attribute = int64(entry_attribute[Index(span.first + number)])
        state = access.key_kinds[Index(attribute)]
        own = int64(facts.label_of[Index(base + attribute)])
        if state == 0 or own == 0:
            continue
        slot = label_start[Index(attribute)] + own
        if state & HAS_SINGLE_KEYS:
            clauses = find_list(slot, int64(ONE_LABEL), tables)
            found = queue_list(clauses, facts.pending, found, tables.entry)
        if state & HAS_PAIR_KEYS:
            for pair in range(access.pair_start[Index(attribute)], access.pair_start[Index(attribute + 1)]):
                second = int64(access.pair_second[Index(pair)])
                label = int64(facts.label_of[Index(base + second)])
                if label > 0:
                    clauses = find_list(slot, label_start[Index(second)] + label, tables)
                    found = queue_list(clauses, facts.pending, found, tables.entry)
    return found


@routine
def match_unpipelined(
    span: Span,
    entries: tuple[I4, I4],
    access: KeyedAccess,
    tables: KeyedTables,
    labels: EventLabels,
    scope: EventScope,
    out: tuple[I4, I4, int],
) -> int:
    """Find and check lists one by one, for events with multiple values or many keys."""
    base, facts, entry_label = labels
    entry_attribute, _ = entries
    out_event, out_row, count = out
    for entry in range(span.first, span.stop):
        attribute = int64(entry_attribute[entry])
        first = access.label_start[attribute] + entry_label[entry]
        start, stop = access.pair_start[attribute] - 1, access.pair_start[attribute + 1]
        for pair in range(start, stop):
            second = int64(access.pair_second[pair]) if pair > start else int64(-1)
            label = int64(facts.label_of[base + second]) if second >= 0 else int64(0)
            options = Span(int64(0), int64(1))
            if label == SEVERAL:
                options = Span(facts.several[2 * (base + second)], facts.several[2 * (base + second) + 1])
            elif label == 0 and second >= 0:
                continue
            for option in range(options.first, options.stop):
                other = int64(ONE_LABEL)
                if second >= 0:
                    chosen = int64(entry_label[option]) if label == SEVERAL else label
                    other = access.label_start[second] + chosen
                clauses = find_list(first, other, tables)
                for at in range(clauses.first, clauses.first + clauses.size):
                    one = int64(tables.entry[ENTRY_WIDTH * at])
                    two = int64(tables.entry[ENTRY_WIDTH * at + 1])
                    if may_hold(one, base, facts.code_of) and may_hold(two, base, facts.code_of):
                        count = check_clause(at, tables, labels, scope, (out_event, out_row, count))
    return count


@kernel
def match_keyed(
    tables: KeyedTables,
    access: KeyedAccess,
    key_attribute: I4,
    facts: KeyedFacts,
    events: tuple[I8, I4, I4],
    bounds: tuple[int, int, int, int, int],
    removed_version: I8,
    out: tuple[I4, I4],
) -> tuple[int, int, int]:
    """Append the matching (event, row) pairs of a batch to `out`.

    `key_attribute` lists the attributes that start a key, and `events` is (entry start, attribute, label).
    `bounds` is (first event, row to stop before, version, stamp base, pairs already in `out`). Rows removed
    by that version are skipped.

    Returns (status, event, pair count). After OVERFLOW, resume from that event with fresh stamps.
    """
    first, row_stop, version, stamp, count = bounds
    entry_start, entry_attribute, entry_label = events
    out_event, out_row = out
    entries = entry_attribute, entry_label
    half = int64(facts.label_of.shape[0] >> 1)
    event_count = int64(entry_start.shape[0] - 1)
    keys_more = int64(access.pair_second.shape[0])
    previous, previous_stop = int64(-1), int64(0)
    for event in range(first, event_count + 1):
        turn = int64(event & 1)
        span = Span(int64(0), int64(0))
        is_plain, found = True, int64(0)
        if event < event_count:
            span = Span(int64(entry_start[event]), int64(entry_start[event + 1]))
            is_plain = write_event(span, entries, turn * half, access.code_shift, facts)
            is_plain &= span.stop - span.first + keys_more <= PENDING_MAX
            if is_plain:
                attributes = key_attribute, entry_attribute
                found = find_lists(span, attributes, access, tables, (turn * half, facts), turn * PENDING_MAX)
        kept = count
        if previous >= 0:
            base = (1 - turn) * half
            labels = EventLabels(base, facts, entry_label)
            scope = EventScope(previous, row_stop, version, stamp + previous, removed_version)
            for at in range((1 - turn) * PENDING_MAX, previous_stop):
                clauses = ClauseList(
                    int64(facts.pending[Index(2 * at)]), int64(facts.pending[Index(2 * at + 1)])
                )
                count = check_list(clauses, tables, labels, scope, (out_event, out_row, count))
            clear_event(Span(entry_start[previous], entry_start[previous + 1]), entry_attribute, base, facts)
            if count > out_event.shape[0]:
                clear_event(span, entry_attribute, turn * half, facts)
                return OVERFLOW, previous, kept
        previous, previous_stop = int64(event), found
        if not is_plain:
            kept = count
            labels = EventLabels(turn * half, facts, entry_label)
            scope = EventScope(int64(event), row_stop, version, stamp + event, removed_version)
            count = match_unpipelined(
                span, entries, access, tables, labels, scope, (out_event, out_row, count)
            )
            clear_event(span, entry_attribute, turn * half, facts)
            previous = int64(-1)
            if count > out_event.shape[0]:
                return OVERFLOW, int64(event), kept
    return OK, event_count, count
