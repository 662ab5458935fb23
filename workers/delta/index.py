"""The delta: catalogue rows that are newer than a generation's layout.

A row is indexed by key (`keyed`) if each of its clauses has an equality and the layout knows its constants.
Other rows are evaluated directly (`direct`) while that is cheap, and otherwise as bitmaps (`bitmaps`). A new
bitmap part is merged with earlier parts of similar size, so there are few parts and each row is compiled a
logarithmic number of times.

Only this shard's rows (``row % shard_count == shard_idx``) are held. A batch's row count hides newer rows.
"""

from __future__ import annotations

import numpy as np

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.workers.delta.bitmaps import BitmapPart
from pubsub_cluster.workers.delta.direct import GAVE_UP, DirectRows
from pubsub_cluster.workers.delta.keyed import PRUNE_SHARE, KeyedRows
from pubsub_cluster.workers.delta.pairs import Pairs
from pubsub_cluster.workers.encoding.encoder import EncodedBatch
from pubsub_cluster.workers.events.batch import EventBatch

PART_MATCH_STEPS = 20_000
PART_BUILD_STEPS = 200_000
"""The fixed costs of matching a bitmap part and of building one, in steps of direct evaluation."""
MERGE_FACTOR = 2
PRUNE_INTERVAL = 64
"""Batches between checks for removed keyed rows."""
PRUNE_CLAUSES_MIN = 1_024


