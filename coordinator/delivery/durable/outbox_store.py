"""SQLite storage for durable receivers and their unacknowledged records.

One thread does all I/O, with group commit (`coordinator.storage.commit_thread`). A record and all its shares
form one row, because every statement costs a wait for the GIL. The shares column precedes the body so that
start-up does not read bodies.

After a failed write, later records also fail until `resume`, since their sequence numbers depend on it. Reads
continue, and the caller retries failed checkpoints (`Settled`).

Free pages beyond `FREE_PAGES_KEPT` are released in steps of a few milliseconds (`Shrink`). This needs
incremental auto-vacuum; a file without it is converted when it is opened with no records.
"""

from __future__ import annotations

import contextlib
import logging
import sqlite3
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple, TypeAlias

import msgspec

from pubsub_cluster.coordinator.delivery.durable.outbox import Settled, StoredShare
from pubsub_cluster.coordinator.delivery.durable.outbox_entries import (
    OpenRecord,
    StoredRecord,
    decode_shares,
    open_record,
)
from pubsub_cluster.coordinator.delivery.durable.receivers import StoredReceiver
from pubsub_cluster.coordinator.storage.commit_thread import CommitThread
from pubsub_cluster.coordinator.storage.sqlite_file import SqliteFile
from pubsub_cluster.coordinator.storage.watermarks import MARKS_FILE, Watermarks
from pubsub_cluster.language.errors import StoreError
from pubsub_cluster.system.fault_points import fault_point

OUTBOX_FILE = "outbox.sqlite"
OUTBOX_FORMAT = "1"
QUEUED_JOBS_MAX = 8_192
FREE_PAGES_KEPT, PAGES_PER_SHRINK = 4_096, 256
"""Pages have 4 KiB."""
_INCREMENTAL = 2
log = logging.getLogger("pubsub_cluster.coordinator")
_TABLES = """
CREATE TABLE IF NOT EXISTS meta (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS receivers (
    receiver INTEGER PRIMARY KEY AUTOINCREMENT,
    owner TEXT NOT NULL,
    name TEXT NOT NULL,
    acked INTEGER NOT NULL,
    head INTEGER NOT NULL,
    dropped INTEGER NOT NULL,
    UNIQUE (owner, name)
);
CREATE TABLE IF NOT EXISTS records (
    record INTEGER PRIMARY KEY,
    publisher TEXT NOT NULL,
    batch_id TEXT NOT NULL,
    crc INTEGER NOT NULL,
    shares BLOB NOT NULL,
    body BLOB NOT NULL
);
"""
_KEEP = "INSERT INTO records (record, publisher, batch_id, crc, shares, body) VALUES (?, ?, ?, ?, ?, ?)"
_MAKE = "INSERT INTO receivers VALUES (?, ?, ?, ?, ?, ?)"
_MOVE = "UPDATE receivers SET acked = ?, head = ?, dropped = ? WHERE receiver = ?"
_REMOVE, _FINISH = "DELETE FROM receivers WHERE receiver = ?", "DELETE FROM records WHERE record = ?"
_LIST = "SELECT record, publisher, batch_id, length(body), shares FROM records ORDER BY record"
_READ = "SELECT publisher, batch_id, shares, body, crc FROM records WHERE record = ?"
_COMMIT = "SELECT value FROM meta WHERE key = 'commit'"
_LAST = "SELECT seq FROM sqlite_sequence WHERE name = 'receivers'"


class AddReceiver(NamedTuple):
    """Store a new receiver."""

    receiver: StoredReceiver


class RemoveReceiver(NamedTuple):
    """Delete a receiver."""

    receiver: int


class ReadRecords(NamedTuple):
    """Read records."""

    numbers: Sequence[int]


class Shrink(NamedTuple):
    """Return some free pages to the file system."""


Job: TypeAlias = StoredRecord | AddReceiver | RemoveReceiver | Settled | ReadRecords | Shrink


class JobResult(NamedTuple):
    """The outcome of a job; `error` is None on success.

    Attributes
    ----------
    found : dict of int to OpenRecord or None, or None
        Records that were read; None for one that is damaged or missing.
    """

    job: Job
    error: StoreError | None
    found: dict[int, OpenRecord | None] | None = None


