"""The change log's tables, the checks of its rows, and its migration.

Rows cover all versions without a gap: each begins right after its predecessor, even where compaction has
removed the changes. A row's checksum covers all its columns.

SQLite has no checksums of its own, so a damaged page could silently yield altered rows or too few rows. A
stored row count would also reveal missing rows, but every commit and every compaction would have to update
it.
"""

import sqlite3
import uuid
import zlib
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

import msgspec

from pubsub_cluster.base.progress import Progress
from pubsub_cluster.coordinator.storage.sqlite_checks import (
    META_TABLE,
    DamagedError,
    check_structure,
    check_tables,
    create_tables,
    read_meta,
    read_number,
    read_state,
    table_definitions,
    transaction,
    write_meta,
)
from pubsub_cluster.storage.change_groups import NO_CHANGES

STORE_FORMAT = "8"
CHECKSUMMED_FORMATS = ("4", "5", "6", "7", STORE_FORMAT)  # the same tables; only their groups differ
READABLE_FORMATS = ("1", "2", "3", *CHECKSUMMED_FORMATS)
TABLES = {
    "meta": META_TABLE,
    "changes": "CREATE TABLE changes (first_version INTEGER PRIMARY KEY, last_version INTEGER NOT NULL, "
    "body BLOB NOT NULL, request TEXT, first_item INTEGER, refused BLOB, checksum INTEGER NOT NULL)",
}
MIGRATED_ROWS_PER_STEP = 64
_FIRST_LINEAGE_KEY = "first lineage"
# The casts let a damaged value reach the checksum instead of failing the query.
_SELECT = (
    "SELECT first_version, last_version, CAST(body AS BLOB), CAST(request AS BLOB), first_item, "
    "CAST(refused AS BLOB), checksum FROM changes"
)
_INSERT = "INSERT INTO changes VALUES (?, ?, ?, ?, ?, ?, ?)"
_FROM = "(SELECT coalesce(max(first_version), 0) FROM changes WHERE first_version <= ?)"
_pack = msgspec.msgpack.Encoder().encode


