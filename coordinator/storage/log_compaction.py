"""Finds the live changes in the change log and removes the superseded ones.

Handles are never reused, so only the last change of each handle matters, and none after an unsubscribe.
Compaction proceeds in version order, one transaction per group. It is crash-safe because an unsubscribe is
never deleted before the changes it cancels. Callers must stop at the oldest snapshot, whose recovery needs
every later change.
"""

import sqlite3
import time
from array import array
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import msgspec
import numpy as np

from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.coordinator.storage.change_log_format import (
    Damage,
    LogState,
    Row,
    insert_rows,
    intact,
    scan_rows,
    select_rows,
)
from pubsub_cluster.coordinator.storage.sqlite_checks import (
    DamagedError,
    read_state,
    transaction,
    write_state,
)
from pubsub_cluster.coordinator.storage.sqlite_file import write_lock
from pubsub_cluster.storage.change_groups import (
    GROUP_CHANGES,
    UNSUBSCRIBE,
    Change,
    decode_changes,
    encode_changes,
    text_size_bytes,
)
from pubsub_cluster.storage.details import Details
from pubsub_cluster.system.fault_points import fault_point

DEAD_SHARE_MIN = 0.2
DEAD_MIN, DEAD_BYTES_MIN = 1_000, 1 << 19
MERGED_BYTES = 1 << 20
"""Rows are merged only up to this size, because reading one change reads its whole row."""
PAUSE_S = 0.01


class LiveChanges(NamedTuple):
    """The changes that define the live subscriptions at a version.

    Attributes
    ----------
    version : int
        The last version read.
    total : int
        Changes in the table.
    live : int64[n]
        Versions of the live changes, ascending.
    handles : int64[n]
        Their handles.
    next_handle : int
    details : Details
        Of the live subscriptions.
    damage : list of Damage
        Records that could not be read. If there are any, the other fields are incomplete.
    total_bytes, live_bytes : int
        Of the expressions and metadata of all changes, and of the live ones.
    """

    version: int
    total: int
    live: I8
    handles: I8
    next_handle: int
    details: Details
    damage: list[Damage]
    total_bytes: int
    live_bytes: int

    def check(self) -> None:
        """Raise `DamagedError` unless every record was read."""
        if self.damage:
            raise DamagedError(self.damage[0].description)

    def version_of(self, handle: U8) -> I8:
        """Return the version of the last change of each of these handles, all of which are live."""
        order = np.argsort(self.handles)
        found: I8 = self.live[order[np.searchsorted(self.handles, handle, sorter=order)]]
        return found


def groups(
    connection: sqlite3.Connection, path: Path, version: int, damage: list[Damage] | None = None
) -> Iterator[tuple[int, list[Change]]]:
    """Yield first version and changes of each intact group up to `version`; add the others to `damage`."""
    for row in _rows_until(connection, version):
        if isinstance(row, Row):
            yield row.first_version, decode_changes(row.body, path)
        elif damage is not None:
            damage.append(row)


def _rows_until(connection: sqlite3.Connection, version: int) -> Iterator[Row | Damage]:
    """Yield the rows that end at `version` at the latest, which must be in the log."""
    reached: int | None = 0
    for row in scan_rows(connection):
        if isinstance(row, Row) and row.last_version > version:
            return
        reached = row.last_version if isinstance(row, Row) else None
        yield row
    if reached is not None and reached < version:
        yield Damage(f"the versions {reached + 1} to {version} are missing")


