"""Remembers how the latest full backups went, for the status. A restart must not hide a failure."""

import logging
import time
from pathlib import Path
from typing import Any

import msgspec

from pubsub_cluster.storage.checked_json import decode_checked, encode_checked
from pubsub_cluster.storage.packed_file import write_atomically

LAST_BACKUP_FILE = "last-backup.json"
log = logging.getLogger("pubsub_cluster.coordinator")


class _Stored(msgspec.Struct):
    taken_at: float | None = None
    error: str | None = None


class LastBackup:
    """The outcome of a data directory's full backups.

    Attributes
    ----------
    taken_at : float or None
        When the last good backup began, in seconds since the epoch.
    error : str or None
        Why a later one has failed.
    is_source : bool
        This run of the cluster has started from the last good backup.
    """

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / LAST_BACKUP_FILE
        try:
            stored = msgspec.convert(decode_checked(self._path.read_bytes()), _Stored)
        except FileNotFoundError:
            stored = _Stored()
        except OSError, ValueError, msgspec.DecodeError:
            stored = _Stored(error=f"its record, {LAST_BACKUP_FILE}, cannot be read")
        self.taken_at, self.error, self.is_source = stored.taken_at, stored.error, False

    def succeeded(self, taken_at: float) -> None:
        """Take note of a good backup."""
        self.taken_at, self.error, self.is_source = taken_at, None, False
        self._store()

    def failed(self, condition: str) -> None:
        """Take note of a failed backup."""
        self.error = condition
        self._store()

    def status(self) -> dict[str, Any]:
        """Return the fields of the storage status."""
        age_s = None if self.taken_at is None else round(max(0.0, time.time() - self.taken_at), 3)
        return {
            "backup_age_s": age_s,
            "backup_error": self.error,
            "backup_failed": self.error is not None,
            "recovered_from": self.taken_at if self.is_source else None,
        }

    def _store(self) -> None:
        try:
            write_atomically(self._path, encode_checked(_Stored(self.taken_at, self.error)) + b"\n")
        except OSError as error:
            log.warning("the outcome of the backup is known only until the next start: %s", error)
