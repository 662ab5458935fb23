"""Finds the row that a subscription had at some time, by the low half of its handle."""

import numpy as np

from pubsub_cluster.base.arrays import I4, U4, U8

BLOCK_ROWS = 1 << 16  # a new row has the last block sorted again
_HALF = np.uint64(32)


class HandleRows:
    """An index of one catalogue, including its removed rows. It takes up to 16 bytes per row."""

    def __init__(self) -> None:
        self._blocks: list[U8] = []  # each sorted: the handle above the row
        self._row_count = 0
        self._latest = np.zeros(1, np.int32)  # by the low bits of a handle; most handles need no search

    def last_rows(self, column: U8, handles: U4) -> I4:
        """Return the last row of each handle in the first rows of the catalogue's column; or -1."""
        if len(column) > self._row_count:
            del self._blocks[self._row_count // BLOCK_ROWS :]
            for first in range(len(self._blocks) * BLOCK_ROWS, len(column), BLOCK_ROWS):
                block = column[first : first + BLOCK_ROWS] << _HALF
                block |= np.arange(first, first + len(block), dtype=np.uint64)
                block.sort(kind="stable")  # linear, as nearly all rows are in order
                self._blocks.append(block)
            if len(self._latest) < len(column):
                self._latest, self._row_count = np.zeros(1 << len(column).bit_length(), np.int32), 0
            slots = column[self._row_count :].view(np.int64) & len(self._latest) - 1
            np.maximum.at(self._latest, slots, np.arange(self._row_count, len(column), dtype=np.int32))
            self._row_count = len(column)
        if not len(column):
            return np.full(len(handles), -1, np.int32)
        rows = self._latest.take(handles & np.uint32(len(self._latest) - 1))
        is_other = (rows >= len(column)) | (column.take(rows, mode="clip").astype(np.uint32) != handles)
        if is_other.any():
            rows[is_other] = self._search(len(column), handles[is_other])
        return rows

    def _search(self, row_count: int, handles: U4) -> I4:
        low = handles.astype(np.uint64) << _HALF
        high = low + np.uint64(row_count)
        found = np.array([block[block.searchsorted(high) - 1] for block in self._blocks] or [high]) - low
        rows: I4 = np.where(found < row_count, found.astype(np.int32), -1).max(axis=0)
        return rows
