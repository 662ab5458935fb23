"""Moves the alert state of the outbox's formats 4 and 5 into its tables.

Those formats have a log of changed alerts, ``pair_log``. It is replayed for one range of keys at a time, to
save memory. Keys are written whole and ascending, so after any failure the next start continues behind the
last. The log stays until the end.
"""

import logging
import sqlite3
import time
import zlib
from collections.abc import Callable, Iterator, Mapping
from functools import partial

import msgspec
import numpy as np

from pubsub_cluster.alerts.columns import DTYPES, Alerts, counts_by_queue, joined, own_keys
from pubsub_cluster.alerts.packing import pack
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.base.progress import show_life
from pubsub_cluster.coordinator.queues.store.outbox_format import LogRange, OutboxState, read_queues
from pubsub_cluster.coordinator.queues.store.state.jobs import Tally, Update, Withdrawal
from pubsub_cluster.coordinator.queues.store.state.writing import writing
from pubsub_cluster.coordinator.steps import slices_of
from pubsub_cluster.coordinator.storage.sqlite_checks import (
    check_structure,
    read_state,
    transaction,
    write_state,
)

LOG_TABLE = (
    "CREATE TABLE pair_log (number INTEGER PRIMARY KEY, checksum INTEGER NOT NULL, value BLOB NOT NULL)"
)
STEP_ALERTS = 1 << 17  # of one transaction
RANGE_ALERTS_MIN, RANGES_MAX = 1 << 20, 8
PROGRESS_S = 2.0

_QUEUE = Alerts._fields.index("queue")  # this column has no zeros
_STORED_DTYPES = [np.dtype(dtype).newbyteorder("<") for dtype in DTYPES[: Alerts._fields.index("alarm")]]

log = logging.getLogger("pubsub_cluster.coordinator")


class Entry(msgspec.Struct, array_like=True):
    """A row of the log. A row written `ahead` counts only if a later row `completes` its large batch."""

    columns: list[bytes]  # of `Alerts`; one that has only zeros is empty
    origins: list[int] = []
    withdrawals: list[Withdrawal] = []
    begins_rewrite: bool = False
    ends_rewrite: bool = False
    passed: list[int] = []
    ahead: int = 0
    completes: int = 0

    @property
    def alert_count(self) -> int:
        """The number of alerts that it adds, changes or, if they are blank, removes."""
        return len(self.columns[_QUEUE]) // _STORED_DTYPES[_QUEUE].itemsize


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
    state, completed, total = read_state(connection, OutboxState), {0}, 0
    if (rows := state.pairs).first <= rows.last:
        log.info("upgrading the alert state: reading %s log entries", f"{rows.last - rows.first + 1:,}")
    for number, entry in enumerate(scan_log(connection, rows), rows.first):
        show_life()
        if entry is None:  # it may have ended any match, so all that precedes it must be reported again
            rows = LogRange(number + 1, rows.last)
        else:
            completed.add(entry.completes)
            total += entry.alert_count
    if not (is_intact := rows == state.pairs):
        check_structure(connection)

    def entries(rows: LogRange) -> Iterator[Entry]:
        return (one for one in scan_log(connection, rows) if one is not None and one.ahead in completed)

    _move_alerts(connection, state, partial(entries, rows), min(1 + total // RANGE_ALERTS_MIN, RANGES_MAX))
    last = _without_alerts(entries(state.pairs))
    with transaction(connection):
        state.pairs = LogRange()
        _store(connection, state, last)
        connection.execute("DROP TABLE pair_log")
    if total:
        log.info("the alert state is upgraded, and has %s alerts", f"{state.alerts.pair_count:,}")
    return is_intact


def _move_alerts(
    connection: sqlite3.Connection,
    state: OutboxState,
    entries: Callable[[], Iterator[Entry]],
    range_count: int,
) -> None:
    masks = {
        queue.number: state.alerts.mask_of(definition.tenant)
        for queue, definition in read_queues(connection, state)
        if definition is not None
    }
    (moved,) = connection.execute("SELECT max(key) FROM alerts").fetchone()
    width, due_s = -(-(2**64) // range_count), time.monotonic()
    for low in range(INT64_MIN if moved is None else moved + 1, INT64_MAX + 1, width):
        alerts = _changes_between(entries(), masks, low, min(low + width - 1, INT64_MAX))
        order = alerts.key.view(np.int64).argsort(kind="stable")
        keys, start = alerts.key.view(np.int64)[order], 0
        while start < len(keys):
            show_life()
            if time.monotonic() >= due_s:
                due_s = time.monotonic() + PROGRESS_S
                log.info("upgrading the alert state: %d%% done", 100 * (keys.item(start) - INT64_MIN) >> 64)
            stop = int(keys.searchsorted(keys[: start + STEP_ALERTS][-1], "right"))
            latest_first, start = alerts.take(order[start:stop][::-1]), stop
            _, latest = np.unique(latest_first.identities(), return_index=True)
            with transaction(connection):
                _store(connection, state, Update(packs=pack(latest_first.take(np.sort(latest)))))
        del alerts, order, keys


def _changes_between(entries: Iterator[Entry], masks: Mapping[int, int], low: int, high: int) -> Alerts:
    """Return the changes, in order, of the signed keys from `low` to `high`."""
    parts = []
    for some in slices_of(entries, lambda entry: entry.alert_count, STEP_ALERTS, STEP_ALERTS):
        show_life()
        columns = (
            np.frombuffer(
                b"".join([one.columns[at] or bytes(one.alert_count * kind.itemsize) for one in some]), kind
            )
            for at, kind in enumerate(_STORED_DTYPES)
        )
        keys = (alerts := _masked(Alerts.padded(*columns), masks)).key.view(np.int64)
        parts.append(alerts.take(((keys >= low) & (keys <= high)).nonzero()[0]))
    return joined(parts)


def _masked(alerts: Alerts, masks: Mapping[int, int]) -> Alerts:
    """Return the alerts of existing queues, under their present keys."""
    queues = [queue for queue, _ in counts_by_queue(alerts.queue)]
    if not masks.keys() >= set(queues):
        alerts = alerts.take(np.isin(alerts.queue, list(masks.keys() & queues)))
    mask = np.array([masks.get(queue, 0) for queue in queues], np.uint64)[
        np.searchsorted(queues, alerts.queue)
    ]
    return alerts._replace(key=alerts.key ^ mask * (alerts.key != own_keys(alerts.rule, alerts.queue)))


def _without_alerts(entries: Iterator[Entry]) -> Update:
    withdrawals, origins, passed = [], dict[int, None](), dict[int, None]()
    for entry in entries:
        withdrawals += entry.withdrawals
        if entry.ends_rewrite:  # it has all of them again
            origins, passed = {}, {}
        origins.update(dict.fromkeys(entry.origins))
        passed.update(dict.fromkeys(entry.passed))
    return Update(withdrawals=withdrawals, origins=list(origins), passed=list(passed))


def _store(connection: sqlite3.Connection, state: OutboxState, update: Update) -> None:
    with writing(connection, state.alerts, Tally()) as writer:
        writer.update([update])
    state.alerts = writer.totals
    write_state(connection, state)
