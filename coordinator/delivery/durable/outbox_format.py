"""The outbox's tables, the checks of its rows, and its migration.

A receiver, and the header of a record, is one MessagePack value with a checksum; the header has the checksum
of the body. The state row counts both kinds of rows, so a missing one is noticed. New fields go at the end of
a value, with a default, and new kinds of rows into a table with its own count: neither rewrites a stored row.
"""

from __future__ import annotations

import sqlite3
import zlib
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple, TypeVar

import msgspec

from pubsub_cluster.coordinator.delivery.durable.outbox import RecordHeader, StoredShare
from pubsub_cluster.coordinator.delivery.durable.receivers import StoredReceiver
from pubsub_cluster.coordinator.storage.sqlite_checks import (
    META_TABLE,
    DamagedError,
    check_structure,
    check_tables,
    create_tables,
    is_damage,
    read_meta,
    read_number,
    read_state,
    table_definitions,
    transaction,
)

OUTBOX_FORMAT = "2"
READABLE_FORMATS = ("1", OUTBOX_FORMAT)
# The header precedes the body so that a start does not read bodies.
TABLES = {
    "meta": META_TABLE,
    "receivers": "CREATE TABLE receivers (number INTEGER PRIMARY KEY, checksum INTEGER NOT NULL, "
    "value BLOB NOT NULL)",
    "records": "CREATE TABLE records (number INTEGER PRIMARY KEY, checksum INTEGER NOT NULL, "
    "value BLOB NOT NULL, body BLOB NOT NULL)",
}
MIGRATION_STEP_SIZE_BYTES = 4 << 20
_COLUMNS = "number, checksum, CAST(value AS BLOB)"  # the cast lets a damaged value reach the checksum
_READ = f"SELECT {_COLUMNS}, CAST(body AS BLOB) FROM records WHERE number = ?"
_INSERT_RECORD = "INSERT INTO records VALUES (?, ?, ?, ?)"
_OLDEST = """
SELECT record, publisher, batch_id, crc, CAST(shares AS BLOB), CAST(body AS BLOB) FROM old_records
ORDER BY record LIMIT 1
"""
_encode = msgspec.msgpack.Encoder().encode
_RECEIVERS, _HEADERS = msgspec.msgpack.Decoder(StoredReceiver), msgspec.msgpack.Decoder(RecordHeader)
Value = TypeVar("Value", StoredReceiver, RecordHeader)


class OutboxState(msgspec.Struct, forbid_unknown_fields=True):
    """The totals that every commit rewrites.

    Attributes
    ----------
    commit : int
        Counts commits; compared with its watermark.
    last_receiver : int
        The largest number that a receiver has ever had.
    receiver_count, record_count : int
        Rows in each table.
    forgotten_dropped : dict of str to int
        By tenant, the dropped notifications of receivers that no longer exist.
    """

    commit: int = 1
    last_receiver: int = 0
    receiver_count: int = 0
    record_count: int = 0
    forgotten_dropped: dict[str, int] = {}


class StoredRecord(NamedTuple):
    """A record as it is stored."""

    header: RecordHeader
    body: bytes


def insert_receiver(connection: sqlite3.Connection, receiver: StoredReceiver) -> None:
    """Store a new receiver."""
    connection.execute("INSERT INTO receivers VALUES (?, ?, ?)", _columns(receiver))


def update_receivers(connection: sqlite3.Connection, receivers: Iterable[StoredReceiver]) -> None:
    """Replace those of the receivers that are still stored."""
    rows = [(checksum, value, number) for number, checksum, value in map(_columns, receivers)]
    connection.executemany("UPDATE receivers SET checksum = ?, value = ? WHERE number = ?", rows)


def insert_records(connection: sqlite3.Connection, records: Iterable[StoredRecord]) -> None:
    """Store new records."""
    connection.executemany(_INSERT_RECORD, [(*_columns(header), body) for header, body in records])


def delete_rows(connection: sqlite3.Connection, table: str, numbers: Iterable[int]) -> int:
    """Delete receivers or records; return how many existed."""
    rows = [(number,) for number in numbers]
    return connection.executemany(f"DELETE FROM {table} WHERE number = ?", rows).rowcount


def read_receivers(connection: sqlite3.Connection, state: OutboxState) -> list[StoredReceiver]:
    """Return all receivers; raise `DamagedError` if any is damaged or missing."""
    found = [receiver for _, receiver in _scan(connection, "receivers", _RECEIVERS)]
    receivers = [receiver for receiver in found if receiver is not None]
    if not len(found) == len(receivers) == state.receiver_count:
        count = max(len(found), state.receiver_count)
        raise DamagedError(f"{count - len(receivers) or 'some'} of {count} receivers are damaged or missing")
    return receivers


