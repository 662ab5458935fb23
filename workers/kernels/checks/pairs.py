"""Compares two attributes: some value of one must compare with some value of the other.

This is `language.arithmetic.sides_compare`, so for ``!=`` no two values may be equal either.
"""

from pubsub_cluster.base.arrays import I1, I4, I8, U1
from pubsub_cluster.workers.kernels._jit import kernel, leaf, routine
from pubsub_cluster.workers.kernels.checks.instructions import (
    EQUAL,
    FAILS,
    GREATER,
    HOLDS,
    IGNORES_ACCENTS,
    IGNORES_CASE,
    LESS,
    NO_NUMBERS,
    NO_TIMES,
    TEST_STEPS,
    UNDECIDED,
    NestedEvents,
)
from pubsub_cluster.workers.kernels.checks.values import (
    Value,
    is_time_text,
    order_of,
    order_of_values,
    reads_numbers,
    value_at,
)
from pubsub_cluster.workers.kernels.parsing.entries import (
    FALLBACK,
    KIND_BOOLEAN,
    KIND_NUMBER,
    KIND_TEXT,
    is_further_reading,
)
from pubsub_cluster.workers.kernels.parsing.readings import NUMBER, read_value
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.strings.automaton import Folding, folded_char
from pubsub_cluster.workers.kernels.tables import Index

PAIR_STEPS_MAX, PROBES_MAX = 1 << 24, 128
"""An equality is left to Python if it takes more steps, or if more values collide in the hash table."""
READ_ENTRIES_MAX = 256
"""Lists whose texts have readings are left to Python above so many entries, since each pair is tried."""
SLICE_STEPS = 5_000_000
"""Between two looks at the batch's deadline."""

_ORDERS = LESS | EQUAL | GREATER
_HASH_MASK, _HASH_FACTOR, _HASH_STEPS = (1 << 31) - 1, 0x9E3779B1, 3


@leaf
def _next_char(data: U1, at: int, folding: Folding) -> tuple[int, int]:
    """Return the folded character at `at`, and where the next one starts."""
    lead = int64(data[at])
    if lead < 0x80:
        return int64(folding.lower[lead]), at + 1
    chunk, _, stop = folded_char(data, at, lead, folding)
    return chunk, stop


@routine
def _order_ignoring(left: Value, right: Value, data: U1, mode: int, folding: Folding) -> int:
    """Return `EQUAL` or `LESS` for two texts that are equal or not, or `UNDECIDED` if accents may matter."""
    (_, at, _, stop), (_, other, _, other_stop) = left, right
    if mode & IGNORES_ACCENTS:
        for first, last in ((at, stop), (other, other_stop)):
            for place in range(first, last):
                if data[place] >= 0x80:
                    return UNDECIDED
    if not mode & IGNORES_CASE:
        return order_of(left, data, right, data)
    while at < stop and other < other_stop:
        char, at = _next_char(data, at, folding)
        other_char, other = _next_char(data, other, folding)
        if char != other_char:
            return LESS
    return EQUAL if at == stop and other == other_stop else LESS


@leaf
def _order(nested: NestedEvents, entry: int, other: int, mode: int, folding: Folding) -> tuple[int, int]:
    """Return the order of two entries, or `UNDECIDED`, and the steps taken."""
    left, right = value_at(nested.values, entry), value_at(nested.values, other)
    if left[0] != KIND_TEXT or right[0] != KIND_TEXT:
        return order_of_values(left, right, nested.data, mode), 1
    steps = 1 + (min(left[3] - left[1], right[3] - right[1]) >> 3)
    if mode & (IGNORES_CASE | IGNORES_ACCENTS):
        return _order_ignoring(left, right, nested.data, mode, folding), 2 * steps
    return order_of_values(left, right, nested.data, mode), steps


