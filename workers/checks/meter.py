"""Adds up what confirming candidates has cost, by catalogue row."""

import copy
from functools import cached_property

import numpy as np

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.system.memory import untouched_zeros
from pubsub_cluster.workers.kernels.checks import instructions as op
from pubsub_cluster.workers.spent import STEP_NS


class RowMeter:
    """Kernels count their steps in `arrays`, and tests in Python add their time to `python_ns`."""

    def __init__(self, catalogue: CatalogueReader) -> None:
        self.event_count = 0
        self._row_capacity = len(catalogue.columns.clause_start)

    @cached_property
    def arrays(self) -> op.Meter:
        """The kernels' counters; a catalogue without checks never allocates them."""
        return op.Meter(np.zeros(op.STEP_COUNT + 1, np.int64), untouched_zeros(self._row_capacity, np.int64))

    @cached_property
    def python_ns(self) -> memoryview:
        """Nanoseconds by row."""
        return untouched_zeros(self._row_capacity, np.int64).data

    @property
    def is_used(self) -> bool:
        """Whether a kernel has been given the counters."""
        return "arrays" in vars(self)

    @property
    def test_count(self) -> int:
        """The tests run so far."""
        return int(self.arrays[0][op.TEST_COUNT]) if self.is_used else 0

    def snapshot(self, row_count: int) -> RowMeter:
        """Return a copy of what the first `row_count` rows have cost until now."""
        copied = copy.copy(self)
        if self.is_used:
            copied.arrays = op.Meter(self.arrays.totals.copy(), self.arrays.row_steps[:row_count].copy())
        if "python_ns" in vars(self):
            copied.python_ns = np.array(self.python_ns[:row_count]).data
        return copied

    def add_ns(self, rows: slice, ns: F8) -> None:
        """Add the time of some rows to `ns`."""
        if self.is_used:
            ns += self.arrays[1][rows] * STEP_NS
        if "python_ns" in vars(self):
            ns += np.asarray(self.python_ns[rows])
