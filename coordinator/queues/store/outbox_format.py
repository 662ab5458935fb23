"""The outbox's tables and the checks of its rows.

Each row has a MessagePack value (`stored`) with a checksum. A record's row also has its first chunk, so that
a small publication takes one row. The state row has counts, so that a missing row is noticed. Rows of
progress and of the journal are not counted: without one, notifications are only delivered again.

A large batch's chunks are written before its record. Meanwhile it has a progress row for the queue
`NO_QUEUE`. That protects them from `delete_orphans`, and makes a start look for them after a crash.

A record is divided into small chunks, so that a digest reads only the chunks that it needs, and a dead letter
keeps only its own chunks on disk. The header lists the shares, so that a start reads no notifications.

To extend the format without rewriting stored rows, append a field with a default, or add a table whose rows
the state row counts. Older code ignores unknown fields of a definition and unknown rows of ``meta``, so these
need no new version if ignoring them is safe.
"""

import sqlite3
import zlib
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.coordinator.queues.backlog.queues import Definition
from pubsub_cluster.coordinator.queues.backlog.stored import (
    JournalEntry,
    MergeRecords,
    Narrowed,
    Progress,
    RecordHeader,
    Sources,
    StoredQueue,
)
from pubsub_cluster.coordinator.queues.store.state.jobs import Update
from pubsub_cluster.coordinator.queues.store.state.schema import Totals
from pubsub_cluster.coordinator.storage.sqlite_checks import META_TABLE, DamagedError, insert_rows, is_damage

OUTBOX_FORMAT = "7"
_ROW = "number INTEGER PRIMARY KEY, checksum INTEGER NOT NULL, value BLOB NOT NULL"
TABLES = {
    "meta": META_TABLE,
    "receivers": f"CREATE TABLE receivers ({_ROW})",  # every queue's `StoredQueue`
    "definitions": f"CREATE TABLE definitions ({_ROW})",
    # The header precedes the body so that a start does not read bodies.
    "records": f"CREATE TABLE records ({_ROW}, body BLOB NOT NULL)",
    "chunks": f"CREATE TABLE chunks ({_ROW})",
    "progress": "CREATE TABLE progress (record INTEGER NOT NULL, queue INTEGER NOT NULL, "
    "checksum INTEGER NOT NULL, value BLOB NOT NULL, PRIMARY KEY (record, queue))",
    "journal": f"CREATE TABLE journal ({_ROW})",
}
CHUNK_BITS = 20  # of a chunk's number, below its record's; a batch has no more events than that
NO_QUEUE = 0
_COLUMNS = "number, checksum, CAST(value AS BLOB)"  # the cast lets a damaged value reach the checksum
encode = msgspec.msgpack.Encoder().encode
_QUEUES, _HEADERS = msgspec.msgpack.Decoder(StoredQueue), msgspec.msgpack.Decoder(RecordHeader)
_DEFINITIONS, _PROGRESS = msgspec.msgpack.Decoder(Definition), msgspec.msgpack.Decoder(Progress)
_JOURNAL = msgspec.msgpack.Decoder(JournalEntry)


class LogRange(msgspec.Struct, frozen=True):
    """The rows of ``pair_log`` that `alert_migration` has yet to move."""

    first: int = 1
    last: int = 0
    rewrite: int = 1  # only formats 4 and 5 use it


class OutboxState(msgspec.Struct, forbid_unknown_fields=True):
    """The totals that every commit rewrites.

    Attributes
    ----------
    commit : int
        Counts commits; compared with its watermark.
    last_receiver : int
        The largest number that a queue has ever had.
    receiver_count, record_count, chunk_count : int
        Rows in each table.
    forgotten_dropped : dict of str to int
        By tenant, the dropped notifications of queues that no longer exist.
    """

    commit: int = 1
    last_receiver: int = 0
    receiver_count: int = 0
    record_count: int = 0
    forgotten_dropped: dict[str, int] = {}
    chunk_count: int = 0
    pairs: LogRange = LogRange()
    alerts: Totals = msgspec.field(default_factory=Totals)


class StoredRecord(NamedTuple):
    """A record as it is stored: its header, its encoded chunks, and its changes of alerts.

    If the other chunks have been written ahead, it has only the first.
    """

    header: RecordHeader
    chunks: list[bytes]
    alerts: Update | None = None


def insert_queue(connection: sqlite3.Connection, queue: StoredQueue) -> None:
    """Store a new queue."""
    connection.execute("INSERT INTO receivers VALUES (?, ?, ?)", _columns(queue))


def put_definition(connection: sqlite3.Connection, definition: Definition) -> None:
    """Store or replace a named queue's definition."""
    connection.execute("INSERT OR REPLACE INTO definitions VALUES (?, ?, ?)", _columns(definition))


