"""Creates the outbox's tables, or converts them from an older format.

Format 1 has plain columns, and format 2 checksummed values. In both, a record has one body with the entries
of each owner. Records move in small transactions, which need little free space, and the next start resumes
after a crash. Format 3 lacks only the table ``pair_log`` and some optional fields. Format 4 is a subset of 5,
which may have alerts that were written ahead, and blank rows. Format 6 has tables for the alert state instead
of that log (`alert_migration`), and records that several publications share.
It also has the table ``journal``, merged records, and `chunks` of another form; the old form is still read.
Format 7 keeps the cells of events, in chunks and notes. Those of format 6 are read as they are.
"""

import sqlite3
import zlib
from array import array
from typing import Any, NamedTuple

import msgspec

from pubsub_cluster.base.progress import Progress
from pubsub_cluster.base.tenants import unqualified
from pubsub_cluster.coordinator.queues.backlog.chunks import chunk_of
from pubsub_cluster.coordinator.queues.backlog.stored import RecordHeader, StoredQueue, StoredShare
from pubsub_cluster.coordinator.queues.store import outbox_format
from pubsub_cluster.coordinator.queues.store.alert_migration import LOG_TABLE, move_log
from pubsub_cluster.coordinator.queues.store.outbox_format import (
    OUTBOX_FORMAT,
    TABLES,
    OutboxState,
    StoredRecord,
)
from pubsub_cluster.coordinator.queues.store.state import schema
from pubsub_cluster.coordinator.storage.sqlite_checks import (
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
    write_state,
)
from pubsub_cluster.protocol.blocks import Block, Row

READABLE_FORMATS = ("1", "2", "3", "4", "5", "6", OUTBOX_FORMAT)
MIGRATION_STEP_SIZE_BYTES = 4 << 20
_TABLES_OF_3 = {name: table for name, table in TABLES.items() if name != "journal"}
_OLDEST_OF_1 = """
SELECT record, publisher, batch_id, crc, CAST(shares AS BLOB), CAST(body AS BLOB) FROM old_records
ORDER BY record LIMIT 1
"""
_OLDEST_OF_2 = "SELECT number, checksum, CAST(value AS BLOB), CAST(body AS BLOB) FROM old_records LIMIT 1"


class _OldShare(NamedTuple):
    receiver: int
    first: int
    event_idxs: list[int]
    size_bytes: int


class _OldHeader(NamedTuple):
    number: int
    publisher: str
    batch_id: str
    size_bytes: int
    shares: list[_OldShare]
    fingerprint: int | None
    body_crc: int


class _OldBody(NamedTuple):
    events: list[tuple[int, bytes]]  # index in the publication, and JSON
    parts: dict[str, list[tuple[int, tuple[int, ...], tuple[str, ...]]]]  # place in `events`, handles, ids


def last_commit(connection: sqlite3.Connection) -> int:
    """Return the number of the last commit, in any of `READABLE_FORMATS`; 0 if there is none."""
    if not table_definitions(connection):
        return 0
    if (found := _format(connection)) in ("6", OUTBOX_FORMAT):
        check_tables(connection, TABLES)
        if read_state(connection, OutboxState).alerts.has_tables:
            check_tables(connection, schema.TABLES)
    elif found in ("4", "5"):
        check_tables(connection, _TABLES_OF_3 | {"pair_log": LOG_TABLE})
    elif found == "3":
        check_tables(connection, _TABLES_OF_3)
    return read_number(connection, "commit") if found == "1" else read_state(connection, OutboxState).commit


def is_of_earlier_format(connection: sqlite3.Connection) -> bool:
    """Return whether `prepare` would make the file unreadable for the release that wrote it."""
    return bool(table_definitions(connection)) and _format(connection) != OUTBOX_FORMAT


def prepare(connection: sqlite3.Connection) -> bool:
    """Bring the file to the current format; return False if alert state was lost to damage."""
    if not table_definitions(connection):
        with transaction(connection):
            create_tables(connection, TABLES, OUTBOX_FORMAT, OutboxState())
            schema.create(connection)
    elif (found := _format(connection)) in ("3", "4", "5"):
        with transaction(connection):
            write_state(connection, read_state(connection, OutboxState))  # now with a secret
            schema.create(connection)
            connection.execute(TABLES["journal"])
            write_meta(connection, "format", OUTBOX_FORMAT)
    elif found == "6":
        with transaction(connection):
            write_meta(connection, "format", OUTBOX_FORMAT)
    elif found != OUTBOX_FORMAT:
        check_structure(connection)  # new checksums must not hide old damage
        with transaction(connection):
            _begin(connection, found)
    if "old_records" in table_definitions(connection):
        queues = outbox_format.read_queues(connection, read_state(connection, OutboxState))
        owners = {queue.number: queue.owner for queue, _ in queues}
        progress = Progress("upgrading the outbox, in steps of 4 MiB")
        while "old_records" in table_definitions(connection):
            with transaction(connection):
                _move_records(connection, owners)
            progress.advance()
    return "pair_log" not in table_definitions(connection) or move_log(connection)


