"""The metadata and expression that a subscription had when it matched, for queues that include them.

An update makes a new catalogue row, so a row's version names the change that has its texts. They come from
the change log, a group of changes at a time, and are cached. The metadata of a live row is in memory.
"""

from __future__ import annotations

from collections import OrderedDict

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueReader

CACHE_SIZE_BYTES_MAX = 512 << 20
ENTRY_SIZE_BYTES = 250
Texts = tuple[bytes | None, bytes | None]


class RuleTextCache:
    """Texts by version; the oldest entries are evicted first."""

    def __init__(self, resources: Resources, registry: Registry, store: ChangeLog) -> None:
        self._resources, self._registry, self._store = resources, registry, store
        self._texts: OrderedDict[int, Texts] = OrderedDict()
        self._size_bytes = 0

    def of(self, catalogue: CatalogueReader, rows: I4, needs_expr: bool = True) -> list[Texts]:
        """Return the metadata of each row and, if it is needed, its expression, as JSON.

        Raises
        ------
        BusyError
            The catalogue or the log was compacted during matching; the batch must be matched again.
        StoreError
            The change log cannot be read.
        """
        if catalogue is not self._resources.catalogue_reader:
            raise compacted()
        versions, texts = self._registry.row_versions.versions_of(rows).tolist(), self._texts
        found = {version: texts.get(version) for version in versions}
        if not needs_expr:
            names, details = list(map(catalogue.subscription_id, rows.tolist())), self._registry.details
            for name, version, row, live_row in zip(
                names, versions, rows.tolist(), self._registry.rows_of(names), strict=True
            ):
                if row == live_row:
                    found[version] = details.of(name)[0], None
        if missing := [version for version, known in found.items() if known is None]:
            for change in self._store.changes_near(missing):
                if change.expression is not None:
                    self._put(change.version, (change.metadata, change.expression))
                    if change.version in found:
                        found[change.version] = change.metadata, change.expression
        known = [one for version in versions if (one := found[version]) is not None]
        if len(known) < len(versions):
            raise compacted()
        return known

    def _put(self, version: int, texts: Texts) -> None:
        if version not in self._texts:
            self._texts[version] = texts
            self._size_bytes += _size(texts)
        while self._size_bytes > CACHE_SIZE_BYTES_MAX:
            self._size_bytes -= _size(self._texts.popitem(last=False)[1])


def _size(texts: Texts) -> int:
    return ENTRY_SIZE_BYTES + len(texts[0] or b"") + len(texts[1] or b"")


def compacted() -> BusyError:
    """Return the error for a batch whose rows can no longer be looked up."""
    return BusyError(
        "the subscriptions were compacted while the batch was matched", remedy="Retry.", retry_after_s=0.01
    )