def update_queues(connection: sqlite3.Connection, queues: Iterable[StoredQueue]) -> None:
    """Replace those of the queues that are still stored."""
    rows = [(checksum, value, number) for number, checksum, value in map(_columns, queues)]
    connection.executemany("UPDATE receivers SET checksum = ?, value = ? WHERE number = ?", rows)


def put_progress(connection: sqlite3.Connection, progress: Iterable[Progress]) -> None:
    """Store or replace the progress of shares."""
    values = [(one.record, one.queue, zlib.compress(encode(one), 1)) for one in progress]
    rows = [(record, queue, zlib.crc32(value), value) for record, queue, value in values]
    if rows:
        connection.executemany("INSERT OR REPLACE INTO progress VALUES (?, ?, ?, ?)", rows)


def write_journal(connection: sqlite3.Connection, entries: Sequence[JournalEntry], start: int) -> None:
    """Append entries, and delete those before `start`."""
    if start:
        connection.execute("DELETE FROM journal WHERE number < ?", (start,))
    if entries:
        connection.executemany("REPLACE INTO journal VALUES (?, ?, ?)", map(_columns, entries))


def narrow_header(connection: sqlite3.Connection, narrowed: Narrowed) -> None:
    """Replace a header's shares. The closed ones keep only what recognises a resent publication."""
    if (header := read_header(connection, narrowed.record)) is None:
        return
    still_open = {one.queue: one for one in narrowed.shares}
    shares = [
        replace(still_open[one.queue], content_hash=one.content_hash)
        if one.queue in still_open
        else replace(one, places=b"", held_s=None, offsets=b"")
        for one in header.shares
    ]
    update_header(connection, header._replace(shares=shares))


def read_header(connection: sqlite3.Connection, record: int) -> RecordHeader | None:
    """Return a record's header, unless it is damaged or missing."""
    row = connection.execute(f"SELECT {_COLUMNS} FROM records WHERE number = ?", (record,)).fetchone()
    return None if row is None else _checked(_HEADERS, *row)


def update_header(connection: sqlite3.Connection, header: RecordHeader, body: bytes | None = None) -> None:
    """Replace a record's header, and perhaps its first chunk."""
    connection.execute(
        "UPDATE records SET checksum = ?, value = ?, body = coalesce(?, body) WHERE number = ?",
        (*_columns(header)[1:], body, header.number),
    )


def insert_records(connection: sqlite3.Connection, records: Iterable[StoredRecord]) -> int:
    """Store new records; return the rows added to ``chunks``."""
    rows = []
    others: list[tuple[int, int, bytes]] = []
    for header, (first, *rest), _ in records:
        rows.append((*_columns(header._replace(body_crc=zlib.crc32(first))), first))
        if rest:
            others += _chunk_rows(header.number, 1, rest)
        if len(header.chunk_sizes) > 1 + len(rest):
            connection.execute("DELETE FROM progress WHERE record = ?", (header.number,))
    connection.executemany("INSERT INTO records VALUES (?, ?, ?, ?)", rows)
    insert_rows(connection, "chunks", others)
    return len(others)


def insert_chunks(connection: sqlite3.Connection, record: int, first: int, chunks: Sequence[bytes]) -> None:
    """Store chunks ahead of their record."""
    put_progress(connection, [Progress(record, NO_QUEUE, None, None)])
    insert_rows(connection, "chunks", _chunk_rows(record, first, chunks))


def delete_chunks(connection: sqlite3.Connection, record: int, first: int) -> int:
    """Undo `insert_chunks` from a chunk on; return the rows that are deleted."""
    if connection.execute("SELECT 1 FROM records WHERE number = ?", (record,)).fetchone():
        return 0  # a write that was reported as failed has reached the disk
    if first == 1:
        connection.execute("DELETE FROM progress WHERE record = ?", (record,))
    bounds = (record << CHUNK_BITS) + first, (record + 1) << CHUNK_BITS
    return connection.execute("DELETE FROM chunks WHERE number >= ? AND number < ?", bounds).rowcount


def replace_chunks(connection: sqlite3.Connection, record: int, chunks: dict[int, bytes]) -> bool:
    """Replace chunks that exist, by index; return False if the record's header is damaged or missing."""
    if (header := read_header(connection, record)) is None:
        return False
    for chunk, body in chunks.items():
        header.chunk_sizes[chunk] = len(body)
        if chunk:
            connection.executemany("REPLACE INTO chunks VALUES (?, ?, ?)", _chunk_rows(record, chunk, [body]))
        else:
            header = header._replace(body_crc=zlib.crc32(body))
    update_header(connection, header, chunks.get(0))
    return True