def _format(connection: sqlite3.Connection) -> str:
    return (read_meta(connection, "format") or b"1").decode(errors="replace")


def _begin(connection: sqlite3.Connection, found: str) -> None:
    receivers: list[StoredQueue] = []
    tables = dict(TABLES)
    if found == "2":
        state = read_state(connection, OutboxState)
        del tables["receivers"]
    else:
        try:
            rows = connection.execute("SELECT * FROM receivers").fetchall()
            receivers = msgspec.convert(rows, list[StoredQueue])
        except msgspec.ValidationError as error:
            raise DamagedError(f"a receiver is damaged: {error}") from None
        (last,) = connection.execute("SELECT CAST(max(seq) AS INTEGER) FROM sqlite_sequence").fetchone()
        (record_count,) = connection.execute("SELECT count(*) FROM records").fetchone()
        state = OutboxState(read_number(connection, "commit") or 1, last or 0, len(receivers), record_count)
        connection.execute("DROP TABLE receivers")
    connection.execute("DROP TABLE meta")
    connection.execute("ALTER TABLE records RENAME TO old_records")
    create_tables(connection, tables, OUTBOX_FORMAT, state)
    schema.create(connection)
    for receiver in receivers:
        outbox_format.insert_queue(connection, receiver)


def _move_records(connection: sqlite3.Connection, owners: dict[int, str]) -> None:
    is_first_format = "batch_id" in table_definitions(connection)["old_records"]
    moved_bytes = 0
    while moved_bytes < MIGRATION_STEP_SIZE_BYTES:
        row = connection.execute(_OLDEST_OF_1 if is_first_format else _OLDEST_OF_2).fetchone()
        if row is None:
            connection.execute("DROP TABLE old_records")
            return
        connection.execute("DELETE FROM old_records WHERE rowid = ?", row[:1])
        try:
            record = _converted(
                _header_of_1(*row) if is_first_format else _header_of_2(*row), row[-1], owners
            )
        except TypeError, ValueError, LookupError, OverflowError:
            continue  # the stored count then reports it as missing
        outbox_format.insert_records(connection, [record])
        moved_bytes += len(row[-1])


def _header_of_1(number: int, publisher: Any, batch_id: Any, crc: Any, shares: bytes, _: bytes) -> _OldHeader:
    fields = (number, publisher, batch_id, 0, msgspec.msgpack.decode(shares), None, crc)
    return msgspec.convert(fields, _OldHeader)


def _header_of_2(number: int, checksum: Any, value: bytes, _: bytes) -> _OldHeader:
    header = msgspec.msgpack.decode(value, type=_OldHeader)
    if zlib.crc32(value) != checksum or header.number != number:
        raise ValueError("wrong checksum")
    return header


def _converted(old: _OldHeader, encoded: bytes, owners: dict[int, str]) -> StoredRecord:
    if zlib.crc32(encoded) != old.body_crc:
        raise ValueError("wrong checksum")
    body = msgspec.msgpack.decode(encoded, type=_OldBody)
    block = Block(unqualified(old.publisher), old.batch_id, 0, dict(body.events), [])
    places: dict[tuple[str, int], int] = {}
    for owner, entries in body.parts.items():
        for place, handles, ids in entries:
            places[owner, body.events[place][0]] = len(block.rows)
            block.rows.append(Row(body.events[place][0], unqualified(owner), handles, ids))
    shares = []
    for one in old.shares:
        if one.receiver in owners:  # otherwise it was forgotten
            own = array("I", [places[owners[one.receiver], index] for index in one.event_idxs])
            shares.append(StoredShare(one.receiver, len(own), one.size_bytes, own.tobytes(), 0, one.first))
    chunk = outbox_format.encode(chunk_of(block))
    origin = old.number, old.publisher, old.batch_id, old.fingerprint
    return StoredRecord(RecordHeader(*origin, shares, [len(block.rows)], [len(chunk)]), [chunk])