@leaf
def _counts(nested: NestedEvents, entry: int, mode: int) -> bool:
    """Return whether an entry is a value to compare. Where numbers are read, a cell has only its first."""
    kind = nested.values.kind[entry]
    return kind <= KIND_TEXT and not (
        reads_numbers(mode) and is_further_reading(kind, nested.values.part[entry])
    )


@leaf
def _compare_one(
    nested: NestedEvents, entry: int, scope: tuple[int, int], name: int, mode: int, folding: Folding
) -> tuple[int, int]:
    """Compare one entry with each entry called `name`; return the outcome and the steps taken."""
    kind, orders = nested.values.kind[entry], mode & _ORDERS
    outcome, steps = int64(FAILS), scope[1] - scope[0]
    if not _counts(nested, entry, mode) or (
        kind == KIND_BOOLEAN and orders != EQUAL and orders != LESS | GREATER
    ):
        return outcome, int64(0)
    for other in range(scope[0], scope[1]):
        if nested.name[Index(other)] == name and _counts(nested, other, mode):
            order, more = _order(nested, entry, other, mode, folding)
            steps += more
            if order == UNDECIDED:
                outcome = UNDECIDED
            elif order & orders:
                return HOLDS, steps
    return outcome, steps


@leaf
def _compare_extremes(
    nested: NestedEvents, scope: tuple[int, int], names: tuple[int, int], mode: int, folding: Folding
) -> tuple[int, int]:
    """As `compare_pairs`, for any operator but `=`. Two values of each kind stand for the left side.

    One is the first. The other is the least for `<`, the greatest for `>`, and a different one for `!=`.
    """
    outcome, steps, orders = int64(FAILS), int64(0), mode & _ORDERS
    for kind in (KIND_BOOLEAN, KIND_NUMBER, KIND_TEXT):
        first = best = int64(-1)
        steps += (scope[1] - scope[0]) >> 2
        for entry in range(scope[0], scope[1]):
            if nested.name[Index(entry)] != names[0] or nested.values.kind[entry] != kind:
                continue
            if first < 0:
                first = best = entry
            order, more = _order(nested, entry, first if orders == LESS | GREATER else best, mode, folding)
            steps += more
            if order == UNDECIDED:
                outcome = UNDECIDED
            elif order & orders:
                best = entry
        if first < 0:
            continue
        for entry in (first, best):
            found, more = _compare_one(nested, entry, scope, names[1], mode, folding)
            steps += more
            if found == HOLDS:
                return HOLDS, steps
            if found == UNDECIDED:
                outcome = UNDECIDED
    return outcome, steps


@leaf
def _mixed(code: int, item: int) -> int:
    code = (code ^ (item & _HASH_MASK) ^ (item >> 31 & _HASH_MASK)) * _HASH_FACTOR
    return (code ^ code >> 31) & _HASH_MASK


@leaf
def _hash_of(value: Value, data: U1, mode: int, folding: Folding) -> int:
    """Return a number that equal values share; -1 for a text whose accents may matter."""
    kind, at, part, stop = value
    if kind != KIND_TEXT:
        fraction = int64(max(min(part, 1.0), -1.0) * 2.0**52) if kind == KIND_NUMBER else int64(0)
        return _mixed(_mixed(kind, at), fraction)
    code = int64(1)
    while at < stop:
        char, after = int64(data[at]), at + 1
        if mode & IGNORES_ACCENTS and char >= 0x80:
            return int64(-1)
        if mode & IGNORES_CASE:
            char, after = _next_char(data, at, folding)
        code, at = _mixed(code, char), after
    return code


