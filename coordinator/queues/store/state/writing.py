"""Changes the alert state within a transaction of the outbox."""

import contextlib
import sqlite3
from collections import Counter
from collections.abc import Container, Iterator, Sequence
from itertools import compress

import msgspec

from pubsub_cluster.alerts.packing import Packs, alert_counts, has_alarms
from pubsub_cluster.coordinator.queues.store.state import alarm_index, newest_rows
from pubsub_cluster.coordinator.queues.store.state.jobs import (
    Correction,
    DropNewest,
    DropWithdrawals,
    EndLargeBatch,
    Page,
    Removal,
    Tally,
    Trim,
    Update,
)
from pubsub_cluster.coordinator.queues.store.state.schema import (
    IS_VISIBLE,
    LISTED,
    MARK_CHECKSUM,
    ORIGINS_KEPT,
    Totals,
    as_json,
    read_rows,
    sealed,
    signed,
)
from pubsub_cluster.coordinator.storage.sqlite_checks import (
    SQLITE_ERRORS,
    DamagedError,
    insert_rows,
    is_damage,
)

# Of one `EndLargeBatch`. The pages that it writes must fit the reserve.
DELETED_ROWS, DELETED_SIZE_BYTES, DELETED_MARKS = 1_024, 1 << 20, 16_384
KEPT_SIZE_BYTES = 1_024  # a key whose packs are all smaller is written again without looking what has changed
REMEMBERED_SIZE_BYTES = 32 << 20  # of `PackRows`, most of which the table's cache has anyway

_MARK = (
    f"INSERT OR REPLACE INTO alert_marks SELECT *, {MARK_CHECKSUM} "
    "FROM (SELECT number, ? AS nonce, ? AS is_new FROM alerts WHERE {})"
)
_ADD_COUNT = "(queue) DO UPDATE SET count = count + excluded.count"
_REPLACE_VALUE = "(number) DO UPDATE SET value = excluded.value"
_REPLACE_ORIGIN = "(slot) DO UPDATE SET origin = excluded.origin"


class MalformedError(DamagedError):
    """The tables of the alert state cannot be written. The transaction can be repeated after a `Reset`."""


class PackRows(dict[int, dict[bytes, int]]):
    """By crowded key, the row of each of its packs, so that an update writes only those that it changes.

    It is valid from one successful transaction to the next.
    """

    size_bytes = 0

    def forget(self) -> None:
        """Empty it."""
        self.clear()
        self.size_bytes = 0


@contextlib.contextmanager
def writing(
    connection: sqlite3.Connection, totals: Totals, tally: Tally, pack_rows: PackRows | None = None
) -> Iterator[Writer]:
    """Yield a writer, whose `totals` the caller must store afterwards; raises `MalformedError`."""
    try:
        yield (
            writer := Writer(
                connection,
                msgspec.structs.replace(totals),
                tally,
                PackRows() if pack_rows is None else pack_rows,
            )
        )
        writer.store_counts()
    except SQLITE_ERRORS as error:
        if is_damage(error) or isinstance(error, sqlite3.IntegrityError):  # a row has a number of the future
            raise MalformedError(str(error)) from error
        raise


