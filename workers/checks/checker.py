"""Drops the candidate matches whose check fails.

The kernel decides nearly all of them. The naive matcher decides the rest (`docs/internals/checks.md`).
"""

from __future__ import annotations

from functools import lru_cache, partial

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.base.tenants import unqualified
from pubsub_cluster.language.checks.storage import check_of
from pubsub_cluster.language.reference.naive import Test, compile_expression
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.workers.checks.assembler import Assembler
from pubsub_cluster.workers.checks.outline import OutlineReader
from pubsub_cluster.workers.checks.rows import SHAPE_BITS, CheckedRows
from pubsub_cluster.workers.delta.keyed import catalogue_sources
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.checks import evaluate as kernels
from pubsub_cluster.workers.kernels.checks import instructions as op
from pubsub_cluster.workers.strings.automata import folding
from pubsub_cluster.workers.strings.words import NO_CLASSES, character_classes

STEPS_MAX = 200_000_000
"""Of one check on one event: some tenths of a second."""
SLICE_STEPS = 2_000_000
"""Between two looks at the batch's deadline."""

_STEP_NAME = "ANY, ALL, IS, WITHIN or arithmetic"
_SCRATCH_BYTES = 1 << 18
_TESTS_CACHED = 4_096
_NOT_ASSEMBLED = -128
_run_checks = FixedSignature(kernels.run_checks)


class Checker:
    """Confirms candidates of one catalogue. Call `rows.follow` first; if it is false, all are matches.

    Attributes
    ----------
    rows : CheckedRows
    undecided_count : int
        Candidates that were left to the naive matcher.
    """

    def __init__(self, catalogue: CatalogueReader) -> None:
        self.catalogue = catalogue
        self.rows = CheckedRows(catalogue)
        self.undecided_count = 0
        self._schema: Schema | None = None
        self._test_of = lru_cache(_TESTS_CACHED)(partial(_naive_test, catalogue))

    def confirm(self, batch: EventBatch, offsets: I8, rows: I4 | I8) -> I8:
        """Return the indices of the candidates that match; those of event i start at ``offsets[i]``.

        Raises
        ------
        LimitError
            A check is too expensive.
        """
        check = self.rows.check.take(rows)
        if not check.any():
            return np.arange(len(rows))
        if batch.names.schema is not self._schema:
            self._reset(batch.names.schema, batch.names.limits)
        program = self._programs_of(check & (1 << SHAPE_BITS) - 1)
        verdict = np.empty(len(rows), np.int8)
        candidates = kernels.Candidates(offsets.copy(), program, check >> SHAPE_BITS, verdict)
        outline, done = self._reader.read(batch), 0
        while done < len(rows):
            check_deadline(_STEP_NAME)
            done = self._run(candidates, done, SLICE_STEPS, outline)
            if verdict[done - 1] == kernels.TOO_EXPENSIVE:
                self._run_long(candidates, done - 1, int(rows[done - 1]), outline)
        if verdict.min() == op.UNDECIDED:
            self._decide_rest(batch, candidates, rows)
        return np.flatnonzero(verdict == op.HOLDS)

    def warm_up(self, batch: EventBatch) -> None:
        """Compile or load the kernel."""
        self._reset(batch.names.schema, batch.names.limits)
        none = kernels.Candidates._make(np.zeros(0, dtype) for dtype in ("i8", "i4", "i8", "i1"))
        self._run(none, 0, 0, self._reader.read(batch))

    def _reset(self, schema: Schema, limits: Limits) -> None:
        self._reader = OutlineReader(schema, limits)
        self._assembler = Assembler(self._reader)
        self._program: I4 = np.array([op.HOLDS], np.int32)  # by shape
        self._constants = catalogue_sources(self.catalogue)[2]
        self._scratch = op.Scratch(
            scopes=np.zeros((op.DEPTH_MAX, 3), np.int64),
            registers=op.Values._make(
                np.zeros(op.REGISTERS_MAX, dtype) for dtype in ("i1", "i8", "f8", "i8")
            ),
            latitude=np.full(3, np.nan),
            pattern=np.empty(_SCRATCH_BYTES, np.uint8),
            text=np.empty(_SCRATCH_BYTES, np.uint8),
            word_classes=NO_CLASSES,
            folding=folding(),
        )
        self._schema = schema

    def _programs_of(self, shapes: I8) -> I4:
        """Return the first instruction for each shape, assembling those that are used for the first time."""
        if missing := len(self.rows.shapes) - len(self._program):
            self._program = np.pad(self._program, (0, missing), constant_values=_NOT_ASSEMBLED)
        program = self._program.take(shapes)
        if program.min() == _NOT_ASSEMBLED:
            for shape in np.unique(shapes[program == _NOT_ASSEMBLED]).tolist():
                check_deadline(_STEP_NAME)
                self._program[shape] = self._assembler.add(self.catalogue.predicate(self.rows.shapes[shape]))
            program = self._program.take(shapes)
        if self._assembler.uses_words and self._scratch.word_classes is NO_CLASSES:
            self._scratch = self._scratch._replace(word_classes=character_classes())
        return program

    def _run(self, candidates: kernels.Candidates, first: int, steps: int, outline: op.Outline) -> int:
        code = self._assembler.code
        return int(_run_checks(candidates, first, steps, code, outline, self._constants, self._scratch))

    def _run_long(self, candidates: kernels.Candidates, at: int, row: int, outline: op.Outline) -> None:
        """Run one check that does not fit a slice."""
        check_deadline(_STEP_NAME, worst_s=1.0)
        self._run(candidates._replace(offsets=candidates.offsets.clip(at, at + 1)), at, STEPS_MAX, outline)
        if candidates.verdict[at] == kernels.TOO_EXPENSIVE:
            raise self._too_expensive(row)

    def _decide_rest(self, batch: EventBatch, candidates: kernels.Candidates, rows: I4 | I8) -> None:
        undecided = np.flatnonzero(candidates.verdict == op.UNDECIDED)
        events = candidates.offsets.searchsorted(undecided, "right") - 1
        values_of, refused = lru_cache(1)(batch.values_of), batch.refused
        for at, event, row in zip(undecided.tolist(), events.tolist(), rows[undecided].tolist(), strict=True):
            check_deadline(_STEP_NAME)
            if event not in refused and self._test_of(row)(values_of(event)):
                candidates.verdict[at] = op.HOLDS
        self.undecided_count += len(undecided)

    def _too_expensive(self, row: int) -> LimitError:
        return LimitError(
            "a subscription takes too many steps on one event",
            seen=unqualified(self.catalogue.subscription_id(row)),
            limit=STEPS_MAX,
            remedy="Use fewer predicates inside ANY and ALL, or publish shorter arrays.",
            limit_name="check_steps_max",
        )


def _naive_test(catalogue: CatalogueReader, row: int) -> Test:
    check = check_of(catalogue.normal_form(row))
    assert check is not None
    return compile_expression(check)
