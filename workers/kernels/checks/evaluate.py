"""Runs the checks of candidate matches on their events, which still have their objects and arrays."""

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.workers.kernels._jit import kernel, leaf, routine
from pubsub_cluster.workers.kernels.catalogue import ConstantSource
from pubsub_cluster.workers.kernels.checks import instructions as op
from pubsub_cluster.workers.kernels.checks.areas import area_outcome
from pubsub_cluster.workers.kernels.checks.arithmetic import (
    calculate,
    forget_precision,
    is_too_close,
    value_outcome,
)
from pubsub_cluster.workers.kernels.checks.elements import ENTRIES_MIN, chain_length, first_link, next_element
from pubsub_cluster.workers.kernels.checks.instructions import (
    ASKED,
    CURSOR,
    FAILS,
    HOLDS,
    LINK,
    START,
    STOP,
    TOO_EXPENSIVE,
    UNDECIDED,
    Candidates,
    Meter,
    NestedEvents,
    Questions,
    Scratch,
    Screens,
)
from pubsub_cluster.workers.kernels.checks.numbers import as_double, is_within
from pubsub_cluster.workers.kernels.checks.pairs import compare_pairs
from pubsub_cluster.workers.kernels.checks.questions import text_outcome
from pubsub_cluster.workers.kernels.checks.rows import PROGRAM_BITS
from pubsub_cluster.workers.kernels.checks.values import (
    constant_at,
    fits_pattern,
    has_phrase,
    is_member,
    order_of,
    order_of_values,
    value_at,
)
from pubsub_cluster.workers.kernels.parsing.entries import (
    FALLBACK,
    KIND_ARRAY,
    KIND_BOOLEAN,
    KIND_NULL,
    KIND_NUMBER,
    KIND_OBJECT,
    KIND_TEXT,
    is_further_reading,
)
from pubsub_cluster.workers.kernels.parsing.readings import NUMBER, read_value
from pubsub_cluster.workers.kernels.prefetch import prefetch
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.tables import Index

_PREFETCH_AHEAD = 8


@leaf
def _continues_cell(nested: NestedEvents, entry: int) -> bool:
    return is_further_reading(nested.values.kind[Index(entry)], nested.values.part[Index(entry)])


@leaf
def _after(nested: NestedEvents, entry: int, stop: int) -> int:
    """Return the entry that follows a value, a cell or a whole container; the scope ends at `stop`."""
    if nested.values.kind[entry] >= KIND_OBJECT:
        return int64(nested.values.stop[entry])
    entry += 1
    while entry < stop and _continues_cell(nested, entry):
        entry += 1
    return entry


@leaf
def _find(nested: NestedEvents, name: int, entry: int, stop: int) -> int:
    while entry < stop and nested.name[Index(entry)] != name:
        entry += 1
    return entry


@leaf
def _test(
    step: I4, entry: int, constant: int, nested: NestedEvents, constants: ConstantSource, scratch: Scratch
) -> int:
    """Return the outcome of a test on one entry."""
    operation, first, both = step[op.OPERATION], int64(step[op.FIRST]), int64(step[op.SECOND])
    reading, second = both >> op.READING_SHIFT, both & (1 << op.READING_SHIFT) - 1
    value, data, heap = value_at(nested.values, entry), nested.data, constants.heap
    if operation == op.TEST_KIND:
        return HOLDS if first >> value[0] & 1 else FAILS
    if reading:
        is_read, whole, part = read_value(reading, value, data)
        if not is_read or _continues_cell(nested, entry):
            return FAILS
        value = int64(KIND_NUMBER), whole, part, whole
    bound = constant_at(constants, constant)
    if value[0] != bound[0] and (operation != op.TEST_MEMBER or second):
        return FAILS
    if operation == op.TEST_LIKE:
        if second:
            return has_phrase(value, data, bound, heap, first, scratch)
        return fits_pattern(value, data, bound, heap, first, scratch)
    if operation == op.TEST_MEMBER:
        return (
            HOLDS if is_member(value, data, constants, constant, constant + first) != bool(second) else FAILS
        )
    if not order_of(value, data, bound, heap) & first:
        return FAILS
    return (
        HOLDS
        if not second or order_of(value, data, constant_at(constants, constant + 1), heap) & second
        else FAILS
    )