class DeltaIndex:
    """Matches the catalogue rows from `base_rows` on. Without `keyed`, no row is indexed by key."""

    def __init__(
        self, catalogue: CatalogueReader, base_rows: int, limits: Limits, keyed: KeyedRows | None = None
    ) -> None:
        self._catalogue = catalogue
        self._pairs = Pairs(limits)
        self._base_rows = base_rows
        self._stop = base_rows
        self._shard = (0, 1)
        self._extended_to: tuple[int, tuple[int, int], int] | None = None
        self._keyed = keyed
        self._unkeyed = DirectRows(catalogue)
        self._parts: list[BitmapPart] = []  # of the oldest unkeyed rows
        self._steps_until_build = PART_BUILD_STEPS
        self._prune_in = PRUNE_INTERVAL
        self._scanned_version = 0

    def match(
        self,
        batch: EventBatch,
        encoded: EncodedBatch | None,
        counts: CatalogueCounts,
        shard_idx: int,
        shard_count: int,
        version: int = 0,
    ) -> Pairs:
        """Match the rows [base_rows, counts.rows) of one shard that are not removed at `version`.

        Parameters
        ----------
        batch : EventBatch
        encoded : EncodedBatch or None
            The same events in the labels of the generation; needed with `keyed`.
        counts : CatalogueCounts
        shard_idx, shard_count, version : int

        Returns
        -------
        Pairs
            In no particular order, without repeats; valid until the next call.

        Raises
        ------
        LimitError
            More pairs than ``limits.matches_per_batch_max``.
        """
        moment = counts.rows, (shard_idx, shard_count), version
        if moment != self._extended_to:
            self._extend(*moment)
            self._extended_to = moment
        pairs, unkeyed = self._pairs, self._unkeyed
        pairs.clear()
        if self._keyed is not None and self._keyed.clause_count:
            assert encoded is not None
            self._prune(version)
            self._keyed.match(encoded, counts.rows, version, pairs)
        if unkeyed.count and unkeyed.match(batch, 0, counts, version, PART_MATCH_STEPS, pairs) == GAVE_UP:
            self._match_parts(batch, counts, version)
        return pairs

    def _match_parts(self, batch: EventBatch, counts: CatalogueCounts, version: int) -> None:
        """Match the bitmap parts. Newer rows get one once evaluating them has cost as much as building it."""
        first = self._rows_in_parts()
        if first < self._unkeyed.count:
            budget = self._steps_until_build
            self._steps_until_build = self._unkeyed.match(batch, first, counts, version, budget, self._pairs)
            if self._steps_until_build == GAVE_UP:
                self._add_part()
        for part in self._parts:
            if part.rows[0] < counts.rows:
                part.match(batch, counts.rows, version, self._pairs)

    def prepare(self, row_stop: int, shard: tuple[int, int], version: int, rows_max: int) -> bool:
        """Index up to `rows_max` more rows below `row_stop`; return whether the delta has caught up.

        `shard` is (index, count), and changing it rebuilds the delta. Rows removed by `version` may be
        omitted.
        """
        is_complete = self._extend(row_stop, shard, version, rows_max)
        if self._rows_in_parts() < self._unkeyed.count:
            self._add_part()
        return is_complete

    def catch_up(self, row_stop: int, shard: tuple[int, int], version: int) -> None:
        """Bring the keyed rows up to date. Bitmaps are too expensive to build before a batch needs them."""
        if self._keyed is None:
            return
        self._extend(row_stop, shard, version)
        # Looking for removed rows reads all rows, so wait for enough changes to make that worthwhile.
        if version - self._scanned_version >= PRUNE_SHARE * self._keyed.clause_count:
            self._scanned_version, self._prune_in = version, 0
            self._prune(version)

    def _extend(
        self, row_stop: int, shard: tuple[int, int], version: int, rows_max: int | None = None
    ) -> bool:
        self._extended_to = None
        is_older = self._keyed is not None and version < self._keyed.pruned_version
        if shard != self._shard or is_older:  # a task reassigned from a dead worker may be older
            self._parts, self._stop, self._shard = [], self._base_rows, shard
            self._unkeyed.count = 0
            if self._keyed is not None:
                self._keyed.clear()
        if row_stop <= self._stop:
            return True
        stop = row_stop if rows_max is None else min(row_stop, self._stop + rows_max)
        if self._keyed is None:
            rows = np.arange(self._stop, stop, dtype=np.int32)
            left = rows[rows % shard[1] == shard[0]]
        else:
            left = self._keyed.add(self._stop, stop, shard, version)
        if len(left):
            self._unkeyed.append(left)
        self._stop = stop
        if self._keyed is not None and self._keyed.review():
            self._rebuild_keyed(version)
        return stop == row_stop

    def warm_up(self, batch: EventBatch, encoded: EncodedBatch) -> None:
        """Run every kernel of the delta once, on no rows."""
        pairs = self._pairs
        self._unkeyed.warm_up(pairs)
        BitmapPart(self._catalogue, np.zeros(0, np.int32)).match(batch, 0, 0, pairs)
        if self._keyed is not None:
            self._keyed.add(0, 0, (0, 1), 0)
            self._keyed.warm_up(encoded, pairs)

    def _prune(self, version: int) -> None:
        """Periodically drop removed rows, of which every update leaves one."""
        assert self._keyed is not None
        self._prune_in -= 1
        if self._prune_in > 0:
            return
        self._prune_in = PRUNE_INTERVAL
        if self._keyed.clause_count >= PRUNE_CLAUSES_MIN and self._keyed.prune(version):
            self._rebuild_keyed(version)

    def _rebuild_keyed(self, version: int) -> None:
        assert self._keyed is not None
        self._keyed.clear()
        self._keyed.add(self._base_rows, self._stop, self._shard, version)  # the rest is in `_unkeyed`

    def _rows_in_parts(self) -> int:
        return sum(len(part.rows) for part in self._parts)

    def _add_part(self) -> None:
        self._steps_until_build = PART_BUILD_STEPS
        rows = self._unkeyed.rows_from(self._rows_in_parts())
        while self._parts:
            last = self._parts[-1]
            if len(last.rows) >= MERGE_FACTOR * len(rows):
                break
            rows = np.concatenate((self._parts.pop().rows, rows))
        self._parts.append(BitmapPart(self._catalogue, rows))
