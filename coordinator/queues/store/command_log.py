"""Stores the latest requests that changed a queue, so that one that is resent after a restart has no effect.

Otherwise a resent ``purge`` would delete newer dead letters, and a resent ``delete`` a newer queue. Each is
stored in the transaction of its change, as a row of ``meta``, which releases without this module ignore.
"""

import hashlib
import sqlite3
from collections.abc import Iterator, Sequence

import msgspec

from pubsub_cluster.coordinator.queues.backlog.stored import COMMANDS_MAX, Command
from pubsub_cluster.coordinator.storage.sqlite_checks import write_meta
from pubsub_cluster.storage.checked_json import decode_checked, encode_checked

_ROWS = "FROM meta WHERE key > 'command ' AND key < 'command!'"
_TRIM = (
    "DELETE FROM meta WHERE key > 'command ' "
    f"AND key <= (SELECT key {_ROWS} ORDER BY key DESC LIMIT 1 OFFSET ?)"
)


def digest_of(*parts: object) -> str:
    """Return what identifies a request, given its sender and its header."""
    return hashlib.blake2b(msgspec.json.encode(parts), digest_size=16).hexdigest()


def append(connection: sqlite3.Connection, commands: Sequence[Command]) -> None:
    """Store commands, and delete the oldest beyond `COMMANDS_MAX`."""
    for one in commands:
        write_meta(connection, f"command {one.at:017.6f} {one.digest}", encode_checked(one).decode())
    if commands:
        connection.execute(_TRIM, (COMMANDS_MAX,))


def scan(connection: sqlite3.Connection) -> Iterator[Command | None]:
    """Yield the commands, oldest first; None for a damaged one."""
    for (value,) in connection.execute(f"SELECT CAST(value AS BLOB) {_ROWS} ORDER BY key").fetchall():
        try:
            yield msgspec.convert(decode_checked(value or b""), Command)
        except ValueError, msgspec.ValidationError:
            yield None
