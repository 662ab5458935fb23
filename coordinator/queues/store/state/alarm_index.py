"""The table ``alarms``, which finds the rows of ``alerts`` that have a queue's open or pending alarms.

Its entries follow from the rows, and change with them. The *place* of pending alarms is when their wait
began, and not when it ends, so a change of the settings changes no entry. That of others is their key.
A damaged row leaves its entries behind, so only those of existing rows count.
"""

import sqlite3
from collections import Counter
from collections.abc import Iterable, Sequence

from pubsub_cluster.alerts.packing import Packs, alarms_of
from pubsub_cluster.alerts.transitions import KEEPS_EVENT, TIMED, Alarm
from pubsub_cluster.coordinator.queues.store.state.jobs import Ranges, Waits
from pubsub_cluster.coordinator.queues.store.state.schema import (
    CRC_SIZE_BYTES,
    IS_VISIBLE,
    LISTED,
    Totals,
    as_json,
    decode_integers,
    integers,
    signed,
)
from pubsub_cluster.coordinator.storage.sqlite_checks import insert_rows

Entry = tuple[int, int, int, int]
_FIELDS = ", ".join(f"json_extract(value, '$[{at}]')" for at in range(4))
_IS_LISTED = f"(queue, alarm, place, row) IN (SELECT {_FIELDS} FROM json_each(?))"
_OWN = f"alarms CROSS JOIN alerts ON number = row WHERE queue = ? AND alarm = ? AND {IS_VISIBLE}"


def entries_of(numbers: Sequence[int], packs: Packs) -> list[Entry]:
    """Return the entries of some rows."""
    keys = signed(packs.keys)
    return [
        (queue, alarm, began if alarm in TIMED else keys[at], numbers[at])
        for at, queue, alarm, began in alarms_of(packs.values)
    ]


def insert(connection: sqlite3.Connection, entries: list[Entry], waits: Waits) -> None:
    """Store entries, and add those of pending alarms to `waits`."""
    insert_rows(connection, "alarms", entries)
    for queue, alarm, began in {entry[:3] for entry in entries if entry[1] in TIMED}:
        waits.widen({(queue, alarm): (began, began)})


def delete(connection: sqlite3.Connection, entries: list[Entry]) -> None:
    """Delete entries."""
    connection.execute(f"DELETE FROM alarms WHERE {_IS_LISTED}", [as_json(entries)])


def pending_bytes(entries: list[Entry], numbers: Sequence[int], packs: Packs) -> Counter[int]:
    """Return the stored size of those of some rows that keep an event. A row's queues have equal parts."""
    values, found = dict(zip(numbers, packs.values, strict=True)), Counter[int]()
    uses = {(queue, row) for queue, alarm, _, row in entries if alarm != Alarm.OPEN}
    queue_counts = Counter([row for _, row in uses])
    for queue, row in uses:
        found[queue] += (CRC_SIZE_BYTES + len(values[row])) // queue_counts[row]
    return found


def all_pending_bytes(connection: sqlite3.Connection, queues: Iterable[int]) -> Counter[int]:
    """Return `pending_bytes` of the whole table for some queues. It reads no event."""
    query = (
        "SELECT queue, ifnull(sum(length(value) / queue_count), 0) FROM "
        "(SELECT *, count(*) OVER (PARTITION BY row) AS queue_count FROM (SELECT DISTINCT queue, row "
        f"FROM alarms WHERE queue IN {LISTED} AND alarm IN {tuple(map(int, KEEPS_EVENT))})) "
        "CROSS JOIN alerts ON number = row GROUP BY queue"
    )
    return Counter(dict(connection.execute(query, [as_json(list(queues))])))


def has_all(connection: sqlite3.Connection, entries: list[Entry]) -> bool:
    """Return whether these entries can be found."""
    query = f"SELECT count(*) FROM alarms WHERE {_IS_LISTED}"
    return not entries or connection.execute(query, [as_json(entries)]).fetchone()[0] == len(entries)


def waits_of(connection: sqlite3.Connection, queues: Iterable[int], totals: Totals) -> Waits:
    """Return the waits of some queues."""
    first, found = f"SELECT CAST(place AS INTEGER) FROM {_OWN} ORDER BY place", Waits()
    for own in [(queue, alarm) for queue in queues for alarm in TIMED]:
        parameters = 2 * (*own, as_json(totals.open_storms))
        if None not in (
            ends := connection.execute(f"SELECT ({first}), ({first} DESC)", parameters).fetchone()
        ):
            found[own] = ends
    return found


def select(
    connection: sqlite3.Connection, column: str, ranges: Ranges, count_max: int, totals: Totals
) -> list[int]:
    """Return a column of the first entries in some ranges."""
    query = f"SELECT {column} FROM {_OWN} AND place BETWEEN ? AND ? ORDER BY place LIMIT ?"
    found: list[int] = []
    for queue, alarm, low, high in ranges:
        parameters = queue, alarm, as_json(totals.open_storms), low, high, count_max - len(found)
        found += decode_integers(
            connection.execute(f"SELECT {integers(column)} FROM ({query})", parameters).fetchone()[0]
        )
    return found
