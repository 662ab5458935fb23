"""Drops the candidate matches whose check fails.

The kernel decides nearly all of them. The naive matcher decides the rest (`docs/internals/checks.md`).
"""

from __future__ import annotations

from functools import lru_cache, partial

import numpy as np

from pubsub_cluster.base.arrays import I1, I8
from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.base.tenants import unqualified
from pubsub_cluster.language.checks.storage import check_of
from pubsub_cluster.language.reference.naive import Test, compile_expression
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.codec import CARRIER_NUMBERS
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.system.memory import untouched_zeros
from pubsub_cluster.workers.checks.assembler import Assembler
from pubsub_cluster.workers.checks.outline import OutlineReader
from pubsub_cluster.workers.delta.keyed import catalogue_sources
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.checks import evaluate as kernels
from pubsub_cluster.workers.kernels.checks import instructions as op
from pubsub_cluster.workers.kernels.checks.rows import NO_SHAPE, CheckSource, KnownChecks, find_checks
from pubsub_cluster.workers.strings.automata import folding
from pubsub_cluster.workers.strings.words import NO_CLASSES, character_classes

STEPS_MAX = 200_000_000
"""Of one check on one event: some tenths of a second."""
SLICE_STEPS = 2_000_000
"""Between two looks at the batch's deadline."""

_STEP_NAME = "ANY, ALL, IS, WITHIN or arithmetic"
_SCRATCH_BYTES = 1 << 18
_TESTS_CACHED = 4_096
_CANDIDATES_KEPT = 1_024
_SHAPE, _CONSTANTS, _ = CARRIER_NUMBERS
_find_checks = FixedSignature(find_checks)
_run_checks = FixedSignature(kernels.run_checks)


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

    def confirm(self, batch: EventBatch, offsets: I8, rows: I8) -> I8:
        """Return the indices of the candidates that match; those of event i start at ``offsets[i]``.

        Both arrays must be contiguous and writable. The result is valid until the next call.

        Raises
        ------
        LimitError
            A check is too expensive.
        """
        if batch.names.schema is not self._schema:
            self._reset(batch.names.schema, batch.names.limits)
        count = len(rows)
        candidates = self._candidates if count <= _CANDIDATES_KEPT else _empty_candidates(count)
        done, shape, has_check = _find_checks.call(rows, 0, self._source, self._known, candidates)
        while shape != NO_SHAPE:
            self._assemble(shape)
            done, shape, has_more = _find_checks.call(rows, done, self._source, self._known, candidates)
            has_check |= has_more
        if not has_check:
            return np.arange(count)
        outline, done = self._reader.read(batch), 0
        while True:
            check_deadline(_STEP_NAME)
            done, kept_count = self._run(candidates, offsets, done, SLICE_STEPS, outline)
            if kept_count >= 0:
                return candidates.kept[:kept_count]
            if kept_count == op.UNDECIDED:
                self._decide_rest(batch, candidates.verdict[:count], offsets, rows)
            elif candidates.verdict[done - 1] == kernels.TOO_EXPENSIVE:
                self._run_long(candidates, offsets, done - 1, int(rows[done - 1]), outline)

    def warm_up(self, batch: EventBatch) -> None:
        """Compile or load the kernels."""
        offsets = np.zeros(1, np.int64)
        self.confirm(batch, offsets, offsets[:0])
        self._run(self._candidates, offsets, 0, 0, self._reader.read(batch))

    def _reset(self, schema: Schema, limits: Limits) -> None:
        self._reader = OutlineReader(schema, limits)
        self._assembler = Assembler(self._reader)
        columns, none = self.catalogue.columns, np.zeros(0, np.int64)
        self._source = CheckSource._make(frozen(getattr(columns, name)) for name in CheckSource._fields)
        unread = untouched_zeros(len(columns.clause_start), np.int64)
        self._known = KnownChecks(unread, none, none, _SHAPE, _CONSTANTS)
        self._candidates = _empty_candidates(_CANDIDATES_KEPT)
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

    def _assemble(self, shape: int) -> None:
        check_deadline(_STEP_NAME)
        program, known = self._assembler.add(self.catalogue.predicate(shape)), self._known
        if self._assembler.uses_words and self._scratch.word_classes is NO_CLASSES:
            self._scratch = self._scratch._replace(word_classes=character_classes())
        at = known.shape.searchsorted(shape)
        self._known = known._replace(
            shape=np.insert(known.shape, at, shape), program=np.insert(known.program, at, program)
        )

    def _run(
        self, candidates: op.Candidates, offsets: I8, first: int, steps: int, outline: op.Outline
    ) -> tuple[int, int]:
        result: tuple[int, int] = _run_checks.call(
            candidates, offsets, first, steps, self._assembler.code, outline, self._constants, self._scratch
        )
        return result

    def _run_long(
        self, candidates: op.Candidates, offsets: I8, at: int, row: int, outline: op.Outline
    ) -> None:
        """Run one check that does not fit a slice."""
        check_deadline(_STEP_NAME, worst_s=1.0)
        self._run(candidates, offsets.clip(at, at + 1), at, STEPS_MAX, outline)
        if candidates.verdict[at] == kernels.TOO_EXPENSIVE:
            raise self._too_expensive(row)

    def _decide_rest(self, batch: EventBatch, verdict: I1, offsets: I8, rows: I8) -> None:
        undecided = np.flatnonzero(verdict == op.UNDECIDED)
        events = offsets.searchsorted(undecided, "right") - 1
        values_of, refused = lru_cache(1)(batch.values_of), batch.refused
        for at, event, row in zip(undecided.tolist(), events.tolist(), rows[undecided].tolist(), strict=True):
            check_deadline(_STEP_NAME)
            holds = event not in refused and self._test_of(row)(values_of(event))
            verdict[at] = op.HOLDS if holds else op.FAILS
        self.undecided_count += len(undecided)

    def _too_expensive(self, row: int) -> LimitError:
        return LimitError(
            "a subscription takes too many steps on one event",
            seen=unqualified(self.catalogue.subscription_id(row)),
            limit=STEPS_MAX,
            remedy="Use fewer predicates inside ANY and ALL, or publish shorter arrays.",
            limit_name="check_steps_max",
        )


def _empty_candidates(count: int) -> op.Candidates:
    return op.Candidates._make(np.empty(count, dtype) for dtype in ("i4", "i8", "i1", "i8"))


def _naive_test(catalogue: CatalogueReader, row: int) -> Test:
    check = check_of(catalogue.normal_form(row))
    assert check is not None
    return compile_expression(check)
