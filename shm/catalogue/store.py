"""The catalogue's storage: its columns, their capacities, and the reservation of pages as they fill.

The segment is *sparse*: it is created at its maximum size, and only the pages in use take memory. Resizing it
would invalidate the readers' maps, and chaining several segments would add an indirection to every kernel.
Pages are reserved before a change is committed, which makes a full ``/dev/shm`` an ordinary error instead of
SIGBUS.

The virtual size follows from `Limits.subscriptions_max` and the ratios below. The pools (everything but the
rows) are sized generously, since virtual size is free.
"""

from collections.abc import Mapping
from operator import gt
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8, I1, I4, I8, U1, U4, U8
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.shm.segments.column_plan import length_in
from pubsub_cluster.shm.segments.columns import FAMILIES
from pubsub_cluster.shm.segments.family import FamilySegment
from pubsub_cluster.shm.segments.segment import Owner

FAMILY = "catalogue"
RESERVE_STEP_FIRST = 1 << 13  # items; 64 KiB of an int64 column
RESERVE_STEP_MAX = 1 << 17  # items; 1 MiB of an int64 column
FIRST_EPOCH = 1
ROWS_PER_SUBSCRIPTION = 2  # dead rows stay until they are a third of all, and while the rest is copied
ROWS_AHEAD = 4096  # headroom for changes in flight
# A literal, 2 * predicate + negated, and a clause are an int32; where ids and literals start is a uint32.
ITEMS_MAX = {"predicates": 1 << 30, "clauses": (1 << 31) - 1, "id_bytes": (1 << 32) - 1, "literals": 1 << 31}


class CatalogueCounts(NamedTuple):
    """The number of items in each pool; sent in messages to bound what readers may access.

    The names are the length symbols of the family ``catalogue``, in its order.
    """

    rows: int
    windows: int
    id_bytes: int
    clauses: int
    literals: int
    predicates: int
    constants: int
    heap: int
    attributes: int
    owners: int


NO_COUNTS = CatalogueCounts(*[0] * len(CatalogueCounts._fields))

CAPACITY_PER_ROW = CatalogueCounts(
    rows=1,
    windows=1,
    id_bytes=64,
    clauses=4,
    literals=32,
    predicates=4,
    constants=8,
    heap=128,
    attributes=1,
    owners=1,
)
_LIMIT_PER_ROW = CAPACITY_PER_ROW._replace(clauses=16, literals=128)
"""``x = v OR x IS NULL`` can take four times as many clauses as in 0.2.0, whose rules must still fit."""
CAPACITY_MIN = CatalogueCounts(
    rows=1,
    windows=1,
    id_bytes=1 << 24,
    clauses=1 << 14,
    literals=1 << 20,
    predicates=1 << 20,
    constants=1 << 20,
    heap=1 << 26,
    attributes=1 << 16,
    owners=1 << 10,
)


class CatalogueColumns(NamedTuple):
    """Columns over the full capacity; units and meanings are in `shm.segments.columns`, family
    ``catalogue``."""

    handle: U8
    owner: I4
    id_start: U4
    clause_start: U4
    removed_version: I8
    window_row: I4
    window_from: I8
    window_until: I8
    id_text: U1
    literal_start: U4
    literal: I4
    predicate_kind: I1
    predicate_attribute: I4
    predicate_other: I4
    predicate_value_kind: I1
    predicate_flags: U1
    predicate_operator: I1
    predicate_lo_whole: I8
    predicate_lo_part: F8
    predicate_hi_whole: I8
    predicate_hi_part: F8
    predicate_constant_start: I8
    predicate_constant_count: I4
    constant_kind: I1
    constant_whole: I8
    constant_part: F8
    constant_size: I4
    heap: U1
    attribute_name_start: I8
    attribute_name_size: I4
    owner_name_start: I8
    owner_name_size: I4


_SYMBOLS: dict[str, str] = {column.name: column.length_symbol for column in FAMILIES[FAMILY]}
assert CatalogueColumns._fields == tuple(_SYMBOLS), "CatalogueColumns and the table of columns differ"


def capacity_for(rows_max: int) -> CatalogueCounts:
    """Return the capacity of every pool for `rows_max` rows."""
    room = (
        max(rows_max * per_row, least) for per_row, least in zip(_LIMIT_PER_ROW, CAPACITY_MIN, strict=True)
    )
    capacity: dict[str, int] = CatalogueCounts(*room)._asdict()
    if rows_max > np.iinfo(np.int32).max:
        raise LimitError(
            "catalogue row numbers must fit in int32", seen=rows_max, limit_name="subscriptions_max"
        )
    return CatalogueCounts(
        **{name: min(items, ITEMS_MAX.get(name, items)) for name, items in capacity.items()}
    )


