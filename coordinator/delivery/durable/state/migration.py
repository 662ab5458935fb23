"""Moves the alert state of the outbox's formats 4 and 5 into its tables.

Those formats have a log of changed pairs, ``pair_log``. Each transaction applies its oldest rows and deletes
them. So the migration needs little free space, and the next start continues it after any failure.
"""

from __future__ import annotations

import logging
import sqlite3
import time
import zlib
from collections.abc import Iterator, Mapping

import msgspec
import numpy as np

from pubsub_cluster.alerts.packing import pack, unpack
from pubsub_cluster.alerts.pairs import DTYPES, Pairs, joined
from pubsub_cluster.alerts.timeline import own_keys
from pubsub_cluster.base.grouping import distinct
from pubsub_cluster.coordinator.delivery.durable.news.policies import tenant_mask
from pubsub_cluster.coordinator.delivery.durable.outbox_format import LogRange, OutboxState, read_queues
from pubsub_cluster.coordinator.delivery.durable.state.jobs import Tally, Update, Withdrawal
from pubsub_cluster.coordinator.delivery.durable.state.schema import LISTED, as_json, read_rows, signed
from pubsub_cluster.coordinator.delivery.durable.state.writing import writing
from pubsub_cluster.coordinator.storage.sqlite_checks import (
    check_structure,
    read_state,
    transaction,
    write_state,
)

LOG_TABLE = (
    "CREATE TABLE pair_log (number INTEGER PRIMARY KEY, checksum INTEGER NOT NULL, value BLOB NOT NULL)"
)
STEP_PAIRS, ENTRY_PAIRS = 1 << 17, 16  # an entry is as much work as so many pairs
PROGRESS_S = 2.0

_STORED_DTYPES = [np.dtype(dtype).newbyteorder("<") for dtype in DTYPES]

log = logging.getLogger("pubsub_cluster.coordinator")


class Entry(msgspec.Struct, array_like=True):
    """A row of the log. One that a storm wrote `ahead` counts only if a later one `completes` that storm."""

    columns: list[bytes]  # of `Pairs`; one that has only zeros is empty
    origins: list[int] = []
    withdrawals: list[Withdrawal] = []
    begins_rewrite: bool = False
    ends_rewrite: bool = False
    passed: list[int] = []
    ahead: int = 0
    completes: int = 0

    def pairs(self) -> Pairs:
        """Return the pairs that it adds, changes or, if they are blank, removes."""
        stored = list(zip(self.columns, _STORED_DTYPES, strict=True))
        size = max(len(data) // kind.itemsize for data, kind in stored)
        return Pairs._make(
            np.frombuffer(data, kind) if data else np.zeros(size, kind) for data, kind in stored
        )


_decode = msgspec.msgpack.Decoder(Entry).decode


def scan_log(connection: sqlite3.Connection, stored: LogRange) -> Iterator[Entry | None]:
    """Yield the entry of each number in turn, or None if it is damaged or missing."""
    query = "SELECT checksum, CAST(value AS BLOB) FROM pair_log WHERE number = ?"
    for number in range(stored.first, stored.last + 1):
        checksum, value = connection.execute(query, (number,)).fetchone() or (None, b"")
        is_intact = value and zlib.crc32(value, zlib.crc32(b"%d" % number)) == checksum
        yield _decode(value) if is_intact else None


def move_log(connection: sqlite3.Connection) -> bool:
    """Move all of the log and drop it; return whether it was intact."""
    state, completed, total, is_intact = read_state(connection, OutboxState), {0}, 0, True
    for entry in scan_log(connection, state.pairs):
        if entry is None:
            is_intact = False
        else:
            completed.add(entry.completes)
            total += entry.pairs().size
    if not is_intact:
        check_structure(connection)
    masks = {
        queue.number: tenant_mask(state.alerts.secret, definition.tenant)
        for queue, definition in read_queues(connection, state)
        if definition is not None
    }
    moved, due_s = 0, time.monotonic()
    while state.pairs.first <= state.pairs.last:
        if time.monotonic() >= due_s:
            due_s = time.monotonic() + PROGRESS_S
            log.info("upgrading the alert state: %s of %s changes done", f"{moved:,}", f"{total:,}")
        with transaction(connection):
            moved += _move_some(connection, state, completed, masks)
    with transaction(connection):
        connection.execute("DROP TABLE pair_log")
    if total:
        log.info("the alert state is upgraded, and has %s pairs", f"{state.alerts.pair_count:,}")
    return is_intact


def _move_some(
    connection: sqlite3.Connection, state: OutboxState, completed: set[int], masks: Mapping[int, int]
) -> int:
    """Move the next entries, and return how many pairs they had."""
    parts, updates, entry_count, pair_count = list[Pairs](), list[Update](), 0, 0
    with writing(connection, state.alerts, Tally()) as writer:
        for entry in scan_log(connection, state.pairs):
            entry_count += 1
            if entry is None:  # it may have ended any match, so all that precedes it must be news again
                writer.forget_all()
                parts = []
                continue
            pair_count += (pairs := entry.pairs()).size
            if entry.ahead in completed:
                parts.append(pairs)
                updates.append(
                    Update(withdrawals=entry.withdrawals, origins=entry.origins, passed=entry.passed)
                )
            if pair_count + ENTRY_PAIRS * entry_count >= STEP_PAIRS:
                break
        state.pairs = msgspec.structs.replace(state.pairs, first=state.pairs.first + entry_count)
        connection.execute("DELETE FROM pair_log WHERE number < ?", (state.pairs.first,))
        writer.update([*updates, _merged(connection, _masked(joined(parts), masks))])
    state.alerts = writer.totals
    write_state(connection, state)
    return pair_count


def _masked(pairs: Pairs, masks: Mapping[int, int]) -> Pairs:
    """Return the pairs of existing queues, under their present keys."""
    pairs = pairs.take(np.isin(pairs.queue, list(masks)))
    queues, at = np.unique(pairs.queue, return_inverse=True)
    mask = np.array([masks[queue] for queue in queues.tolist()], np.uint64)[at]
    return pairs._replace(key=pairs.key ^ mask * (pairs.key != own_keys(pairs.rule, pairs.queue)))


def _merged(connection: sqlite3.Connection, changes: Pairs) -> Update:
    keys = distinct(changes.key).tolist()
    stored = read_rows(connection, f"key IN {LISTED}", [as_json(signed(keys))])
    pairs = joined([unpack(stored.packs), changes])
    _, from_end = np.unique(pairs.identities()[::-1], return_index=True)
    return Update(keys, pack(pairs.take(np.sort(pairs.size - 1 - from_end))))
