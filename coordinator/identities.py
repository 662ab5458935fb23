"""Identifies subscriptions in a way that outlasts restarts and compaction, for `Alerts.rule`."""

import contextlib
import weakref
from collections.abc import Callable, Generator

import numpy as np

from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.base.arrays import I4, U4, U8
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.grouping import distinct
from pubsub_cluster.coordinator.queues.deduplication.expiry import RemovedTest
from pubsub_cluster.coordinator.storage.summary_reader import SummaryReader
from pubsub_cluster.coordinator.subscriptions.rule_texts import compacted
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.registry.row_summaries import RowSummaries
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.rows import is_removed
from pubsub_cluster.system.memory import untouched_zeros

SLICE_ROWS, LEARNT_ROWS = 1 << 15, 8
_LOW_HALF = 0xFFFFFFFF


class SubscriptionIdentities:
    """The identities of a registry's subscriptions; `present` returns the reader that new batches get."""

    def __init__(
        self, registry: Registry, reader: SummaryReader, present: Callable[[], CatalogueReader]
    ) -> None:
        self._registry, self._reader, self._present = registry, reader, present
        # Those of an earlier epoch stay while a batch is bound to it.
        self._summaries = weakref.WeakKeyDictionary[CatalogueReader, RowSummaries]()

    def summaries(self, catalogue: CatalogueReader) -> RowSummaries:
        """Return those of a catalogue's rows; raises as `identities` does, which fills them in."""
        if (found := self._summaries.get(catalogue)) is None:
            if catalogue is not self._present():
                raise compacted()
            found = self._summaries[catalogue] = self._registry.summaries()
        return found

    def named(self, tenant: str, catalogue: CatalogueReader) -> RowSummaries | None:
        """Return `summaries`, unless no subscription of a tenant has named a queue since the start."""
        return self.summaries(catalogue) if tenant in self._registry.details.queue_counts else None

    def identities(self, catalogue: CatalogueReader, rows: I4) -> U8:
        """Return a number for each row that stays the same until its expression is edited.

        Raises
        ------
        BusyError
            The catalogue or the log was compacted during matching; the batch must be matched again.
        """
        if not len(rows):
            return np.zeros(0, np.uint64)
        is_present, checksums = catalogue is self._present(), self.summaries(catalogue).checksum
        if np.count_nonzero(found := checksums.take(rows)) < len(rows):
            if is_present:
                self._learn(rows[found == 0], checksums)
            if not (found := checksums.take(rows)).all():
                raise compacted()
        identities: U8 = catalogue.columns.handle.take(rows) << np.uint64(32) | found
        return identities

    def learn(self, catalogue: CatalogueReader, rows: I4) -> Generator[None]:
        """Read in steps what `identities` would read at once. After a start, that can be the whole log."""
        if not (self._reader.is_reading and catalogue is self._present()):
            return
        checksums = self.summaries(catalogue).checksum
        rows = distinct(rows[checksums.take(rows) == 0])
        while len(rows) > LEARNT_ROWS and catalogue is self._present():
            self._learn(rows[:LEARNT_ROWS], checksums)  # and so the rows that are stored beside them
            is_known = np.append(checksums.take(rows[LEARNT_ROWS:SLICE_ROWS]) != 0, False)
            rows = rows[LEARNT_ROWS + is_known.argmin() :]
            yield None

    def _learn(self, rows: I4, checksums: U4) -> None:
        """Live rows with unreadable changes are identified by their versions: a repeat beats a refusal."""
        with contextlib.suppress(StoreError):  # the background check reports damage
            self._reader.read(rows, skip_damaged=True)
        rows = rows[(checksums[rows] == 0) & (self._registry.catalogue.columns.removed_version[rows] == 0)]
        versions = self._registry.summaries().since[rows] = self._registry.row_versions.versions_of(rows)
        checksums[rows] = versions % _LOW_HALF + 1

    def removed(self) -> Generator[None, None, RemovedTest]:
        """Return, after some steps, a test for the handles that had been removed before the first."""
        registry = self._registry
        columns, count, version = (
            registry.catalogue.columns,
            registry.catalogue.counts().rows,
            registry.version,
        )
        # Staged subscriptions have handles, but no rows yet.
        following = min([registry.next_handle, *(one.handle for one in registry.staged_changes())])
        live = untouched_zeros(min(registry.next_handle, _LOW_HALF) // 8 + 1, np.uint8)  # a bit per handle
        for first in range(0, count, SLICE_ROWS):
            if first:
                yield
            rows = slice(first, min(first + SLICE_ROWS, count))
            handles = columns.handle[rows][~is_removed(columns, rows, version)].astype(np.uint32)
            np.bitwise_or.at(live, handles >> 3, (1 << (handles & 7)).astype(np.uint8))

        def test(handles: U4) -> Mask:
            is_earlier = (handles - np.uint32(following & _LOW_HALF)).view(np.int32) < 0
            found: Mask = is_earlier & (live.take(handles >> 3, mode="clip") >> (handles & 7) & 1 == 0)
            return found

        return test
