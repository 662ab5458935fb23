"""Catches a compacted copy up with the catalogue and switches to it.

Rows may be appended or removed while the copy (`shm.catalogue.copy`) is made. These changes and the writer's
interning dictionaries are transferred in short slices. The old catalogue remains writable until `finish`.
"""

from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.shm.catalogue.copy import GONE, Renumbered, read_rows, renumbered
from pubsub_cluster.shm.catalogue.draft import Draft, Slices
from pubsub_cluster.shm.catalogue.interning import ROOM_SHARE
from pubsub_cluster.shm.catalogue.reader import CatalogueReader
from pubsub_cluster.shm.catalogue.store import CatalogueCounts, CatalogueStore
from pubsub_cluster.shm.catalogue.writer import CatalogueWriter

SLICE_PREDICATES = 8_192  # about 2 ms
SLICE_OWNERS = SLICE_ROWS = 2_048
SLICE_FREED = 1_024
SLICE_REMOVALS = 1 << 18  # rows that are looked at; less than half a millisecond


class Copy(NamedTuple):
    """A copy of a catalogue's live rows.

    Attributes
    ----------
    store : CatalogueStore
    counts : CatalogueCounts
        Item counts of the copy.
    numbers : Renumbered
        Old-to-new maps at the time of copying.
    version : int
        Rows that were removed up to it are not copied.
    rooms : Renumbered, optional
        The arrays behind `numbers`, with spare capacity for later items; both are modified.
    """

    store: CatalogueStore
    counts: CatalogueCounts
    numbers: Renumbered
    version: int
    rooms: Renumbered | None = None


