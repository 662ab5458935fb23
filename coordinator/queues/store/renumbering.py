"""Moves an outbox that comes from a backup past all sequences that the lost host may have given out.

Clients outlive the host. If a sequence came again, a receiver would take a new notification for a repeat, and
an old receipt would delete it. Two starts from one backup share nothing but the clock, so the new sequences
begin at a number that grows with the time.

A named queue's backlog keeps its sequences, since receipts and ``webhook-id`` are made of them. A durable
receiver's backlog moves too, because its client counts every gap as dropped notifications.
"""

import secrets
import sqlite3

import msgspec

from pubsub_cluster.coordinator.queues.backlog.stored import StoredQueue
from pubsub_cluster.coordinator.queues.store import outbox_format
from pubsub_cluster.coordinator.storage.sqlite_checks import read_meta, write_meta
from pubsub_cluster.storage.checked_json import decode_checked, encode_checked

SEQUENCES_PER_S = 100_000  # more than one queue gets on average, from one recovery to the next
EPOCH_S = 1_735_689_600  # 2025-01-01
CLOCK_SEQUENCE_MAX = 2**48 - 2**44  # reached in 2108; alerts store 48 bits of a sequence
BLIND_STEP = 2**38  # a month of the clock's sequences
_KEY = "first sequence"


class _Recovery(msgspec.Struct):
    sequence: int = 1
    taken_at: float | None = None  # of its backup


def _last_recovery(connection: sqlite3.Connection) -> _Recovery:
    try:
        return msgspec.convert(decode_checked(read_meta(connection, _KEY) or b""), _Recovery)
    except ValueError, msgspec.ValidationError:
        return _Recovery()


def first_sequence(connection: sqlite3.Connection) -> int:
    """Return where new queues begin: 1, unless the outbox comes from a backup."""
    return _last_recovery(connection).sequence


def first_unused(highest: int, taken_at: float, now: float) -> int:
    """Return the first sequence after a recovery, given the highest in the backup and when that began."""
    by_clock = int((now - EPOCH_S) * SEQUENCES_PER_S)
    could_be_used = highest + (now - taken_at) * SEQUENCES_PER_S
    if now > taken_at and could_be_used < by_clock < CLOCK_SEQUENCE_MAX:
        return by_clock
    # One of the hosts has a wrong clock. Chance then keeps two starts apart.
    return highest + BLIND_STEP + secrets.randbelow(BLIND_STEP)


def renumber(
    connection: sqlite3.Connection, state: outbox_format.OutboxState, taken_at: float, now: float
) -> int:
    """Move all queues in the caller's transaction, and return the new `first_sequence`."""
    if _last_recovery(connection).taken_at == taken_at:  # an interrupted start has done it
        return first_sequence(connection)
    rows = {row.number: row for row, _ in outbox_format.read_queues(connection, state)}
    receivers = {number for number, row in rows.items() if row.owner}
    recorded: dict[int, int] = {}  # the last sequence in the records, by queue
    with_receivers: set[int] = set()
    for record, header in outbox_format.scan_headers(connection):
        for share in header.shares if header else ():
            recorded[share.queue] = max(recorded.get(share.queue, 0), share.first + share.count - 1)
            if share.queue in receivers:
                with_receivers.add(record)
    highest = max([first_sequence(connection), *recorded.values(), *map(_last, rows.values())])
    first = first_unused(highest, taken_at, now)
    for record in with_receivers:
        if (header := outbox_format.read_header(connection, record)) is not None:
            for share in header.shares:
                if share.queue in receivers:
                    share.first += first - rows[share.queue].head
            outbox_format.update_header(connection, header)
    moved = [
        _shifted(row, first) if number in receivers else _with_gap(row, recorded.get(number, 0), first)
        for number, row in rows.items()
    ]
    outbox_format.update_queues(connection, moved)
    write_meta(connection, _KEY, encode_checked(_Recovery(first, taken_at)).decode())
    return first


def _last(row: StoredQueue) -> int:
    return max(row.last, row.head - 1)


def _shifted(row: StoredQueue, first: int) -> StoredQueue:
    shift = first - row.head
    return row._replace(acked=row.acked + shift, head=first, last=_last(row) + shift)


def _with_gap(row: StoredQueue, last_recorded: int, first: int) -> StoredQueue:
    """The row must also count the records that came after it, or a start could not notice their loss."""
    waiting = _last(row) - row.head + 1 if row.waiting is None else row.waiting
    return row._replace(last=first - 1, waiting=waiting + max(0, last_recorded - _last(row)))
