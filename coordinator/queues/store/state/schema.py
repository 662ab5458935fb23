"""The outbox's tables for the alert state, and the checks of their rows.

``alerts`` has one pack in each row. A change deletes the rows of its keys and appends new ones. So the rows
fill their pages, the oldest expire together, and only the small index is written at random places.
Only a row of alarms that keeps its size may be overwritten instead.

A large batch writes its rows ahead of its record, and *marks* them and the rows that they replace. While it
is in `Totals.open_storms`, the old rows count. Its record's transaction takes it out, and then the new ones
count.

Python waits for the GIL after every row of a statement, so lists go in and out as one JSON or hex value.
"""

import hashlib
import secrets
import sqlite3
import zlib
from array import array
from collections.abc import Iterable, Sequence

import msgspec

from pubsub_cluster.alerts.packing import Packs
from pubsub_cluster.coordinator.queues.store.state.jobs import Page
from pubsub_cluster.coordinator.storage.sqlite_checks import DamagedError

TABLES = {
    # Marks and `Trim` refer to numbers, so `Totals.last_number` keeps any from being used twice.
    "alerts": "CREATE TABLE alerts (number INTEGER PRIMARY KEY, key INTEGER NOT NULL, value BLOB NOT NULL)",
    "alert_marks": "CREATE TABLE alert_marks (number INTEGER PRIMARY KEY, nonce INTEGER NOT NULL, "
    "is_new INTEGER NOT NULL, checksum INTEGER NOT NULL)",
    "alert_counts": "CREATE TABLE alert_counts (queue INTEGER PRIMARY KEY, count INTEGER NOT NULL)",
    "withdrawals": "CREATE TABLE withdrawals (nonce INTEGER NOT NULL, value BLOB NOT NULL)",
    "origins": "CREATE TABLE origins (slot INTEGER PRIMARY KEY, origin INTEGER NOT NULL)",
    # See `alarm_index`.
    "alarms": "CREATE TABLE alarms (queue INTEGER, alarm INTEGER, place INTEGER, row INTEGER, "
    "PRIMARY KEY (queue, alarm, place, row)) WITHOUT ROWID",
    # See `newest`.
    "newest": "CREATE TABLE newest (key INTEGER PRIMARY KEY, value BLOB NOT NULL)",
    "newest_journal": "CREATE TABLE newest_journal (number INTEGER PRIMARY KEY, value BLOB NOT NULL)",
}
MARK_CHECKSUM = "nonce - 2 * number - is_new"
LISTED = "(SELECT value FROM json_each(?))"
IS_VISIBLE = (
    "NOT EXISTS (SELECT 1 FROM alert_marks AS marks "
    f"WHERE marks.number = alerts.number AND is_new = (nonce IN {LISTED}))"
)
"""A condition on ``alerts``, whose parameter lists the open large batches."""
ORIGINS_KEPT = 50_000
"""Of each kind. They form two rings, in the even and the odd slots, so this is part of the format."""
CRC_SIZE_BYTES = 4

_encode = msgspec.json.Encoder().encode
decode_integers = msgspec.json.Decoder(list[int]).decode


class Totals(msgspec.Struct, forbid_unknown_fields=True):
    """The alert state's part of the outbox's state row.

    Attributes
    ----------
    secret : int
        Enters all keys, so that no tenant can choose one whose hash is another tenant's.
    row_count, last_number, pair_count : int
        Of ``alerts``, including rows that do not count. The last is the sum of ``alert_counts``.
    counts_checksum : int
        The same sum with each count multiplied by its queue's number.
    open_storms : tuple of int
        The nonces of the large batches whose rows do not count yet. The name is part of the stored format.
    origin_counts : tuple of int
        All origins that were ever stored, of each kind.
    has_tables : bool
        False between the two steps of `alert_reset`.
    """

    secret: int = msgspec.field(default_factory=lambda: secrets.randbits(62))
    row_count: int = 0
    last_number: int = 0
    pair_count: int = 0
    counts_checksum: int = 0
    open_storms: tuple[int, ...] = ()
    origin_counts: tuple[int, int] = (0, 0)
    reset_count: int = 0
    has_tables: bool = True

    def mask_of(self, tenant: str) -> int:
        """Return what a tenant's keys are combined with."""
        return stable_hash(self.secret, tenant)


def stable_hash(*parts: object) -> int:
    """Return a 64-bit hash that may be stored."""
    return int.from_bytes(hashlib.blake2b(_encode(parts), digest_size=8).digest())


def create(connection: sqlite3.Connection) -> None:
    """Create the tables."""
    for definition in TABLES.values():
        connection.execute(definition)
    connection.execute("CREATE INDEX alert_keys ON alerts (key)")
    # Finds the marks of a large batch. The name is part of the stored format.
    connection.execute("CREATE INDEX alert_storms ON alert_marks (nonce, is_new)")


def as_json(value: object) -> str:
    """Return a parameter for ``json_each``."""
    return _encode(value).decode()


def signed(hashes: Iterable[int]) -> list[int]:
    """Return 64-bit hashes as SQLite's integers."""
    return array("q", array("Q", hashes).tobytes()).tolist()


def unsigned(integers: Iterable[int]) -> list[int]:
    """Undo `signed`."""
    return array("Q", array("q", integers).tobytes()).tolist()


def sealed(key: int, value: bytes) -> bytes:
    """Return a value behind a checksum of it and its unsigned key."""
    return zlib.crc32(value, (key ^ key >> 32) & 0xFFFFFFFF).to_bytes(CRC_SIZE_BYTES) + value


def unsealed(key: int, stored: bytes) -> bytes | None:
    """Undo `sealed`; return None if the key or the value is damaged."""
    value = stored[CRC_SIZE_BYTES:]
    return value if value and sealed(key, value) == stored else None


def integers(*columns: str) -> str:
    """Return the SQL that aggregates each column into a JSON array, whatever damage has made of its type."""
    return ", ".join([f"json_group_array(ifnull(CAST({one} AS INTEGER), 0))" for one in columns])


_ROWS = f"SELECT {integers('number', 'key')}, group_concat(hex(value)) FROM alerts WHERE "


def read_rows(connection: sqlite3.Connection, condition: str, parameters: Sequence[object]) -> Page:
    """Return the rows of ``alerts`` that satisfy a condition."""
    numbers, keys, texts = connection.execute(_ROWS + condition, parameters).fetchone()
    found_keys: list[int] = []
    values: list[bytes] = []
    page = Page(packs=Packs(found_keys, values))
    if numbers == "[]":
        return page
    columns = decode_integers(numbers), unsigned(decode_integers(keys)), (texts or "").split(",")
    if len(columns[0]) != len(columns[2]):
        raise DamagedError("rows of the alert state have no value")
    for number, key, text in zip(*columns, strict=True):
        if (value := unsealed(key, bytes.fromhex(text))) is None:
            page.damaged.append(number)
        else:
            page.numbers.append(number)
            found_keys.append(key)
            values.append(value)
    return page