@leaf
def _load(step: I4, start: int, stop: int, nested: NestedEvents, scratch: Scratch) -> int:
    outcome, to, mode, registers = int64(FAILS), int64(step[op.FIRST]), step[op.SECOND], scratch.registers
    is_found = False
    for entry in range(start, stop):
        if nested.name[Index(entry)] != step[op.NAME] or _continues_cell(nested, entry):
            continue
        kind, whole, part, end = value = value_at(nested.values, entry)
        is_value = kind <= KIND_TEXT
        if mode & op.AS_NUMBER:
            (is_value, whole, part), kind = read_value(int64(NUMBER), value, nested.data), int64(KIND_NUMBER)
        if not is_value:
            continue
        if is_found:
            return FAILS if mode & op.AS_OPERAND else UNDECIDED
        registers.kind[to], registers.whole[to], registers.part[to], registers.stop[to] = (
            kind,
            whole,
            part,
            end,
        )
        is_found, outcome = True, HOLDS if kind == KIND_NUMBER or not mode & op.AS_OPERAND else FAILS
    forget_precision(scratch.precision, to)
    return outcome


@leaf
def _advance(step: I4, nested: NestedEvents, scopes: I8) -> int:
    """Make the next element, or a position of the next array, the scope of the next depth."""
    depth, name = step[op.DEPTH], int64(step[op.NAME])
    entry, stop = scopes[depth, CURSOR], scopes[depth, STOP]
    while True:
        picked = _find(nested, name, entry, stop)
        if picked == stop:
            return FAILS
        kind, entry = nested.values.kind[picked], _after(nested, picked, stop)
        if step[op.OPERATION] == op.NEXT_POSITION:
            if step[op.SECOND] and _find(nested, name, entry, stop) < stop:
                return UNDECIDED
            picked += int(kind == KIND_ARRAY)
            skipped = 0
            while skipped < step[op.FIRST] and picked < entry:
                picked, skipped = _after(nested, picked, stop), skipped + 1
            if picked < entry:
                break
        elif kind == KIND_ARRAY:
            entry = picked + 1
        elif kind != KIND_NULL:
            break
    scopes[depth, CURSOR] = entry
    scopes[depth + 1, START], scopes[depth + 1, STOP] = picked, _after(nested, picked, stop)
    return HOLDS


@leaf
def _rewind(
    step: I4, constant: int, nested: NestedEvents, constants: ConstantSource, scratch: Scratch
) -> int:
    """Start a loop, or give it a shorter chain; return the steps, with those of a walk in advance."""
    scopes, depth, table = scratch.scopes, Index(step[op.DEPTH]), scratch.value_table
    start, stop, is_further = scopes[depth, START], scopes[depth, STOP], step[op.FIRST] == op.FURTHER_KEY
    if is_further and scopes[depth, LINK] == op.WALK:
        return int64(0)
    link, steps = int64(op.WALK), stop - start
    if step[op.FIRST] and stop - start >= ENTRIES_MIN:
        name, key = int64(step[op.NAME]), constant_at(constants, constant)
        link, steps = first_link(name, key, constants.heap, (start, stop), nested, table)
    if not is_further or chain_length(link, table) < chain_length(scopes[depth, LINK], table):
        scopes[depth, CURSOR], scopes[depth, LINK] = start, link
    return int64(steps)


@leaf
def _follow(step: I4, nested: NestedEvents, scopes: I8, table: op.ValueTable) -> tuple[int, int]:
    """As `_advance`, for the elements of a chain at depth 0; also return the steps."""
    picked, scopes[0, LINK], steps = next_element(
        int64(step[op.NAME]), scopes[0, LINK], scopes[0, START], scopes[0, CURSOR], nested, table
    )
    if picked == op.NO_ENTRY:
        return int64(FAILS), steps
    while _continues_cell(nested, picked):
        picked -= 1
    scopes[1, START] = picked
    scopes[0, CURSOR] = scopes[1, STOP] = _after(nested, picked, scopes[0, STOP])
    return int64(HOLDS), steps


