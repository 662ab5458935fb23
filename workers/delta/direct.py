"""Delta rows evaluated straight from the catalogue: free to add, and quick for few rows or few events.

Without this module, subscribing an unkeyed rule and matching one event takes 4 to 9 times the CPU time.
"""

from __future__ import annotations

from functools import cache

import numpy as np

from pubsub_cluster.base.arrays import I4, U1
from pubsub_cluster.language.strings.match import compile_text
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.delta.keyed import catalogue_sources
from pubsub_cluster.workers.delta.pairs import Pairs
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.delta import direct as kernels
from pubsub_cluster.workers.strings.relevance import skipped

GAVE_UP = -1
SCRATCH_ITEMS = 4_096
"""The most values of an event, operands of a program, and text tests of a batch."""

_match_directly = FixedSignature(kernels.match_directly)


class DirectRows:
    """A growing list of catalogue rows.

    Attributes
    ----------
    count : int
    """

    def __init__(self, catalogue: CatalogueReader) -> None:
        self.count = 0
        self._rows: I4 = np.empty(0, np.int32)
        self._catalogue = catalogue
        self._rules = kernels.Rules(*catalogue_sources(catalogue), np.empty(0, np.int32))
        self._numbered: tuple[NameTable, int] | None = None
        self._text_test = cache(lambda predicate: compile_text(catalogue.predicate(predicate)))
        self._scratch = kernels.Scratch(
            state=np.zeros(2, np.int64),
            head=np.empty(kernels.BUCKETS, np.int32),
            link=np.empty(SCRATCH_ITEMS, np.int32),
            stack=np.empty(SCRATCH_ITEMS, np.uint8),
            question=np.empty((SCRATCH_ITEMS, 3), np.int64),
            answer=np.zeros(SCRATCH_ITEMS, np.uint8),
        )

    def append(self, rows: I4) -> None:
        """Add ascending rows that follow those in the list."""
        stop = self.count + len(rows)
        if stop > len(self._rows):
            self._rows = np.concatenate((self._rows, np.empty(stop, np.int32)))
        self._rows[self.count : stop] = rows
        self.count = stop

    def rows_from(self, first: int) -> I4:
        """Return a copy of the list from index `first` on."""
        return self._rows[first : self.count].copy()

    def match(
        self, batch: EventBatch, first: int, counts: CatalogueCounts, version: int, budget: int, pairs: Pairs
    ) -> int:
        """Add the matches of the rows from index `first` on that exist at `counts` and `version`.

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
        if flat is None or kernels.ROW_STEPS * flat.event_count * (self.count - first) > budget:
            return GAVE_UP
        if self._numbered != (batch.names, batch.names.epoch) or len(self._rules.name_of) < counts.attributes:
            self._number_attributes(batch.names, counts.attributes)
        events = kernels.Events(
            flat.event_first,
            flat.event_stop,
            flat.name,
            flat.kind,
            flat.whole,
            flat.part,
            flat.stop,
            flat.data,
        )
        bounds = first, self.count, counts.rows, version, pairs.count, budget
        arguments = self._rows, bounds, self._rules, events, self._scratch, pairs.out
        left, pair_count, question_count = _match_directly.call(*arguments)
        if left < 0:
            return GAVE_UP
        if question_count:
            self._answer(question_count, flat.data)
            left, pair_count, _ = _match_directly.call(*arguments)
            if left < 0:
                return GAVE_UP
        pairs.advance_to(pair_count)
        return int(left)

    def warm_up(self, pairs: Pairs) -> None:
        """Compile or load the kernel."""
        dtypes = "i8", "i8", "i4", "i1", "i8", "f8", "i8", "u1"
        events = kernels.Events._make(frozen(np.zeros(0, dtype)) for dtype in dtypes)
        _match_directly(self._rows, (0, 0, 0, 0, 0, 0), self._rules, events, self._scratch, pairs.out)

    def _number_attributes(self, names: NameTable, attribute_count: int) -> None:
        numbered = names, names.epoch
        known = self._rules.name_of if numbered == self._numbered else self._rules.name_of[:0]
        new = [self._catalogue.attribute_name(number) for number in range(len(known), attribute_count)]
        self._rules = self._rules._replace(name_of=np.concatenate((known, names.numbers_of(new))))
        self._numbered = numbered

    def _answer(self, question_count: int, data: U1) -> None:
        answers, unused = [], skipped.get()
        span, text = (0, 0), ""
        for predicate, start, stop in self._scratch.question[:question_count].tolist():
            if (start, stop) != span:
                span, text = (start, stop), data[start:stop].tobytes().decode()
            is_skipped = unused and self._catalogue.predicate(predicate) in unused
            answers.append(not is_skipped and self._text_test(predicate)(text))
        self._scratch.answer[:question_count] = answers
