"""Opens a SQLite file in the data directory and translates its errors."""

from __future__ import annotations

import contextlib
import logging
import os
import sqlite3
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from pubsub_cluster.language.errors import StoreError
from pubsub_cluster.system.file_lock import file_lock

BUSY_TIMEOUT_S = 5.0
WAL_SIZE_BYTES_KEPT = 64 << 20  # long reads can make the WAL grow
log = logging.getLogger("pubsub_cluster.coordinator")


@contextlib.contextmanager
def write_lock(path: Path) -> Iterator[None]:
    """Exclude other writers during a commit and the checkpoint that it may trigger.

    SQLite before 3.51.3 can corrupt a file when one connection writes while another checkpoints (the
    WAL-reset bug). The lock has its own file: closing a descriptor of the database would drop SQLite's locks.
    """
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(file_lock(Path(f"{path}-lock"), BUSY_TIMEOUT_S))
        except OSError as error:
            raise sqlite3.OperationalError(error.strerror) from error
        yield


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

    def has_wal(self) -> bool:
        """Return whether there is a write-ahead log, which a clean stop removes."""
        wal = Path(f"{self.path}-wal")
        return wal.exists() and wal.stat().st_size > 0

    def peek(self, query: str) -> Any:
        """Return one value without changing the file; None if the file, table or row is missing."""
        if not self.path.exists():
            return None
        uri = f"{self.path.absolute().as_uri()}?mode=ro"
        with self.explained("opened"), contextlib.closing(sqlite3.connect(uri, uri=True)) as connection:
            try:
                row = connection.execute(query).fetchone()
            except sqlite3.OperationalError as error:
                # A rollback journal is left only by a crash while the file was being created.
                if "no such table" in str(error) or error.sqlite_errorname == "SQLITE_READONLY_ROLLBACK":
                    return None
                raise
            return row[0] if row else None

    def check_format(self, readable: Sequence[str]) -> None:
        """Raise `StoreError` if the file has another format than these, of which the last is current."""
        found = self.peek("SELECT value FROM meta WHERE key = 'format'")
        if found is not None and found not in readable:
            raise StoreError(
                f"the {self._what} has an unsupported format",
                seen=found,
                limit=readable[-1],
                remedy="Start the version of pubsub-cluster that wrote this data directory.",
            )

    def report_loss(self, loss: StoreError) -> None:
        """Raise `loss`, or only log it if the durability level allows it after a power failure."""
        if self._durability == "full":
            raise loss
        log.error("%s", loss)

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
