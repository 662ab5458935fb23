"""Carries what the registry knows of each row to a compacted copy, so that it is ready at the switch."""

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.registry.row_summaries import RowSummaries
from pubsub_cluster.registry.row_versions import RowVersions
from pubsub_cluster.shm.catalogue import CatalogueWriter
from pubsub_cluster.shm.catalogue.copy import GONE
from pubsub_cluster.shm.catalogue.cutover import CatalogueCutover, Copy
from pubsub_cluster.system.memory import untouched_zeros

SLICE_ROWS = 16_384  # about a millisecond


class RegistryCutover(CatalogueCutover):
    """A cutover that also fills `row_versions` and `summaries` for the new rows."""

    def __init__(
        self, old: CatalogueWriter, copy: Copy, row_versions: RowVersions, summaries: RowSummaries | None
    ) -> None:
        self._old_versions, self._old_summaries = row_versions, summaries
        self.row_versions = RowVersions()
        self.summaries = summaries and RowSummaries(copy.store.capacity.rows, summaries)
        # The copy is in another order, so the old row of each new one must be found first.
        self._old_row: I4 = untouched_zeros(copy.counts.rows, np.int32)
        self._to_invert, self._to_take = range(len(copy.numbers.rows)), range(copy.counts.rows)
        super().__init__(old, copy)

    @property
    def is_level(self) -> bool:
        """Whether `step` has nothing left to do now."""
        return not (self._to_invert or self._to_take) and super().is_level

    def step(self) -> bool:
        """Do what `CatalogueCutover.step` does."""
        if part := self._to_invert[:SLICE_ROWS]:
            kept = self._kept(part.start, part.stop)
            self._old_row[self.new_row[kept]] = kept
            self._to_invert = self._to_invert[SLICE_ROWS:]
        elif part := self._to_take[:SLICE_ROWS]:
            self._take(self._old_row[part.start : part.stop])
            self._to_take = self._to_take[SLICE_ROWS:]
        else:
            first = len(self.new_row)
            if not super().step():
                return False
            if len(kept := self._kept(first, len(self.new_row))):
                self._take(kept.astype(np.int32))
        return True

    def _kept(self, first: int, stop: int) -> I8:
        return first + np.flatnonzero(self.new_row[first:stop] != GONE)

    def _take(self, old_rows: I4) -> None:
        """Carry over the rows that are next in the copy."""
        rows = self.new_row[old_rows]
        self.row_versions.extend(rows.item(0), self._old_versions.versions_of(old_rows))
        if self.summaries and self._old_summaries:
            self.summaries.copy(rows, self._old_summaries, old_rows)
