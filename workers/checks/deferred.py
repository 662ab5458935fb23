"""Drops the candidates that fail a pattern or comparison which the index left for last."""

from functools import cached_property, lru_cache
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.language.predicate import PredicateKind
from pubsub_cluster.language.strings.encoded import regex_of
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.codec import TEXT_OPERATOR_NAMES
from pubsub_cluster.shm.index.layout import LayoutView, frozen
from pubsub_cluster.workers.checks.answers import Answers, ReadyScreens, write_screens
from pubsub_cluster.workers.checks.meter import RowMeter
from pubsub_cluster.workers.delta.keyed import catalogue_sources
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.events.flat_batch import FlatBatch
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.events.nested_events import nested_from_columns, nested_from_rows
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.checks import deferred as kernels
from pubsub_cluster.workers.kernels.checks import instructions as op
from pubsub_cluster.workers.strings.automata import folding

SLICE_STEPS = 5_000_000
"""Between two looks at the batch's deadline."""

STEP_NAME = "a pattern, or a comparison of two attributes"
_CANDIDATES_KEPT = 1_024
_PREDICATES_CACHED = 4_096
_ORDERS = frozen(np.array([op.ORDERS.get(name, 0) for name in TEXT_OPERATOR_NAMES], np.int32))
_UNNAMED = -2
_MATCHES = TEXT_OPERATOR_NAMES.index("matches")
_find_deferred = FixedSignature(kernels.find_deferred)
_run_deferred = FixedSignature(kernels.run_deferred)


class DeferredPlan(NamedTuple):
    """A mark for each catalogue predicate that a layout has deferred, empty if none; and their screens."""

    mask: U1
    screens: ReadyScreens


def plan_deferred(catalogue: CatalogueReader, layout: LayoutView) -> DeferredPlan:
    """Return what a layout has deferred: every text predicate and comparison without a bit."""
    columns = catalogue.columns
    is_deferred = columns.predicate_kind[: layout.counts.predicates] >= PredicateKind.TEXT
    is_deferred[layout.bit_catalogue] = False
    # Finding a regular expression's literals takes as long as matching dozens of events.
    regexes = np.flatnonzero(is_deferred & (columns.predicate_operator[: len(is_deferred)] == _MATCHES))
    constants = columns.predicate_constant_start[regexes].astype(np.int64)
    screens = write_screens(constants, ~regexes, map(catalogue.predicate, regexes.tolist()))
    return DeferredPlan(is_deferred.astype(np.uint8) if is_deferred.any() else np.zeros(0, np.uint8), screens)


