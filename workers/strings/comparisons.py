"""Evaluates comparisons of two attributes on every event, as bits. Most are deferred instead."""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import lru_cache
from time import perf_counter_ns

import numpy as np

from pubsub_cluster.base.arrays import I1, I4, I8
from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.reference.normal_form import predicate_holds
from pubsub_cluster.protocol.batch.raw_batch import RawBatch, event_values
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.events.nested_events import nested_from_columns, nested_from_rows
from pubsub_cluster.workers.events.tenants import ItemsByTenant
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.checks import instructions as op
from pubsub_cluster.workers.kernels.checks.pairs import compare_events
from pubsub_cluster.workers.kernels.parsing.names import Trie
from pubsub_cluster.workers.spent import Spent
from pubsub_cluster.workers.strings.automata import folding
from pubsub_cluster.workers.strings.hits import gathered

OUTCOMES_MAX = 1 << 20
STEP_NAME = "a comparison of two attributes"
_compare_events = FixedSignature(compare_events)


class Comparisons:
    """Finds the events that satisfy some bits of kind COMPARE; `tenants` maps each to its tenant."""

    def __init__(self, tenants: Mapping[int, int], predicates: Sequence[Predicate]) -> None:
        self._bits = np.array(list(tenants), np.int32)
        self._predicates = [predicates[bit] for bit in tenants]
        self._by_tenant = ItemsByTenant(np.array(list(tenants.values()), np.int64))
        self._numbers: dict[str, int] = {}
        comparisons = []
        for one in self._predicates:
            names = [str(one.attribute), str(one.other)]
            mode = op.comparison_mode(one.text_operator, one.reading, one.ignore_case, one.ignore_accents)
            comparisons.append(
                [*(self._numbers.setdefault(name, len(self._numbers)) for name in names), mode]
            )
        self._of_columns = self._of_rows = np.array(comparisons, np.int32)
        self._trie: Trie | None = None
        self._table = op.pair_table()
        self._test_count = 0
        self._steps = np.zeros(len(tenants), np.int64)
        self._python_ns: Counter[int] = Counter()

    def find(self, batch: EventBatch) -> list[tuple[I4, I4]]:
        """Return the (event, bit) pairs that hold, read-only and in parts; only of the batch's tenants."""
        if not len(needed := self._by_tenant.of(batch.tenant_set)):
            return []
        if batch.flat is None:
            return self.find_raw(batch.raw, needed)
        if batch.names.trie is not self._trie:
            self._of_rows = self._of_columns.copy()
            self._of_rows[:, :2] = batch.names.numbers_of(list(self._numbers))[self._of_columns[:, :2]]
            self._trie = batch.names.trie
        parts = self._find(nested_from_rows(batch.flat), self._of_rows, needed, lambda: batch.raw)
        return gathered(parts, batch.event_count)

    def find_raw(self, raw: RawBatch, needed: I8 | None = None) -> list[tuple[I4, I4]]:
        """As `find`, for values by attribute; by default with all comparisons."""
        needed = np.arange(len(self._bits)) if needed is None else needed
        parts = self._find(nested_from_columns(raw, self._numbers), self._of_columns, needed, lambda: raw)
        return gathered(parts, raw.event_count)

    def spent(self) -> Spent:
        """Return the tests run so far, and their time by bit."""
        bits = self._bits.astype(np.int64)
        in_kernel = Spent.of_steps(self._test_count, bits, self._steps)
        return Spent.joined([in_kernel, Spent.of_times(self._python_ns)])

    def _find(
        self, nested: op.NestedEvents, comparisons: I4, needed: I8, raw: Callable[[], RawBatch]
    ) -> Iterator[tuple[I4, I4]]:
        event_count, step = len(nested.event_stop), max(OUTCOMES_MAX // len(needed), 1)
        first = 0
        while first < event_count:
            if first:
                check_deadline(STEP_NAME)
            outcome = np.empty((min(step, event_count - first), len(needed)), np.int8)
            done, is_undecided = _compare_events.call(
                nested, first, comparisons, needed, folding(), self._table, outcome, self._steps
            )
            outcome = outcome[:done]
            if is_undecided:
                self._decide_rest(outcome, needed, raw(), first)
            rows, held = (outcome == op.HOLDS).nonzero()
            yield frozen(np.add(rows, first, dtype=np.int32)), frozen(self._bits[needed[held]])
            first += done
            self._test_count += outcome.size

    def _decide_rest(self, outcome: I1, needed: I8, raw: RawBatch, first: int) -> None:
        values_of = lru_cache(1)(lambda row: event_values(raw, first + row))
        for row, at in np.argwhere(outcome == op.UNDECIDED).tolist():
            check_deadline(STEP_NAME)
            started_ns = perf_counter_ns()
            holds = predicate_holds(self._predicates[needed[at]], values_of(row))
            self._python_ns[self._bits.item(needed[at])] += perf_counter_ns() - started_ns
            outcome[row, at] = op.HOLDS if holds else op.FAILS