class Writer:
    """The changes of one transaction. Counts follow the rows that are really added and deleted."""

    def __init__(
        self, connection: sqlite3.Connection, totals: Totals, tally: Tally, pack_rows: PackRows
    ) -> None:
        self._connection, self.totals, self._tally, self._pack_rows = connection, totals, tally, pack_rows
        self._has_removed = False

    def update(self, updates: Sequence[Update]) -> None:
        """Store the updates of records. Of a key that changes again, only the last state is written."""
        replaced: set[int] = set()
        keys, values = [], []
        for update in reversed(updates):
            for key, value in zip(*update.packs, strict=True):
                if key not in replaced:
                    keys.append(key)
                    values.append(value)
            if update.rows:
                self._delete(f"number IN {LISTED}", as_json(update.rows))
            else:
                replaced.update(update.keys)
        if any([update.rows for update in updates]):
            self._pack_rows.forget()
        else:
            keys, values = self._replace_crowded(keys, values, replaced)
        if len(replaced) == 1:  # for a list, SQLite makes a temporary table
            self._delete("key = ?", *signed(replaced))
        elif replaced:
            keys, values = self._overwrite(self._rows_of(replaced, updates), keys, values)
        self._append(Packs(keys, values))
        ranks = []
        origins: list[int] = []
        passed: list[int] = []
        for update in updates:
            self._add_withdrawals(update)
            self._close_large_batch(update.nonce)
            origins += update.origins
            passed += update.passed
            if update.ranks:
                ranks.append((update.ranks_number, update.ranks))
            if update.values:
                ranks.append((update.ranks_number + 1, newest_rows.values_row(update.values)))
        if ranks:
            insert_rows(self._connection, "newest_journal", ranks)
        self._add_origins(origins, passed)

    def write_ahead(self, update: Update) -> None:
        """Store a large batch's update, which does not count yet."""
        totals, nonce, last = self.totals, update.nonce, self.totals.last_number
        self._pack_rows.forget()
        if nonce not in totals.open_storms:
            totals.open_storms += (nonce,)
        parameters = nonce, False, as_json(signed(update.keys)), as_json(totals.open_storms)
        self._connection.execute(_MARK.format(f"key IN {LISTED} AND {IS_VISIBLE}"), parameters)
        self._append(update.packs)
        self._connection.execute(_MARK.format("number > ?"), (nonce, True, last))
        self._add_withdrawals(update)

    def remove(self, job: Removal) -> None:
        """Carry out a job that adds no data. The store does a `Reset` itself, outside the transaction."""
        self._has_removed = True
        if not isinstance(job, DropNewest | DropWithdrawals):
            self._pack_rows.forget()
        match job:
            case Trim():
                self._trim(job)
            case Correction(self.totals.reset_count, rows, alerts):
                self.totals.row_count += rows
                self._tally.alerts.update(dict(alerts))
            case DropNewest():
                newest_rows.drop(self._connection, job)
            case EndLargeBatch():
                job.is_done = self._end_large_batch(job.nonce)
            case DropWithdrawals(nonces):
                self._connection.execute(
                    f"DELETE FROM withdrawals WHERE nonce IN {LISTED}", [as_json(nonces)]
                )

    def recount(self, counts: Counter[int]) -> None:
        """Replace the stored counts."""
        self._connection.execute("DELETE FROM alert_counts")
        self.totals.pair_count = self.totals.counts_checksum = 0
        self._tally.alerts, self._tally.is_reset = counts, True

    def store_counts(self) -> None:
        """Add the tally to the stored counts, once and last."""
        changes, fewer = [], []
        for queue, count in self._tally.alerts.items():
            if count:
                changes.append((queue, count))
                self.totals.pair_count += count
                self.totals.counts_checksum += queue * count
            if count < 0:
                fewer.append(queue)
        insert_rows(self._connection, "alert_counts", changes, _ADD_COUNT)
        if fewer:
            statement = f"DELETE FROM alert_counts WHERE queue IN {LISTED} AND count = 0"
            self._connection.execute(statement, [as_json(fewer)])

    def _replace_crowded(
        self, keys: list[int], values: list[bytes], replaced: set[int]
    ) -> tuple[list[int], list[bytes]]:
        """Write the changed packs of crowded keys, and take these out of `replaced`; return the others."""
        known = self._pack_rows
        if known.size_bytes > REMEMBERED_SIZE_BYTES:
            known.forget()
        if (
            new := {key for key, value in zip(keys, values, strict=True) if len(value) >= KEPT_SIZE_BYTES}
            - known.keys()
        ):
            self._learn_rows(new)
        if not (after := {key: dict[bytes, int]() for key in replaced if key in known}):
            return keys, values
        added_keys, added, number = [], [], self.totals.last_number
        for key, value in zip(keys, values, strict=True):
            if key in after:
                if (row := known[key].pop(value, None)) is None:
                    added_keys.append(key)
                    added.append(value)
                    row = number = number + 1
                after[key][value] = row
        gone = Packs([key for key in after for _ in known[key]], [one for key in after for one in known[key]])
        self._remove(Page([row for key in after for row in known[key].values()], gone))
        self._append(Packs(added_keys, added))
        known.update(after)
        known.size_bytes += sum(map(len, added)) - gone.size_bytes
        replaced.difference_update(after)
        is_left = [key not in after for key in keys]
        return list(compress(keys, is_left)), list(compress(values, is_left))

    def _learn_rows(self, keys: set[int]) -> None:
        if self._connection.execute("SELECT 1 FROM alert_marks LIMIT 1").fetchone():
            return  # a row that a large batch has marked may be about to go
        page = read_rows(self._connection, f"key IN {LISTED}", [as_json(signed(keys))])
        rows = {key: dict[bytes, int]() for key in keys}
        for number, key, value in zip(page.numbers, *page.packs, strict=True):
            rows[key][value] = number
        if not page.damaged and sum(map(len, rows.values())) == len(page.numbers):
            self._pack_rows.update(rows)
            self._pack_rows.size_bytes += page.packs.size_bytes

    def _rows_of(self, keys: set[int], updates: Sequence[Update]) -> Page:
        known: dict[int, tuple[int, bytes]] = {}
        for update in () if self._has_removed else updates:
            if update.reset_count == self.totals.reset_count:
                known |= {key: row for key, row in update.known.items() if key in keys}
        page = read_rows(self._connection, f"key IN {LISTED}", [as_json(signed(keys - known.keys()))])
        page.numbers += [number for number, _ in known.values()]
        page.packs = Packs(
            [*page.packs.keys, *known], [*page.packs.values, *[one for _, one in known.values()]]
        )
        return page

    def _overwrite(self, page: Page, keys: list[int], values: list[bytes]) -> tuple[list[int], list[bytes]]:
        """Delete a page's rows, or give them new packs of their keys; return the other packs.

        Each heartbeat changes a pending alarm. If that keeps its row, the index of the keys need not change.
        """
        free = {
            (key, len(value)): number
            for number, key, value in zip(page.numbers, *page.packs, strict=True)
            if has_alarms(value)
        }
        if not free or self._connection.execute("SELECT 1 FROM alert_marks LIMIT 1").fetchone():
            self._remove(page)
            return keys, values
        rows = [free.pop(own, 0) for own in zip(keys, map(len, values), strict=True)]
        self._remove(page, set(rows))
        reused = Packs(list(compress(keys, rows)), list(compress(values, rows)))
        self._insert(list(filter(None, rows)), reused, _REPLACE_VALUE)
        is_left = [not one for one in rows]
        return list(compress(keys, is_left)), list(compress(values, is_left))

    def _append(self, packs: Packs) -> None:
        first = self.totals.last_number + 1
        self.totals.last_number += len(packs.keys)
        self._insert(range(first, first + len(packs.keys)), packs)

    def _insert(self, numbers: Sequence[int], packs: Packs, on_conflict: str = "") -> None:
        if numbers:
            rows = list(zip(numbers, signed(packs.keys), map(sealed, packs.keys, packs.values), strict=True))
            insert_rows(self._connection, "alerts", rows, on_conflict)
            if entries := alarm_index.entries_of(numbers, packs):
                alarm_index.insert(self._connection, entries, self._tally.waits)
                self._tally.pending_bytes.update(alarm_index.pending_bytes(entries, numbers, packs))
            self.totals.row_count += len(rows)
            self._tally.alerts.update(alert_counts(packs.values))

    def _delete(self, condition: str, *parameters: object) -> Page:
        """Delete rows, and return them."""
        self._remove(page := read_rows(self._connection, condition, parameters))
        return page

    def _remove(self, page: Page, overwritten: Container[int] = ()) -> None:
        if numbers := page.numbers + page.damaged:
            gone = [one for one in numbers if one not in overwritten]
            self._connection.execute(f"DELETE FROM alerts WHERE number IN {LISTED}", [as_json(gone)])
            if entries := alarm_index.entries_of(page.numbers, page.packs):
                alarm_index.delete(self._connection, entries)
                self._tally.pending_bytes.subtract(
                    alarm_index.pending_bytes(entries, page.numbers, page.packs)
                )
            self.totals.row_count -= len(numbers)
            self._tally.alerts.subtract(alert_counts(page.packs.values))
            self._tally.damaged_count += len(page.damaged)

    def _trim(self, job: Trim) -> None:
        page = self._delete(f"number IN {LISTED}", as_json(list(job.values)))
        numbers, keys, values = [], [], []
        for number, key, stored in zip(page.numbers, *page.packs, strict=True):
            is_current = job.read.get(number, stored) == stored
            job.has_conflict |= not is_current
            if (value := job.values.get(number) if is_current else stored) is not None:
                numbers.append(number)
                keys.append(key)
                values.append(value)
        self._insert(numbers, Packs(keys, values))

    def _end_large_batch(self, nonce: int) -> bool:
        connection, has_failed = self._connection, nonce in self.totals.open_storms
        some = "number IN (SELECT number FROM alert_marks WHERE nonce = ? AND is_new = ? ORDER BY 1 LIMIT ?)"
        query = f"SELECT total(length(value)), count(*) FROM alerts WHERE {some}"
        size_bytes, found = connection.execute(query, (nonce, has_failed, DELETED_ROWS)).fetchone()
        count = (
            DELETED_ROWS
            if size_bytes <= DELETED_SIZE_BYTES
            else 1 + int(found * DELETED_SIZE_BYTES / size_bytes)
        )
        self._delete(some, nonce, has_failed, count)
        connection.execute(f"DELETE FROM alert_marks WHERE {some}", (nonce, has_failed, count))
        connection.execute(f"DELETE FROM alert_marks WHERE {some}", (nonce, not has_failed, DELETED_MARKS))
        if connection.execute("SELECT 1 FROM alert_marks WHERE nonce = ? LIMIT 1", (nonce,)).fetchone():
            return False
        if has_failed:
            self.remove(DropWithdrawals([nonce]))
            self._close_large_batch(nonce)
        return True

    def _close_large_batch(self, nonce: int) -> None:
        if nonce in self.totals.open_storms:
            self.totals.open_storms = tuple(one for one in self.totals.open_storms if one != nonce)

    def _add_withdrawals(self, update: Update) -> None:
        if update.withdrawals:
            value = sealed(update.nonce, msgspec.msgpack.encode(update.withdrawals))
            self._connection.execute("INSERT INTO withdrawals VALUES (?, ?)", (update.nonce, value))

    def _add_origins(self, origins: list[int], passed: list[int]) -> None:
        counts = self.totals.origin_counts
        slots = [
            (2 * (at % ORIGINS_KEPT) + kind, origin)
            for kind, own in enumerate((origins, passed))
            if own
            for at, origin in enumerate(signed(own), counts[kind])
        ]
        insert_rows(self._connection, "origins", slots, _REPLACE_ORIGIN)
        self.totals.origin_counts = counts[0] + len(origins), counts[1] + len(passed)
