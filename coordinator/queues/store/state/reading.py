"""Reads the alert state: pages for the poll loop, the little that a start needs, and all for a check."""

import sqlite3
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator
from itertools import accumulate
from typing import NamedTuple

import msgspec

from pubsub_cluster.alerts.packing import ALERT_SIZE_BYTES, PACK_ALERTS_MAX, alert_counts
from pubsub_cluster.alerts.transitions import Alarm
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.coordinator.queues.store.state import alarm_index, newest_rows
from pubsub_cluster.coordinator.queues.store.state.jobs import Correction, Page, Read, Waits, Withdrawal
from pubsub_cluster.coordinator.queues.store.state.schema import (
    IS_VISIBLE,
    LISTED,
    MARK_CHECKSUM,
    ORIGINS_KEPT,
    Totals,
    as_json,
    decode_integers,
    integers,
    read_rows,
    signed,
    unsealed,
    unsigned,
)
from pubsub_cluster.coordinator.storage.sqlite_checks import SQLITE_ERRORS, DamagedError, is_damage

LISTED_KEYS = 1_024  # after a start, each costs the filter a page fault
CORRECTED_QUEUES_MAX = 1_000  # by one check, whose report must fit into a pipe
CHECKED_ROWS = 1_024  # at a time

_decode_withdrawals = msgspec.msgpack.Decoder(list[Withdrawal]).decode


def read_page(connection: sqlite3.Connection, job: Read, totals: Totals) -> Page:
    """Carry out a read. Its statements need no common snapshot, since a row never gets another key."""
    try:
        page = _read_rows(connection, job, totals) if job.keys is None or job.keys else Page()
        if job.due:
            page.waits = alarm_index.waits_of(connection, [job.due[0][0]], totals)
        if job.ranked:
            page.ranks = newest_rows.read(connection, job.ranked)
        if job.valued:
            page.values = newest_rows.read_values(connection, job.valued)
        if job.open_from is not None:
            page.open_keys = _list_keys(connection, *job.open_from, job.row_count_max, totals, job.open_alarm)
        if job.list_from is not None:
            page.listed = _list_keys(connection, None, job.list_from, LISTED_KEYS, totals)
    except SQLITE_ERRORS as error:
        if not is_damage(error):
            raise
        return Page(is_malformed=True)
    return page


def _list_keys(
    connection: sqlite3.Connection,
    queue: int | None,
    first: int,
    count: int,
    totals: Totals,
    alarm: int = Alarm.OPEN,
) -> list[int]:
    if queue is None:
        query = f"SELECT {integers('key')} FROM (SELECT key FROM alerts WHERE key >= ? ORDER BY key LIMIT ?)"
        keys = decode_integers(connection.execute(query, (first, count)).fetchone()[0])
    else:
        keys = alarm_index.select(connection, "place", [(queue, alarm, first, INT64_MAX)], count, totals)
    if [first, *keys] != sorted([first, *keys]):
        raise DamagedError("the index of the alert state is out of order")
    return keys


def _read_rows(connection: sqlite3.Connection, job: Read, totals: Totals) -> Page:
    parameters: tuple[object, ...] = ()
    if job.due:
        condition = f"number IN {LISTED} AND +number > ?"
        parameters = (as_json(alarm_index.select(connection, "row", job.due, job.row_count_max, totals)),)
    elif job.keys is None:  # a large batch's rows may refer to notifications that do not exist yet
        condition = "number NOT IN (SELECT number FROM alert_marks) AND number > ? ORDER BY number"
    else:  # the plus keeps SQLite from scanning by number
        condition = f"key IN {LISTED} AND {IS_VISIBLE} AND +number > ?"
        parameters = as_json(signed(job.keys)), as_json(totals.open_storms)
    query = f"SELECT number, key, length(value) AS size FROM alerts WHERE {condition} LIMIT ?"
    found = connection.execute(
        f"SELECT {integers('number', 'key', 'size')} FROM ({query})",
        (*parameters, job.after, job.row_count_max),
    ).fetchone()
    numbers, keys, sizes = map(decode_integers, found)
    rows = sorted(zip(numbers, unsigned(keys), sizes, strict=True))
    if rows and rows[0][0] <= job.after:
        raise DamagedError("the rows of the alert state are out of order")
    count = bisect_left(list(accumulate([size for *_, size in rows], initial=0)), job.size_bytes_max)
    chosen = {number: key for number, key, _ in rows[:count]}
    page = read_rows(connection, f"number IN {LISTED}", [as_json(list(chosen))]) if chosen else Page()
    if list(map(chosen.get, page.numbers)) != list(page.packs.keys):
        raise DamagedError("the index of the alert state leads to other keys")
    for _, key, size in rows:
        page.sizes[key] = page.sizes.get(key, 0) + min(size, PACK_ALERTS_MAX * ALERT_SIZE_BYTES)
    if count < len(rows) or len(rows) == job.row_count_max:
        page.following = max(chosen, default=job.after)
    return page


