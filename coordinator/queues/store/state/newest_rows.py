"""The stored form of the newest rank of each key, and its statements; see `newest`.

The table also has the records of watched values, which differ in size. In the journal, they have rows of
their own.
"""

import sqlite3
from collections.abc import Mapping, Sequence

import msgspec
import numpy as np

from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.grouping import mixed
from pubsub_cluster.coordinator.queues.store.state.jobs import DropNewest, MoveNewest
from pubsub_cluster.coordinator.queues.store.state.schema import (
    LISTED,
    as_json,
    decode_integers,
    integers,
    sealed,
    unsealed,
)
from pubsub_cluster.coordinator.storage.sqlite_checks import insert_rows

# SQL compares the bytes of `until`, the last second in which an entry counts, so it is big-endian and first.
ENTRY = np.dtype([("until", ">u4"), ("check", "<u4"), ("key", "<i8"), ("rank", "<i8")])
_SIZE = ENTRY.itemsize
_FOR_EVER = b"\xff" * 4  # as `until`
_VALUES_ROW = b"\0\0\0\0values"  # as `until`, its first bytes have long passed
_decode_values = msgspec.msgpack.Decoder(dict[int, bytes]).decode


def entries_of(keys: I8, ranks: I8, until_s: int) -> bytes:
    """Return the entries of some signed keys."""
    entries = np.empty(len(keys), ENTRY)
    entries["until"], entries["key"], entries["rank"] = until_s, keys, ranks
    entries["check"] = _checks(entries)
    return entries.tobytes()


def by_key(data: bytes) -> dict[int, bytes]:
    """Split entries; of several for one key, the last counts."""
    return dict(
        zip(
            np.frombuffer(data, ENTRY)["key"].tolist(), np.frombuffer(data, f"V{_SIZE}").tolist(), strict=True
        )
    )


def intact(data: bytes) -> tuple[bytes, int]:
    """Return the entries that are not damaged, and how many are."""
    entries = np.frombuffer(data, ENTRY, len(data) // _SIZE)
    kept = entries[entries["check"] == _checks(entries)]
    return kept.tobytes(), len(entries) - len(kept) + bool(len(data) % _SIZE)


def _checks(entries: np.ndarray) -> U8:
    key, rank, until = (entries[name].astype(np.uint64) for name in ("key", "rank", "until"))
    return ~mixed(mixed(mixed(key) + rank) + until) >> np.uint64(32)


def read(connection: sqlite3.Connection, keys: Sequence[int]) -> bytes:
    """Return the table's entries of some keys, unchecked."""
    query = f"SELECT group_concat(hex(value), '') FROM newest WHERE key IN {LISTED}"
    return bytes.fromhex(connection.execute(query, [as_json(keys)]).fetchone()[0] or "")


def read_values(connection: sqlite3.Connection, keys: Sequence[int]) -> dict[int, bytes | None]:
    """Return the records of watched values that some keys have; None for a damaged one."""
    query = f"SELECT {integers('key')}, group_concat(hex(value)) FROM newest WHERE key IN {LISTED}"
    found, texts = connection.execute(query, [as_json(keys)]).fetchone()
    rows = zip(decode_integers(found), (texts or "").split(","), strict=False)
    return {key: unsealed(key, bytes.fromhex(text)[len(_FOR_EVER) :]) for key, text in rows}


def values_row(values: Mapping[int, bytes]) -> bytes:
    """Return a row of the journal with records of watched values."""
    return _VALUES_ROW + sealed(0, msgspec.msgpack.encode(values))


def split_journal(rows: Sequence[bytes]) -> tuple[bytes, dict[int, bytes], int]:
    """Return the intact entries and records of watched values, and how many entries or rows are damaged."""
    entries, damaged_count = intact(b"".join([row for row in rows if not row.startswith(_VALUES_ROW)]))
    values: dict[int, bytes] = {}
    for row in rows:
        if row.startswith(_VALUES_ROW):
            packed = unsealed(0, row.removeprefix(_VALUES_ROW))
            values |= {} if packed is None else _decode_values(packed)
            damaged_count += packed is None
    return entries, values, damaged_count


def read_journal(connection: sqlite3.Connection) -> list[tuple[int, bytes]]:
    """Return the journal's rows, the oldest first and unchecked."""
    query = "SELECT number, ifnull(CAST(value AS BLOB), x'') FROM newest_journal ORDER BY number"
    return connection.execute(query).fetchall()


def move(connection: sqlite3.Connection, job: MoveNewest) -> None:
    """Put entries into the table, and delete the journal's rows that it now covers."""
    connection.execute(
        f"INSERT OR REPLACE INTO newest "
        f"SELECT value, substr(?, 1 + {_SIZE} * key, {_SIZE}) FROM json_each(?)",
        (job.entries, as_json(np.frombuffer(job.entries, ENTRY)["key"].tolist())),
    )
    rows = [(key, _FOR_EVER + sealed(key, value)) for key, value in job.values]
    insert_rows(connection, "newest", rows, "(key) DO UPDATE SET value = excluded.value")
    connection.execute("DELETE FROM newest_journal WHERE number <= ?", (job.through,))


def drop(connection: sqlite3.Connection, job: DropNewest) -> None:
    """Delete the expired entries among some keys."""
    some = "SELECT key FROM newest WHERE key >= ? ORDER BY key LIMIT "
    (job.following,) = connection.execute(f"SELECT ({some} 1 OFFSET ?)", (job.first, job.count)).fetchone()
    statement = f"DELETE FROM newest WHERE key IN ({some} ?) AND value < ?"
    connection.execute(statement, (job.first, job.count, job.now_s.to_bytes(4)))
