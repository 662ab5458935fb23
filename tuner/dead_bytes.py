"""Notices when a few large subscriptions leave much dead data behind, which counting rows misses.

Rows share predicates, so only a scan could tell what a dead one holds. But what is replaced again and again
is also added again and again, so unusual growth beside dead rows stands in for dead data. If that growth was
live after all, the useless copies take linear time in total, because each waits for a share of the whole.

Removals add nothing. So when fewer rows are live than when the store reached its size, the missing ones are
taken to be of average size. If they were small, the next useless copy waits for a share of the rest to go.
"""

import math
from dataclasses import dataclass
from operator import mul

import numpy as np

from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.shm.segments.columns import FAMILIES

USUAL_ROW_BYTES = 512
"""Up to this size, the number of dead rows starts a compaction soon enough."""
DEAD_BYTES_MIN = 1 << 20
DEAD_SHARE, CRAMPED_DEAD_SHARE = 1 / 3, 0.02

_ITEM_BYTES = [
    sum(np.dtype(one.dtype).itemsize for one in FAMILIES["catalogue"] if one.length_symbol.split()[0] == pool)
    for pool in CatalogueCounts._fields
]


def catalogue_bytes(counts: CatalogueCounts) -> int:
    """Return the size of a catalogue's contents."""
    size_bytes: int = sum(map(mul, counts, _ITEM_BYTES))
    return size_bytes


def is_worth_reclaiming(dead_bytes: int, size_bytes: int, free_bytes: float = math.inf) -> bool:
    """Return whether to copy what is live: once much is dead, or sooner while the copy still fits twice."""
    share = CRAMPED_DEAD_SHARE if free_bytes < 2 * size_bytes else DEAD_SHARE
    return dead_bytes >= max(DEAD_BYTES_MIN, share * size_bytes)


@dataclass(slots=True)
class DeadBytes:
    """Follows an append-only store; `estimate` is of the dead bytes that large rows have left in it."""

    estimate: int = 0
    size_bytes: int = 0
    _rows: int | None = None  # None while there is nothing to compare with
    _left_behind: int = 0
    _filled_bytes: int = 0
    _filled_rows: int = 0  # when the store reached about that size
    _live_rows: int = 0
    _copied_rows: int = 0

    def grown(self, size_bytes: int, rows: int, dead_rows: int = 0) -> None:
        """Record the size of a store that has dead rows."""
        if self._rows is not None:
            unusual_bytes = size_bytes - self.size_bytes - USUAL_ROW_BYTES * (rows - self._rows)
            self.estimate = max(self.estimate + unusual_bytes, 0)
        if size_bytes > (1 + DEAD_SHARE) * self._filled_bytes:
            self._filled_bytes, self._filled_rows = size_bytes, rows
        self._filled_bytes, self._live_rows = min(self._filled_bytes, size_bytes), rows - dead_rows
        if (missing := min(self._filled_rows - self._live_rows, dead_rows)) > 0:
            self.estimate = max(self.estimate, missing * (size_bytes // rows - USUAL_ROW_BYTES))
        self.size_bytes, self._rows = size_bytes, rows

    def all_live(self) -> None:
        """Record that the store has no dead row."""
        self.estimate, self._rows = 0, None

    def copy_started(self) -> None:
        """Record that a compaction has begun. What dies from now on may be in the copy too."""
        self._left_behind, self._copied_rows = self.estimate, self._live_rows

    def moved(self) -> None:
        """Record that the copy has replaced the store."""
        self._filled_rows = min(self._filled_rows, self._copied_rows)
        self.estimate, self._rows = max(self.estimate - self._left_behind, 0), None
