"""The delta: catalogue rows that are newer than a generation's layout.

A row is indexed by key (`keyed`) if each of its clauses has an equality and the layout knows its constants.
Other rows are evaluated directly (`direct`) while that is cheap, and otherwise as bitmaps (`bitmaps`). A new
bitmap part is merged with earlier parts of similar size, so there are few parts and each row is compiled a
logarithmic number of times. Events wait for a merge, so large parts stay as they are until the next layout.

A single event evaluates the newest rows directly too, until that has cost about as much as indexing them. It
then indexes a bounded number, so that it never waits for a bulk load.

Only this shard's rows (``row % shard_count == shard_idx``) are held. A batch's row count hides newer rows.
"""

from collections.abc import Callable

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.workers.delta.bitmaps import BitmapPart
from pubsub_cluster.workers.delta.direct import GAVE_UP, DirectRows
from pubsub_cluster.workers.delta.keyed import KeyedRows
from pubsub_cluster.workers.delta.keyed_parts import KeyedParts
from pubsub_cluster.workers.delta.pairs import Pairs
from pubsub_cluster.workers.encoding.encoder import EncodedBatch
from pubsub_cluster.workers.encoding.gate import LayoutBits
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.spent import Spent
from pubsub_cluster.workers.upkeep import upkeep

PART_MATCH_STEPS = 20_000
PART_BUILD_STEPS = 200_000
"""The fixed costs of matching a bitmap part and of building one, in steps of direct evaluation."""
MERGE_FACTOR = 2
MERGE_WORK_MAX = 150_000
"""Of the parts that one merge compiles again: some tens of milliseconds."""
PART_ROWS_MAX = 65_536
"""Bounds the time between two signs of progress, and the memory that building a part takes."""
PART_ROW_STEPS = 2
"""What a row of a bitmap part costs a single event."""
SINGLE_ROW_STEPS = 32
"""What a row may cost a single event without counting towards a part, which would hold the event up."""
INDEX_STEPS = 100_000
INDEX_ROWS = 4_096
"""After so many steps, each single event indexes so many rows until none is left."""


