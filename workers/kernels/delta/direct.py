"""Evaluates catalogue rows on scanned events, with no index and no preparation.

Text operators are left to the caller. A row is first evaluated as if its text literals held. If it passes,
each text that matters becomes a *question*, and the caller runs the kernel again with the answers. Which
questions are asked never depends on an answer, so both runs number them alike.

A row's guard (`guards`) usually spares evaluating it.

Work is counted in *steps* of about one comparison, and the kernel gives up when its budget is spent.
"""

from typing import NamedTuple

from pubsub_cluster.base.arrays import F8, I1, I4, I8, U1
from pubsub_cluster.language.predicate import PredicateKind
from pubsub_cluster.shm.catalogue.codec import FLAG_ALSO_IN
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.catalogue import is_also_in
from pubsub_cluster.workers.kernels.checks.values import value_holds
from pubsub_cluster.workers.kernels.delta.guards import (
    ALWAYS_MARKED,
    GRAM_BYTES,
    HAS_GRAMS,
    MARKS,
    VALUE_MARKS,
    Rules,
    gram_mark,
    guard_of,
    number_mark,
    passes,
    text_mark,
)
from pubsub_cluster.workers.kernels.parsing.entries import KIND_TEXT
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.tables import Index

BUCKETS = 256
ROW_STEPS = 4
"""Of a row that fails its first comparison."""
GUARDS_PER_STEP = 4
GUARDED_ROWS_MIN = 8
"""Fewer rows are evaluated sooner than an event's values are marked."""
QUESTION_STEPS = 100
BYTES_PER_STEP, WORD_BYTES_PER_STEP = 8, 256
RECENT_QUESTIONS = 4
NO_ATTRIBUTE = -1
STEPS_LEFT, ASKED = range(2)
"""Items of `Scratch.state`."""

_TEXT, _COMPARE = int(PredicateKind.TEXT), int(PredicateKind.COMPARE)


class Events(NamedTuple):
    """The arrays of a `FlatBatch`."""

    event_first: I8
    event_stop: I8
    name: I4
    kind: I1
    whole: I8
    part: F8
    stop: I8
    data: U1


class Scratch(NamedTuple):
    """Working memory; the kernel gives up on whatever does not fit."""

    state: I8
    head: I4  # [BUCKETS]: by name, an entry of the event (counted from its first one) or -1
    link: I4  # the next entry of the same bucket
    stack: U1
    question: I8  # [q, 3]: predicate, start and stop of the text
    answer: U1  # [q]
    marked: U1  # [MARKS]
    guard: I8  # by row from `base_row` on; 0 until it is read
    base_row: int


@leaf
def ask(predicate: int, start: int, stop: int, is_on_words: bool, scratch: Scratch) -> bool:
    """Write a question and return its answer, which means nothing in the first run."""
    number = scratch.state[ASKED]
    if number == len(scratch.answer):
        scratch.state[STEPS_LEFT] = -1
        return False
    scratch.state[ASKED] += 1
    is_read = False  # a text's words are found once, and then only looked up
    for earlier in range(max(number - RECENT_QUESTIONS, 0), number):
        is_read |= is_on_words and scratch.question[earlier, 1] == start
    scratch.state[STEPS_LEFT] -= QUESTION_STEPS + (stop - start) // (
        WORD_BYTES_PER_STEP if is_read else BYTES_PER_STEP
    )
    scratch.question[number, 0] = predicate
    scratch.question[number, 1] = start
    scratch.question[number, 2] = stop
    return bool(scratch.answer[number])