def check_outbox(data_dir: Path, durability: str) -> SqliteFile:
    """Return the outbox's file, unchanged; raise `StoreError` if it has another format or lost commits."""
    file = SqliteFile(data_dir / OUTBOX_FILE, durability, "outbox of durable receivers")
    file.check_format([OUTBOX_FORMAT])
    if file.path.exists() and (data_dir / MARKS_FILE).exists():
        marks, last = Watermarks(data_dir), int(file.peek(_COMMIT) or 0)
        if last < marks.outbox_commit:
            file.report_loss(
                StoreError(
                    "the outbox of durable receivers ends before its last commit",
                    seen=f"commit {last} ({file.path})",
                    limit=f"commit {marks.outbox_commit}",
                    remedy=f"Put back {file.path}-wal. To continue without the missing receivers and "
                    f"notifications, remove {marks.path}.",
                )
            )
    return file


class OutboxStore:
    """The outbox of one data directory.

    Parameters
    ----------
    data_dir : Path
    durability : str
        ``full`` or ``normal``, as for the change log.
    after_crash : bool
        The previous run did not stop cleanly.

    Attributes
    ----------
    free_pages : int
        Releasable pages after the last write.

    Raises
    ------
    StoreError
        The file cannot be opened, is damaged, has an unsupported format, or has lost commits.
    """

    def __init__(self, data_dir: Path, durability: str, after_crash: bool = False) -> None:
        self.path = data_dir / OUTBOX_FILE
        self._file = check_outbox(data_dir, durability)
        self._marks = Watermarks(data_dir)
        self._warn_of_missing_files(after_crash)
        self._connection: sqlite3.Connection | None = None  # owned by the commit thread
        self._failure: StoreError | None = None  # set by the thread, cleared by `resume`
        self.free_pages = 0
        with self._file.explained("opened"), contextlib.closing(self._connect()) as connection:
            connection.executescript(_TABLES)
            with connection:
                connection.execute("INSERT OR IGNORE INTO meta VALUES ('format', ?)", (OUTBOX_FORMAT,))
                connection.execute("INSERT OR IGNORE INTO meta VALUES ('commit', 1)")
            self._marks.outbox_commit = int(connection.execute(_COMMIT).fetchone()[0])
            _let_it_shrink(connection)
        self._file.opened()
        self._thread: CommitThread[Job, JobResult] = CommitThread(
            "records for durable receivers", QUEUED_JOBS_MAX, self._do, self._disconnect
        )

    def _warn_of_missing_files(self, after_crash: bool) -> None:
        if not self.path.exists():
            if self._marks.outbox_commit:
                log.warning("%s is missing: any durable receivers and their queues are lost", self.path)
            self._marks.outbox_commit = 0
        elif after_crash and not self._marks.outbox_commit and not self._file.has_wal():
            # Without a watermark, a lost WAL looks like an outbox that the last run never used.
            log.warning(
                "the last run crashed and %s-wal is missing: if it had durable receivers, they or their "
                "notifications may be lost",
                self.path,
            )

    @property
    def wake_fd(self) -> int:
        """Readable when jobs have been reported; -1 once closed."""
        return self._thread.wake_fd

    def receivers(self) -> tuple[list[StoredReceiver], int]:
        """Return all receivers and the largest number that one has ever had."""
        with self._file.explained("read"), contextlib.closing(self._connect()) as connection:
            rows = connection.execute("SELECT * FROM receivers ORDER BY receiver")
            found = [StoredReceiver(*row) for row in rows]
            (last,) = connection.execute(_LAST).fetchone() or (0,)
            return found, int(last)

    def records(self) -> Iterator[tuple[int, str, str, int, list[StoredShare]]]:
        """Yield the records for `Outbox.restore`, oldest first."""
        with self._file.explained("read"), contextlib.closing(self._connect()) as connection:
            for number, publisher, batch_id, size_bytes, shares in connection.execute(_LIST):
                yield number, publisher, batch_id, size_bytes, self._shares(number, shares)

    def _shares(self, number: int, shares: bytes) -> list[StoredShare]:
        try:
            return decode_shares(shares)
        except msgspec.MsgspecError as error:
            raise StoreError(
                "the outbox of durable receivers is damaged",
                seen=f"record {number}: {error} ({self.path})",
                remedy="Move the file away to start without it. This discards all durable receivers and "
                "their notifications.",
            ) from None

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def put(self, job: Job) -> None:
        """Queue a job, which `poll` reports later; raises `StoreError` when too many wait already."""
        self._thread.put(job)

    def poll(self) -> list[JobResult]:
        """Return the jobs completed since the last call, in order."""
        return self._thread.poll()

    def resume(self) -> None:
        """Try the disk again after a failure; call it when no record is outstanding."""
        self._failure = None

    def close(self) -> None:
        """Drain the queue and stop the thread; `poll` still returns the last results."""
        self._thread.close()

    def _connect(self) -> sqlite3.Connection:
        return self._file.connect()

    def _do(self, jobs: list[Job]) -> list[JobResult]:
        writes = [job for job in jobs if not isinstance(job, ReadRecords | Shrink)]
        records = [job for job in writes if isinstance(job, StoredRecord)] if self._failure is None else []
        others = [job for job in writes if not isinstance(job, StoredRecord)]
        error: StoreError | None = None
        if records or others:
            try:
                with self._file.explained("written"):
                    self._file.check()
                    commit = self._marks.outbox_commit + 1
                    _write(self._own_connection(), records, others, commit)
                self._marks.outbox_commit = commit
            except StoreError as refused:
                error = refused
            except Exception as defect:  # fail the jobs but keep the thread alive
                error = StoreError("the outbox of durable receivers could not be written", seen=repr(defect))
        if records and error is not None:
            self._failure = error
        if error is None:
            self._look_at_pages(any(isinstance(job, Shrink) for job in jobs))
        return self._reports(jobs, error)

    def _look_at_pages(self, is_shrinking: bool) -> None:
        """Optionally release free pages, then count the rest; best effort."""
        try:
            connection = self._own_connection()
            if is_shrinking:  # as a script: `execute` takes the first step only, which is one page
                connection.executescript(f"PRAGMA incremental_vacuum({PAGES_PER_SHRINK})")
            self.free_pages = _free_pages(connection)
        except sqlite3.Error as failure:
            log.warning("cannot shrink the outbox of durable receivers: %s", failure)
            self.free_pages = 0

    @fault_point("outbox.report")
    def _reports(self, jobs: list[Job], error: StoreError | None) -> list[JobResult]:
        found: list[JobResult] = []
        for job in jobs:
            if isinstance(job, ReadRecords):
                found.append(self._read(job))
            elif isinstance(job, StoredRecord):
                found.append(JobResult(job, self._failure))
            else:
                found.append(JobResult(job, error))
        return found

    def _read(self, job: ReadRecords) -> JobResult:
        found: dict[int, OpenRecord | None] = {}
        try:
            with self._file.explained("read"):
                for number in job.numbers:
                    row = self._own_connection().execute(_READ, (number,)).fetchone()
                    found[number] = None if row is None else _opened(row)
        except StoreError as error:
            return JobResult(job, error)
        return JobResult(job, None, found)

    def _own_connection(self) -> sqlite3.Connection:
        if self._connection is None:
            self._connection = self._connect()
        return self._connection

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.close()


