"""Catalogue snapshots, which spare a restart from replaying the whole change log.

A snapshot records the log's lineage, its last version and the schema. The log still holds every live
subscription, so an unusable snapshot loses no data: recovery warns and falls back to an older one or to the
log.
"""

import contextlib
import logging
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import PubSubError, StoreError
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.schema.extensions import is_extension
from pubsub_cluster.protocol.paths import make_directory, sync_directory
from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue
from pubsub_cluster.shm.catalogue.store import CatalogueColumns
from pubsub_cluster.shm.segments.column_plan import layout_version
from pubsub_cluster.storage.details import Details
from pubsub_cluster.storage.packed_file import PART_SUFFIX, PackedFile, PackedWriter, opened
from pubsub_cluster.system.fault_points import fault_point

RESTORE_FILE = "restore.packed"
SNAPSHOT_DIR = "snapshots"
SNAPSHOT_KIND = "snapshot"
SNAPSHOTS_KEPT = 2
SUFFIX = ".packed"
SNAPSHOT_PATTERN = f"{'[0-9]' * 20}-*{SUFFIX}"
log = logging.getLogger("pubsub_cluster.coordinator")


class SnapshotInfo(NamedTuple):
    """A snapshot's metadata.

    Attributes
    ----------
    lineage : str
        Of the change log that it belongs to.
    version : int
        The last change that is in it.
    next_handle : int
    schema : str
        JSON.
    """

    lineage: str
    version: int
    next_handle: int
    schema: str


class Snapshot(NamedTuple):
    """A snapshot that has been read and checked.

    Attributes
    ----------
    facts : SnapshotInfo
    catalogue : PackedCatalogue
    row_version : int64[rows]
        The change that made each row.
    details : Details
    """

    facts: SnapshotInfo
    catalogue: PackedCatalogue
    row_version: I8
    details: Details


def snapshot_path(data_dir: Path, version: int, lineage: str) -> Path:
    """Return the path of a version's snapshot."""
    return data_dir / SNAPSHOT_DIR / f"{version:020d}-{lineage[:8]}{SUFFIX}"


@fault_point("snapshot.write")
def write_snapshot(
    data_dir: Path,
    facts: SnapshotInfo,
    catalogue: PackedCatalogue,
    row_version: I8,
    details: Details,
) -> int:
    """Write a snapshot, keep only it and its predecessor, and return its size in bytes.

    Raises
    ------
    OSError
        The write failed; other snapshots are unchanged.
    """
    make_directory(data_dir / SNAPSHOT_DIR, 0o700)
    path = snapshot_path(data_dir, facts.version, facts.lineage)
    with PackedWriter(path, SNAPSHOT_KIND, mode=0o600) as file:
        for name, column in catalogue.columns.items():
            file.add(name, column)
        file.add("row_version", row_version)
        details.write(file)
        size_bytes = file.finish(
            {
                **facts._asdict(),
                "counts": list(catalogue.counts),
                "layout": layout_version("catalogue"),
            }
        )
    _take_away_old(data_dir, facts.lineage)
    return size_bytes


@fault_point("snapshot.prune")
def _take_away_old(data_dir: Path, lineage: str) -> None:
    mine = [path for path in _paths(data_dir) if path.name.endswith(f"-{lineage[:8]}{SUFFIX}")]
    for path in mine[SNAPSHOTS_KEPT:]:
        path.unlink(missing_ok=True)


def keep_only(data_dir: Path, version: int, lineage: str) -> None:
    """Durably remove all snapshots but one, including partial ones."""
    for path in (data_dir / SNAPSHOT_DIR).glob(f"{SNAPSHOT_PATTERN}*"):
        if path != snapshot_path(data_dir, version, lineage):
            path.unlink(missing_ok=True)
    sync_directory(data_dir / SNAPSHOT_DIR)


def _paths(data_dir: Path) -> list[Path]:
    """Return the snapshots, the newest first."""
    return sorted((data_dir / SNAPSHOT_DIR).glob(SNAPSHOT_PATTERN), reverse=True)


def oldest_version(data_dir: Path, lineage: str) -> int | None:
    """Return the version of the oldest snapshot; later changes must stay in the log."""
    mine = [path for path in _paths(data_dir) if path.name.endswith(f"-{lineage[:8]}{SUFFIX}")]
    return int(mine[-1].name.partition("-")[0]) if mine else None


@fault_point("snapshot.foreign")
def remove_foreign(data_dir: Path, lineage: str) -> None:
    """Remove partial files, restore leftovers and snapshots of other lineages."""
    for name in (RESTORE_FILE, RESTORE_FILE + PART_SUFFIX):
        (data_dir / name).unlink(missing_ok=True)
    for path in (data_dir / SNAPSHOT_DIR).glob(f"{SNAPSHOT_PATTERN}*"):
        if path.name.endswith(PART_SUFFIX) or not path.name.endswith(f"-{lineage[:8]}{SUFFIX}"):
            path.unlink(missing_ok=True)


@contextlib.contextmanager
def newest_snapshot(data_dir: Path, lineage: str, schema: str, end: int) -> Iterator[Snapshot | None]:
    """Yield the newest usable snapshot, or None; valid within the context.

    Parameters
    ----------
    lineage, schema : str
        Of the change log.
    end : int
        Its last version.
    """
    for path in _paths(data_dir):
        try:
            with opened(path, SNAPSHOT_KIND) as file:
                found = _read(file)
                _check(file, found, lineage, schema, end)
        except PubSubError as error:
            log.warning("ignoring an unusable snapshot: %s", error)
            continue
        yield found
        return
    yield None


@fault_point("snapshot.read")
def _read(file: PackedFile) -> Snapshot:
    facts = file.facts
    if facts["layout"] != layout_version("catalogue"):
        raise StoreError(
            "the snapshot was written by another version of pubsub-cluster",
            seen=facts["layout"],
            limit=layout_version("catalogue"),
            path=str(file.path),
        )
    if file.is_outdated:
        raise StoreError("the snapshot has rules that an earlier version compiled", path=str(file.path))
    names = [name for name in CatalogueColumns._fields if name != "removed_version"]
    catalogue = PackedCatalogue(
        CatalogueCounts(*facts["counts"]), {name: file.column(name) for name in names}
    )
    return Snapshot(
        SnapshotInfo(facts["lineage"], facts["version"], facts["next_handle"], facts["schema"]),
        catalogue,
        file.column("row_version"),
        Details.read(file),
    )


def _check(file: PackedFile, found: Snapshot, lineage: str, schema: str, end: int) -> None:
    made_under, now = msgspec.json.decode(found.facts.schema), msgspec.json.decode(schema)
    for what, seen, expected, fits in (
        ("the change log", found.facts.lineage, lineage, found.facts.lineage == lineage),
        ("the schema", made_under, now, made_under == now or _extends(now, made_under)),
    ):
        if not fits:
            raise StoreError(f"the snapshot does not belong to {what}", seen=seen, limit=expected)
    if found.facts.version > end:
        raise StoreError(
            "the snapshot is ahead of the change log",
            seen=found.facts.version,
            limit=end,
            path=str(file.path),
        )


def _extends(schema: Any, made_under: Any) -> bool:
    """Return whether `schema` is an extension of `made_under`."""
    if schema is None or made_under is None:
        return False
    return is_extension(Schema.from_json(schema), Schema.from_json(made_under))
