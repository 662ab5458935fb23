"""Keeps the keyed delta in parts of bounded size, so that growing, pruning or rebuilding one is brief."""

from dataclasses import dataclass

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.workers.delta.keyed import PRUNE_SHARE, KeyedRows
from pubsub_cluster.workers.delta.pairs import Pairs
from pubsub_cluster.workers.encoding.encoder import EncodedBatch
from pubsub_cluster.workers.upkeep import progress, untimed

PART_SIZE = 32_768
"""A part ends at this many clauses, or rows of its shard, keyed or not."""
REVIEW_SIZE_MAX = 10_240
"""A larger part keeps its pairs."""
STEP_ROWS = 2_048
PRUNE_INTERVAL = 64
"""Batches between checks of one part for removed rows."""
PRUNE_CLAUSES_MIN = 1_024


@dataclass(slots=True)
class _Part:
    rows: KeyedRows
    first: int
    stop: int


class KeyedParts:
    """One shard's keyed rows from `first_row` on; `empty` becomes the first part.

    Attributes
    ----------
    clause_count : int
    pruned_version : int
        Rows that were removed at this version or before may be missing.
    """

    def __init__(self, empty: KeyedRows, first_row: int) -> None:
        self.clause_count = self.pruned_version = 0
        self._first_row = first_row
        self._parts = [_Part(empty, first_row, first_row)]
        self._shard = (0, 1)
        self._prune_in, self._prune_turn, self._scanned_version = PRUNE_INTERVAL, 0, 0

    def restart(self, shard: tuple[int, int]) -> None:
        """Forget all rows; `shard` is (index, count)."""
        self._parts = [_Part(self._parts[-1].rows.successor(), self._first_row, self._first_row)]
        self._shard = shard
        self.clause_count = self.pruned_version = 0

    def extend(self, stop: int, version: int) -> I4:
        """Add the next rows below `stop` that are live at `version`; return those that cannot be keyed."""
        part, left = self._parts[-1], [np.zeros(0, np.int32)]
        while part.stop < stop:
            if self._size_of(part) >= PART_SIZE:
                self._parts.append(part := _Part(part.rows.successor(), part.stop, part.stop))
            end = min(stop, part.stop + STEP_ROWS * self._shard[1])
            left.append(part.rows.add(part.stop, end, self._shard, version))
            part.stop = end
            if self._size_of(part) <= REVIEW_SIZE_MAX and part.rows.review():
                part.rows.clear()
                part.rows.add(part.first, part.stop, self._shard, version)  # leaves the same rows out
            progress()
        self._count()
        return np.concatenate(left)

    def match(self, encoded: EncodedBatch, row_stop: int, version: int, pairs: Pairs) -> None:
        """Add the matches of rows below `row_stop` that are not removed at `version` to `pairs`."""
        self._prune_in -= 1
        if self._prune_in <= 0:
            self._prune_in, self._prune_turn = PRUNE_INTERVAL, (self._prune_turn + 1) % len(self._parts)
            self._prune(self._parts[self._prune_turn], version)
        for part in self._parts:
            if part is self._parts[-1]:  # as a rule the only one, and too quick to be worth the clock
                part.rows.match(encoded, row_stop, version, pairs)
                continue
            with untimed():
                part.rows.match(encoded, row_stop, version, pairs)

    def prune_if_due(self, version: int) -> None:
        """Prune all parts. That reads all rows, so it waits for enough changes to be worthwhile."""
        if version - self._scanned_version >= PRUNE_SHARE * self.clause_count:
            self._scanned_version = version
            for part in self._parts.copy():
                self._prune(part, version)

    def warm_up(self, encoded: EncodedBatch, pairs: Pairs) -> None:
        """Compile or load every kernel. Call it before adding rows."""
        self._parts[0].rows.warm_up(encoded, pairs)

    def _prune(self, part: _Part, version: int) -> None:
        """Drop removed rows, of which every update leaves one."""
        is_last = part is self._parts[-1]
        if is_last and part.rows.clause_count < PRUNE_CLAUSES_MIN:
            return
        part.rows.prune(version)
        self._count()
        if not is_last and not part.rows.clause_count:
            self._parts.remove(part)

    def _size_of(self, part: _Part) -> int:
        return max(part.rows.clause_count, (part.stop - part.first) // self._shard[1])

    def _count(self) -> None:
        self.clause_count = sum(part.rows.clause_count for part in self._parts)
        self.pruned_version = max(self.pruned_version, *(part.rows.pruned_version for part in self._parts))