@leaf
def _share_a_value(
    nested: NestedEvents,
    scope: tuple[int, int],
    names: tuple[int, int],
    mode: int,
    folding: Folding,
    table: I8,
) -> tuple[int, int]:
    """As `compare_pairs`, for `=`. The right side is looked up in a hash table of the left side.

    A left side that would fill more than half of the table is taken in several rounds.
    """
    start, stop = scope
    steps, size, rest = int64(0), int64(2), start
    while size < min(4 * (stop - start), len(table)):
        size *= 2
    while rest < stop:
        for slot in range(size):
            table[slot] = -1
        room = size >> 1
        for side in range(2):
            entry, name = rest if side == 0 else start, names[side]
            while entry < stop and (side == 1 or room > 0):
                value, at = value_at(nested.values, entry), entry
                entry += 1
                if nested.name[Index(at)] != name or value[0] > KIND_TEXT:
                    continue
                code = _hash_of(value, nested.data, mode, folding)
                steps += _HASH_STEPS + ((value[3] - value[1]) >> 1 if value[0] == KIND_TEXT else 0)
                if code < 0 or steps > PAIR_STEPS_MAX:
                    return UNDECIDED, steps
                slot, is_found, probes = code & (size - 1), False, 0
                while table[slot] >= 0 and not is_found:
                    other = table[slot] >> 31
                    steps, probes = steps + 1, probes + 1
                    if probes > PROBES_MAX:
                        return UNDECIDED, steps
                    if table[slot] & _HASH_MASK == code and nested.values.kind[other] == value[0]:
                        order, more = _order(nested, at, other, mode, folding)
                        is_found, steps = order == EQUAL, steps + more
                    slot = (slot + 1) & (size - 1)
                if is_found and side == 1:
                    return HOLDS, steps
                if not is_found and side == 0:
                    table[slot], room = at << 31 | code, room - 1
            if side == 0:
                rest = entry
    return FAILS, steps


@leaf
def _has_readings(nested: NestedEvents, scope: tuple[int, int], names: tuple[int, int], mode: int) -> bool:
    """Return whether some text of two attributes does not compare as it is."""
    for entry in range(scope[0], scope[1]):
        value = value_at(nested.values, entry)
        if nested.name[entry] in names and value[0] == KIND_TEXT:
            if not mode & NO_TIMES and is_time_text(value, nested.data):
                return True
            is_further = is_further_reading(value[0], value[2])
            if reads_numbers(mode) and (is_further or read_value(int64(NUMBER), value, nested.data)[0]):
                return True
    return False


@leaf
def _compare_each(
    nested: NestedEvents, scope: tuple[int, int], names: tuple[int, int], mode: int, folding: Folding
) -> tuple[int, int]:
    """As `compare_pairs`, pair by pair: texts with and without a reading have no single order."""
    steps = int64(0)
    if scope[1] - scope[0] > READ_ENTRIES_MAX:
        return UNDECIDED, steps
    for entry in range(scope[0], scope[1]):
        if nested.name[Index(entry)] == names[0]:
            outcome, more = _compare_one(nested, entry, scope, names[1], mode, folding)
            steps += more
            if outcome == HOLDS:
                return HOLDS, steps
    return FAILS, steps


@routine
def _compare_lists(
    nested: NestedEvents,
    scope: tuple[int, int],
    names: tuple[int, int],
    mode: int,
    folding: Folding,
    table: I8,
) -> tuple[int, int]:
    is_pairwise, orders = _has_readings(nested, scope, names, mode), mode & _ORDERS
    outcome, steps = int64(FAILS), int64(0)
    if not is_pairwise:
        mode |= NO_TIMES | NO_NUMBERS
    if orders in (EQUAL, LESS | GREATER):
        equality = mode ^ orders | EQUAL
        if is_pairwise:
            outcome, steps = _compare_each(nested, scope, names, equality, folding)
        else:
            outcome, steps = _share_a_value(nested, scope, names, equality, folding, table)
        if orders == EQUAL or outcome != FAILS:
            return FAILS if orders != EQUAL and outcome == HOLDS else outcome, steps
    if is_pairwise:
        outcome, more = _compare_each(nested, scope, names, mode, folding)
    else:
        outcome, more = _compare_extremes(nested, scope, names, mode, folding)
    return outcome, steps + more


@leaf
def _is_one_cell(nested: NestedEvents, run: tuple[int, int]) -> bool:
    """Return whether each entry of a run continues the one before it; so is a run of one entry."""
    for entry in range(run[0] + 1, run[1]):
        if not is_further_reading(nested.values.kind[entry], nested.values.part[entry]):
            return False
    return True


