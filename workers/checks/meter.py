"""Adds up what confirming candidates has cost, by catalogue row."""

from __future__ import annotations

from collections import Counter
from functools import cached_property

import numpy as np

from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.system.memory import untouched_zeros
from pubsub_cluster.workers.kernels.checks import instructions as op
from pubsub_cluster.workers.spent import Spent


class RowMeter:
    """Kernels count their steps in `arrays`, and tests in Python add their time to `python_ns`."""

    def __init__(self, catalogue: CatalogueReader) -> None:
        self.event_count = 0
        self.python_ns: Counter[int] = Counter()
        self._row_capacity = len(catalogue.columns.clause_start)

    @cached_property
    def arrays(self) -> op.Meter:
        """The kernels' counters; a catalogue without checks never allocates them."""
        return op.Meter(np.zeros(op.STEP_COUNT + 1, np.int64), untouched_zeros(self._row_capacity, np.int64))

    def spent(self, row_count: int) -> Spent:
        """Return the tests run so far, and their time by row."""
        if "arrays" not in vars(self):
            return Spent.joined([])
        totals, steps = self.arrays
        rows = np.flatnonzero(steps[:row_count])
        in_kernels = Spent.of_steps(int(totals[op.TEST_COUNT]), rows, steps[rows])
        return Spent.joined([in_kernels, Spent.of_times(self.python_ns)])