@leaf
def _on_registers(
    step: I4, at: int, nested: NestedEvents, constants: ConstantSource, scratch: Scratch
) -> int:
    operation, first, registers = step[op.OPERATION], int64(step[op.FIRST]), scratch.registers
    whole, part = constants.constant_whole, constants.constant_part
    if operation == op.LOAD_CONSTANT:
        registers.kind[first], registers.whole[first], registers.part[first] = (
            KIND_NUMBER,
            whole[at],
            part[at],
        )
        forget_precision(scratch.precision, first)
        return HOLDS
    if operation == op.CALCULATE:
        return calculate(int64(step[op.SECOND]), registers, scratch.precision, first)
    left, right = value_at(registers, int64(0)), value_at(registers, int64(1))
    if operation == op.COMPARE:
        if left[0] == KIND_BOOLEAN and first != op.EQUAL and first != op.LESS | op.GREATER:
            return FAILS
        if is_too_close(registers, scratch.precision):
            return UNDECIDED
        return HOLDS if order_of_values(left, right, nested.data, int64(step[op.SECOND])) & first else FAILS
    circle = (
        as_double(whole[at], part[at]),
        as_double(whole[at + 1], part[at + 1]),
        as_double(whole[at + 2], part[at + 2]),
    )
    latitude, longitude = as_double(left[1], left[2]), as_double(right[1], right[2])
    return HOLDS if is_within(latitude, longitude, circle, scratch.latitude) else FAILS


@leaf
def _in_area(at: int, constants: ConstantSource, registers: op.Values) -> tuple[int, int]:
    latitude = as_double(registers.whole[0], registers.part[0])
    longitude = as_double(registers.whole[1], registers.part[1])
    _, start, _, stop = constant_at(constants, at)
    return area_outcome(longitude, latitude, constants.heap, start, stop)


@routine
def _test_in_python(
    name: int,
    scope: tuple[int, int],
    test: tuple[int, int, int],
    nested: NestedEvents,
    asking: tuple[Screens, Questions],
    scratch: Scratch,
) -> tuple[int, int]:
    """Return the outcome of `test` = (constant, instruction, row) on the texts in `scope`, and the steps."""
    outcome, steps, values = int64(FAILS), int64(0), nested.values
    start, stop = scope
    for _ in range(2):
        for entry in range(start, stop):
            if nested.name[Index(entry)] == name and values.kind[entry] == KIND_TEXT:
                text = nested.data, values.whole[entry], values.stop[entry]
                question = test[0], test[1], entry, test[2]
                found, more = text_outcome(text, question, asking[0], asking[1], scratch.folding)
                steps += max(text[2] - text[1], more)
                if found != FAILS and outcome != ASKED:
                    outcome = found
                    if found != ASKED:
                        break
        if outcome != ASKED:
            break
        # Ask about the whole event at once, or a long array would need a round of questions per element.
        start, stop = scratch.scopes[0, START], scratch.scopes[0, STOP]
    return outcome, steps


