"""Reads the `RowSummaries` of a snapshot's rows from the change log.

That is done once, in slices, right after a start. A row that is needed before its turn is read at once.
"""

import contextlib
from collections.abc import Callable, Sequence
from itertools import compress, islice

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.storage.change_groups import Change, column_of

SLICE_CHANGES = 1_000
PAUSE_S = 0.1


class SummaryReader:
    """Makes the registry keep summaries, and fills in those that it has not seen."""

    def __init__(self, registry: Registry, store: ChangeLog) -> None:
        self._registry, self._store = registry, store
        self.is_reading = False  # `read_all` has yet to reach some rows
        registry.summaries()

    def read_all(self, snapshot_version: int, is_urgent: Callable[[], bool]) -> Steps[None]:
        """Read the changes up to a version."""
        following, self.is_reading = 1, True
        with contextlib.suppress(StoreError):  # the background check reports damage
            while following <= snapshot_version:
                yield None if is_urgent() else PAUSE_S
                changes, following = self._store.changes_from(following, SLICE_CHANGES)
                self._take(changes, {})
        self.is_reading = False

    def read(self, rows: I4, skip_damaged: bool = False) -> None:
        """Read some rows, and the live ones that are stored beside them; raises `StoreError`."""
        if len(rows):
            wanted = dict(
                zip(self._registry.row_versions.versions_of(rows).tolist(), rows.tolist(), strict=True)
            )
            changes = self._store.changes_near(wanted, skip_damaged)
            while some := list(islice(changes, SLICE_CHANGES)):
                self._take(some, wanted)

    def _take(self, changes: Sequence[Change], row_by_version: dict[int, int]) -> None:
        registry, versions = self._registry, column_of(changes, "version")
        live = registry.rows_of(column_of(changes, "subscription_id"))
        rows = np.array(list(map(row_by_version.get, versions, live)) if row_by_version else live, np.int32)
        is_own = rows >= 0
        is_own[is_own] = registry.row_versions.versions_of(rows[is_own]) == np.array(versions)[is_own]
        rows, summaries = rows[is_own], registry.summaries()
        before = summaries.checksum[rows]
        summaries.put(rows, list(compress(changes, is_own.tolist())))
        # A stand-in for an unreadable change stays, or its keys would be reported a second time.
        summaries.checksum[rows[before != 0]] = before[before != 0]
