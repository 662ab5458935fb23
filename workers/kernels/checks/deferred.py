"""Evaluates the *deferred* predicates of candidates: patterns and comparisons that the index assumed to hold.

If a row has one clause, the index has tested all its other literals. If it has several clauses or a program,
we do not know which part of it held, so all of it is evaluated.
"""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I1, I4, I8, U1, U4
from pubsub_cluster.language.predicate import PredicateKind, ValueKind
from pubsub_cluster.shm.catalogue.codec import FLAG_ALSO_IN, FLAG_IGNORE_ACCENTS
from pubsub_cluster.shm.index.code_space import IGNORE_CASE
from pubsub_cluster.workers.kernels._jit import kernel, leaf, routine
from pubsub_cluster.workers.kernels.catalogue import ConstantSource, PredicateSource, is_also_in
from pubsub_cluster.workers.kernels.checks import instructions as op
from pubsub_cluster.workers.kernels.checks.instructions import (
    ASKED,
    FAILS,
    HOLDS,
    UNDECIDED,
    Meter,
    NestedEvents,
    Questions,
    Screens,
)
from pubsub_cluster.workers.kernels.checks.pairs import compare_pairs
from pubsub_cluster.workers.kernels.checks.questions import NO_ROW, WHOLE_EVENT, ask, text_outcome
from pubsub_cluster.workers.kernels.checks.values import value_at, value_holds
from pubsub_cluster.workers.kernels.parsing.entries import FALLBACK, KIND_TEXT
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.strings.automaton import Folding
from pubsub_cluster.workers.kernels.strings.regex import BYTES_PER_STEP
from pubsub_cluster.workers.kernels.tables import Index

_TEXT, _COMPARE = int(PredicateKind.TEXT), int(PredicateKind.COMPARE)
_PLAIN = int(ValueKind.TEXT)


class Rows(NamedTuple):
    """The catalogue's rows, and which of their predicates are deferred."""

    clause_start: U4
    literal_start: U4
    literal: I4
    predicate_kind: I1
    is_deferred: U1  # by predicate; may be shorter than the catalogue
    base_rows: int  # the delta, which starts here, may have assumed any comparison


class Tests(NamedTuple):
    """What evaluating a predicate reads."""

    predicates: PredicateSource
    predicate_other: I4
    predicate_operator: I1
    constants: ConstantSource
    orders: I4  # by operator: the orders that pass
    folding: Folding


class Work(NamedTuple):
    """Working memory."""

    name_of: I4  # by attribute: its number in `NestedEvents`
    memo: I8  # from `empty_memo`
    pair_table: I8  # from `pair_table`
    stack: I1  # at least as long as the longest program
    screens: Screens
    questions: Questions
    meter: Meter


@leaf
def _is_deferred(rows: Rows, row: int, predicate: int) -> bool:
    if predicate < len(rows.is_deferred) and rows.is_deferred[predicate] != 0:
        return True
    return bool(row >= rows.base_rows and rows.predicate_kind[predicate] == _COMPARE)


@kernel
def find_deferred(candidates: I8, rows: Rows, outcome: I1) -> int:
    """Write `ASKED` for the candidates with a deferred predicate, and `HOLDS` for the others.

    Returns the most literals that one of the former has; 0 if there is none.
    """
    longest = 0
    for at in range(len(candidates)):
        row, outcome[at] = candidates[at], HOLDS
        first = int64(rows.literal_start[int64(rows.clause_start[row]) >> 1])
        stop = int64(rows.literal_start[int64(rows.clause_start[row + 1]) >> 1])
        for place in range(first, stop):
            if rows.literal[place] >= 0 and _is_deferred(rows, row, int64(rows.literal[place]) >> 1):
                outcome[at], longest = ASKED, max(longest, stop - first)
                break
    return longest


@routine
def _evaluate(
    predicate: int, event: int, asker: int, nested: NestedEvents, tests: Tests, work: Work
) -> tuple[int, int]:
    """Return the outcome of a predicate and the steps taken. Questions are recorded for the row `asker`."""
    predicates, start, stop = tests.predicates, nested.event_first[event], nested.event_stop[event]
    kind, attribute = predicates.predicate_kind[predicate], predicates.predicate_attribute[predicate]
    name = int64(work.name_of[attribute]) if attribute >= 0 else int64(-1)
    outcome, steps = int64(UNDECIDED), int64(1)
    if start != FALLBACK and kind == _COMPARE:
        flags = predicates.predicate_flags[predicate]
        mode = int64(tests.orders[tests.predicate_operator[predicate]])
        mode |= op.IGNORES_CASE if flags & IGNORE_CASE else 0
        mode |= op.IGNORES_ACCENTS if flags & FLAG_IGNORE_ACCENTS else 0
        value_kind = predicates.predicate_value_kind[predicate]
        mode |= op.NO_NUMBERS if value_kind else 0
        mode |= op.NO_TIMES if value_kind == _PLAIN or mode & (op.IGNORES_CASE | op.IGNORES_ACCENTS) else 0
        names = name, int64(work.name_of[tests.predicate_other[predicate]])
        outcome, steps = compare_pairs(nested, (start, stop), names, mode, tests.folding, work.pair_table)
    elif start != FALLBACK:
        outcome, steps = FAILS, stop - start
        has_more = predicates.predicate_flags[predicate] & FLAG_ALSO_IN != 0
        for entry in range(start, stop):
            own = int64(nested.name[Index(entry)])
            if (
                attribute >= 0
                and own != name
                and not (has_more and is_also_in(own, predicate, predicates, tests.constants, work.name_of))
            ):
                continue
            value, found = value_at(nested.values, entry), int64(FAILS)
            if kind != _TEXT:
                found = (
                    HOLDS
                    if value_holds(value, nested.data, predicate, predicates, tests.constants)
                    else FAILS
                )
            elif value[0] == KIND_TEXT:
                question = predicates.predicate_constant_start[predicate], ~predicate, entry, asker
                text = nested.data, value[1], value[3]
                found, more = text_outcome(text, question, work.screens, work.questions, tests.folding)
                steps += (value[3] - value[1] + BYTES_PER_STEP * more) // op.TEXT_BYTES_PER_STEP
            if found != FAILS:
                outcome = found
                if found == HOLDS:
                    break
    if outcome == UNDECIDED:
        outcome = ask(work.questions, int64(WHOLE_EVENT), ~predicate, event, asker)
    return outcome, steps