def live_changes(connection: sqlite3.Connection, path: Path, version: int) -> LiveChanges:
    """Scan the log up to `version` and return its live changes."""
    damage: list[Damage] = []
    facts, sizes = array("q"), array("I")
    details = Details()
    for _, changes in groups(connection, path, version, damage):
        facts.extend([fact for one in changes for fact in (one.handle, one.version, one.operation)])
        sizes.extend(map(text_size_bytes, changes))
        details.follow(changes)
    handle, number, operation = np.array(facts, np.int64).reshape(-1, 3).T
    order = np.lexsort((number, handle))
    ordered = handle[order]
    last = order[np.append(ordered[1:] != ordered[:-1], True)] if len(order) else order
    live = np.sort(last[operation[last] != UNSUBSCRIBE])
    return LiveChanges(
        version,
        len(handle),
        number[live],
        handle[live],
        max(int(handle.max(initial=0)), read_state(connection, LogState).handle) + 1,
        details,
        damage,
        sum(sizes),
        int(np.asarray(sizes)[live].sum()),
    )


def kept_groups(connection: sqlite3.Connection, path: Path, found: LiveChanges) -> Iterator[list[Change]]:
    """Yield the live changes in groups of `GROUP_CHANGES`, in version order; raises `DamagedError`."""
    found.check()
    waiting: list[Change] = []
    for row in map(intact, _rows_until(connection, found.version)):
        waiting += _kept(decode_changes(row.body, path), found)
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


def compact(connection: sqlite3.Connection, path: Path, found: LiveChanges, is_scrub: bool = False) -> int:
    """Delete superseded changes if they are many or large, or for a scrub; return the number deleted.

    Raises
    ------
    sqlite3.Error
        The log is damaged or cannot be written.
    """
    found.check()
    dead = found.total - len(found.live)
    are_large = found.total_bytes - found.live_bytes >= max(
        DEAD_BYTES_MIN, DEAD_SHARE_MIN * found.total_bytes
    )
    if dead < max(DEAD_MIN, DEAD_SHARE_MIN * found.total) and not (are_large or is_scrub):
        return 0
    connection.execute("PRAGMA synchronous = NORMAL")  # only write order matters here
    for row in _merged_rows(connection, path, found):
        with write_lock(path):
            _rewrite(connection, row, found)
        time.sleep(PAUSE_S)
    return dead


def _merged_rows(connection: sqlite3.Connection, path: Path, found: LiveChanges) -> Iterator[Row]:
    """Yield rows that each replace a run of adjacent rows, and cover the same versions."""
    first = reached = run_count = waiting_bytes = 0
    waiting: list[Change] = []
    # One query per row, so that the log can be modified meanwhile.
    while row := next(map(intact, select_rows(connection, "WHERE first_version = ?", reached + 1)), None):
        if row.last_version > found.version:
            break
        changes = decode_changes(row.body, path)
        kept = _kept(changes, found)
        is_full = len(kept) >= GROUP_CHANGES // 2 or len(row.body) >= MERGED_BYTES // 2
        # The errors of refused items may quote their rules.
        if len(kept) == len(changes) and not waiting and is_full and row.refused is None:
            if run_count:
                yield Row(first, reached, encode_changes(waiting))
            reached, run_count = row.last_version, 0
            continue
        first = first if run_count else row.first_version
        reached, run_count = row.last_version, run_count + 1
        waiting += kept
        waiting_bytes += sum(map(text_size_bytes, kept))
        if max(len(waiting), run_count) >= GROUP_CHANGES or waiting_bytes >= MERGED_BYTES:
            yield Row(first, reached, encode_changes(waiting))
            waiting, run_count, waiting_bytes = [], 0, 0
    if run_count:
        yield Row(first, reached, encode_changes(waiting))


@fault_point("compaction.write")
def _rewrite(connection: sqlite3.Connection, row: Row, found: LiveChanges) -> None:
    with transaction(connection):
        _replace(connection, row, found)


@fault_point("compaction.replace")
def _replace(connection: sqlite3.Connection, row: Row, found: LiveChanges) -> None:
    state = read_state(connection, LogState)
    if state.handle < found.next_handle - 1:  # deleted handles must not be reused
        write_state(connection, msgspec.structs.replace(state, handle=found.next_handle - 1))
    connection.execute("DELETE FROM changes WHERE first_version BETWEEN ? AND ?", row[:2])
    insert_rows(connection, [row])
