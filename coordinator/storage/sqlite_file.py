"""Opens a SQLite file in the data directory and translates its errors."""

from __future__ import annotations

import contextlib
import os
import sqlite3
from collections.abc import Iterator
from pathlib import Path

from pubsub_cluster.language.errors import StoreError

BUSY_TIMEOUT_S = 5.0
WAL_SIZE_BYTES_KEPT = 64 << 20  # long reads can make the WAL grow


class SqliteFile:
    """A file that one thread writes, and others may read.

    Parameters
    ----------
    path : Path
    durability : str
        ``full`` (synchronous=FULL) or ``normal``.
    what : str
        Its name in errors.
    """

    def __init__(self, path: Path, durability: str, what: str) -> None:
        self.path = path
        self._durability = durability
        self._what = what
        self._inode = -1

    def opened(self) -> None:
        """Record the file's inode for `check`."""
        self._inode = os.stat(self.path).st_ino

    def connect(self) -> sqlite3.Connection:
        """Return a connection of the calling thread."""
        connection = sqlite3.connect(self.path, timeout=BUSY_TIMEOUT_S)
        connection.execute("PRAGMA journal_mode = WAL")
        connection.execute(f"PRAGMA synchronous = {self._durability.upper()}")
        connection.execute(f"PRAGMA journal_size_limit = {WAL_SIZE_BYTES_KEPT}")
        return connection

    def check(self) -> None:
        """Raise `StoreError` if the file was removed or replaced, since writes would be lost."""
        try:
            found = os.stat(self.path).st_ino
        except OSError:
            found = -1
        if found != self._inode:
            raise StoreError(
                f"the {self._what} was removed or replaced while the cluster was running",
                seen=str(self.path),
                remedy="The write was not acknowledged. Put the file back, or restart the cluster.",
            )

    @contextlib.contextmanager
    def explained(self, verb: str) -> Iterator[None]:
        """Turn SQLite's errors into `StoreError`."""
        try:
            yield
        except sqlite3.Error as error:
            remedy = "The write was not acknowledged. Free disk space or restore the file, then retry."
            if verb == "opened":
                remedy = "Free disk space, or restore the file. Committed data was not modified."
            raise StoreError(
                f"the {self._what} could not be {verb}",
                seen=f"{error} ({self.path})",
                remedy=remedy,
            ) from error
