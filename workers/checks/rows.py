"""Finds the check of each catalogue row."""

from __future__ import annotations

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.codec import CARRIER_NUMBERS

SHAPE_BITS = 28
_BLOCK_ROWS = 1 << 16
_SHAPE, _CONSTANTS, _ = CARRIER_NUMBERS


class CheckedRows:
    """Follows a growing catalogue. It takes no memory until a row has a check.

    Attributes
    ----------
    shapes : int64[]
        The carrier predicate of each shape. Shape 0 stands for no check.
    check : int64[]
        By row: its first constant, shifted by `SHAPE_BITS`, plus its shape.
    """

    def __init__(self, catalogue: CatalogueReader) -> None:
        self.shapes: I8 = np.array([-1])
        self.check: I8 = np.zeros(0, np.int64)
        self._columns = catalogue.columns
        self._predicate_count = self._row_count = 0

    def follow(self, counts: CatalogueCounts) -> bool:
        """Read what is new up to `counts`; return whether any row has a check."""
        if counts.predicates > self._predicate_count:
            operators = self._columns.predicate_operator[self._predicate_count : counts.predicates]
            if _SHAPE in operators.tobytes():
                new = self._predicate_count + np.flatnonzero(operators == _SHAPE)
                self.shapes = np.concatenate((self.shapes, new))
            self._predicate_count = counts.predicates
        if len(self.shapes) == 1:
            self._row_count = counts.rows
            return False
        if counts.rows > len(self.check):
            self.check = np.pad(self.check, (0, counts.rows + counts.rows // 4 - len(self.check)))
        while self._row_count < counts.rows:
            stop = min(self._row_count + _BLOCK_ROWS, counts.rows)
            self._read(self._row_count, stop)
            self._row_count = stop
        return True

    def _read(self, first: int, stop: int) -> None:
        columns = self._columns
        starts = columns.literal_start[columns.clause_start[first : stop + 1] >> 1].astype(np.int64)
        literals = columns.literal[starts[0] : starts[-1]]
        negated = np.flatnonzero((literals > 0) & (literals & 1 == 1))
        predicates = literals[negated] >> 1
        rows = first + starts.searchsorted(starts[0] + negated, "right") - 1
        roles = columns.predicate_operator[predicates]
        self.check[rows[roles == _SHAPE]] = self.shapes.searchsorted(predicates[roles == _SHAPE])
        constants = columns.predicate_constant_start[predicates[roles == _CONSTANTS]]
        self.check[rows[roles == _CONSTANTS]] |= constants << SHAPE_BITS
