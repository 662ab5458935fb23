"""Evaluates delta rows straight from the catalogue, without an index.

Adding a row then costs nothing, but every event must look at every row. That is the quickest method for few
rows or few events. A call has a budget of steps, and gives up when the budget is spent, so that `index` can
give the rows to another matcher.

Without this module, subscribing an unkeyed rule and matching one event takes 4 to 9 times the CPU time.
"""

from collections import Counter
from functools import cache
from time import perf_counter_ns

import numpy as np

from pubsub_cluster.base.arrays import I4, U1
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.language.expression import WORD_OPERATORS
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.strings.encoded import EncodedTest, compile_encoded
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.codec import TEXT_OPERATOR_NAMES
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.delta.keyed import catalogue_sources
from pubsub_cluster.workers.delta.pairs import Pairs
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.delta import direct as kernels
from pubsub_cluster.workers.kernels.delta.guards import MARKS, Rules
from pubsub_cluster.workers.spent import Spent
from pubsub_cluster.workers.strings.relevance import skipped
from pubsub_cluster.workers.strings.words.unindexed import TextTerms, WordTest

GAVE_UP = -1
SCRATCH_ITEMS = 4_096
"""The most values of an event, operands of a program, and text tests of a batch."""

_GUARDS_MIN = 1_024
_UNUSED = -2  # no predicate has this attribute
_SUBSTRING_OPERATORS = sum(
    1 << TEXT_OPERATOR_NAMES.index(name) for name in ("prefix", "suffix", "contains", "like")
)
_WORD_OPERATORS = sum(1 << TEXT_OPERATOR_NAMES.index(name) for name in WORD_OPERATORS)
_match_directly = FixedSignature(kernels.match_directly)