class DeferredPredicates:
    """Confirms the candidates of one generation: of its layout, and of the delta from `base_rows` on.

    The screens and compiled patterns of `previous`, another generation of the same catalogue, are shared.
    """

    def __init__(
        self,
        catalogue: CatalogueReader,
        plan: DeferredPlan,
        base_rows: int,
        meter: RowMeter,
        previous: DeferredPredicates | None = None,
    ) -> None:
        self._catalogue, self._meter, columns = catalogue, meter, catalogue.columns
        self._has_deferred, mask = len(plan.mask) > 0, plan.mask.copy()  # the delta adds to it
        sources = (frozen(getattr(columns, name)) for name in kernels.Rows._fields[:4])
        self._rows = kernels.Rows._make((*sources, mask, base_rows))
        self._has_comparisons = False
        self._predicate_count = 0
        self._attributes: dict[str, int] = {}
        self._numbered: tuple[NameTable, int] | None = None
        self._name_of: I4 = np.zeros(0, np.int32)
        self._last: tuple[FlatBatch, op.NestedEvents] | None = None  # single events refill the same arrays
        self._buffers = np.empty(_CANDIDATES_KEPT, np.int8), np.empty(_CANDIDATES_KEPT, np.int64)
        self._stack = np.empty(0, np.int8)
        predicate = lru_cache(_PREDICATES_CACHED)(catalogue.predicate)
        self._answers: Answers = (
            previous._answers if previous else Answers(lambda _, test: predicate(~test), STEP_NAME)
        )
        if len(plan.screens.starts):
            self._answers.start_with(plan.screens)

    def add(self, predicates: I4) -> None:
        """Note predicates that a part of the delta has deferred."""
        if len(predicates):
            mask, size = self._rows.is_deferred, int(predicates.max()) + 1
            if size > len(mask):
                mask = np.concatenate((mask, np.zeros(2 * size - len(mask), np.uint8)))
            mask[predicates] = 1
            self._rows, self._has_deferred = self._rows._replace(is_deferred=mask), True

    def is_needed(self, counts: CatalogueCounts) -> bool:
        """Return whether a row below `counts` may have a deferred predicate."""
        if self._has_deferred or counts.rows <= self._rows.base_rows:
            return self._has_deferred
        if not self._has_comparisons and counts.predicates > self._predicate_count:
            kinds = self._rows.predicate_kind[self._predicate_count : counts.predicates]
            self._has_comparisons = PredicateKind.COMPARE in kinds.tobytes()
            self._predicate_count = counts.predicates
        return self._has_comparisons

    def confirm(self, batch: EventBatch, offsets: I8, rows: I8, counts: CatalogueCounts) -> I8 | None:
        """As `Checker.confirm`; None if no candidate has a deferred predicate."""
        outcome, kept = self._buffers
        if len(rows) > _CANDIDATES_KEPT:
            outcome, kept = np.empty(len(rows), np.int8), np.empty(len(rows), np.int64)
        longest = _find_deferred.call(rows, self._rows, outcome)
        if not longest:
            return None
        if longest > len(self._stack):
            self._stack = np.empty(longest, np.int8)
        nested, name_of = self._nested(batch, counts)
        self._answers.clear()
        done = 0
        while True:
            done, kept_count = self._run((rows, offsets, outcome, kept), done, nested, name_of)
            if kept_count >= 0:
                return kept[:kept_count]
            check_deadline(STEP_NAME if kept_count == op.ASKED else self._step_name(int(rows[done - 1])))
            if kept_count == op.ASKED:
                self._answers.answer(batch, nested, self._meter)
                done = 0

    def warm_up(self, batch: EventBatch, counts: CatalogueCounts) -> None:
        """Compile or load the kernels."""
        offsets = np.zeros(1, np.int64)
        self.confirm(batch, offsets, offsets[:0], counts)
        self._run((offsets[:0], offsets, *self._buffers), 0, *self._nested(batch, counts))

    def _step_name(self, row: int) -> str:
        """Name a slice after the regular expression of its last row: most often the costliest one."""
        rows = self._rows
        first, stop = rows.literal_start[rows.clause_start[row : row + 2] >> 1]
        numbers = (rows.literal[first:stop] >> 1).tolist()
        own = {one for one in numbers if 0 <= one < len(rows.is_deferred) and rows.is_deferred[one]}
        regex = regex_of(self._catalogue.predicate(own.pop()), is_rewritten=False) if len(own) == 1 else None
        return regex[0] if regex else STEP_NAME

    @cached_property
    def _tests(self) -> kernels.Tests:
        columns, (_, predicates, constants) = self._catalogue.columns, catalogue_sources(self._catalogue)
        other, operator = frozen(columns.predicate_other), frozen(columns.predicate_operator)
        return kernels.Tests(predicates, other, operator, constants, _ORDERS, folding())

    @cached_property
    def _tables(self) -> tuple[I8, I8]:
        return op.empty_memo(), op.pair_table()

    def _run(
        self, candidates: tuple[np.ndarray, ...], first: int, nested: op.NestedEvents, name_of: I4
    ) -> tuple[int, int]:
        work = kernels.Work(name_of, *self._tables, self._stack, *self._answers.arrays, self._meter.arrays)
        result: tuple[int, int] = _run_deferred.call(
            candidates, first, SLICE_STEPS, self._rows, nested, self._tests, work
        )
        return result

    def _nested(self, batch: EventBatch, counts: CatalogueCounts) -> tuple[op.NestedEvents, I4]:
        """Return the events, and the number that each attribute of the catalogue has in them."""
        attributes, flat, names = self._attributes, batch.flat, batch.names
        for number in range(len(attributes), counts.attributes):
            attributes[self._catalogue.attribute_name(number)] = number
        if flat is None:
            numbers = attributes
            if self._catalogue.columns.predicate_attribute[: counts.predicates].min(initial=0) < 0:
                numbers = dict.fromkeys(batch.raw.attributes, _UNNAMED) | attributes  # for ANY ATTRIBUTE
            return nested_from_columns(batch.raw, numbers), np.arange(len(attributes), dtype=np.int32)
        if self._numbered != (names, names.epoch) or len(self._name_of) < len(attributes):
            self._name_of, self._numbered = names.numbers_of(list(attributes)), (names, names.epoch)
        if self._last is None or self._last[0] is not flat:
            self._last = flat, nested_from_rows(flat)
        return self._last[1], self._name_of