class CatalogueCutover:
    """Incrementally brings a copy up to date so that it can replace the catalogue.

    Parameters
    ----------
    old : CatalogueWriter
        Remains writable until `finish`.
    copy : Copy
        An earlier copy of `old`.
    """

    def __init__(self, old: CatalogueWriter, copy: Copy) -> None:
        self._old = old
        self._version = copy.version
        self._reader = CatalogueReader.of(old)
        rooms = copy.rooms or copy.numbers
        self._rows = _Numbers(copy.numbers.rows, rooms.rows)
        self._predicates = _Numbers(copy.numbers.predicates, rooms.predicates)
        self._owners = _Numbers(copy.numbers.owners, rooms.owners)
        self._known_rows = len(copy.numbers.rows)
        self._looked_at = 0  # rows scanned for removals since the copy
        self._known_predicates = len(copy.numbers.predicates)
        self._known_owners = len(copy.numbers.owners)
        self._interned_predicates = self._interned_owners = 0
        attributes = np.flatnonzero(copy.numbers.attributes != GONE)
        names = {self._reader.attribute_name(int(old_idx)): new for new, old_idx in enumerate(attributes)}
        self.new = CatalogueWriter(copy.store, copy.counts, names)
        self._removed = old.note_removals()  # last, so that a failed constructor needs no clean-up

    @property
    def rows_left(self) -> int:
        """Rows that were appended meanwhile and are not carried over yet."""
        return self._old.counts().rows - len(self._rows.array)

    @property
    def new_row(self) -> I4:
        """The new number of each row that has been dealt with; `GONE` where it has none."""
        return self._rows.array

    @property
    def is_level(self) -> bool:
        """Whether `step` has nothing left to do now."""
        done = self._interned_predicates, self._interned_owners, self._looked_at
        return done == (self._known_predicates, self._known_owners, self._known_rows) and not self.rows_left

    def step(self) -> bool:
        """Carry over a slice; return False when nothing is left now.

        Raises
        ------
        LimitError, SegmentError
            The copy cannot hold what was appended; the old catalogue stays as it is.
        """
        if self._interned_predicates < self._known_predicates:
            self._intern_predicates()
        elif self._interned_owners < self._known_owners:
            self._intern_owners()
        elif self._looked_at < self._known_rows:
            self._carry_earlier_removals()
        elif self.rows_left:
            self._carry_rows(min(SLICE_ROWS, self.rows_left))
        else:
            return False
        return True

    def finish(self) -> I4:
        """Carry over the rest, removals among them; `new` is the catalogue from here on.

        Returns
        -------
        int32[old rows]
            The new number of each row; `GONE` where it has none.

        Raises
        ------
        LimitError, SegmentError
            As `step`.
        """
        while self.step():
            pass
        self._old.ignore_removals()
        if self._removed:
            self._carry_removals(np.concatenate(self._removed))
        return self._rows.array

    def _carry_earlier_removals(self) -> None:
        """Transfer a slice of the removals made between the copy and the start of the cutover."""
        first, stop = self._looked_at, min(self._looked_at + SLICE_REMOVALS, self._known_rows)
        removed = self._old.columns.removed_version[first:stop]
        self._carry_removals(first + np.flatnonzero(removed > self._version))
        self._looked_at = stop

    def _carry_removals(self, rows: I8) -> None:
        new_row = self._rows.array[rows]
        is_there = new_row != GONE
        self.new.columns.removed_version[new_row[is_there]] = self._old.columns.removed_version[
            rows[is_there]
        ]

    def give_up(self) -> None:
        """Abandon the cutover."""
        self._old.ignore_removals()

    def _intern_predicates(self) -> None:
        first = self._interned_predicates
        is_decoded = first + SLICE_PREDICATES > self.new.capacity.predicates // ROOM_SHARE  # see `know`
        stop = min(
            first + (-(-SLICE_PREDICATES // 32) if is_decoded else SLICE_PREDICATES), self._known_predicates
        )
        numbers = self._predicates.array[first:stop].tolist()
        self.new.know_predicates(
            predicate
            for predicate, number in zip(self._old.predicates[first:stop], numbers, strict=True)
            if number != GONE
        )
        self._interned_predicates = stop

    def _intern_owners(self) -> None:
        first = self._interned_owners
        stop = min(first + SLICE_OWNERS, self._known_owners)
        self.new.know_owners(int(self._owners.array[first:stop].max()) + 1)  # they keep their order
        self._interned_owners = stop

    def _carry_rows(self, count: int) -> None:
        first = len(self._rows.array)
        rows = np.arange(first, first + count, dtype=np.int32)
        live = rows[self._old.columns.removed_version[rows] == 0]
        counts = self._old.counts()
        read = read_rows(self._old.columns, counts.windows, live)
        self._predicates.grow(counts.predicates)
        self._owners.grow(counts.owners)
        listed = self._old.predicates
        owners = np.unique(read.numbered.owners[read.numbered.owners >= 0])
        owners = owners[self._owners.array[owners] == GONE]
        names = list(map(self._reader.owner_name, owners.tolist()))

        def collect(draft: Draft) -> tuple[Slices, CatalogueCounts]:
            unknown = read.predicates[self._predicates.array[read.predicates] == GONE]
            literals = draft.number_predicates(
                [listed[idx] or self._reader.predicate(idx) for idx in unknown.tolist()]
            )
            self._predicates.array[unknown] = np.array(literals, np.int32) >> 1
            self._owners.array[owners] = list(map(draft.number_of_owner, names))
            taken = renumbered(
                read.numbered, self.new.counts().rows, 2 * self._predicates.array, self._owners.array
            )
            return draft.slices_of(taken, self.new.columns)

        first_row = self.new.write(collect, names)
        self._rows.grow(first + count)
        self._rows.array[live] = np.arange(first_row, first_row + len(live), dtype=np.int32)


def free_some(pools: list[Any]) -> None:
    """Free a slice of the last of an old catalogue's dictionaries and lists, or drop it once it is empty."""
    pool = pools[-1]
    if not pool:
        pools.pop()
    elif isinstance(pool, dict):
        for _ in range(min(SLICE_FREED, len(pool))):
            pool.popitem()
    else:
        del pool[-SLICE_FREED:]


class _Numbers:
    """A growable map from old numbers to new ones."""

    def __init__(self, numbers: I4, room: I4) -> None:
        self._room: npt.NDArray[Any] = room
        self._count = len(numbers)

    @property
    def array(self) -> I4:
        """The numbers; writable."""
        return self._room[: self._count]

    def grow(self, count: int) -> None:
        """Extend to `count` entries, filling with `GONE`."""
        if count > len(self._room):
            more = np.zeros(max(count, len(self._room) * 3 // 2) - len(self._room), np.int32)
            self._room = np.concatenate((self._room, more))
        self._room[self._count : count] = GONE
        self._count = max(self._count, count)
