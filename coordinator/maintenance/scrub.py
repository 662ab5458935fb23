"""When the files are next *scrubbed*: rewritten without anything that has been removed.

A scrub needs no list of the erased owners, which would itself keep their names. So all that is stored is an
empty file, whose time is that of the first erasure since the last scrub. It also fits on a full disk.
"""

import os
import time
from pathlib import Path

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.queues.store.outbox_store import OUTBOX_FILE
from pubsub_cluster.coordinator.storage.change_log import STORE_FILE
from pubsub_cluster.coordinator.storage.rewrite import room_needed_bytes
from pubsub_cluster.coordinator.storage.sqlite_file import SqliteFile
from pubsub_cluster.protocol.paths import sync_directory

ERASED_FILE = "erased"
DELAY_S = 6 * 86_400.0  # the manual promises a week. A scrub copies all data, so it should be rare
RETRY_S = 3_600.0
_DAMAGE_REMEDY = "The file is damaged. Run `pubsub-cluster verify` for details."


class ScrubSchedule:
    """The erasures that no scrub has covered.

    Attributes
    ----------
    erased_at : float or None
        The time of the first, in seconds since the epoch.
    error : str or None
        Why the last automatic scrub has failed.
    """

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / ERASED_FILE
        self.erased_at = self._path.stat().st_mtime if self._path.exists() else None
        self.error: str | None = None
        self._later_at: float | None = None  # of the first erasure since a scrub began
        self._retry_s = 0.0

    def request(self) -> None:
        """Take note of an erasure; raises `StoreError`."""
        self._later_at = self._later_at or time.time()
        if self.erased_at is None:
            self._store(self._later_at)

    def is_due(self, now_s: float) -> bool:
        """Return whether a scrub should begin, given the monotonic time."""
        return (
            self.erased_at is not None
            and now_s >= self._retry_s
            and abs(time.time() - self.erased_at) >= DELAY_S
        )

    def begin(self, now_s: float) -> None:
        """Take note that a scrub covers the erasures so far; raise `StoreError` if it has no room.

        Finding that out later would cost the stored index, and a snapshot at each attempt.
        """
        self._later_at, self._retry_s = None, now_s + RETRY_S
        for name in (STORE_FILE, OUTBOX_FILE):
            file = SqliteFile(self._path.with_name(name), "full", f"file {name}", _DAMAGE_REMEDY)
            with file.peeking() as connection:
                size_bytes = room_needed_bytes(connection)
            if lacking_bytes := file.reserve.lacking_bytes(0, size_bytes):
                raise StoreError(
                    "the disk is too full for a scrub",
                    seen=f"{lacking_bytes:,} more bytes needed",
                    limit=f"room for a copy of {file.path}, {size_bytes:,} bytes",
                    remedy="Free disk space, or let consumers take their backlog; then scrub again.",
                )

    def succeed(self) -> None:
        """Take note that it has ended; raises `StoreError`."""
        self._store(self._later_at)
        self.error = None

    def _store(self, erased_at: float | None) -> None:
        try:
            if erased_at is None:
                self._path.unlink(missing_ok=True)
            else:
                self._path.touch(0o600)
                os.utime(self._path, (erased_at, erased_at))
            sync_directory(self._path.parent)
        except OSError as error:
            raise StoreError(
                "the time of the next scrub could not be stored",
                seen=f"{error.strerror} ({self._path})",
                remedy="Make the data directory writable, then repeat the request.",
            ) from error
        self.erased_at = erased_at