def _chunk_rows(record: int, first: int, chunks: Sequence[bytes]) -> list[tuple[int, int, bytes]]:
    return [(at, _chunk_crc(at, one), one) for at, one in enumerate(chunks, (record << CHUNK_BITS) + first)]


def delete_rows(connection: sqlite3.Connection, table: str, numbers: Iterable[int]) -> int:
    """Delete rows by number; return how many existed."""
    if not (listed := list(numbers)):
        return 0
    statement = f"DELETE FROM {table} WHERE number IN (SELECT value FROM json_each(?))"
    return connection.execute(statement, (msgspec.json.encode(listed).decode(),)).rowcount


def delete_records(connection: sqlite3.Connection, numbers: list[int], state: OutboxState) -> None:
    """Delete records with their chunks and progress, and count that in `state`."""
    if not numbers:
        return
    state.record_count -= delete_rows(connection, "records", numbers)
    # One statement each, because every statement costs a wait for the GIL.
    listed = (msgspec.json.encode(numbers).decode(),)
    connection.execute("DELETE FROM progress WHERE record IN (SELECT value FROM json_each(?))", listed)
    state.chunk_count -= connection.execute(
        "DELETE FROM chunks WHERE number IN (SELECT number FROM json_each(?) AS gone CROSS JOIN chunks "
        f"WHERE number > gone.value << {CHUNK_BITS} AND number < (gone.value + 1) << {CHUNK_BITS})",
        listed,
    ).rowcount


def merge_records(connection: sqlite3.Connection, job: MergeRecords, state: OutboxState) -> None:
    """Carry out a merge, and count that in `state`; raises `DamagedError`."""
    records = list(_read_records(connection, job.numbers))
    headers = [header for header, _ in records]
    if [one.number for one in headers] != job.numbers:
        raise DamagedError("a record that was to be merged is damaged or missing")
    keys = [(one.number, chunk) for one in headers for chunk in range(len(one.chunk_ends))]
    bodies = read_chunks(connection, [key for key in keys if key[1]])
    bodies |= {(header.number, 0): body for header, body in records}
    first, rows = headers[0], list[tuple[int, int, bytes]]()
    for at in range(len(first.chunk_ends), len(keys)):
        if job.chunk_sizes[at]:
            if (body := bodies[keys[at]]) is None:
                raise DamagedError("a record that was to be merged is damaged or missing")
            rows += _chunk_rows(first.number, at, [body])
    delete_records(connection, job.numbers[1:], state)
    insert_rows(connection, "chunks", rows)
    state.chunk_count += len(rows)
    merged = first._replace(shares=job.shares, chunk_ends=job.chunk_ends, chunk_sizes=job.chunk_sizes)
    update_header(connection, merged._replace(members=(), sources=Sources.of(headers)))
    connection.execute("DELETE FROM progress WHERE record = ?", (first.number,))
    put_progress(connection, job.progress)


def delete_orphans(
    connection: sqlite3.Connection, state: OutboxState, spares_large_batches: bool = False
) -> None:
    """Delete the chunks and progress of missing records, whose numbers may be used again."""
    kept = "SELECT number FROM records"
    if spares_large_batches:
        kept += f" UNION SELECT record FROM progress WHERE queue = {NO_QUEUE}"
    connection.execute(f"DELETE FROM progress WHERE record NOT IN ({kept})")
    connection.execute(f"DELETE FROM chunks WHERE number >> {CHUNK_BITS} NOT IN ({kept})")
    (state.chunk_count,) = connection.execute("SELECT count(*) FROM chunks").fetchone()


def read_queues(
    connection: sqlite3.Connection, state: OutboxState
) -> list[tuple[StoredQueue, Definition | None]]:
    """Return all queues; raise `DamagedError` if any is damaged or missing."""
    definitions = {
        number: one and one.migrated() for number, one in _scan(connection, "definitions", _DEFINITIONS)
    }
    found = [queue for _, queue in _scan(connection, "receivers", _QUEUES)]
    defined = [(queue, definitions.get(queue.number)) for queue in found if queue is not None]
    intact = [
        (queue, definition) for queue, definition in defined if bool(queue.owner) == (definition is None)
    ]
    if not len(found) == len(intact) == state.receiver_count:
        count = max(len(found), state.receiver_count)
        raise DamagedError(f"{count - len(intact) or 'some'} of {count} queues are damaged or missing")
    return intact


def read_queue(connection: sqlite3.Connection, number: int) -> StoredQueue | None:
    """Return a queue's progress, or None if it is deleted; raises `DamagedError`."""
    row = connection.execute(f"SELECT {_COLUMNS} FROM receivers WHERE number = ?", (number,)).fetchone()
    if row is None:
        return None
    if (queue := _checked(_QUEUES, *row)) is None:
        raise DamagedError(f"queue {number} is damaged")
    return queue


