"""Stores the running time and the pauses of subscriptions, for `silence_s`, as rows of ``meta``."""

import sqlite3
from typing import NamedTuple, TypeAlias

import msgspec

from pubsub_cluster.coordinator.storage.sqlite_checks import write_meta
from pubsub_cluster.storage.checked_json import decode_checked, encode_checked

Pauses: TypeAlias = dict[int, tuple[int, ...]]
"""By the low half of a handle, the running times at which it was paused and resumed, in turn."""
SUSPENSIONS, OUTAGES = 1 << 32, 2 << 32
"""The pauses of a whole queue are kept under one of these plus its number, which is above every handle."""
_CLOCK = -1  # instead of a handle
_ROWS = "FROM meta WHERE key > 'silence ' AND key < 'silence!'"


class SilenceTimes(NamedTuple):
    """As a job, it has only the pauses that have changed."""

    running_us: int
    pauses: Pauses


class _Row(msgspec.Struct):
    handle: int
    times_us: tuple[int, ...]


def write(connection: sqlite3.Connection, times: SilenceTimes) -> None:
    """Carry out the job."""
    for handle, times_us in {_CLOCK: (times.running_us,), **times.pauses}.items():
        if times_us:
            write_meta(connection, f"silence {handle}", encode_checked(_Row(handle, times_us)).decode())
        else:
            connection.execute("DELETE FROM meta WHERE key = ?", (f"silence {handle}",))


def read(connection: sqlite3.Connection, deletes_damaged: bool = False) -> tuple[SilenceTimes, int]:
    """Return what is stored, and the number of damaged rows."""
    found, damaged_count = Pauses(), 0
    for (value,) in connection.execute(f"SELECT CAST(value AS BLOB) {_ROWS}").fetchall():
        try:
            row = msgspec.convert(decode_checked(value or b""), _Row)
            found[row.handle] = row.times_us
        except ValueError, msgspec.ValidationError:
            damaged_count += 1
            if deletes_damaged:
                connection.execute(f"DELETE {_ROWS} AND CAST(value AS BLOB) IS ?", (value,))
    running_us = max([own[-1] for own in found.values()], default=0)
    found.pop(_CLOCK, None)
    return SilenceTimes(running_us, found), damaged_count
