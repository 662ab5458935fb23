"""Recognises backups, which both the cluster and `Engine.save` write.

A new backup may replace an earlier backup, even a damaged one, or an empty file. Any other existing path is
refused, so that a mistyped path destroys no data.
"""

from pathlib import Path

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.storage.packed_file import MAGIC, opened

BACKUP_KIND = "backup"


def check_backup_path(path: Path) -> None:
    """Refuse to overwrite anything except a backup or an empty file."""
    if not path.exists():
        return
    head = b"none"
    if path.is_file():  # a device or a pipe is not even read
        with path.open("rb") as file:
            head = file.read(len(MAGIC))
    if head not in (b"", MAGIC) or _is_of_another_kind(path):
        raise StoreError(
            "the path already exists and is not a backup",
            seen=str(path),
            limit="a new path or an existing backup",
            remedy="Nothing was changed. Choose another path, or remove the existing one.",
        )


def _is_of_another_kind(path: Path) -> bool:
    """Return whether a file is an intact snapshot, layout part or the like. A damaged backup is not."""
    try:
        with opened(path, BACKUP_KIND):
            return False
    except StoreError as error:
        return bool(error.limit == BACKUP_KIND)