@leaf
def _run(
    code: I4,
    check: tuple[int, int, int],
    steps_max: int,
    nested: NestedEvents,
    constants: ConstantSource,
    asking: tuple[Screens, Questions],
    scratch: Scratch,
) -> tuple[int, int]:
    """Return the outcome of `check` = (instruction, first constant, row) at depth 0, and its steps."""
    at, first_constant, row = check
    scopes, steps = scratch.scopes, 0
    while at >= 0:
        step = code[Index(at)]
        operation, depth, constant = (
            step[op.OPERATION],
            Index(step[op.DEPTH]),
            first_constant + step[op.CONSTANT],
        )
        start, stop, outcome = scopes[depth, START], scopes[depth, STOP], FAILS
        steps += 1 if operation >= op.REWIND else 1 + stop - start
        if operation <= op.TEST_LIKE:
            for entry in range(start, stop):
                if nested.name[Index(entry)] == step[op.NAME]:
                    if operation == op.TEST_LIKE and nested.values.kind[entry] == KIND_TEXT:
                        steps += nested.values.stop[entry] - nested.values.whole[entry]
                        steps += int64(constants.constant_size[constant])
                    outcome = _test(step, entry, constant, nested, constants, scratch)
                    if outcome != FAILS or steps > steps_max:
                        break
        elif operation == op.TEST_IN_PYTHON:
            name, test = int64(step[op.NAME]), (constant, at, row)
            outcome, more = _test_in_python(name, (start, stop), test, nested, asking, scratch)
            steps += more
        elif operation == op.TEST_PAIRS:
            names, mode = (int64(step[op.NAME]), int64(step[op.FIRST])), int64(step[op.SECOND])
            outcome, more = compare_pairs(
                nested, (start, stop), names, mode, scratch.folding, scratch.pair_table
            )
            steps += more
        elif operation == op.LOAD:
            outcome = _load(step, start, stop, nested, scratch)
        elif operation == op.INSIDE:
            outcome, more = _in_area(constant, constants, scratch.registers)
            steps += more
        elif operation < op.REWIND:
            outcome = _on_registers(step, constant, nested, constants, scratch)
        elif operation == op.REWIND:
            steps += _rewind(step, constant, nested, constants, scratch)
            outcome = HOLDS
        elif scopes[depth, LINK] != op.WALK:
            outcome, more = _follow(step, nested, scopes, scratch.value_table)
            steps += more
        else:
            outcome = _advance(step, nested, scopes)
        if steps > steps_max:
            return TOO_EXPENSIVE, steps
        at = outcome if outcome < FAILS else int64(step[op.IF_TRUE + int(outcome == FAILS)])
    return at, steps


@kernel
def run_checks(
    candidates: Candidates,
    rows: I8,
    offsets: I8,
    bounds: tuple[int, int],
    code: I4,
    nested: NestedEvents,
    constants: ConstantSource,
    asking: tuple[Screens, Questions],
    scratch: Scratch,
    meter: Meter,
) -> tuple[int, int]:
    """Evaluate the candidates whose outcome is `ASKED`; `bounds` is the first one and the steps to spend.

    Returns where to resume, and the number of candidates in `kept`. In place of that number, it returns
    `UNFINISHED` when the steps are spent, or `ASKED` or `UNDECIDED` while an outcome is.
    """
    program, first_constant, outcome, kept, whole, part = candidates
    first, steps_max = bounds
    spent, count, memo = 0, offsets[len(offsets) - 1], scratch.memo
    for event in range(len(offsets) - 1):
        scratch.scopes[0, START], scratch.scopes[0, STOP] = (
            nested.event_first[event],
            nested.event_stop[event],
        )
        scratch.value_table.state[op.LOOKUP_COUNT] = 0
        memo[op.MEMO_SIZE, 0] += 1
        stamp = memo[op.MEMO_SIZE, 0]
        for at in range(max(first, offsets[event]), offsets[event + 1]):
            if at + _PREFETCH_AHEAD < count:
                for ahead in (0, 2):
                    prefetch(constants.constant_whole, first_constant[at + _PREFETCH_AHEAD] + ahead)
                    prefetch(constants.constant_part, first_constant[at + _PREFETCH_AHEAD] + ahead)
            if outcome[at] != ASKED:
                continue
            if program[at] < 0 or nested.event_first[event] == FALLBACK:
                outcome[at] = program[at] if program[at] < 0 else UNDECIDED
                continue
            # Rows with the same check have the same program and constants.
            key = first_constant[at] << PROGRAM_BITS | program[at]
            slot = Index((first_constant[at] + program[at]) & (op.MEMO_SIZE - 1))
            if memo[slot, 0] == stamp and memo[slot, 1] == key:
                outcome[at] = memo[slot, 2]
                continue
            check = int64(program[at]), first_constant[at], rows[at]
            outcome[at], steps = _run(code, check, steps_max, nested, constants, asking, scratch)
            if outcome[at] == op.VALUE:
                whole[at], part[at] = scratch.registers.whole[0], scratch.registers.part[0]
                outcome[at] = value_outcome(scratch.registers, scratch.precision)
            else:
                memo[slot, 0], memo[slot, 1], memo[slot, 2] = stamp, key, outcome[at]
            meter.totals[op.TEST_COUNT] += 1
            meter.row_steps[rows[at]] += op.TEST_STEPS + steps
            spent += steps
            if spent > steps_max:
                return at + 1, op.UNFINISHED
    return count, op.keep_holding(outcome, count, kept)