@leaf
def _of_kind(kinds: I1, run: tuple[int, int], kind: int) -> tuple[int, int]:
    """Return a run from its first entry of a kind on."""
    start, stop = run
    while start < stop and kinds[start] != kind:
        start += 1
    return start, stop


@routine
def _compare_cells(
    nested: NestedEvents, left: tuple[int, int], right: tuple[int, int], mode: int, folding: Folding
) -> tuple[int, int]:
    """Compare two runs of entries, of which at least one is a cell; as `cells.comparable_readings`."""
    kinds = nested.values.kind
    if not reads_numbers(mode):
        kind = KIND_NUMBER if kinds[left[0]] == KIND_NUMBER and kinds[right[0]] == KIND_NUMBER else KIND_TEXT
        for start, stop in (left, right):
            if stop - start == 1:
                kind = kinds[start]
        left, right = _of_kind(kinds, left, kind), _of_kind(kinds, right, kind)
    if left[0] == left[1] or right[0] == right[1]:
        return int64(FAILS), int64(0)
    return _compare_one(
        nested, left[0], (right[0], right[0] + 1), int64(nested.name[right[0]]), mode, folding
    )


@leaf
def compare_pairs(
    nested: NestedEvents,
    scope: tuple[int, int],
    names: tuple[int, int],
    mode: int,
    folding: Folding,
    table: I8,
) -> tuple[int, int]:
    """Return the outcome on the entries in `scope`, and the steps taken.

    `mode` has the orders that pass, `IGNORES_CASE` and the like. `table` is from `pair_table`.
    """
    left = right = left_count = right_count = int64(0)
    for entry in range(scope[0], scope[1]):
        name = nested.name[Index(entry)]
        if name == names[0]:
            left, left_count = entry, left_count + 1
        if name == names[1]:
            right, right_count = entry, right_count + 1
    outcome, steps = int64(FAILS), int64(0)
    if left_count == 1 and right_count == 1:
        outcome, steps = _compare_one(nested, left, (right, right + 1), names[1], mode, folding)
    elif left_count > 0 and right_count > 0:
        runs = (left + 1 - left_count, left + 1), (right + 1 - right_count, right + 1)
        if _is_one_cell(nested, runs[0]) and _is_one_cell(nested, runs[1]):
            outcome, steps = _compare_cells(nested, runs[0], runs[1], mode, folding)
        else:
            outcome, steps = _compare_lists(nested, scope, names, mode, folding, table)
    return outcome, steps + scope[1] - scope[0]


@kernel
def compare_events(
    nested: NestedEvents,
    first: int,
    comparisons: I4,
    needed: I8,
    folding: Folding,
    table: I8,
    outcome: I1,
    steps: I8,
) -> tuple[int, bool]:
    """Write ``outcome[i, k]`` for event ``first + i`` and the comparison ``c = needed[k]``.

    ``comparisons[c]`` is two names and a mode, and the work is added to ``steps[c]``. Returns the number of
    events done, which is less than asked for after `SLICE_STEPS`, and whether some outcome is `UNDECIDED`.
    """
    is_undecided, spent = False, 0
    for row in range(outcome.shape[0]):
        scope = nested.event_first[first + row], nested.event_stop[first + row]
        for at in range(len(needed)):
            own = needed[at]
            names, mode = (int64(comparisons[own, 0]), int64(comparisons[own, 1])), int64(comparisons[own, 2])
            outcome[row, at] = UNDECIDED
            if scope[0] != FALLBACK:
                outcome[row, at], more = compare_pairs(nested, scope, names, mode, folding, table)
                steps[own] += TEST_STEPS + more
                spent += more
            is_undecided |= outcome[row, at] == UNDECIDED
        if spent > SLICE_STEPS:
            return row + 1, is_undecided
    return outcome.shape[0], is_undecided