class DeltaIndex:
    """Matches the catalogue rows from `base_rows` on. Without `keyed`, no row is indexed by key.

    The caller must confirm comparisons of two attributes, and the predicates that are passed to `defer`.
    """

    def __init__(
        self,
        catalogue: CatalogueReader,
        base_rows: int,
        limits: Limits,
        layout_bits: LayoutBits,
        keyed: KeyedRows | None = None,
        defer: Callable[[I4], None] | None = None,
    ) -> None:
        self._catalogue = catalogue
        self._defer, self._layout_bits = defer, layout_bits
        self._spent = Spent.joined([])  # by parts that have been merged
        self._pairs = Pairs(limits)
        self._shard = (0, 1)
        self._keyed = None if keyed is None else KeyedParts(keyed, base_rows)
        self._direct = DirectRows(catalogue, base_rows)
        self._parts: list[BitmapPart] = []  # of the oldest unkeyed rows
        self._steps_until_build = PART_BUILD_STEPS
        self._steps_until_index = INDEX_STEPS

    @property
    def row_stop(self) -> int:
        """The first row that is not indexed yet."""
        return self._direct.stop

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
            The same events in the labels of the generation; needed unless the layout is empty.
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
        pairs, direct, keyed = self._pairs, self._direct, self._keyed
        if (shard_idx, shard_count) != self._shard or (keyed is not None and version < keyed.pruned_version):
            self._extend(0, (shard_idx, shard_count), version)
        budget = PART_MATCH_STEPS
        if batch.event_count != 1:
            self._extend(counts.rows, self._shard, version)
        else:
            budget += PART_ROW_STEPS * (direct.count + max(counts.rows - direct.stop, 0))
            if self._steps_until_index < 0:
                self._extend(counts.rows, self._shard, version, INDEX_ROWS)
        pairs.clear()
        if direct.count or direct.stop < counts.rows:
            left = direct.match(batch, 0, counts, version, budget, pairs)
            if direct.stop < counts.rows:
                self._steps_until_index -= budget - left
            if left == GAVE_UP:
                self._match_parts(batch, encoded, counts, version)
        if keyed is not None and keyed.clause_count:  # last, because `_match_parts` may add rows
            assert encoded is not None
            keyed.match(encoded, counts.rows, version, pairs)
        return pairs

    def _match_parts(
        self, batch: EventBatch, encoded: EncodedBatch | None, counts: CatalogueCounts, version: int
    ) -> None:
        """Match the bitmap parts. Newer rows get one once evaluating them has cost as much as building it."""
        direct, first = self._direct, self._rows_in_parts()
        if row_count := direct.count - first + max(counts.rows - direct.stop, 0):
            budget = self._steps_until_build + (SINGLE_ROW_STEPS * row_count if batch.event_count == 1 else 0)
            left = direct.match(batch, first, counts, version, budget, self._pairs)
            if left == GAVE_UP:
                self._index_all(counts.rows, self._shard, version)
            else:
                self._steps_until_build = min(self._steps_until_build, left)
        for part in self._parts:
            if part.rows[0] < counts.rows and not part.tenant_set.isdisjoint(batch.tenant_set):
                part.match(batch, encoded, counts.rows, version, self._pairs)

    def prepare(self, row_stop: int, shard: tuple[int, int], version: int, rows_max: int) -> bool:
        """Index up to `rows_max` more rows below `row_stop`; return whether the delta has caught up.

        `shard` is (index, count), and changing it rebuilds the delta. Rows removed by `version` may be
        omitted.
        """
        if self._keyed is not None and shard == self._shard:  # a batch may have overtaken the caller
            version = max(version, self._keyed.pruned_version)
        self._extend(row_stop, shard, version, rows_max)
        if self._rows_in_parts() < self._direct.count:
            self._add_part(rows_max)
        return self._direct.stop >= row_stop and self._rows_in_parts() == self._direct.count

    def catch_up(self, row_stop: int, shard: tuple[int, int], version: int) -> None:
        """Bring the keyed rows up to date. Bitmaps are too expensive to build before a batch needs them."""
        if self._keyed is not None:
            self._extend(row_stop, shard, version)
            with upkeep():
                self._keyed.prune_if_due(version)

    def index_backlog(self, row_stop: int, shard: tuple[int, int], version: int) -> None:
        """Index all rows below `row_stop` for a batch at `version`, if more than `INDEX_ROWS` are left."""
        self._extend(0, shard, version)  # an older version starts the delta afresh
        if self._direct.count - self._rows_in_parts() + max(row_stop - self.row_stop, 0) > INDEX_ROWS:
            self._index_all(row_stop, shard, version)

    def _index_all(self, row_stop: int, shard: tuple[int, int], version: int) -> None:
        self._extend(row_stop, shard, version)
        while self._rows_in_parts() < self._direct.count:
            self._add_part(PART_ROWS_MAX)

    def _extend(
        self, row_stop: int, shard: tuple[int, int], version: int, rows_max: int | None = None
    ) -> None:
        direct, keyed = self._direct, self._keyed
        is_older = keyed is not None and version < keyed.pruned_version
        if shard != self._shard or is_older:  # a task reassigned from a dead worker may be older
            self._parts, self._shard = [], shard
            direct.restart(shard)
            if keyed is not None:
                keyed.restart(shard)
        stop = row_stop if rows_max is None else min(row_stop, direct.stop + rows_max)
        if stop <= direct.stop:
            return
        if keyed is None:
            rows = np.arange(direct.stop, stop, dtype=np.int32)
            direct.advance(stop, rows[rows % shard[1] == shard[0]])
        else:
            with upkeep():
                direct.advance(stop, keyed.extend(stop, version))
        if stop == row_stop:
            self._steps_until_index = INDEX_STEPS

    def spent(self) -> Spent:
        """Return the tests run so far, and their time by catalogue predicate."""
        return Spent.chained([self._spent, self._direct.spent(), *(part.spent() for part in self._parts)])

    def warm_up(self, batch: EventBatch, encoded: EncodedBatch) -> None:
        """Run every kernel of the delta once, on no rows."""
        pairs = self._pairs
        self._direct.warm_up(pairs)
        BitmapPart(self._catalogue, np.zeros(0, np.int32), False, self._layout_bits).match(
            batch, encoded, 0, 0, pairs
        )
        if self._keyed is not None:
            self._keyed.warm_up(encoded, pairs)

    def _rows_in_parts(self) -> int:
        return sum(len(part.rows) for part in self._parts)

    def _add_part(self, rows_max: int) -> None:
        self._steps_until_build = PART_BUILD_STEPS
        rows = self._direct.rows_from(self._rows_in_parts(), rows_max)
        work = 0
        while self._parts:
            last = self._parts[-1]
            work += last.work
            if len(last.rows) >= MERGE_FACTOR * len(rows) or work > MERGE_WORK_MAX:
                break
            self._spent = Spent.joined([self._spent, last.spent()])
            rows = np.concatenate((self._parts.pop().rows, rows))
        with upkeep():
            part = BitmapPart(self._catalogue, rows, self._defer is not None, self._layout_bits)
        if self._defer is not None:
            self._defer(part.deferred)
        self._parts.append(part)
