"""Copies an engine's live rows while changes go on, with the copy and cutover that a cluster uses."""

import numpy as np
import numpy.typing as npt

from pubsub_cluster.embedded.sources import Sources
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.copy import GONE, copy_live_rows
from pubsub_cluster.shm.catalogue.cutover import CatalogueCutover, Copy
from pubsub_cluster.shm.catalogue.rows import live_rows
from pubsub_cluster.shm.catalogue.store import CatalogueStore

IDS_AT_ONCE = 1 << 14
"""An operation on an array of objects holds the interpreter lock throughout."""
Ids = npt.NDArray[np.object_]


def make_room(ids: Ids, row_count: int) -> None:
    """Grow an array of ids that has no views. In place, because a copy would touch every id."""
    if row_count > len(ids):
        ids.resize(row_count + min(row_count // 4, 1 << 16), refcheck=False)


class TableCopy:
    """The live rows of a table in an empty `store`. Only `fill` may run without the engine's lock.

    Attributes
    ----------
    version : int
        Of the snapshot.
    reader : CatalogueReader
    counts : CatalogueCounts
    ids, sources
        As in `SubscriptionTable`.
    """

    def __init__(self, registry: Registry, ids: Ids, sources: Sources, store: CatalogueStore) -> None:
        self.version = registry.version
        self.reader = CatalogueReader.of_family(store.family)
        self.ids: Ids = np.empty(0, object)
        self.sources = Sources()
        self._store = store
        self._snapshot = registry.catalogue.columns, registry.catalogue.counts(), ids, sources.copy()

    def fill(self) -> None:
        """Copy the snapshot."""
        columns, counts, ids, sources = self._snapshot
        del self._snapshot
        self.counts, numbers = copy_live_rows(columns, counts, self.version, self._store)
        self._copy = Copy(self._store, self.counts, numbers, self.version)
        rows = live_rows(columns, counts.rows, self.version)
        for first in range(0, len(rows), IDS_AT_ONCE):
            self._add_ids(first, ids[rows[first : first + IDS_AT_ONCE]])
        self.sources = Sources(sources.each(rows))

    def begin(self, registry: Registry) -> CatalogueCutover:
        """Start following the changes since the snapshot."""
        self._cutover = registry.begin_move(self._copy)
        return self._cutover

    def catch_up(self, ids: Ids, sources: Sources) -> bool:
        """Carry over a slice of the changes, given the table's columns; return whether that was all."""
        cutover = self._cutover
        first = len(cutover.new_row)
        cutover.step()
        rows = first + np.flatnonzero(cutover.new_row[first:] != GONE)
        self._add_ids(self.counts.rows, ids[rows])
        for expression in sources.take(rows.tolist()):
            self.sources.append(expression)
        self.counts = cutover.new.counts()
        return cutover.is_level

    def _add_ids(self, first: int, ids: Ids) -> None:
        make_room(self.ids, first + len(ids))
        self.ids[first : first + len(ids)] = ids
