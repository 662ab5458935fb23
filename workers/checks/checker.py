"""Drops the candidate matches whose check fails.

The kernel decides nearly all of them, asking Python for tests such as regular expressions (see `answers`).
The naive matcher decides the rest.
"""

from collections.abc import Mapping
from dataclasses import replace
from functools import lru_cache, partial
from time import perf_counter_ns, thread_time
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.deadline import CHECK_STEP, check_deadline
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.base.tenants import unqualified
from pubsub_cluster.language.checks.storage import check_of
from pubsub_cluster.language.compiler.canonical import canonical_literal
from pubsub_cluster.language.expression import Atom
from pubsub_cluster.language.predicate import Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.reference.naive import Test, compile_expression
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.codec import PSEUDO_PREDICATE_NUMBERS, decode_constant
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.system.memory import untouched_zeros
from pubsub_cluster.workers.checks.answers import Answers
from pubsub_cluster.workers.checks.assembler import Assembler
from pubsub_cluster.workers.checks.meter import RowMeter
from pubsub_cluster.workers.checks.nested_reader import NestedReader
from pubsub_cluster.workers.delta.keyed import catalogue_sources
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.checks import evaluate as kernels
from pubsub_cluster.workers.kernels.checks import instructions as op
from pubsub_cluster.workers.kernels.checks.rows import NO_SHAPE, CheckSource, KnownChecks, find_checks
from pubsub_cluster.workers.strings.automata import folding
from pubsub_cluster.workers.strings.words.characters import NO_CLASSES, character_classes

STEPS_MAX = 200_000_000
"""Of one check on one event: some tenths of a second."""
SLICE_STEPS = 2_000_000
"""Between two looks at the batch's deadline."""

_SCRATCH_BYTES = 1 << 18
_TESTS_CACHED = 4_096
_CANDIDATES_KEPT = 1_024
_SHAPE, _CONSTANTS, _ = PSEUDO_PREDICATE_NUMBERS
_find_checks = FixedSignature(find_checks)
_run_checks = FixedSignature(kernels.run_checks)


class Run(NamedTuple):
    """The candidates of some events; those of event i start at ``offsets[i]``."""

    candidates: op.Candidates
    rows: I8
    offsets: I8
    nested: op.NestedEvents
    meter: RowMeter


_new_run = partial(tuple.__new__, Run)  # the constructor takes a noticeable part of a single event's time


