"""The newest rank of each key of the queues with `order_by`, and the records of its watched values.

They change with every event, and a row changed in place would write a page each time. So a record only
appends its entries to a journal, which is also kept in memory. Once that is full, they move to the table in
the order of their keys. As in `table`, only a tenant's delivery task queue reads or changes its keys.
"""

import contextlib
import copy
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import repeat

import numpy as np

from pubsub_cluster.alerts.ordering import NO_RANK
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.limits import INT64_MIN
from pubsub_cluster.coordinator.queues.deduplication.table import AlertTable
from pubsub_cluster.coordinator.queues.store.state.jobs import DropNewest, MoveNewest, Read, Update
from pubsub_cluster.coordinator.queues.store.state.newest_rows import ENTRY, by_key, intact, split_journal
from pubsub_cluster.coordinator.runner import Runner, TaskQueue
from pubsub_cluster.coordinator.steps import Steps

JOURNAL_ENTRIES = 1 << 17  # about 20 MiB; as many again may come while these move
ROW_ENTRIES_MIN = 16  # what a row of the journal counts as
STEP_ENTRIES = 2_048  # each may have a page of its own
VALUE_SIZE_BYTES = 128  # a record of watched values counts as one entry, and one more for each so many bytes
RETRY_S, FIRST_EXPIRY_S, EXPIRY_S = 1.0, 600, 6 * 3_600
TASK_QUEUE, EXPIRY_TASK_QUEUE = TaskQueue("sweep", name="newest"), TaskQueue("sweep", name="oldest")
_NO_ENTRY = bytes(ENTRY.itemsize)


@dataclass(slots=True)
class _Journal:
    """The committed entries of the rows up to the number `through`."""

    entries: dict[int, bytes] = field(default_factory=dict)
    weight: int = 0
    through: int = 0
    values: dict[int, bytes] = field(default_factory=dict)