def _opened(row: tuple[str, str, bytes, bytes, int]) -> OpenRecord | None:
    try:
        return open_record(*row)
    except StoreError:
        return None


@fault_point("outbox.write")
def _write(
    connection: sqlite3.Connection,
    records: list[StoredRecord],
    others: list[AddReceiver | RemoveReceiver | Settled],
    commit: int,
) -> None:
    with connection:
        connection.execute("UPDATE meta SET value = ? WHERE key = 'commit'", (commit,))
        rows = [(r.number, r.publisher, r.batch_id, r.crc, r.shares, r.body) for r in records]
        connection.executemany(_KEEP, rows)
        for job in others:
            match job:
                case AddReceiver(receiver):
                    connection.execute(_MAKE, receiver)
                case RemoveReceiver(number):
                    connection.execute(_REMOVE, (number,))
                case Settled(receivers, finished):
                    moved = [(r.acked, r.head, r.dropped, r.number) for r in receivers]
                    connection.executemany(_MOVE, moved)
                    connection.executemany(_FINISH, [(number,) for number in finished])


def _free_pages(connection: sqlite3.Connection) -> int:
    """Return the number of releasable pages."""
    if _pragma(connection, "auto_vacuum") != _INCREMENTAL:
        return 0
    return max(_pragma(connection, "freelist_count") - FREE_PAGES_KEPT, 0)


def _let_it_shrink(connection: sqlite3.Connection) -> None:
    """Enable incremental vacuum, unless stored records would make that slow."""
    is_empty = connection.execute("SELECT 1 FROM records LIMIT 1").fetchone() is None
    if is_empty and _pragma(connection, "auto_vacuum") != _INCREMENTAL:
        connection.execute(f"PRAGMA auto_vacuum = {_INCREMENTAL}")
        connection.execute("VACUUM")


def _pragma(connection: sqlite3.Connection, name: str) -> int:
    return int(connection.execute(f"PRAGMA {name}").fetchone()[0])