class Checker:
    """Confirms candidates of one catalogue. It takes no memory until a row has a check.

    Attributes
    ----------
    undecided_count : int
        Candidates that were left to the naive matcher.
    """

    def __init__(self, catalogue: CatalogueReader) -> None:
        self.catalogue = catalogue
        self.undecided_count = 0
        self._has_checks, self._predicate_count = False, 0
        self._schema: Schema | None = None
        self._test_of = lru_cache(_TESTS_CACHED)(partial(_naive_test, catalogue))

    def is_needed(self, counts: CatalogueCounts) -> bool:
        """Return whether a row below `counts` may have a check; if not, all candidates are matches."""
        if not self._has_checks and counts.predicates > self._predicate_count:
            operators = self.catalogue.columns.predicate_operator[self._predicate_count : counts.predicates]
            self._has_checks, self._predicate_count = _SHAPE in operators.tobytes(), counts.predicates
        return self._has_checks

    def confirm(self, batch: EventBatch, offsets: I8, rows: I8, meter: RowMeter) -> I8:
        """Return the indices of the candidates that match; those of event i start at ``offsets[i]``.

        Both arrays must be contiguous and writable. The result is valid until the next call.

        Raises
        ------
        LimitError
            A check is too expensive.
        """
        if batch.names.schema is not self._schema:
            self.follow_schema(batch)
        count = len(rows)
        candidates = self._candidates if count <= _CANDIDATES_KEPT else _empty_candidates(count)
        done, shape, has_check = _find_checks.call(rows, 0, self._source, self._known, candidates)
        while shape != NO_SHAPE:
            self._assemble(shape)
            done, shape, has_more = _find_checks.call(rows, done, self._source, self._known, candidates)
            has_check |= has_more
        if not has_check:
            return np.arange(count)
        run, done = _new_run((candidates, rows, offsets, self._reader.read(batch), meter)), 0
        self._answers.clear()
        while True:
            check_deadline(CHECK_STEP)
            done, kept_count = self._run(run, done, SLICE_STEPS)
            if kept_count >= 0:
                return candidates.kept[:kept_count]
            if kept_count == op.ASKED:
                self._answers.answer(batch, run.nested, meter)
                done = 0
            elif kept_count == op.UNDECIDED:
                self._decide_rest(batch, run)
            elif candidates.outcome[done - 1] == op.TOO_EXPENSIVE:
                self._run_long(run, done - 1)

    def part_program(self, shape: Predicate, number: int, is_term: bool) -> int:
        """Return the program of `Assembler.add_part`; valid until `follow_schema` returns true."""
        program = self._assembler.add_part(shape, number, is_term)
        self._load_word_classes()
        return program

    def read(self, batch: EventBatch) -> op.NestedEvents:
        """Return what the programs assembled so far read of a batch; valid until the next call."""
        return self._reader.read(batch)

    def run_parts(self, batch: EventBatch, run: Run, term_count: int, until_s: float | None) -> bool:
        """Write the outcomes of programs from `part_program`; return whether all of them are decided.

        Each event has the same programs, of which the first `term_count` are terms. The others may belong to
        removed rows or to another tenant, so they must not fail the batch, and stay undecided instead:

        - a program that is too expensive;
        - with `until_s`, those that need a test in Python, and all that are left at that `thread_time`.
        """
        program, _, outcome = run.candidates[:3]
        done, is_decided = 0, True
        self._answers.clear()
        while True:
            if until_s is not None and thread_time() > until_s:
                shared = outcome.reshape(len(run.offsets) - 1, -1)[:, term_count:]
                shared[shared == op.ASKED] = op.UNDECIDED
            done, kept_count = self._run(run, done, SLICE_STEPS)
            if kept_count >= 0 or kept_count == op.UNDECIDED:
                return is_decided and kept_count >= 0
            check_deadline(CHECK_STEP)
            if kept_count == op.ASKED:
                self._answers.answer(batch, run.nested, run.meter, gives_up=until_s is not None)
                done = 0
            elif outcome[done - 1] == op.TOO_EXPENSIVE:
                rest = outcome[done:]
                rest[(rest == op.ASKED) & (program[done:] == program[done - 1])] = op.UNDECIDED
                is_decided = False

    def follow_schema(self, batch: EventBatch) -> bool:
        """Discard all programs if the batch has another schema than the last one; return whether it has."""
        is_new = batch.names.schema is not self._schema
        if is_new:
            self._reset(batch.names.schema, batch.names.limits)
        return is_new

    def warm_up(self, batch: EventBatch) -> None:
        """Compile or load the kernels."""
        offsets, meter = np.zeros(1, np.int64), RowMeter(self.catalogue)
        self.confirm(batch, offsets, offsets[:0], meter)
        self._run(Run(self._candidates, offsets[:0], offsets, self._reader.read(batch), meter), 0, 0)

    def _reset(self, schema: Schema, limits: Limits) -> None:
        self._reader = NestedReader(schema, limits)
        self._assembler = Assembler(self._reader)
        self._answers = Answers(partial(_asked_predicate, self.catalogue, self._assembler.asked), CHECK_STEP)
        columns, none = self.catalogue.columns, np.zeros(0, np.int64)
        self._source = CheckSource._make(frozen(getattr(columns, name)) for name in CheckSource._fields)
        unread = untouched_zeros(len(columns.clause_start), np.int64)
        self._known = KnownChecks(unread, none, none, _SHAPE, _CONSTANTS)
        self._candidates = _empty_candidates(_CANDIDATES_KEPT)
        self._constants = catalogue_sources(self.catalogue)[2]
        self._scratch = op.Scratch(
            scopes=np.zeros((op.DEPTH_MAX, 4), np.int64),
            registers=op.Values._make(
                np.zeros(op.REGISTERS_MAX, dtype) for dtype in ("i1", "i8", "f8", "i8")
            ),
            precision=op.Precision._make(np.zeros((3, op.REGISTERS_MAX))),
            latitude=np.full(3, np.nan),
            pattern=np.empty(_SCRATCH_BYTES, np.uint8),
            text=np.empty(_SCRATCH_BYTES, np.uint8),
            word_classes=NO_CLASSES,
            folding=folding(),
            memo=op.empty_memo(),
            pair_table=op.pair_table(),
            value_table=op.value_table(),
        )
        self._schema = schema

    def _assemble(self, shape: int) -> None:
        check_deadline(CHECK_STEP)
        program, known = self._assembler.add(self.catalogue.predicate(shape)), self._known
        self._load_word_classes()
        at = known.shape.searchsorted(shape)
        self._known = known._replace(
            shape=np.insert(known.shape, at, shape), program=np.insert(known.program, at, program)
        )

    def _load_word_classes(self) -> None:
        if self._assembler.uses_words and self._scratch.word_classes is NO_CLASSES:
            self._scratch = self._scratch._replace(word_classes=character_classes())

    def _run(self, run: Run, first: int, steps: int) -> tuple[int, int]:
        result: tuple[int, int] = _run_checks.call(
            run.candidates,
            run.rows,
            run.offsets,
            (first, steps),
            self._assembler.code,
            run.nested,
            self._constants,
            self._answers.arrays,
            self._scratch,
            run.meter.arrays,
        )
        return result

    def _run_long(self, run: Run, at: int) -> None:
        """Run one check that does not fit a slice."""
        check_deadline(CHECK_STEP, worst_s=1.0)
        run.candidates.outcome[at] = op.ASKED
        self._run(run._replace(offsets=run.offsets.clip(at, at + 1)), at, STEPS_MAX)
        if run.candidates.outcome[at] == op.TOO_EXPENSIVE:
            raise self._too_expensive(int(run.rows[at]))

    def _decide_rest(self, batch: EventBatch, run: Run) -> None:
        program, first_constant, outcome = run.candidates[:3]
        undecided = np.flatnonzero(outcome[: len(run.rows)] == op.UNDECIDED)
        events = run.offsets.searchsorted(undecided, "right") - 1
        values_of, refused = lru_cache(1)(batch.values_of), batch.refused
        known: dict[tuple[int, int, int], bool] = {}  # rows with the same check share the answer
        for at, event, row in zip(
            undecided.tolist(), events.tolist(), run.rows[undecided].tolist(), strict=True
        ):
            # Shapes that the kernel cannot run at all have no program to tell them apart.
            key = event, program.item(at), first_constant.item(at) if program[at] >= 0 else row
            if key not in known:
                check_deadline(CHECK_STEP)
                test, started_ns = self._test_of(row), perf_counter_ns()
                known[key] = event not in refused and test(values_of(event))
                run.meter.python_ns[row] += perf_counter_ns() - started_ns
            outcome[at] = op.HOLDS if known[key] else op.FAILS
        self.undecided_count += len(known)

    def _too_expensive(self, row: int) -> LimitError:
        return LimitError(
            "a subscription takes too many steps on one event",
            seen=unqualified(self.catalogue.subscription_id(row)),
            limit=STEPS_MAX,
            remedy="Use fewer predicates inside ANY and ALL, or publish shorter arrays.",
            limit_name="check_steps_max",
            subscription_owner=owner_of(self.catalogue, row),
        )


