"""The last layout on disk, so that a restart need not build one before it can match quickly.

A layout names rows and predicates by their numbers, which a snapshot changes when it drops the dead ones. So
the file also has the catalogue as it was, and belongs to the snapshot of the same version. It is a cache: if
it is missing, damaged or in another format, the start uses the snapshot alone and builds a layout.
"""

import logging
import shutil
from operator import le
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.registry.snapshots import Snapshot, SnapshotInfo
from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue
from pubsub_cluster.shm.catalogue.rows import is_removed, live_rows
from pubsub_cluster.shm.catalogue.store import CatalogueColumns, used_columns
from pubsub_cluster.shm.index.layout import LayoutView
from pubsub_cluster.shm.segments.owner import SHM_DIRECTORY
from pubsub_cluster.storage.layout_folder import PART_KIND, add_part, catalogue_in, layout_in, part_versions
from pubsub_cluster.storage.packed_file import CONTENT_VERSIONS, PART_SUFFIX, PackedWriter, opened

CACHE_FILE, CACHE_KIND = "index.packed", "index cache"
CACHED_FROM_ROWS = 10_000
"""Fewer are indexed in about the time that the workers take to start."""
FREE_FACTOR = 4
"""The file is written only if the disk has room for so many of it, so that changes keep theirs."""
log = logging.getLogger("pubsub_cluster.coordinator")


class CacheRemovedError(Exception):
    """A start from the cache failed, and should be repeated without it."""


class CachedIndex(NamedTuple):
    """A snapshot with its dead rows, a layout of its first rows, and the tuner's summary of that; mapped."""

    snapshot: Snapshot
    layout: LayoutView
    summary: dict[str, Any]

    def fits(self, capacity: CatalogueCounts) -> bool:
        """Return whether there is room for it. The snapshot alone needs less."""
        counts, columns = self.snapshot.catalogue
        size_bytes = _size_bytes(self.layout, columns)
        return all(map(le, counts, capacity)) and size_bytes < shutil.disk_usage(SHM_DIRECTORY).free


def write_cache(
    data_dir: Path,
    facts: SnapshotInfo,
    columns: CatalogueColumns,
    counts: CatalogueCounts,
    layout: LayoutView,
    summary: dict[str, Any],
) -> None:
    """Write the file for the snapshot with these `facts`, if there is room for it."""
    used = used_columns(columns, counts)
    if shutil.disk_usage(data_dir).free < FREE_FACTOR * _size_bytes(layout, used):
        return
    removed = np.where(is_removed(columns, slice(counts.rows), facts.version), used["removed_version"], 0)
    try:
        with PackedWriter(data_dir / CACHE_FILE, CACHE_KIND, mode=0o600) as file:
            add_part(file, PackedCatalogue(counts, used), layout)
            file.add("removed_version", removed)
            file.finish({"key": _key(facts), "counts": list(counts), "summary": summary})
    except OSError as error:
        log.warning("the index was not stored, so a restart will build it: %s", error)


def read_cache(data_dir: Path, snapshot: Snapshot, partition_count: int) -> CachedIndex | None:
    """Return the cache of a snapshot; None if there is no usable one."""
    if not (data_dir / CACHE_FILE).exists():
        return None
    try:
        with opened(data_dir / CACHE_FILE, CACHE_KIND) as file:
            if file.facts.get("key") != _key(snapshot.facts):
                return None
            catalogue, layout = catalogue_in(file, file.facts["counts"]), layout_in(file)
            catalogue.columns["removed_version"] = file.column("removed_version")
    except StoreError as error:
        log.warning("ignoring the stored index, and building a new one: %s", error.condition)
        return None
    if len(layout.partition_cost) != partition_count:
        return None
    # The snapshot has the live rows by handle.
    row_version = np.zeros(catalogue.counts.rows, np.int64)
    row_version[
        live_rows(CatalogueColumns(**catalogue.columns), len(row_version), snapshot.facts.version)
    ] = snapshot.row_version
    return CachedIndex(
        snapshot._replace(catalogue=catalogue, row_version=row_version), layout, file.facts["summary"]
    )


def remove_cache(data_dir: Path) -> None:
    """Delete the file, and a partial one."""
    for name in (CACHE_FILE, CACHE_FILE + PART_SUFFIX):
        (data_dir / name).unlink(missing_ok=True)


def _size_bytes(layout: LayoutView, columns: dict[str, npt.NDArray[Any]]) -> int:
    return layout.size_bytes + sum(column.nbytes for column in columns.values())


def _key(facts: SnapshotInfo) -> list[Any]:
    return [facts.lineage, facts.version, CONTENT_VERSIONS[PART_KIND], part_versions()]