def scan_headers(connection: sqlite3.Connection) -> Iterator[tuple[int, RecordHeader | None]]:
    """Yield each record's number and its header, or None if that is damaged; oldest first."""
    return _scan(connection, "records", _HEADERS)


def read_record(connection: sqlite3.Connection, number: int) -> StoredRecord | None:
    """Return a record; None if it is damaged or missing."""
    try:
        row = connection.execute(_READ, (number,)).fetchone()
    except sqlite3.Error as error:
        if is_damage(error):
            return None
        raise
    header = None if row is None else _checked(_HEADERS, number, *row[1:3])
    if header is None or zlib.crc32(row[3] or b"") != header.body_crc:
        return None
    return StoredRecord(header, row[3])


def _columns(value: StoredReceiver | RecordHeader) -> tuple[int, int, bytes]:
    encoded = _encode(value)
    return value.number, zlib.crc32(encoded), encoded


def _checked(
    decoder: msgspec.msgpack.Decoder[Value], number: int, checksum: Any, encoded: bytes | None
) -> Value | None:
    if not encoded or zlib.crc32(encoded) != checksum:
        return None
    try:
        value = decoder.decode(encoded)
    except msgspec.DecodeError as error:  # intact, so it must not be discarded as damaged
        raise DamagedError(f"row {number} is not in format {OUTBOX_FORMAT}: {error}") from None
    return value if value.number == number else None


def _scan(
    connection: sqlite3.Connection, table: str, decoder: msgspec.msgpack.Decoder[Value]
) -> Iterator[tuple[int, Value | None]]:
    reached = 0
    for number, checksum, encoded in connection.execute(f"SELECT {_COLUMNS} FROM {table} ORDER BY number"):
        value = _checked(decoder, number, checksum, encoded) if number > reached else None
        reached = reached if value is None else number
        yield number, value


def last_commit(connection: sqlite3.Connection) -> int:
    """Return the number of the last commit, in any of `READABLE_FORMATS`; 0 if there is none."""
    if not table_definitions(connection):
        return 0
    if not _is_current(connection):
        return read_number(connection, "commit")
    check_tables(connection, TABLES)
    return read_state(connection, OutboxState).commit


def prepare(connection: sqlite3.Connection) -> None:
    """Create the tables, or migrate them.

    Records move in small transactions, which need little free space. The next start resumes after a crash.
    """
    if not table_definitions(connection):
        with transaction(connection):
            create_tables(connection, TABLES, OUTBOX_FORMAT, OutboxState())
    elif not _is_current(connection):
        check_structure(connection)  # new checksums must not hide old damage
        _begin_migration(connection)
    while "old_records" in table_definitions(connection):
        _migrate_records(connection)


def _is_current(connection: sqlite3.Connection) -> bool:
    return read_meta(connection, "format") == OUTBOX_FORMAT.encode()


def _begin_migration(connection: sqlite3.Connection) -> None:
    with transaction(connection):
        try:
            rows = connection.execute("SELECT * FROM receivers").fetchall()
            receivers = msgspec.convert(rows, list[StoredReceiver])
        except msgspec.ValidationError as error:
            raise DamagedError(f"a receiver is damaged: {error}") from None
        (last,) = connection.execute("SELECT CAST(max(seq) AS INTEGER) FROM sqlite_sequence").fetchone()
        (record_count,) = connection.execute("SELECT count(*) FROM records").fetchone()
        state = OutboxState(read_number(connection, "commit") or 1, last or 0, len(receivers), record_count)
        connection.execute("DROP TABLE meta")
        connection.execute("DROP TABLE receivers")
        connection.execute("ALTER TABLE records RENAME TO old_records")
        create_tables(connection, TABLES, OUTBOX_FORMAT, state)
        for receiver in receivers:
            insert_receiver(connection, receiver)


def _migrate_records(connection: sqlite3.Connection) -> None:
    moved_bytes = 0
    with transaction(connection):
        while moved_bytes < MIGRATION_STEP_SIZE_BYTES:
            row = connection.execute(_OLDEST).fetchone()
            if row is None:
                connection.execute("DROP TABLE old_records")
                return
            number, publisher, batch_id, crc, shares, body = row
            connection.execute("DELETE FROM old_records WHERE record = ?", (number,))
            try:
                decoded = msgspec.msgpack.decode(shares, type=list[StoredShare])
                fields = (number, publisher, batch_id, len(body), decoded, None, crc)
                header = msgspec.convert(fields, RecordHeader)
            except (TypeError, msgspec.MsgspecError):
                continue  # the stored count then reports it as missing
            insert_records(connection, [StoredRecord(header, body)])
            moved_bytes += len(shares) + len(body)