def owner_of(catalogue: CatalogueReader, row: int) -> str:
    """Return the owner for an error that names a row, so that the coordinator can hide it from others."""
    return unqualified(catalogue.owner_name(int(catalogue.columns.owner[row])))


def _empty_candidates(count: int) -> op.Candidates:
    columns = (np.empty(count, dtype) for dtype in ("i4", "i8", "i1", "i8"))
    return op.Candidates._make((*columns, np.empty(0, np.int64), np.empty(0, np.float64)))


def _asked_predicate(
    catalogue: CatalogueReader, asked: Mapping[int, Atom], constant: int, instruction: int
) -> Predicate:
    """Return the test that an instruction asks for, with the constants from `constant` on."""
    atom = asked[instruction]
    count = len(atom.value) if isinstance(atom.value, tuple) else 1
    stored = (decode_constant(catalogue.columns, constant + at)[1] for at in range(count))
    values = tuple(each.decode() if isinstance(each, bytes) else each for each in stored)
    atom = replace(atom, value=values if isinstance(atom.value, tuple) else values[0])
    literal = canonical_literal(atom, EMPTY_SCHEMA)
    assert literal is not None
    if literal.predicate.kind is not PredicateKind.TEXT:  # an empty prefix, say, which every text has
        return Predicate(
            PredicateKind.TEXT, None, constants=((ValueKind.TEXT, b""),), text_operator="contains"
        )
    return literal.predicate


def _naive_test(catalogue: CatalogueReader, row: int) -> Test:
    check = check_of(catalogue.normal_form(row))
    assert check is not None
    return compile_expression(check)
