"""Notices a backup that hangs, as on a network volume whose server is gone.

Its open read keeps SQLite from emptying the write-ahead logs, and other jobs wait behind it. A process that
hangs cannot check the room itself, so the coordinator does. It never touches the backup's volume.
"""

import contextlib
from pathlib import Path

import psutil

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.maintenance.full_backup.marker import DATABASES
from pubsub_cluster.coordinator.maintenance.full_backup.room import check_data_volume
from pubsub_cluster.coordinator.storage.reserve import Reserve

WAITING_S = 1.0  # a process that has advanced more recently checks the room itself
WAITING_S_MAX = 600.0
BUSY_CPU_S = 0.2  # so much work counts as progress, since not every stage reports its own


class BackupWatch:
    """Follows the process of one backup."""

    def __init__(self, data_dir: Path, pid: int, now_s: float) -> None:
        self._data_dir, self._pid = data_dir, pid
        self._first_wal_bytes = self._wal_bytes()
        self._progress: object = None
        self._cpu_s = 0.0
        self._advanced_s = now_s

    def check(self, progress: object, now_s: float) -> None:
        """Take the process's latest report; raise `StoreError` if the backup must be given up."""
        cpu_s = self._used_cpu_s()
        if progress != self._progress or cpu_s >= self._cpu_s + BUSY_CPU_S:
            self._progress, self._cpu_s, self._advanced_s = progress, cpu_s, now_s
        waited_s = now_s - self._advanced_s
        if waited_s >= WAITING_S_MAX:
            raise StoreError(
                "the backup was given up, because it made no progress",
                seen=f"{waited_s:.0f} s",
                limit=f"{WAITING_S_MAX:.0f} s",
                remedy="The previous backup is unchanged. Check that the backup's volume answers.",
            )
        if waited_s >= WAITING_S:
            with contextlib.suppress(OSError):  # the next write reports a missing data directory
                growth_bytes = self._wal_bytes() - self._first_wal_bytes
                check_data_volume(Reserve(self._data_dir), growth_bytes, has_backup=False)

    def _used_cpu_s(self) -> float:
        try:
            times = psutil.Process(self._pid).cpu_times()
        except psutil.Error:  # it has just ended
            return self._cpu_s
        return float(times.user + times.system)

    def _wal_bytes(self) -> int:
        total = 0
        for name in DATABASES:
            with contextlib.suppress(OSError):
                total += (self._data_dir / f"{name}-wal").stat().st_size
        return total
