"""Stores how far publishers have read their sources, so that they can go back after a recovery.

A tenant's bookmarks are one row of the outbox's ``meta``, which earlier releases ignore. A publisher moves a
bookmark after the replies to its events, so no backup has a bookmark without their notifications.
"""

import hashlib
import logging
import sqlite3
from collections.abc import Mapping

import msgspec

from pubsub_cluster.coordinator.storage.sqlite_checks import read_meta, write_meta
from pubsub_cluster.storage.checked_json import decode_checked, encode_checked

BOOKMARKS_MAX, BOOKMARK_LENGTH_MAX = 10_000, 64  # of a tenant; characters of a value
log = logging.getLogger("pubsub_cluster.coordinator")


class _Row(msgspec.Struct):
    values: list[tuple[str, str]]  # by the digest of their names; the latest change is last


def digest_of(name: str) -> str:
    """Return a short stand-in for a name."""
    return hashlib.blake2b(name.encode(), digest_size=12).hexdigest()


def read(connection: sqlite3.Connection, tenant: str) -> dict[str, str]:
    """Return a tenant's bookmarks by digest; none if they are damaged."""
    stored = read_meta(connection, f"bookmarks {tenant}")
    try:
        return {} if stored is None else dict(msgspec.convert(decode_checked(stored), _Row).values)
    except ValueError, msgspec.ValidationError:
        log.warning("the bookmarks of the tenant %s are damaged: its bridges may repeat records", tenant)
        return {}


def write(
    connection: sqlite3.Connection, tenant: str, before: Mapping[str, str], changes: Mapping[str, str]
) -> None:
    """Store changed bookmarks. Beyond the limit, those that have not changed for longest are dropped."""
    values = [*(one for one in before.items() if one[0] not in changes), *changes.items()]
    write_meta(connection, f"bookmarks {tenant}", encode_checked(_Row(values[-BOOKMARKS_MAX:])).decode())