@leaf
def _literal_outcome(
    literal: int, place: tuple[int, int, int], asker: int, nested: NestedEvents, tests: Tests, work: Work
) -> int:
    """Return the outcome of a literal; `place` is (event, its stamp, row)."""
    event, stamp, row = place
    predicate, memo = literal >> 1, work.memo
    slot = predicate & (op.MEMO_SIZE - 1)
    is_known = memo[slot, 0] == stamp and memo[slot, 1] == predicate
    if not is_known or (memo[slot, 2] == ASKED and asker != NO_ROW):
        memo[slot, 2], steps = _evaluate(predicate, event, asker, nested, tests, work)
        memo[slot, 0], memo[slot, 1] = stamp, predicate
        work.meter.totals[op.TEST_COUNT] += 1
        work.meter.totals[op.STEP_COUNT] += steps
        work.meter.row_steps[row] += op.TEST_STEPS + steps
    outcome = memo[slot, 2]
    return int64(HOLDS + FAILS - outcome if literal & 1 and outcome != ASKED else outcome)


@leaf
def _joined(is_and: bool, one: int, other: int) -> int:
    decisive = FAILS if is_and else HOLDS
    if one == decisive or other == decisive:
        return decisive
    return ASKED if one == ASKED else other


@leaf
def _row_outcome(
    place: tuple[int, int, int], rows: Rows, nested: NestedEvents, tests: Tests, work: Work
) -> int:
    """Evaluate a row's clauses. Questions are recorded only for a clause that no other literal decides."""
    row, stack = place[2], work.stack
    first, end = int64(rows.clause_start[row]) >> 1, int64(rows.clause_start[row + 1])
    is_program, result = end & 1 != 0, int64(FAILS)
    is_whole = is_program or (end >> 1) - first > 1
    for clause in range(first, end >> 1):
        outcome = int64(HOLDS)
        for asker in (int64(NO_ROW), row):
            outcome, depth = HOLDS, 0
            for at in range(rows.literal_start[clause], rows.literal_start[clause + 1]):
                code = int64(rows.literal[at])
                if code < 0:
                    depth -= -code >> 1
                    found = int64(stack[depth])
                    for operand in range(1, -code >> 1):
                        found = _joined(code & 1 == 0, found, int64(stack[depth + operand]))
                elif is_whole or _is_deferred(rows, row, code >> 1):
                    found = _literal_outcome(code, place, asker, nested, tests, work)
                else:
                    continue
                if is_program:
                    stack[depth], depth, outcome = found, depth + 1, found
                else:
                    outcome = _joined(True, outcome, found)
                    if outcome == FAILS:
                        break
            if outcome != ASKED:
                break
        result = _joined(False, result, outcome)
        if result == HOLDS:
            break
    return result


@kernel
def run_deferred(
    candidates: tuple[I8, I8, I1, I8],
    first: int,
    steps_max: int,
    rows: Rows,
    nested: NestedEvents,
    tests: Tests,
    work: Work,
) -> tuple[int, int]:
    """Evaluate the candidates whose outcome is `ASKED`, from `first` on, until `steps_max` are spent.

    `candidates` is (rows, offsets by event, outcomes, kept). Returns as `evaluate.run_checks`.
    """
    row, offsets, outcome, kept = candidates
    totals = work.meter.totals
    stop_at = totals[op.STEP_COUNT] + steps_max
    for event in range(len(offsets) - 1):
        work.memo[op.MEMO_SIZE, 0] += 1
        stamp = work.memo[op.MEMO_SIZE, 0]
        for at in range(max(first, offsets[event]), offsets[event + 1]):
            if outcome[at] == ASKED:
                outcome[at] = _row_outcome((event, stamp, row[at]), rows, nested, tests, work)
                if totals[op.STEP_COUNT] > stop_at:
                    return at + 1, op.UNFINISHED
    return offsets[len(offsets) - 1], op.keep_holding(outcome, offsets[len(offsets) - 1], kept)
