"""Iterates catalogue rows in handle order without keeping a sorted copy.

A compacted catalogue is sorted by handle, and new subscriptions get increasing handles. Only updates add
out-of-order (*late*) rows. Those are listed separately, and the rest can be binary-searched.
"""

from bisect import bisect_left

import numpy as np

from pubsub_cluster.base.arrays import I8, U8

FOLLOWED_ROWS_MAX = 1 << 18  # in one go: about a millisecond


class HandleOrder:
    """Tracks the out-of-order rows of one catalogue epoch."""

    def __init__(self) -> None:
        self._rows = 0  # scanned so far
        self._largest = 0
        self._late_row: I8 = np.empty(0, np.int64)
        self._late_handle: U8 = np.empty(0, np.uint64)

    def follow(self, handle: U8) -> bool:
        """Scan a slice of new rows; return False if more remain.

        Parameters
        ----------
        handle : uint64[rows]
            Of every row.
        """
        first, stop = self._rows, min(len(handle), self._rows + FOLLOWED_ROWS_MAX)
        if first < stop:
            before = np.maximum.accumulate(np.append(np.uint64(self._largest), handle[first:stop]))
            late = np.flatnonzero(handle[first:stop] <= before[:-1])
            self._late_row = np.append(self._late_row, first + late)
            self._late_handle = np.append(self._late_handle, handle[first + late])
            self._rows, self._largest = stop, int(before[-1])
        return stop == len(handle)

    def window(self, handle: U8, first_handle: int, rows_max: int) -> tuple[I8, int | None]:
        """Return rows in handle order from `first_handle`, and the next handle.

        Parameters
        ----------
        handle : uint64[rows]
        first_handle : int
        rows_max : int
            Maximum number of rows, not counting late ones.

        Returns
        -------
        int64[k]
            All rows in the handle range; a handle may have several.
        int or None
            The first handle that is not among them; None when there is none.
        """
        shift = self._late_row - np.arange(len(self._late_row))  # late rows before the n-th that is not late

        def rows_of(places: I8) -> I8:
            return places + np.searchsorted(shift, places, side="right")

        def handle_at(place: int) -> int:
            return int(handle[place + np.searchsorted(shift, place, side="right")])

        count = self._rows - len(self._late_row)
        start = bisect_left(range(count), first_handle, key=handle_at)
        stop = min(count, start + rows_max)
        following = handle_at(stop) if stop < count else None
        late = self._late_handle >= np.uint64(first_handle)
        if following is not None:
            late &= self._late_handle < np.uint64(following)
        rows = np.append(rows_of(np.arange(start, stop)), self._late_row[late])
        return rows[np.argsort(handle[rows], kind="stable")], following
