"""Stores the changes of the remembered pairs, each in the transaction of its notifications.

The table ``pair_log`` is replayed at a start. To keep it short, a *rewrite* logs all pairs again, a slice at
a time between other changes, and then deletes the rows from before its first slice.

A storm writes its entries *ahead*, in transactions of their own. They count only from the entry that
`completes` them, which is stored with the notifications. No rewrite may go on in between.
"""

from __future__ import annotations

import sqlite3
import zlib
from collections.abc import Iterable, Iterator

import msgspec
import numpy as np

from pubsub_cluster.coordinator.delivery.durable.news.pairs import DTYPES, Pairs

TABLE = "CREATE TABLE pair_log (number INTEGER PRIMARY KEY, checksum INTEGER NOT NULL, value BLOB NOT NULL)"
_STORED_DTYPES = [np.dtype(dtype).newbyteorder("<") for dtype in DTYPES]


class Withdrawal(msgspec.Struct, array_like=True, gc=False):
    """A notification that leaves a digest.

    Attributes
    ----------
    successor : int
        The sequence of the one that has the same thing's later event, or 0.
    is_update : bool
        The successor has no news of its own.
    """

    queue: int
    sequence: int
    successor: int
    is_update: bool


class Entry(msgspec.Struct, array_like=True):
    """One row of the log.

    Attributes
    ----------
    columns : list of bytes
        Of `Pairs`; one that has only zeros is empty.
    origins : list of int
        Hashes that identify publications, so that one that is retried after a restart does not count twice.
    passed : list of int
        The same for earlier publications that changed nothing, and so have no entry of their own.
    """

    columns: list[bytes]
    origins: list[int] = []
    withdrawals: list[Withdrawal] = []
    begins_rewrite: bool = False
    ends_rewrite: bool = False
    passed: list[int] = []
    ahead: int = 0  # the random number of the storm whose end it waits for
    completes: int = 0

    def ahead_of(self, storm: int) -> Entry:
        """Return the form in which its pairs and withdrawals are written ahead."""
        return Entry(self.columns, withdrawals=self.withdrawals, ahead=storm)

    @property
    def pair_count(self) -> int:
        """The number of its pairs."""
        return max(
            len(data) // kind.itemsize for data, kind in zip(self.columns, _STORED_DTYPES, strict=True)
        )

    def pairs(self) -> Pairs:
        """Return the pairs that it adds, changes or, if they are blank, removes."""
        size = self.pair_count
        return Pairs._make(
            np.frombuffer(data, kind) if data else np.zeros(size, kind)
            for data, kind in zip(self.columns, _STORED_DTYPES, strict=True)
        )


class LogRange(msgspec.Struct, frozen=True):
    """The numbers of the rows that count, and of the row at which the latest rewrite began."""

    first: int = 1
    last: int = 0
    rewrite: int = 1


_encode, _decode = msgspec.msgpack.Encoder().encode, msgspec.msgpack.Decoder(Entry).decode


def encode_columns(pairs: Pairs) -> list[bytes]:
    """Return `Entry.columns`."""
    return [
        column.astype(kind, copy=False).tobytes() if np.count_nonzero(column) else b""
        for column, kind in zip(pairs.columns(), _STORED_DTYPES, strict=True)
    ]


def append(connection: sqlite3.Connection, entries: Iterable[Entry], before: LogRange) -> LogRange:
    """Store entries, and return the log's new range."""
    (first, last, rewrite), rows = msgspec.structs.astuple(before), []
    for entry in entries:
        last += 1
        rewrite = last if entry.begins_rewrite else rewrite
        first = rewrite if entry.ends_rewrite else first
        value = _encode(entry)
        rows.append((last, _checksum(last, value), value))
    if rows:  # a write that was reported as failed may have left rows of these numbers
        connection.executemany("INSERT OR REPLACE INTO pair_log VALUES (?, ?, ?)", rows)
    if first > before.first:
        connection.execute("DELETE FROM pair_log WHERE number < ?", (first,))
    return LogRange(first, last, rewrite)


def scan(connection: sqlite3.Connection, stored: LogRange) -> Iterator[Entry | None]:
    """Yield the entries that count, in order, and None in the place of any that are damaged or missing."""
    waiting: dict[int, list[Entry]] = {}
    for entry in _scan_rows(connection, stored):
        if entry is None:
            yield None
        elif entry.ahead:
            waiting.setdefault(entry.ahead, []).append(entry)
        else:
            yield from waiting.pop(entry.completes, ())
            yield entry


def _scan_rows(connection: sqlite3.Connection, stored: LogRange) -> Iterator[Entry | None]:
    expected = stored.first
    if stored.last < expected:
        return
    query = "SELECT number, checksum, CAST(value AS BLOB) FROM pair_log WHERE number BETWEEN ? AND ?"
    for number, checksum, value in connection.execute(f"{query} ORDER BY number", (expected, stored.last)):
        if number >= expected and value and _checksum(number, value) == checksum:
            if number > expected:
                yield None
            yield _decode(value)
            expected = number + 1
    if expected <= stored.last:
        yield None


def _checksum(number: int, value: bytes) -> int:
    return zlib.crc32(value, zlib.crc32(b"%d" % number))