class NewestRanks:
    """`rows` are those of the stored journal; `has_moved` says whether the table has any."""

    def __init__(
        self,
        table: AlertTable,
        runner: Runner,
        rows: list[tuple[int, bytes]],
        has_moved: bool,
        on_damage: Callable[[int], None],
    ) -> None:
        self._table, self._runner, self._has_moved, self._on_damage = table, runner, has_moved, on_damage
        data, values, damaged_count = split_journal([value for _, value in rows])
        on_damage(damaged_count)
        self._last_number = rows[-1][0] if rows else 0
        entry_count = sum([len(value) for _, value in rows]) // ENTRY.itemsize
        weight = max(entry_count, ROW_ENTRIES_MIN * len(rows), JOURNAL_ENTRIES * bool(damaged_count))
        self._journal, self._moving = _Journal(by_key(data), weight, self._last_number, values), _Journal()
        self._staged: dict[int, bytes] = {}
        self._staged_rows: dict[int, dict[int, bytes]] = {}
        self._error: StoreError | None = None  # of the latest attempt to move entries
        self._expired_s: int | None = None

    def find(self, keys: I8, now_s: int) -> Steps[I8]:
        """Return the ranks of distinct signed keys, or `NO_RANK`; raises `StoreError`."""
        if self._journal.weight >= JOURNAL_ENTRIES:
            yield lambda: self._journal.weight < JOURNAL_ENTRIES or self._error
            if self._error is not None:
                raise copy.copy(self._error)
        ranks = np.empty(len(keys), np.int64)
        for first in range(0, len(keys), STEP_ENTRIES):
            if first:
                yield None
            wanted, found = keys[first : first + STEP_ENTRIES].tolist(), dict[int, bytes]()
            for layer in (self._moving.entries, self._journal.entries, self._staged):
                found.update({key: layer[key] for key in wanted if key in layer})
            if self._has_moved and len(found) < len(wanted):
                page = yield from self._table.read(
                    Read((), 0, ranked=[one for one in wanted if one not in found])
                )
                data, damaged_count = intact(page.ranks)
                self._on_damage(damaged_count)  # these events replace them
                found = by_key(data) | found
            entries = np.frombuffer(b"".join(map(found.get, wanted, repeat(_NO_ENTRY))), ENTRY)
            ranks[first : first + STEP_ENTRIES] = np.where(
                entries["until"] >= now_s, entries["rank"], NO_RANK
            )
        return ranks

    def find_values(self, keys: list[int]) -> Steps[dict[int, bytes]]:
        """Return the committed `Update.values` of some signed keys; raises `StoreError`."""
        found: dict[int, bytes] = {}
        for layer in self._moving.values, self._journal.values:
            found.update({key: layer[key] for key in keys if key in layer})
        if self._has_moved and len(found) < len(keys):
            page = yield from self._table.read(Read((), 0, valued=[one for one in keys if one not in found]))
            stored = {key: value for key, value in page.values.items() if value is not None}
            self._on_damage(len(page.values) - len(stored))  # the key's next value replaces it
            found |= stored
        return found

    def stage(self, update: Update) -> None:
        """Let `find` see an update that is about to be written, and number its row."""
        update.ranks_number = self._last_number + 1
        self._last_number += 2 if update.values else bool(update.ranks)
        if update.ranks:
            self._staged_rows[update.ranks_number] = entries = by_key(update.ranks)
            self._staged.update(entries)

    def committed(self, update: Update) -> None:
        """Move a staged update to the journal."""
        if update.ranks:
            entries, journal, staged = self._staged_rows.pop(update.ranks_number), self._journal, self._staged
            for key, entry in entries.items():
                if staged[key] is entry:
                    del staged[key]
            journal.entries.update(entries)
            journal.weight += max(len(entries), ROW_ENTRIES_MIN)
            journal.through = update.ranks_number
        if values := update.values:
            self._journal.values.update(values)
            weight = len(values) + sum(map(len, values.values())) // VALUE_SIZE_BYTES
            self._journal.weight += max(weight, ROW_ENTRIES_MIN)
            self._journal.through = update.ranks_number + 1
        self._move_if_full()

    def failed(self) -> None:
        """Take back all staged updates."""
        self._staged, self._staged_rows = {}, {}

    def tick(self, now_s: int) -> None:
        """Begin the work that is due, given the time in seconds since the epoch."""
        self._move_if_full()
        if self._expired_s is None:
            self._expired_s = now_s - EXPIRY_S + FIRST_EXPIRY_S
        if (
            self._has_moved
            and abs(now_s - self._expired_s) >= EXPIRY_S
            and EXPIRY_TASK_QUEUE not in self._runner
        ):
            self._expired_s = now_s
            self._runner.start(EXPIRY_TASK_QUEUE, self._expire(now_s))

    def _move_if_full(self) -> None:
        if self._journal.weight >= JOURNAL_ENTRIES and TASK_QUEUE not in self._runner:
            self._runner.start(TASK_QUEUE, self._move())

    def _move(self) -> Steps[None]:
        while self._journal.weight >= JOURNAL_ENTRIES:
            self._moving, self._journal, self._has_moved = self._journal, _Journal(), True
            yield None
            entries = np.frombuffer(b"".join(self._moving.entries.values()), ENTRY)
            yield None
            order, values = entries["key"].argsort(), self._moving.values
            yield None
            names, first = np.sort(np.fromiter(values, np.int64, len(values))), 0
            while first <= max(len(order), len(names)):
                some = slice(first, first + STEP_ENTRIES)
                through = self._moving.through * (some.stop > max(len(order), len(names)))
                own = [(name, values[name]) for name in names[some].tolist()]
                try:
                    yield from self._table.run(MoveNewest(entries[order[some]].tobytes(), through, own))
                    first, self._error = some.stop, None
                except StoreError as error:
                    self._error = error.detached()
                    yield RETRY_S
            self._moving = _Journal(values=values)  # these spare most reads while the same keys change

    def _expire(self, now_s: int) -> Steps[None]:
        first: int | None = INT64_MIN
        with contextlib.suppress(StoreError):  # the store reports it, and the next pass tries again
            while first is not None:
                yield from self._table.run(job := DropNewest(first, STEP_ENTRIES, now_s))
                first = job.following if job.following is not None and job.following > first else None
