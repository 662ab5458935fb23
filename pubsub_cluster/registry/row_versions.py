"""Maps a catalogue row to the version of the change that created it.

Rows and versions mostly advance together (after a bulk load, row n has version n + 1), so their difference is
run-length encoded in two arrays.
"""

from array import array
from bisect import bisect_right
from collections.abc import Sequence

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8


class RowVersions:
    """The versions of the changes that made rows; rows come in ascending order."""

    def __init__(self) -> None:
        self._first_row = array("q")
        self._distance = array("q")

    def add(self, row: int, version: int) -> None:
        """Append a row, which must be higher than all earlier ones."""
        distance = version - row
        if not self._distance or self._distance[-1] != distance:
            self._first_row.append(row)
            self._distance.append(distance)

    def add_many(self, row: int, versions: Sequence[int]) -> None:
        """Append consecutive rows starting at `row`."""
        if versions[-1] - versions[0] == len(versions) - 1:  # consecutive versions
            self.add(row, versions[0])
            return
        for offset, version in enumerate(versions):
            self.add(row + offset, version)

    def extend(self, row: int, versions: npt.NDArray[np.int64]) -> None:
        """Append consecutive rows starting at `row`, whose versions are in any order."""
        distance = versions - np.arange(row, row + len(versions))
        first = np.flatnonzero(np.diff(distance, prepend=distance[:1] - 1))
        self._first_row.frombytes((row + first).astype(np.int64).tobytes())
        self._distance.frombytes(distance[first].astype(np.int64).tobytes())

    def versions_of(self, rows: I4 | I8) -> npt.NDArray[np.int64]:
        """Return the versions that made rows which were added."""
        run = np.searchsorted(np.frombuffer(self._first_row, np.int64), rows, side="right") - 1
        return np.frombuffer(self._distance, np.int64)[run] + rows

    def version_of(self, row: int) -> int:
        """Return the version that made a row which was added."""
        return row + self._distance[bisect_right(self._first_row, row) - 1]