class Restored(NamedTuple):
    """What a start needs.

    Attributes
    ----------
    counts : Counter of int
        Alerts by queue.
    origins, passed : list of int
        The oldest first.
    withdrawals : list of (int, list of Withdrawal or None)
        By nonce, in order; None if they are damaged. The checkpoint after them may be missing.
    large_batches : list of int
        Those that need `EndLargeBatch`.
    ranks, has_moved_ranks
        See `NewestRanks`.
    pending_bytes : Counter of int
        See `AlertTable`.
    """

    counts: Counter[int]
    origins: list[int]
    passed: list[int]
    withdrawals: list[tuple[int, list[Withdrawal] | None]]
    large_batches: list[int]
    waits: Waits
    ranks: list[tuple[int, bytes]]
    has_moved_ranks: bool
    pending_bytes: Counter[int]


def restore(connection: sqlite3.Connection, totals: Totals) -> Restored:
    """Read the small tables; raises `DamagedError` if it is unknown which rows count."""
    if not totals.has_tables:
        return Restored(Counter(), [], [], [], [], Waits(), [], False, Counter())
    if connection.execute(f"SELECT 1 FROM alert_marks WHERE checksum IS NOT {MARK_CHECKSUM}").fetchone():
        raise DamagedError("the marks of a storm are damaged")
    connection.execute("SELECT 1 FROM alerts INDEXED BY alert_keys WHERE key = 0")
    slots, (origins, passed) = _mapping(connection, "origins", "slot", "origin"), (list[int](), list[int]())
    for kind, (own, count) in enumerate(zip((origins, passed), totals.origin_counts, strict=True)):
        used = [2 * (at % ORIGINS_KEPT) + kind for at in range(max(0, count - ORIGINS_KEPT), count)]
        own += unsigned(filter(None, map(slots.get, used)))
    withdrawals = []
    query = "SELECT ifnull(CAST(nonce AS INTEGER), 0), CAST(value AS BLOB) FROM withdrawals ORDER BY rowid"
    for nonce, stored in connection.execute(query):
        if nonce not in totals.open_storms:
            value = unsealed(nonce, stored or b"")
            withdrawals.append((nonce, None if value is None else _decode_withdrawals(value)))
    marked = [nonce for (nonce,) in connection.execute("SELECT DISTINCT nonce FROM alert_marks")]
    counts = Counter(_mapping(connection, "alert_counts", "queue", "count"))
    queues = [number for (number,) in connection.execute("SELECT number FROM definitions")]
    return Restored(
        counts,
        origins,
        passed,
        withdrawals,
        sorted({*marked, *totals.open_storms}),
        alarm_index.waits_of(connection, queues, totals),
        newest_rows.read_journal(connection),
        bool(connection.execute("SELECT 1 FROM newest LIMIT 1").fetchone()),
        alarm_index.all_pending_bytes(connection, counts),
    )


def _mapping(connection: sqlite3.Connection, table: str, key: str, value: str) -> dict[int, int]:
    keys, values = connection.execute(f"SELECT {integers(key, value)} FROM {table}").fetchone()
    return dict(zip(decode_integers(keys), decode_integers(values), strict=True))


def are_intact(counts: Counter[int], totals: Totals) -> bool:
    """Return whether the stored counts have their stored sums."""
    checksum = sum(queue * count for queue, count in counts.items())
    return (counts.total(), checksum) == (totals.pair_count, totals.counts_checksum)


def count_alerts(connection: sqlite3.Connection) -> Counter[int]:
    """Read all rows, and return the intact alerts by queue."""
    counts: Counter[int] = Counter()
    for page in _all_pages(connection):
        counts.update(alert_counts(page.packs.values))
    return counts


def check(connection: sqlite3.Connection, totals: Totals) -> tuple[int, Correction | None]:
    """Read everything within a transaction; return the damaged or missing rows, and any correction.

    Raises one of `SQLITE_ERRORS` if the tables are malformed, so that a key's rows might be overlooked.
    """
    row_count, damaged_count, alerts = -totals.row_count, 0, Counter[int]()
    for page in _all_pages(connection):
        row_count += len(page.numbers) + len(page.damaged)
        damaged_count += len(page.damaged)
        alerts.update(alert_counts(page.packs.values))
        if not alarm_index.has_all(connection, alarm_index.entries_of(page.numbers, page.packs)):
            raise DamagedError("the index of the alarms lacks some")
    # SQLite's own comparison of an index with its table seeks once for each row.
    sums = "SELECT count(*), sum((key % 2147483647) * (number % 65521 + 1) % 2147483647) FROM alerts"
    of_table = connection.execute(f"{sums} NOT INDEXED").fetchone()
    if of_table != connection.execute(f"{sums} INDEXED BY alert_keys WHERE key NOT NULL").fetchone():
        raise DamagedError("the index of the alert state differs from its table")
    restored = restore(connection, totals)
    damaged_count += sum(some is None for _, some in restored.withdrawals)
    if not are_intact(restored.counts, totals):  # the next start counts again
        return damaged_count + abs(row_count) + 1, None
    alerts.subtract(restored.counts)
    wrong = [one for one in alerts.items() if one[1]][:CORRECTED_QUEUES_MAX]
    return damaged_count + abs(row_count), Correction(
        totals.reset_count, row_count, wrong
    ) if row_count or wrong else None


def _all_pages(connection: sqlite3.Connection) -> Iterator[Page]:
    condition, after = "number IN (SELECT number FROM alerts WHERE number > ? ORDER BY number LIMIT ?)", 0
    while True:
        page = read_rows(connection, condition, (after, CHECKED_ROWS))
        if (last := max(page.numbers + page.damaged, default=0)) <= after:
            return
        yield page
        after = last
