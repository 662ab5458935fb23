"""The change log: every acknowledged catalogue change, appended to a SQLite table.

One thread owns the write connection (`commit_thread`). Changes are committed in groups, one MessagePack row
per group, because the thread has to reacquire the GIL after every statement.

Changes are written in version order and acknowledged only after the commit. When a commit fails, later
groups, which depend on it, also fail until the caller rolls back and calls `resume`.
"""

from __future__ import annotations

import contextlib
import sqlite3
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from pubsub_cluster.coordinator.storage.change_log_format import READABLE_FORMATS, meta, prepare
from pubsub_cluster.coordinator.storage.commit_thread import CommitThread
from pubsub_cluster.coordinator.storage.sqlite_file import SqliteFile, write_lock
from pubsub_cluster.coordinator.storage.watermarks import MARKS_FILE, Watermarks
from pubsub_cluster.language.errors import StoreError
from pubsub_cluster.shm.files.change_groups import (
    NO_CHANGES,
    SUBSCRIBE,
    UNSUBSCRIBE,
    UPDATE,
    Change,
    decode_changes,
    encode_changes,
)
from pubsub_cluster.system.fault_points import fault_point

STORE_FILE = "catalogue.sqlite"
QUEUED_GROUPS_MAX = 1_024
ADDED = {SUBSCRIBE: 1, UPDATE: 0, UNSUBSCRIBE: -1}  # subscriptions, by operation

_INSERT = "INSERT INTO changes VALUES (?, ?, ?, ?, ?, ?, ?)"
_LAST = "SELECT last_version FROM changes ORDER BY first_version DESC LIMIT 1"
_COMPACTED = "SELECT value FROM meta WHERE key = 'version'"
_SELECT = "SELECT body, crc FROM changes WHERE last_version > ? ORDER BY first_version"
_SELECT_ONE = "SELECT body, crc FROM changes WHERE first_version <= ? ORDER BY first_version DESC LIMIT 1"


class Committed(NamedTuple):
    """The outcome of one group; `error` is None when it is durable."""

    group_id: int
    error: StoreError | None


class Origin(NamedTuple):
    """Where a group of changes came from.

    Attributes
    ----------
    request : str or None
        The operation and the request's id; None where it is not kept.
    first_item : int
        The first item of the request that the group is about.
    refused : bytes or None
        JSON of the refused items' errors, by index in the group; None if there are none.
    """

    request: str | None
    first_item: int
    refused: bytes | None


NO_ORIGIN = Origin(None, 0, None)


class _Group(NamedTuple):
    group_id: int
    first_version: int
    last_version: int
    body: bytes
    origin: Origin


class LogEnd(NamedTuple):
    """The log's last version, and the largest handle removed by compaction."""

    version: int
    handle: int


def check_change_log(data_dir: Path, durability: str) -> SqliteFile:
    """Return the log's file, unchanged; raise `StoreError` if it has another format or has lost changes."""
    file = SqliteFile(data_dir / STORE_FILE, durability, "change log")
    file.check_format(READABLE_FORMATS)
    if not (data_dir / MARKS_FILE).exists():
        return file
    marks = Watermarks(data_dir)
    last = max(int(file.peek(query) or 0) for query in (_LAST, _COMPACTED))
    if last < marks.version:
        missing = f"{file.path}-wal" if file.path.exists() else file.path
        file.report_loss(
            StoreError(
                "the change log ends before the last acknowledged change",
                seen=f"version {last} ({file.path})",
                limit=f"version {marks.version}",
                remedy=f"Put back {missing}, or restore a backup. To continue without the missing changes, "
                f"remove {marks.path}.",
            )
        )
    return file


