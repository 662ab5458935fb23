"""Finds the live changes in the change log and removes the superseded ones.

Handles are never reused, so only the last change of each handle matters, and none after an unsubscribe.
Compaction proceeds in version order, one transaction per group. It is crash-safe because an unsubscribe is
never deleted before the changes it cancels. Callers must stop at the oldest snapshot, whose recovery needs
every later change.
"""

from __future__ import annotations

import sqlite3
import time
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import numpy as np

from pubsub_cluster.coordinator.storage.change_log_format import INSERT_GROUP
from pubsub_cluster.coordinator.storage.sqlite_file import write_lock
from pubsub_cluster.language.arrays import I8, U8
from pubsub_cluster.shm.files.change_groups import (
    GROUP_CHANGES,
    UNSUBSCRIBE,
    Change,
    decode_changes,
    encode_changes,
)
from pubsub_cluster.system.fault_points import fault_point

DEAD_SHARE_MIN = 0.2
DEAD_MIN = 1_000
PAUSE_S = 0.01
_GROUPS = "SELECT first_version, last_version, body, crc FROM changes WHERE last_version <= ? ORDER BY 1"
_META = "INSERT OR REPLACE INTO meta VALUES (?, ?)"


class LiveChanges(NamedTuple):
    """The changes that define the live subscriptions at a version.

    Attributes
    ----------
    version : int
        The last version read.
    last_version : int
        The highest version ever assigned, according to the log.
    total : int
        Changes in the table.
    live : int64[n]
        Versions of the live changes, ascending.
    handles : int64[n]
        Their handles.
    next_handle : int
    metadata : dict of str to bytes
        By id, of live subscriptions that have any.
    """

    version: int
    last_version: int
    total: int
    live: I8
    handles: I8
    next_handle: int
    metadata: dict[str, bytes]

    def version_of(self, handle: U8) -> I8:
        """Return the version of the last change of each of these handles, all of which are live."""
        order = np.argsort(self.handles)
        found: I8 = self.live[order[np.searchsorted(self.handles, handle, sorter=order)]]
        return found


def groups(connection: sqlite3.Connection, path: Path, version: int) -> Iterator[tuple[int, list[Change]]]:
    """Yield first version and changes of each group that ends at `version` at the latest."""
    for first, _, body, crc in connection.execute(_GROUPS, (version,)):
        yield first, decode_changes(body, crc, path)


def live_changes(connection: sqlite3.Connection, path: Path, version: int) -> LiveChanges:
    """Scan the log up to `version` and return its live changes.

    Raises
    ------
    StoreError
        A group is damaged.
    """
    facts: list[int] = []
    metadata: dict[str, tuple[int, bytes]] = {}
    for _, changes in groups(connection, path, version):
        for change in changes:
            facts += (change.handle, change.version, change.operation)
            if change.metadata is not None:
                metadata[change.subscription_id] = (change.version, change.metadata)
    handle, number, operation = np.array(facts, np.int64).reshape(-1, 3).T
    order = np.lexsort((number, handle))
    ordered = handle[order]
    last = order[np.append(ordered[1:] != ordered[:-1], True)] if len(order) else order
    live = np.sort(last[operation[last] != UNSUBSCRIBE])
    versions = number[live]
    alive = set(versions[np.isin(versions, [at for at, _ in metadata.values()])].tolist())
    return LiveChanges(
        version,
        max(int(number.max(initial=0)), _meta(connection, "version")),
        len(handle),
        versions,
        handle[live],
        max(int(handle.max(initial=0)), _meta(connection, "handle")) + 1,
        {name: data for name, (at, data) in metadata.items() if at in alive},
    )


def _meta(connection: sqlite3.Connection, key: str) -> int:
    row = connection.execute("SELECT value FROM meta WHERE key = ?", (key,)).fetchone()
    return int(row[0]) if row else 0


def kept_groups(connection: sqlite3.Connection, path: Path, found: LiveChanges) -> Iterator[list[Change]]:
    """Yield the live changes in groups of `GROUP_CHANGES`, in version order."""
    waiting: list[Change] = []
    for _, changes in groups(connection, path, found.version):
        waiting += _kept(changes, found)
        if len(waiting) >= GROUP_CHANGES:
            yield waiting
            waiting = []
    if waiting:
        yield waiting


def _kept(changes: list[Change], found: LiveChanges) -> list[Change]:
    versions = np.fromiter((change.version for change in changes), np.int64, len(changes))
    at = np.searchsorted(found.live, versions)
    is_live = found.live[np.minimum(at, len(found.live) - 1)] == versions if len(found.live) else versions < 0
    return [changes[idx] for idx in np.flatnonzero(is_live)]


def compact(connection: sqlite3.Connection, path: Path, found: LiveChanges) -> int:
    """Delete superseded changes if there are enough of them; return the number deleted."""
    dead = found.total - len(found.live)
    if dead < max(DEAD_MIN, DEAD_SHARE_MIN * found.total):
        return 0
    connection.execute("PRAGMA synchronous = NORMAL")  # only write order matters here
    connection.isolation_level = None
    firsts: list[int] = []
    waiting: list[Change] = []
    for first, changes in list_of_firsts(connection, path, found):
        kept = _kept(changes, found)
        if len(kept) == len(changes) and not waiting and len(kept) >= GROUP_CHANGES // 2:
            continue  # nothing to compact
        firsts.append(first)
        waiting += kept
        if len(waiting) >= GROUP_CHANGES or len(firsts) >= GROUP_CHANGES:
            with write_lock(path):
                _rewrite(connection, firsts, waiting, found)
            firsts, waiting = [], []
            time.sleep(PAUSE_S)
    if firsts:
        with write_lock(path):
            _rewrite(connection, firsts, waiting, found)
    return dead


def list_of_firsts(
    connection: sqlite3.Connection, path: Path, found: LiveChanges
) -> Iterator[tuple[int, list[Change]]]:
    """Like `groups`, but with one query per group, so that the log can be modified meanwhile."""
    listed = connection.execute(
        "SELECT first_version FROM changes WHERE last_version <= ? ORDER BY 1", (found.version,)
    ).fetchall()
    for (first,) in listed:
        body, crc = connection.execute(
            "SELECT body, crc FROM changes WHERE first_version = ?", (first,)
        ).fetchone()
        yield first, decode_changes(body, crc, path)


@fault_point("compaction.write")
def _rewrite(
    connection: sqlite3.Connection, firsts: list[int], kept: list[Change], found: LiveChanges
) -> None:
    connection.execute("BEGIN IMMEDIATE")
    try:
        _replace(connection, firsts, kept, found)
        connection.execute("COMMIT")
    except BaseException:
        connection.execute("ROLLBACK")
        raise


@fault_point("compaction.replace")
def _replace(
    connection: sqlite3.Connection, firsts: list[int], kept: list[Change], found: LiveChanges
) -> None:
    # Keep the high-water marks, so that deleted versions and handles are not reused.
    connection.executemany(
        _META, [("version", str(found.last_version)), ("handle", str(found.next_handle - 1))]
    )
    connection.executemany("DELETE FROM changes WHERE first_version = ?", [(first,) for first in firsts])
    if kept:
        body = encode_changes(kept)
        connection.execute(INSERT_GROUP, (kept[0].version, kept[-1].version, body, zlib.crc32(body)))