def rows_for(subscriptions_max: int) -> int:
    """Return the row capacity for `subscriptions_max` live subscriptions plus dead rows."""
    return min(ROWS_PER_SUBSCRIPTION * subscriptions_max + ROWS_AHEAD, int(np.iinfo(np.int32).max))


def view_columns(family: FamilySegment, *, writable: bool) -> CatalogueColumns:
    """Return all columns of a catalogue segment; read-only ones unless `writable`."""
    arrays: list[Any] = []
    for name in CatalogueColumns._fields:
        array = family.column(name)[:]
        array.flags.writeable = writable
        arrays.append(array)
    return CatalogueColumns(*arrays)


def used_columns(columns: CatalogueColumns, counts: CatalogueCounts) -> dict[str, npt.NDArray[Any]]:
    """Return the part of each column that holds so many items, by name."""
    lengths = counts._asdict()
    return {name: getattr(columns, name)[: length_in(symbol, lengths)] for name, symbol in _SYMBOLS.items()}


class CatalogueStore:
    """Writable catalogue storage: its capacity and reserved pages.

    Parameters
    ----------
    family : FamilySegment
        Shared (sparse) or private segment of the family ``catalogue``, writable.
    reserved : CatalogueCounts
        Items whose pages are reserved already.
    """

    def __init__(self, family: FamilySegment, reserved: CatalogueCounts = NO_COUNTS) -> None:
        self.family = family
        self.columns = view_columns(family, writable=True)
        self.capacity = CatalogueCounts(**family.lengths)
        self._reserved = reserved._asdict()

    @classmethod
    def create(cls, rows_max: int, owner: Owner, generation: int) -> CatalogueStore:
        """Create a store in shared memory."""
        lengths = capacity_for(rows_max)._asdict()
        return cls(FamilySegment.create(FAMILY, lengths, generation, owner, reserve=False))

    @classmethod
    def attach(cls, name: str, counts: CatalogueCounts) -> CatalogueStore:
        """Attach a store filled by another process; raises `SegmentError`."""
        return cls(FamilySegment.attach(FAMILY, name, writable=True), counts)

    @classmethod
    def private(cls, rows_max: int, room_rows: int | None = None) -> CatalogueStore:
        """Create a store in private memory; with `room_rows`, no pool is larger than so many rows need."""
        capacity = capacity_for(rows_max)
        if room_rows is not None:
            capacity = CatalogueCounts(*map(min, capacity, (room_rows * each for each in CAPACITY_PER_ROW)))
        return cls(FamilySegment.private(FAMILY, capacity._asdict()))

    def make_room(self, counts: CatalogueCounts) -> None:
        """Make sure that items up to `counts` can be written.

        Raises
        ------
        LimitError
            A pool is too small.
        SegmentError
            Not enough shared memory.
        """
        if not any(map(gt, counts, self._reserved.values())):
            return
        for symbol, needed, capacity in zip(counts._fields, counts, self.capacity, strict=True):
            if needed > capacity:
                raise _full(symbol, needed, capacity)
        for symbol, needed in zip(counts._fields, counts, strict=True):
            if needed > self._reserved[symbol]:
                self._reserve(symbol, needed)

    def used(self, counts: CatalogueCounts) -> dict[str, npt.NDArray[Any]]:
        """Return the part of each column that holds so many items, by name."""
        return used_columns(self.columns, counts)

    def fill(self, columns: Mapping[str, npt.NDArray[Any]], counts: CatalogueCounts) -> None:
        """Copy another catalogue's `used` columns into this empty one; raises as `make_room`."""
        self.make_room(counts)
        for name, values in columns.items():
            getattr(self.columns, name)[: len(values)] = values

    def _reserve(self, symbol: str, needed: int) -> None:
        reserved = self._reserved[symbol]
        step = max(min(reserved, RESERVE_STEP_MAX), RESERVE_STEP_FIRST)
        end = max(needed, min(reserved + step, getattr(self.capacity, symbol)))
        for column_name, column_symbol in _SYMBOLS.items():
            if column_symbol.partition(" ")[0] == symbol:
                first, stop = (length_in(column_symbol, {symbol: items}) for items in (reserved, end))
                self.family.reserve_column(column_name, first if reserved else 0, stop)
        self._reserved[symbol] = end


def _full(symbol: str, needed: int, capacity: int) -> LimitError:
    return LimitError(
        f"the catalogue is full: {symbol}",
        seen=needed,
        limit=capacity,
        remedy="Remove unused subscriptions, or restart the cluster with a larger subscriptions_max",
        limit_name="subscriptions_max",
        pool=symbol,
    )
