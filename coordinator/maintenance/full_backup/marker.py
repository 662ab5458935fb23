"""The files by which a full backup, and one that is incomplete, differ from any other data directory."""

from __future__ import annotations

import logging
import time
from pathlib import Path

import msgspec

from pubsub_cluster.base.errors import StartError, StoreError
from pubsub_cluster.protocol.paths import sync_directory
from pubsub_cluster.shm.files.checked_json import decode_checked, encode_checked
from pubsub_cluster.shm.files.packed_file import write_atomically

MARKER_FILE = "backup.json"
INCOMPLETE_FILE = "incomplete"
log = logging.getLogger("pubsub_cluster.coordinator")


class Marker(msgspec.Struct, frozen=True):
    """When a backup began, in seconds since the epoch, and the relative paths of all else that is in it."""

    taken_at: float
    files: list[str]
    format: int = 1


def write_marker(directory: Path, marker: Marker) -> None:
    """Write the marker durably; raises `OSError`."""
    write_atomically(directory / MARKER_FILE, encode_checked(marker) + b"\n")


def read_marker(directory: Path) -> Marker | None:
    """Return the marker; None if it is missing or unreadable."""
    try:
        return msgspec.convert(decode_checked((directory / MARKER_FILE).read_bytes()), Marker)
    except (OSError, ValueError, msgspec.DecodeError):
        return None


def take_into_use(data_dir: Path) -> None:
    """At a start, turn a full backup into an ordinary data directory; raises `StartError` if incomplete."""
    if (data_dir / INCOMPLETE_FILE).exists():
        raise StartError(
            "the directory is an incomplete backup",
            seen=str(data_dir),
            remedy="Start on a complete one. The previous backup, if any, has this name without `.part`.",
        )
    if (marker := read_marker(data_dir)) is not None:
        log.warning(
            "starting from a backup of %s: what came later is lost, and what was delivered later may repeat",
            time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(marker.taken_at)),
        )
        try:
            (data_dir / MARKER_FILE).unlink()
            sync_directory(data_dir)
        except OSError as error:  # with the marker, a later backup would replace this directory
            remedy = "Make the directory writable for the cluster's user."
            raise StartError("the backup cannot be used", seen=str(error), remedy=remedy) from error


def check_not_full_backup(path: Path) -> None:
    """Raise `StoreError` if the path of a restore is a directory."""
    if path.is_dir():
        is_full = read_marker(path) is not None
        raise StoreError(
            "a full backup is started, not restored" if is_full else "the path is a directory, not a backup",
            seen=str(path),
            limit="a file that `backup` wrote without --full",
            remedy="Nothing was changed. To use a full backup, stop this cluster, and run "
            "`pubsub-cluster start --data` on a copy of the directory.",
        )
