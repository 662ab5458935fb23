"""Stores how far the change log had come, since alerts and digests name subscriptions by their handles.

Beside an older log, as when the files were copied one after the other, a handle would be given out again, and
its new owner would get the alerts of the first. The mark is a row of ``meta``, which earlier releases ignore.
"""

import sqlite3

import msgspec

from pubsub_cluster.coordinator.storage.sqlite_checks import read_meta, write_meta
from pubsub_cluster.storage.checked_json import decode_checked, encode_checked

_KEY = "catalogue"


class CatalogueMark(msgspec.Struct, frozen=True):
    """A change log's lineage, its last version, and a handle above all that it has given out."""

    lineage: str
    version: int
    next_handle: int

    def following(self, earlier: CatalogueMark | None) -> CatalogueMark:
        """Return the mark to store, which within a lineage never goes back."""
        if earlier is None or earlier.lineage != self.lineage or earlier == self:
            return self
        return CatalogueMark(
            self.lineage, max(self.version, earlier.version), max(self.next_handle, earlier.next_handle)
        )


def read(connection: sqlite3.Connection) -> CatalogueMark | None:
    """Return the stored mark; None if there is none, or it is damaged."""
    try:
        return msgspec.convert(decode_checked(read_meta(connection, _KEY) or b""), CatalogueMark)
    except ValueError, msgspec.ValidationError:
        return None


def write(connection: sqlite3.Connection, mark: CatalogueMark) -> None:
    """Replace the stored mark."""
    write_meta(connection, _KEY, encode_checked(mark).decode())