@leaf
def predicate_holds(predicate: int, rules: Rules, events: Events, event: int, scratch: Scratch) -> bool:
    """Return whether some value of an event satisfies a predicate that is no comparison of two attributes."""
    predicates, constants, name_of = rules.predicates, rules.constants, rules.name_of
    kind, attribute = predicates.predicate_kind[predicate], predicates.predicate_attribute[predicate]
    first, state = events.event_first[event], scratch.state
    has_more = predicates.predicate_flags[predicate] & FLAG_ALSO_IN != 0
    reads_all = attribute < 0 or has_more
    at = events.event_stop[event] - first - 1 if reads_all else scratch.head[name_of[attribute] % BUCKETS]
    holds = False
    while at >= 0 and state[STEPS_LEFT] >= 0 and (kind == _TEXT or not holds):
        entry = first + at
        at = at - 1 if reads_all else scratch.link[at]
        state[STEPS_LEFT] -= 1
        own = int64(events.name[entry])
        if (
            attribute >= 0
            and own != name_of[attribute]
            and not (has_more and is_also_in(own, predicate, predicates, constants, name_of))
        ):
            continue
        value = int64(events.kind[entry]), events.whole[entry], events.part[entry], events.stop[entry]
        if kind != _TEXT:
            holds = value_holds(value, events.data, predicate, predicates, constants)
            state[STEPS_LEFT] -= 1 + ((value[3] - value[1]) // BYTES_PER_STEP if value[0] == KIND_TEXT else 0)
        elif value[0] == KIND_TEXT:
            is_on_words = rules.word_operators >> int64(rules.predicate_operator[predicate]) & 1 != 0
            holds |= ask(predicate, value[1], value[3], is_on_words, scratch)
    return holds


@leaf
def evaluate_clause(
    clause: int, is_program: bool, is_exact: bool, rules: Rules, events: Events, event: int, scratch: Scratch
) -> tuple[bool, bool]:
    """Return whether a conjunction or program holds, and whether a text literal was only assumed to.

    Comparisons of two attributes are assumed to hold, and confirmed later as deferred predicates. Unless
    `is_exact`, text literals are assumed too. Negation occurs in literals only, so that cannot turn true into
    false.
    """
    rows, stack = rules.rows, scratch.stack
    holds, is_assumed, depth = True, False, 0
    for at in range(rows.literal_start[clause], rows.literal_start[clause + 1]):
        code = rows.literal[at]
        scratch.state[STEPS_LEFT] -= 1
        if code < 0:
            operands, true_count = -code >> 1, 0
            for _ in range(operands):
                depth -= 1
                true_count += 1 if stack[depth] else 0
            truth = true_count > 0 if code & 1 else true_count == operands
        elif rules.predicates.predicate_kind[code >> 1] == _COMPARE:
            truth = True
            scratch.state[STEPS_LEFT] -= ROW_STEPS
        elif is_exact or rules.predicates.predicate_kind[code >> 1] < _TEXT:
            truth = predicate_holds(code >> 1, rules, events, event, scratch) != bool(code & 1)
        else:
            truth = is_assumed = True
        if not is_program:
            holds &= truth
            if not holds and not is_exact:
                break
        elif depth < len(stack):
            stack[depth] = holds = truth
            depth += 1
        else:
            scratch.state[STEPS_LEFT] = -1
            break
    return holds, is_assumed


@leaf
def has_attribute(clause: int, attribute: int, rules: Rules) -> bool:
    """Return whether a conjunction or program has a predicate on an attribute."""
    for at in range(rules.rows.literal_start[clause], rules.rows.literal_start[clause + 1]):
        code = rules.rows.literal[at]
        if code >= 0 and rules.predicates.predicate_attribute[code >> 1] == attribute:
            return True
    return False


@leaf
def mark_values(events: Events, event: int, marked: U1) -> None:
    """Mark the values of an event, and only those."""
    for mark in range(VALUE_MARKS):
        marked[mark] = 0
    marked[ALWAYS_MARKED] = 1
    for entry in range(events.event_first[event], events.event_stop[event]):
        name, whole = int64(events.name[entry]), events.whole[entry]
        if events.kind[entry] == KIND_TEXT:
            marked[text_mark(name, events.data, whole, events.stop[entry])] = 1
        else:
            marked[number_mark(name, whole)] = 1


@leaf
def mark_grams(events: Events, event: int, marked: U1) -> int:
    """Mark the grams of an event's texts, and only those; return the steps taken."""
    for mark in range(VALUE_MARKS, MARKS):
        marked[mark] = 0
    size = 0
    for entry in range(events.event_first[event], events.event_stop[event]):
        if events.kind[entry] == KIND_TEXT:
            size += events.stop[entry] - events.whole[entry]
            for at in range(events.whole[entry], events.stop[entry] - GRAM_BYTES + 1):
                marked[Index(gram_mark(events.data, at))] = 1
    return size // BYTES_PER_STEP


@kernel
def match_directly(
    rows: I4,
    bounds: tuple[int, int, int, int, int, int, int, int, int],
    rules: Rules,
    scanned: tuple[I8, I8, I4, I1, I8, F8, I8, U1],
    scratch: Scratch,
    out: tuple[I4, I4],
) -> tuple[int, int, int]:
    """Append the (event, row) pairs that match to `out`.

    Parameters
    ----------
    rows : int32[]
        Catalogue rows, ascending.
    bounds : tuple
        First and stop index in `rows`; the first and the step of a range of further rows; the catalogue row
        to stop before; the version (rows removed by then are skipped); the pairs already in `out`; the budget
        in steps; and an attribute without which a clause gets no questions and fails, or `NO_ATTRIBUTE`.
    scanned : tuple
        The fields of `Events`.

    Returns
    -------
    steps_left, pair_count, question_count : int
        Negative `steps_left`: the kernel gave up.
    """
    first, stop, range_first, range_step, row_stop, version, count, budget, required = bounds
    events = Events(*scanned)
    out_event, out_row = out
    state, clause_start = scratch.state, rules.rows.clause_start
    state[STEPS_LEFT], state[ASKED] = budget, 0
    end_at = stop + max(row_stop - range_first + range_step - 1, 0) // range_step
    is_guarded = end_at - first >= GUARDED_ROWS_MIN
    for event in range(len(events.event_first)):
        entry_count = events.event_stop[event] - events.event_first[event]
        state[STEPS_LEFT] -= entry_count + (end_at - first) // GUARDS_PER_STEP
        if entry_count > len(scratch.link) or state[STEPS_LEFT] < 0:
            return -1, 0, 0
        for bucket in range(BUCKETS):
            scratch.head[bucket] = -1
        for at in range(entry_count):
            bucket = events.name[events.event_first[event] + at] % BUCKETS
            scratch.link[at] = scratch.head[bucket]
            scratch.head[bucket] = at
        if is_guarded:
            mark_values(events, event, scratch.marked)
        unmarked = HAS_GRAMS
        for at in range(first, end_at):
            row = int64(rows[Index(at)]) if at < stop else range_first + (at - stop) * range_step
            if row >= row_stop:
                continue
            if is_guarded:
                place = Index(row - scratch.base_row)
                if scratch.guard[place] == 0:
                    scratch.guard[place] = guard_of(row, rules)
                if scratch.guard[place] & unmarked:
                    state[STEPS_LEFT] -= mark_grams(events, event, scratch.marked)
                    unmarked = 0
                if not passes(scratch.guard[place], scratch.marked):
                    continue
            state[STEPS_LEFT] -= 1
            if 0 < rules.rows.removed_version[row] <= version:
                continue
            clause, end = int(int64(clause_start[row])) >> 1, int64(clause_start[row + 1])
            matches = is_exact = False
            while clause < end >> 1:
                holds, is_assumed = evaluate_clause(
                    clause, bool(end & 1), is_exact, rules, events, event, scratch
                )
                if holds and is_assumed and required != NO_ATTRIBUTE:
                    holds = has_attribute(clause, required, rules)
                is_exact = holds and is_assumed
                if not is_exact:
                    matches |= holds
                    clause += 1
            if state[STEPS_LEFT] < 0 or count == len(out_event):
                return -1, 0, 0
            if matches:
                out_event[count], out_row[count] = event, row
                count += 1
    return state[STEPS_LEFT], count, state[ASKED]