class DirectRows:
    """One shard's catalogue rows from `base_row` on: a growing list, then all that are not indexed yet.

    Attributes
    ----------
    count : int
        Rows in the list.
    stop : int
        The first row that is not indexed yet.
    """

    def __init__(self, catalogue: CatalogueReader, base_row: int) -> None:
        self._rows: I4 = np.empty(0, np.int32)
        self._catalogue = catalogue
        operators = frozen(catalogue.columns.predicate_operator)
        self._rules = Rules(
            *catalogue_sources(catalogue),
            np.empty(0, np.int32),
            operators,
            _SUBSTRING_OPERATORS,
            _WORD_OPERATORS,
        )
        self._numbered: tuple[NameTable, int] | None = None
        self._attribute_count, self._tenant_attribute = 0, _UNUSED
        self._guard_stop = base_row
        self._text_test = cache(lambda predicate: _test_of(catalogue.predicate(predicate)))
        self._test_count = 0
        self._tests_ns: Counter[int] = Counter()
        self._scratch = kernels.Scratch(
            state=np.zeros(2, np.int64),
            head=np.empty(kernels.BUCKETS, np.int32),
            link=np.empty(SCRATCH_ITEMS, np.int32),
            stack=np.empty(SCRATCH_ITEMS, np.uint8),
            question=np.empty((SCRATCH_ITEMS, 3), np.int64),
            answer=np.zeros(SCRATCH_ITEMS, np.uint8),
            marked=np.empty(MARKS, np.uint8),
            guard=np.zeros(0, np.int64),
            base_row=base_row,
        )
        self.restart((0, 1))

    def restart(self, shard: tuple[int, int]) -> None:
        """Empty the list and regard no row as indexed; `shard` is (index, count)."""
        self.count, self._shard = 0, shard
        self.advance(self._scratch.base_row, self._rows[:0])

    def advance(self, row_stop: int, rows: I4) -> None:
        """Record that the rows below `row_stop` are indexed, but for these ascending ones."""
        shard_idx, shard_count = self._shard
        self.stop, self._unindexed = row_stop, (row_stop + (shard_idx - row_stop) % shard_count, shard_count)
        stop = self.count + len(rows)
        if stop > len(self._rows):
            self._rows = np.concatenate((self._rows, np.empty(stop, np.int32)))
        self._rows[self.count : stop] = rows
        self.count = stop

    def rows_from(self, first: int, count_max: int) -> I4:
        """Return a copy of some of the list, from index `first` on."""
        return self._rows[first : min(self.count, first + count_max)].copy()

    def match(
        self, batch: EventBatch, first: int, counts: CatalogueCounts, version: int, budget: int, pairs: Pairs
    ) -> int:
        """Add the matches of the rows that exist at `counts` and `version`, skipping `first` of the list.

        Returns
        -------
        int
            The steps left of `budget`, or `GAVE_UP`: nothing was added, and the rows need another matcher.

        Raises
        ------
        LimitError
            Too many pairs.
        """
        flat = batch.flat
        if flat is None or kernels.ROW_STEPS * (flat.event_count - 1) * (self.count - first) > budget:
            return GAVE_UP
        if self._numbered != (batch.names, batch.names.epoch) or self._attribute_count < counts.attributes:
            self._number_attributes(batch.names, counts.attributes)
        if counts.rows > self._guard_stop:
            self._reserve_guards(counts.rows)
        # The default tenant's rows have no equality that keeps the events of others from their text tests.
        required = kernels.NO_ATTRIBUTE if 0 in batch.tenant_set else self._tenant_attribute
        bounds = first, self.count, *self._unindexed, counts.rows, version, pairs.count, budget, required
        arguments = self._rows, bounds, self._rules, flat[1:9], self._scratch, pairs.out
        left, pair_count, question_count = _match_directly.call(*arguments)
        if left < 0:
            return GAVE_UP
        if question_count:
            self._answer(question_count, flat.data, batch)
            left, pair_count, _ = _match_directly.call(*arguments)
            if left < 0:
                return GAVE_UP
        pairs.advance_to(pair_count)
        return int(left)

    def spent(self) -> Spent:
        """Return the text tests run so far, and their time by catalogue predicate."""
        return Spent.of_times(self._tests_ns)._replace(test_count=self._test_count)

    def warm_up(self, pairs: Pairs) -> None:
        """Compile or load the kernel."""
        dtypes = "i8", "i8", "i4", "i1", "i8", "f8", "i8", "u1"
        events = tuple(frozen(np.zeros(0, dtype)) for dtype in dtypes)
        _match_directly(
            self._rows, (0, 0, 0, 1, 0, 0, 0, 0, 0), self._rules, events, self._scratch, pairs.out
        )

    def _reserve_guards(self, row_stop: int) -> None:
        old, base_row = self._scratch.guard, self._scratch.base_row
        guard = np.zeros(max(2 * len(old), row_stop - base_row, _GUARDS_MIN), np.int64)
        guard[: len(old)] = old
        self._scratch, self._guard_stop = self._scratch._replace(guard=guard), base_row + len(guard)

    def _number_attributes(self, names: NameTable, attribute_count: int) -> None:
        numbered, known = (names, names.epoch), self._rules.name_of
        if numbered != self._numbered:
            known = known[:0]
            self._scratch.guard.fill(0)  # guards hash the numbers of names
        new = [self._catalogue.attribute_name(number) for number in range(len(known), attribute_count)]
        if TENANT_ATTRIBUTE in new:
            self._tenant_attribute = len(known) + new.index(TENANT_ATTRIBUTE)
        self._rules = self._rules._replace(name_of=np.concatenate((known, names.numbers_of(new))))
        self._numbered, self._attribute_count = numbered, len(self._rules.name_of)

    def _answer(self, question_count: int, data: U1, batch: EventBatch) -> None:
        answers, unused = [], set()
        questions = self._scratch.question[:question_count].tolist()
        if is_unused := skipped.get():
            asked = {predicate for predicate, _, _ in questions}
            unused = {predicate for predicate in asked if is_unused(self._catalogue.predicate(predicate))}
        terms, span, text = TextTerms(data, questions, batch.shared_texts()), (0, 0), b""
        for predicate, start, stop in questions:
            if predicate in unused:
                answers.append(False)
                continue
            test = self._text_test(predicate)
            if isinstance(test, WordTest) and test.surely_fails(terms, start, stop):  # quicker than timing it
                answers.append(False)
                continue
            started_ns = perf_counter_ns()
            if isinstance(test, WordTest):
                answers.append(test.holds(terms, start, stop))
            else:
                if (start, stop) != span:
                    span, text = (start, stop), data[start:stop].tobytes()
                answers.append(test(text))
            self._tests_ns[predicate] += perf_counter_ns() - started_ns
        self._test_count += question_count
        self._scratch.answer[:question_count] = answers


def _test_of(predicate: Predicate) -> EncodedTest | WordTest:
    return WordTest(predicate) if predicate.text_operator in WORD_OPERATORS else compile_encoded(predicate)
