"""Keeps a full backup from filling its own volume, or that of the data directory."""

import os
from pathlib import Path

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.storage.reserve import Reserve

SPARE_BYTES = 256 << 10  # for directories, the marker, and what SQLite needs to check the copy
RESERVES_KEPT_FREE = 2  # on the data's volume; the cluster refuses writes at half a reserve


class Room:
    """The free space around one backup."""

    def __init__(self, data_dir: Path, target: Path) -> None:
        self._reserve, self._folder = Reserve(data_dir), target.parent
        self._is_shared = os.stat(data_dir).st_dev == os.stat(self._folder).st_dev
        self._kept_bytes = RESERVES_KEPT_FREE * self._reserve.size_bytes

    def check_before(self, size_bytes: int) -> None:
        """Raise `StoreError` unless a backup of this size fits."""
        volume = os.statvfs(self._folder)
        free_bytes = volume.f_bavail * volume.f_frsize
        needed_bytes = size_bytes + SPARE_BYTES + (self._kept_bytes if self._is_shared else 0)
        if volume.f_blocks and free_bytes < needed_bytes:  # some file systems report no size
            raise StoreError(
                "not enough free space for the backup",
                seen=f"{needed_bytes:,} bytes needed",
                limit=f"{free_bytes:,} bytes free in {self._folder}",
                remedy="Nothing was changed. Free some space, or choose another volume. A previous backup is "
                "deleted only once the new one is complete.",
            )

    def check_during(self, wal_growth_bytes: int) -> None:
        """Do `check_data_volume`."""
        check_data_volume(self._reserve, wal_growth_bytes, self._is_shared)


def check_data_volume(reserve: Reserve, wal_growth_bytes: int, has_backup: bool) -> None:
    """Raise `StoreError` before a backup makes the cluster refuse writes.

    The write-ahead logs cannot be emptied meanwhile, and their checkpoint may take as much room again.
    With `has_backup`, the backup itself is being written to this volume.
    """
    takes_room = has_backup or wal_growth_bytes > reserve.checkpoint_size_bytes
    free_bytes = reserve.free_bytes()
    needed_bytes = wal_growth_bytes + RESERVES_KEPT_FREE * reserve.size_bytes
    if reserve.size_bytes and takes_room and free_bytes < needed_bytes:
        raise StoreError(
            "the backup was given up, because the data directory's volume is nearly full",
            seen=f"{free_bytes:,} bytes free",
            limit=f"at least {needed_bytes:,} bytes",
            remedy="Nothing was changed. All that the cluster writes during a backup takes room until "
            "its end. Check that the backup's volume answers, free some space, or choose a quieter time.",
        )