class ChangeLog:
    """The change log of one data directory.

    Parameters
    ----------
    data_dir : Path
    durability : str
        ``full`` (synchronous=FULL) or ``normal``.

    Raises
    ------
    StoreError
        When the file cannot be opened, is damaged, has an unsupported format, or has lost acknowledged
        changes.

    Attributes
    ----------
    lineage : str
        Identifies this history of changes; a restore creates a new one.
    end : LogEnd
        The end of the log when it was opened.
    marks : Watermarks
    was_interrupted : bool
        The previous run did not close the log.
    """

    def __init__(self, data_dir: Path, durability: str) -> None:
        self.path = data_dir / STORE_FILE
        self._file = check_change_log(data_dir, durability)
        self.was_interrupted = self._file.has_wal()
        self._thread = CommitThread("changes", QUEUED_GROUPS_MAX, self._commit_all, self._disconnect)
        self._connection: sqlite3.Connection | None = None  # owned by the commit thread
        self._next_group_id = 1
        self._failure: StoreError | None = None  # set by the thread, cleared by `resume`
        with self._file.explained("opened"), contextlib.closing(self._connect()) as connection:
            with write_lock(self.path):
                prepare(connection)
            self.lineage = str(meta(connection, "lineage"))
            self.end = self._end(connection)
        self._file.opened()
        self.marks = Watermarks(data_dir)

    @property
    def wake_fd(self) -> int:
        """Readable when groups have been reported; -1 once closed."""
        return self._thread.wake_fd

    def replay(self, after: int = 0) -> Iterator[Change]:
        """Yield every durable change later than version `after`, in order."""
        with self.reading() as connection:
            for body, crc in connection.execute(_SELECT, (after,)):
                changes = decode_changes(body, crc, self.path)
                yield from [change for change in changes if change.version > after]

    def expressions(self, versions: Iterable[int]) -> dict[int, bytes]:
        """Return the expressions of durable changes by their versions, each as it was given.

        A version without one is left out. Versions that are close together cost little more than one.

        Raises
        ------
        StoreError
            When the file cannot be read.
        """
        found: dict[int, bytes] = {}
        group: dict[int, bytes | None] = {}
        with self.reading() as connection:
            for version in sorted(versions):
                if version not in group:
                    body, crc = connection.execute(_SELECT_ONE, (version,)).fetchone() or (NO_CHANGES, None)
                    changes = decode_changes(body, crc, self.path)
                    group = {change.version: change.expression for change in changes}
                if (expression := group.get(version)) is not None:
                    found[version] = expression
        return found

    def stored_schema(self) -> str | None:
        """Return the schema, as JSON, under which the changes were made; None for a new directory."""
        with self.reading() as connection:
            return meta(connection, "schema")

    @fault_point("schema.write")
    def keep_schema(self, schema_json: str) -> None:
        """Remember the schema beside the changes."""
        with (
            self._file.explained("written"),
            write_lock(self.path),
            contextlib.closing(self._connect()) as connection,
            connection,
        ):
            connection.execute("INSERT OR REPLACE INTO meta VALUES ('schema', ?)", (schema_json,))

    def is_empty(self) -> bool:
        """Return whether no change was ever made."""
        with self.reading() as connection:
            return self._end(connection).version == 0

    def start(self) -> None:
        """Start the committing thread."""
        self._thread.start()

    def commit(self, changes: list[Change], origin: Origin = NO_ORIGIN) -> int:
        """Queue a group of changes (at least one); return its number, which `poll` reports later.

        Raises
        ------
        StoreError
            The commit queue is full.
        """
        group_id = self._next_group_id
        self._thread.put(
            _Group(group_id, changes[0].version, changes[-1].version, encode_changes(changes), origin)
        )
        self._next_group_id += 1
        return group_id

    def poll(self) -> list[Committed]:
        """Return the groups completed since the last call."""
        return self._thread.poll()

    def resume(self) -> None:
        """Try the disk again after a failure; call it when no group is outstanding."""
        self._failure = None

    def close(self) -> None:
        """Commit what is queued and end the thread; `poll` still gives the last reports."""
        self._thread.close()

    def _commit_all(self, groups: list[_Group]) -> list[Committed]:
        if self._failure is None and groups:
            try:
                with self._file.explained("written"):
                    self._file.check()
                    self._connection = self._connection or self._connect()
                    with write_lock(self.path):
                        _write(self._connection, groups)
                self.marks.committed(groups[-1].last_version)
            except StoreError as error:
                self._failure = error
            except Exception as error:  # fail the groups but keep the thread alive
                self._failure = StoreError("the change log could not be written", seen=repr(error))
        return self._reports(groups)

    @fault_point("store.report")
    def _reports(self, groups: list[_Group]) -> list[Committed]:
        return [Committed(group.group_id, self._failure) for group in groups]

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.close()

    def _connect(self) -> sqlite3.Connection:
        return self._file.connect()

    def _end(self, connection: sqlite3.Connection) -> LogEnd:
        (last,) = connection.execute(_LAST).fetchone() or (0,)
        version, handle = (int(meta(connection, key) or 0) for key in ("version", "handle"))
        return LogEnd(max(version, last), handle)

    @contextlib.contextmanager
    def reading(self) -> Iterator[sqlite3.Connection]:
        """Yield a read connection; raises `StoreError` if the file is unreadable or was replaced."""
        self._file.check()  # SQLite would silently create a missing file
        with self._file.explained("read"), contextlib.closing(self._connect()) as connection:
            yield connection


@fault_point("store.write")
def _write(connection: sqlite3.Connection, groups: list[_Group]) -> None:
    with connection:
        _insert(connection, groups)


@fault_point("store.insert")
def _insert(connection: sqlite3.Connection, groups: list[_Group]) -> None:
    rows = [(*group[1:4], zlib.crc32(group.body), *group.origin) for group in groups]
    connection.executemany(_INSERT, rows)
