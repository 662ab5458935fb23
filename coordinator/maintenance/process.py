"""The maintenance process: runs one storage job at low priority.

Reads a `MaintenanceTask` as JSON from standard input and prints the result or error as one JSON line. It
reads the change log and catalogue while the coordinator keeps running. It is safe to kill at any point:
partial output is never mistaken for complete output.
"""

from __future__ import annotations

import argparse
import contextlib
import errno
import sqlite3
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import msgspec
import orjson

from pubsub_cluster.coordinator.maintenance import backup
from pubsub_cluster.coordinator.maintenance.task import MaintenanceTask
from pubsub_cluster.coordinator.storage.log_compaction import LiveChanges, compact, groups, live_changes
from pubsub_cluster.coordinator.storage.snapshots import SnapshotInfo, oldest_version, write_snapshot
from pubsub_cluster.coordinator.storage.sqlite_file import BUSY_TIMEOUT_S
from pubsub_cluster.coordinator.storage.statistics_file import copy_statistics
from pubsub_cluster.language.errors import PubSubError, StoreError
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.packed import pack_catalogue
from pubsub_cluster.shm.files.packed_file import PART_SUFFIX
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.log_setup import configure_logging
from pubsub_cluster.system.process import MAINTENANCE_NICENESS, leave, lower_priority, tie_to_parent


@contextlib.contextmanager
def table(path: Path) -> Iterator[sqlite3.Connection]:
    """Open a separate connection to the change log; raises `StoreError`."""
    try:
        connection = sqlite3.connect(path, timeout=BUSY_TIMEOUT_S)
        with contextlib.closing(connection):
            yield connection
    except sqlite3.Error as error:
        raise StoreError(
            "the change log cannot be read",
            seen=f"{error} ({path})",
            remedy="Run `pubsub-cluster verify` for details, and restore a backup if the log is damaged.",
        ) from error


@fault_point("keeper.task")
def do(task: MaintenanceTask) -> dict[str, Any]:
    """Run a task and return its result."""
    match task.kind:
        case "snapshot":
            return _snapshot(task)
        case "check":
            return _check(task)
        case "backup":
            with table(task.store_path) as connection:
                found = live_changes(connection, task.store_path, task.version)
                return backup.write_backup(connection, task, found)
        case "restore":
            return backup.prepare_restore(task)
        case "statistics":
            return copy_statistics(Path(task.path), Path(task.data_dir), task.schema)
    raise StoreError("unknown maintenance task", seen=task.kind)


def _snapshot(task: MaintenanceTask) -> dict[str, Any]:
    """Compact the log, then pack the catalogue; both must hold the same subscriptions.

    Changes after the oldest snapshot are kept, since they may remove subscriptions that it contains.
    """
    path = task.store_path
    reader = CatalogueReader.attach(task.catalogue)  # first: the epoch may change during the read
    with table(path) as connection:
        found = live_changes(connection, path, task.version)
        until = oldest_version(Path(task.data_dir), task.lineage)
        dead = found if until is None else live_changes(connection, path, until)
        dropped = compact(connection, path, dead)
    packed = pack_catalogue(reader.columns, CatalogueCounts(*task.counts), task.version)
    _check_same(found, packed.columns["handle"], task.store_path)
    facts = SnapshotInfo(task.lineage, task.version, max(task.next_handle, found.next_handle), task.schema)
    size_bytes = write_snapshot(
        Path(task.data_dir), facts, packed, found.version_of(packed.columns["handle"]), found.metadata
    )
    return {
        "version": task.version,
        "subscriptions": packed.counts.rows,
        "size_bytes": size_bytes,
        "changes_dropped": dropped,
    }


def _check_same(found: LiveChanges, handles: Any, path: Path) -> None:
    mine = set(found.handles.tolist())
    theirs = set(handles.tolist())
    if mine != theirs:
        raise StoreError(
            "the change log and the catalogue do not hold the same subscriptions",
            seen={"only in the table": len(mine - theirs), "only in the catalogue": len(theirs - mine)},
            remedy="No snapshot is written. Run `pubsub-cluster verify`, and take a backup.",
            path=str(path),
        )


def _check(task: MaintenanceTask) -> dict[str, Any]:
    """Check the integrity of the change log."""
    with table(task.store_path) as connection:
        said = [row[0] for row in connection.execute("PRAGMA quick_check(8)")]
        if said != ["ok"]:
            raise StoreError(
                "the change log is damaged",
                seen="; ".join(said)[:500],
                remedy="The cluster continues to serve from memory. Restore a backup.",
                path=str(task.store_path),
            )
        count = sum(len(changes) for _, changes in groups(connection, task.store_path, task.version))
    return {"changes": count}


def main(do: Callable[[MaintenanceTask], dict[str, Any]] = do, argv: list[str] | None = None) -> int:
    """Carry out the task on standard input."""
    parser = argparse.ArgumentParser(prog="pubsub_cluster.coordinator.maintenance.process")
    parser.add_argument("--parent", type=int, required=True)
    options = parser.parse_args(argv)
    tie_to_parent(options.parent)
    lower_priority(MAINTENANCE_NICENESS)
    configure_logging("maintenance")
    try:
        answer = do(msgspec.json.decode(sys.stdin.buffer.read(), type=MaintenanceTask))
        body = {"ok": True, "done": answer}
    except PubSubError as error:
        body = {"ok": False, "error": error.to_dict()}
    except OSError as error:
        is_place = error.errno in (errno.ENOENT, errno.ENOTDIR, errno.EACCES, errno.EROFS)
        wrapped = StoreError(
            "a file cannot be written",
            seen=f"{error.strerror} ({str(error.filename).removesuffix(PART_SUFFIX)})",
            remedy="Choose a path in an existing directory that the cluster can write to."
            if is_place
            else "Free some disk space, or give another path.",
        )
        body = {"ok": False, "error": wrapped.to_dict()}
    _say(orjson.dumps(body) + b"\n")
    return 0


@fault_point("keeper.send")
def _say(text: bytes) -> None:
    sys.stdout.buffer.write(text)
    sys.stdout.buffer.flush()


if __name__ == "__main__":
    leave(main())
