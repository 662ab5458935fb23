"""Finds the row that a subscription had at some time, by the low half of its handle."""

from __future__ import annotations

import numpy as np

from pubsub_cluster.base.arrays import I4, U4, U8

BLOCK_ROWS = 1 << 16  # a new row has the last block sorted again
_HALF = np.uint64(32)


class HandleRows:
    """An index of one catalogue, including its removed rows. It takes 8 bytes per row."""

    def __init__(self) -> None:
        self._blocks: list[U8] = []  # each sorted: the handle above the row
        self._row_count = 0

    def last_rows(self, column: U8, handles: U4) -> I4:
        """Return the last row of each handle in the first rows of the catalogue's column; or -1."""
        if len(column) > self._row_count:
            del self._blocks[self._row_count // BLOCK_ROWS :]
            for first in range(len(self._blocks) * BLOCK_ROWS, len(column), BLOCK_ROWS):
                block = column[first : first + BLOCK_ROWS] << _HALF
                block |= np.arange(first, first + len(block), dtype=np.uint64)
                block.sort(kind="stable")  # linear, as nearly all rows are in order
                self._blocks.append(block)
            self._row_count = len(column)
        low = handles.astype(np.uint64) << _HALF
        high = low + np.uint64(len(column))
        found = np.array([block[block.searchsorted(high) - 1] for block in self._blocks] or [high]) - low
        rows: I4 = np.where(found < len(column), found.astype(np.int32), -1).max(axis=0)
        return rows
