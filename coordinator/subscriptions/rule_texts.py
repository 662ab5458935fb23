"""The metadata and expression that a subscription had when it matched, for queues that include them.

An update makes a new catalogue row, so a row's version names the change that has its texts. They come from
the change log, a group of changes at a time, and are cached. The metadata of a live row is in memory.
"""

import weakref
from collections import OrderedDict
from collections.abc import Container, Iterator
from itertools import islice

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.registry.row_versions import RowVersions
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.storage.change_groups import Change

CACHE_SIZE_BYTES_MAX = 512 << 20
UNSWEPT_SIZE_BYTES_MAX = 1 << 20
ENTRY_SIZE_BYTES = 300
STEP_SIZE_BYTES = 512 << 10  # as the cache counts them
READ_VERSIONS, READ_SIZE_BYTES = 8, 32 << 10  # of one read, and what opening the log counts as
Texts = tuple[bytes | None, bytes | None]
_Entry = tuple[bytes | None, bytes | None, str]  # with the id


class RuleTextCache:
    """Texts by version. Those of edited and removed subscriptions leave as others are read."""

    def __init__(self, resources: Resources, registry: Registry, store: ChangeLog) -> None:
        self._resources, self._registry, self.store = resources, registry, store
        self._texts: OrderedDict[int, _Entry] = OrderedDict()
        self._size_bytes = 0
        # Those of an earlier epoch stay while a batch is bound to it, so that a large batch outlasts a
        # compaction.
        self._versions: weakref.WeakKeyDictionary[CatalogueReader, RowVersions] = weakref.WeakKeyDictionary()

    def of(self, catalogue: CatalogueReader, rows: I4, needs_expr: bool = True) -> Iterator[Texts | None]:
        """Yield the metadata of each row and, if it is needed, its expression, as JSON.

        Before that, it yields None between the steps of reading the log.

        Raises
        ------
        BusyError
            The catalogue or the log was compacted during matching; the batch must be matched again.
        StoreError
            The change log cannot be read.
        """
        is_present = catalogue is self._resources.catalogue_reader
        versions, texts = self._versions_of(catalogue, rows), self._texts
        found = {version: entry[:2] if (entry := texts.get(version)) else None for version in versions}
        if is_present and not needs_expr:
            names, details = list(map(catalogue.subscription_id, rows.tolist())), self._registry.details
            for name, version, row, live_row in zip(
                names, versions, rows.tolist(), self._registry.rows_of(names), strict=True
            ):
                if row == live_row:
                    found[version] = details.of(name)[0], None
        missing = sorted(version for version, known in found.items() if known is None)
        unread, size_bytes = (version for version in missing if found[version] is None), 0
        while some := list(islice(unread, READ_VERSIONS)):
            if size_bytes >= STEP_SIZE_BYTES:
                size_bytes = 0
                yield None
            size_bytes += READ_SIZE_BYTES
            count = len(texts)
            for change in self.store.changes_near(some):
                size_bytes += _size(read := (change.metadata, change.expression))
                if change.expression is not None:
                    self._put(change.version, (*read, change.subscription_id))
                    if change.version in found:
                        found[change.version] = read
            if self._size_bytes > UNSWEPT_SIZE_BYTES_MAX:
                self._sweep(2 * max(len(texts) - count, len(some)), found)
        known = [one for version in versions if (one := found[version]) is not None]
        if len(known) < len(versions):
            raise compacted()
        yield from known

    def changes_of(self, catalogue: CatalogueReader, rows: I4) -> Steps[list[Change]]:
        """Return the change that made each row, without caching it; raises as `of`."""
        versions, found = self._versions_of(catalogue, rows), dict[int, Change]()
        wanted = set(versions)
        for version in sorted(wanted):
            if version not in found:
                if found:
                    yield None
                found |= {
                    one.version: one for one in self.store.changes_near([version]) if one.version in wanted
                }
                if version not in found:
                    raise compacted()
        return [found[version] for version in versions]

    def _versions_of(self, catalogue: CatalogueReader, rows: I4) -> list[int]:
        if catalogue is self._resources.catalogue_reader:
            self._versions[catalogue] = self._registry.row_versions
        elif catalogue not in self._versions:
            raise compacted()
        versions: list[int] = self._versions[catalogue].versions_of(rows).tolist()
        return versions

    def _sweep(self, count: int, needed: Container[int]) -> None:
        """Drop the outdated ones of the first entries, and move the others to the end."""
        first = list(islice(self._texts.items(), count))
        rows = np.array(self._registry.rows_of([name for _, (_, _, name) in first]), np.int32)
        live = set(self._registry.row_versions.versions_of(rows[rows >= 0]).tolist())
        for version, _ in first:
            if version in live or version in needed:
                self._texts.move_to_end(version)
            else:
                self._size_bytes -= _size(self._texts.pop(version))

    def _put(self, version: int, texts: _Entry) -> None:
        if version not in self._texts:
            self._texts[version] = texts
            self._size_bytes += _size(texts)
        while self._size_bytes > CACHE_SIZE_BYTES_MAX:
            self._size_bytes -= _size(self._texts.popitem(last=False)[1])


def _size(texts: Texts | _Entry) -> int:
    return ENTRY_SIZE_BYTES + len(texts[0] or b"") + len(texts[1] or b"")


def compacted() -> BusyError:
    """Return the error for a batch whose rows can no longer be looked up."""
    return BusyError(
        "the subscriptions were compacted while the batch was matched", remedy="Retry.", retry_after_s=0.01
    )