def scan_headers(connection: sqlite3.Connection) -> Iterator[tuple[int, RecordHeader | None]]:
    """Yield each record's number and its header, or None if that is damaged; oldest first."""
    return _scan(connection, "records", _HEADERS)


def scan_progress(
    connection: sqlite3.Connection, after: int = INT64_MIN, through: int = INT64_MAX
) -> Iterator[Progress | None]:
    """Yield the progress rows, or those between two ``rowid``; None for a damaged one."""
    for record, queue, checksum, value in connection.execute(
        "SELECT record, queue, checksum, CAST(value AS BLOB) FROM progress WHERE rowid > ? AND rowid <= ?",
        (after, through),
    ):
        found = _PROGRESS.decode(zlib.decompress(value)) if value and zlib.crc32(value) == checksum else None
        yield found if found is not None and found[:2] == (record, queue) else None


def scan_journal(connection: sqlite3.Connection) -> Iterator[tuple[int, JournalEntry | None]]:
    """Yield each number of the journal and its entry, or None if that is damaged; oldest first."""
    return _scan(connection, "journal", _JOURNAL)


def scan_chunks(connection: sqlite3.Connection) -> Iterator[tuple[int, bool]]:
    """Yield the record of each row in ``chunks``, and whether the row is intact."""
    for number, checksum, value in connection.execute(f"SELECT {_COLUMNS} FROM chunks"):
        yield number >> CHUNK_BITS, _chunk_crc(number, value or b"") == checksum


def read_chunks(
    connection: sqlite3.Connection, keys: Sequence[tuple[int, int]]
) -> dict[tuple[int, int], bytes | None]:
    """Return encoded chunks by record and index; None for one that is damaged or missing."""
    found: dict[tuple[int, int], bytes | None] = dict.fromkeys(keys)
    later = [(record << CHUNK_BITS) + chunk for record, chunk in keys if chunk]
    try:
        for header, first in _read_records(connection, [record for record, chunk in keys if not chunk]):
            found[header.number, 0] = first
        for number, checksum, body in _select(connection, f"{_COLUMNS} FROM chunks", later):
            if body and _chunk_crc(number, body) == checksum:
                found[divmod(number, 1 << CHUNK_BITS)] = body
    except sqlite3.Error as error:
        if not is_damage(error):
            raise
        if len(keys) > 1:  # the others may be intact
            return {key: read_chunk(connection, *key) for key in keys}
    return found


def read_chunk(connection: sqlite3.Connection, record: int, chunk: int) -> bytes | None:
    """Do `read_chunks` for one."""
    return read_chunks(connection, [(record, chunk)])[record, chunk]


def _read_records(connection: sqlite3.Connection, numbers: list[int]) -> Iterator[tuple[RecordHeader, bytes]]:
    """Yield the header and the first chunk of each intact record."""
    for *row, body in _select(connection, f"{_COLUMNS}, CAST(body AS BLOB) FROM records", numbers):
        if (header := _checked(_HEADERS, *row)) is not None and zlib.crc32(body or b"") == header.body_crc:
            yield header, body


def _select(connection: sqlite3.Connection, source: str, numbers: list[int]) -> list[Any]:
    statement = f"SELECT {source} WHERE number IN (SELECT value FROM json_each(?)) ORDER BY number"
    return (
        connection.execute(statement, (msgspec.json.encode(numbers).decode(),)).fetchall() if numbers else []
    )


def _chunk_crc(number: int, chunk: bytes) -> int:
    return zlib.crc32(chunk, zlib.crc32(b"%d" % number))


def _columns(value: StoredQueue | Definition | RecordHeader | JournalEntry) -> tuple[int, int, bytes]:
    encoded = encode(value)
    return value.number, zlib.crc32(encoded), encoded


def _checked[Value: (StoredQueue, Definition, RecordHeader, JournalEntry)](
    decoder: msgspec.msgpack.Decoder[Value], number: int, checksum: Any, encoded: bytes | None
) -> Value | None:
    if not encoded or zlib.crc32(encoded) != checksum:
        return None
    try:
        value = decoder.decode(encoded)
    except msgspec.DecodeError as error:  # intact, so it must not be discarded as damaged
        raise DamagedError(f"row {number} is not in format {OUTBOX_FORMAT}: {error}") from None
    return value if value.number == number else None


def _scan[Value: (StoredQueue, Definition, RecordHeader, JournalEntry)](
    connection: sqlite3.Connection, table: str, decoder: msgspec.msgpack.Decoder[Value]
) -> Iterator[tuple[int, Value | None]]:
    reached = 0
    for number, checksum, encoded in connection.execute(f"SELECT {_COLUMNS} FROM {table} ORDER BY number"):
        value = _checked(decoder, number, checksum, encoded) if number > reached else None
        reached = reached if value is None else number
        yield number, value