class LogState(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What the log holds besides changes.

    Attributes
    ----------
    lineage : str
        Identifies this history of changes; a restore creates a new one.
    schema : str or None
        JSON.
    schema_writes : int
        How often the schema was stored; compared with its watermark.
    handle : int
        The largest handle that compaction or a restore may have removed.
    layout_folder, layout_build : str or None
        The layout folder that the log was filled from.
    """

    lineage: str
    schema: str | None = None
    schema_writes: int = 0
    handle: int = 0
    layout_folder: str | None = None
    layout_build: str | None = None


class Row(NamedTuple):
    """A group of changes and the request that it came from (`change_log.Origin`)."""

    first_version: int
    last_version: int
    body: bytes
    request: str | None = None
    first_item: int = 0
    refused: bytes | None = None

    def stored(self, body_crc: int | None = None) -> tuple[Any, ...]:
        """Return the columns, with the checksum."""
        crc = zlib.crc32(self.body) if body_crc is None else body_crc
        return (*self, zlib.crc32(_pack((*self[:2], *self[3:])), crc))


class Damage(NamedTuple):
    """A damaged row, or a gap where at least one row is missing."""

    description: str


def insert_rows(connection: sqlite3.Connection, rows: Iterable[Row]) -> None:
    """Store rows."""
    connection.executemany(_INSERT, map(Row.stored, rows))


def select_rows(connection: sqlite3.Connection, clause: str, *values: int) -> Iterator[Row | Damage]:
    """Yield the rows that an SQL clause selects, each checked by itself."""
    for first, last, body, request, first_item, refused, checksum in connection.execute(
        f"{_SELECT} {clause}", values
    ):
        request = None if request is None else request.decode(errors="replace")
        row = Row(first, last, body or b"", request, first_item, refused)
        is_intact = row.stored()[-1] == checksum
        yield row if is_intact else Damage(f"the record at version {first} has a wrong checksum")


def scan_rows(connection: sqlite3.Connection, after: int = 0) -> Iterator[Row | Damage]:
    """Yield the rows that end after a version, in order, and all damage and gaps among them."""
    reached: int | None = after  # None after a damaged row, whose versions are unknown
    for row in select_rows(connection, f"WHERE first_version >= {_FROM} ORDER BY first_version", after + 1):
        if isinstance(row, Damage):
            reached = None
            yield row
        elif row.last_version > after:
            if reached is not None and not row.first_version <= reached + 1 <= row.last_version:
                yield Damage(f"the versions {reached + 1} to {row.first_version - 1} are missing")
            reached = row.last_version
            yield row


def intact(row: Row | Damage) -> Row:
    """Return a row, or raise `DamagedError`."""
    if isinstance(row, Damage):
        raise DamagedError(row.description)
    return row


def last_version(connection: sqlite3.Connection) -> int:
    """Return the highest version ever stored; raises `DamagedError`."""
    row = next(select_rows(connection, "ORDER BY first_version DESC LIMIT 1"), None)
    return 0 if row is None else intact(row).last_version


def first_lineage(connection: sqlite3.Connection) -> str:
    """Return the lineage from before any restore, which identifies the cluster; raises `DamagedError`."""
    kept = read_meta(connection, _FIRST_LINEAGE_KEY)
    return kept.decode(errors="replace") if kept else read_state(connection, LogState).lineage


def keep_first_lineage(connection: sqlite3.Connection) -> None:
    """Store `first_lineage` before the lineage is replaced."""
    write_meta(connection, _FIRST_LINEAGE_KEY, first_lineage(connection))


def _format(connection: sqlite3.Connection) -> str:
    return (read_meta(connection, "format") or b"").decode(errors="replace")


def stored_end(connection: sqlite3.Connection) -> tuple[int, int]:
    """Return the last version and the number of schema writes, in any of `READABLE_FORMATS`."""
    if not table_definitions(connection):
        return 0, 0
    if _format(connection) in CHECKSUMMED_FORMATS:
        check_tables(connection, TABLES)
        return last_version(connection), read_state(connection, LogState).schema_writes
    (last,) = connection.execute("SELECT CAST(max(last_version) AS INTEGER) FROM changes").fetchone()
    return max(last or 0, read_number(connection, "version")), 0


def prepare(connection: sqlite3.Connection) -> None:
    """Create the tables, or migrate them from one of `READABLE_FORMATS`, in one transaction."""
    if not table_definitions(connection):
        with transaction(connection):
            create_tables(connection, TABLES, STORE_FORMAT, LogState(uuid.uuid4().hex))
    elif _format(connection) not in CHECKSUMMED_FORMATS:
        check_structure(connection)  # new checksums must not hide old damage
        with transaction(connection):
            try:
                _migrate(connection)
            except (TypeError, KeyError) as error:
                raise DamagedError(f"a record is damaged: {error}") from None
    elif _format(connection) != STORE_FORMAT:
        with transaction(connection):
            write_meta(connection, "format", STORE_FORMAT)


def is_of_earlier_format(connection: sqlite3.Connection) -> bool:
    """Return whether `prepare` would make the file unreadable for the release that wrote it."""
    return bool(table_definitions(connection)) and _format(connection) != STORE_FORMAT


def unprepared_state(connection: sqlite3.Connection) -> LogState:
    """Return the state of a log in any of `READABLE_FORMATS`. If it has no lineage yet, it gets any."""
    if _format(connection) in CHECKSUMMED_FORMATS:
        return read_state(connection, LogState)
    old = dict(connection.execute("SELECT key, value FROM meta"))
    return LogState(
        old.get("lineage") or uuid.uuid4().hex,
        old.get("schema"),
        int("schema" in old),
        read_number(connection, "handle"),
        old.get("layout_folder"),
        old.get("layout_build"),
    )


def unprepared_bodies(connection: sqlite3.Connection, after: int) -> Iterator[bytes]:
    """Yield the groups that end after a version, in any of `READABLE_FORMATS`; raises `DamagedError`."""
    if _format(connection) in CHECKSUMMED_FORMATS:
        yield from (intact(row).body for row in scan_rows(connection, after))
        return
    cursor = connection.execute("SELECT * FROM changes WHERE last_version > ? ORDER BY 1", (after,))
    for values in cursor:
        row = dict(zip([column[0] for column in cursor.description], values, strict=True))
        body = row.get("body")
        if not isinstance(body, bytes) or row.get("crc") not in (None, zlib.crc32(body)):
            raise DamagedError(f"the record at version {values[0]} has a wrong checksum")
        yield body


def _migrate(connection: sqlite3.Connection) -> None:
    version, state = read_number(connection, "version"), unprepared_state(connection)
    connection.execute("DROP TABLE meta")
    connection.execute("ALTER TABLE changes RENAME TO old_changes")
    create_tables(connection, TABLES, STORE_FORMAT, state)
    reached = 0
    for columns in Progress("upgrading the records of the change log").over(_take_old_rows(connection)):
        origin = columns.get("request"), columns.get("first_item") or 0, columns.get("refused")
        row = Row(reached + 1, columns["last_version"], columns["body"], *origin)
        # The old checksum is carried over, so that a damaged body stays recognisable.
        connection.execute(_INSERT, row.stored(columns.get("crc")))
        reached = row.last_version
    connection.execute("DROP TABLE old_changes")
    if reached < version:
        insert_rows(connection, [Row(reached + 1, version, NO_CHANGES)])


def _take_old_rows(connection: sqlite3.Connection) -> Iterator[dict[str, Any]]:
    """Yield and delete the old rows in order, so that their copies can reuse the pages."""
    while True:
        cursor = connection.execute("SELECT * FROM old_changes ORDER BY 1 LIMIT ?", (MIGRATED_ROWS_PER_STEP,))
        names = [column[0] for column in cursor.description]
        rows = [dict(zip(names, row, strict=True)) for row in cursor]
        if not rows:
            return
        connection.execute("DELETE FROM old_changes WHERE first_version <= ?", (rows[-1]["first_version"],))
        yield from rows
