"""Executor-side steps of the multicast grouping job, as functions over Arrow record batches.

Each owner is one row: a name and a bitmap of the grid cells it is interested in. Per-cell totals are
additive, so partitioning does not affect them. This module does not depend on Spark.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from pubsub_cluster.base.arrays import I4, I8, U8
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.pipeline.storage.shipping import Selection, received
from pubsub_cluster.protocol.batch import RawBatch, decode_payload, payload_from_columns
from pubsub_cluster.storage.layout_folder import map_part
from pubsub_cluster.tuner.multicast.grid import Grid
from pubsub_cluster.tuner.multicast.groups import CellTotals, Interests, cell_totals, pack_bits
from pubsub_cluster.tuner.multicast.interest import OwnerPartition, owner_cells

REFUSED = -2
"""Pseudo-cell for refused events; `tuner.multicast.grid.OUTSIDE` is the one for events outside the grid."""
OWNER_TOTAL = -1
"""Pseudo-cell under which `total_batches` reports the number of owners."""
OWNERS_PER_BATCH = 4_096
BLOCK_CELLS = 64

OWNER_CELLS = pa.schema([("owner", pa.string()), ("cells", pa.binary())])
CELL_COUNTS = pa.schema([("cell", pa.int64()), ("count", pa.int64())])
CELL_TOTALS = pa.schema(
    [("cell", pa.int64()), ("size", pa.int64()), ("low", pa.int64()), ("high", pa.int64())]
)
MEMBERS = pa.schema([("group", pa.int32()), ("owner", pa.string())])


class Layout(NamedTuple):
    """A small, picklable reference to a layout generation.

    It has a selection for each part, whose owners `share_count` tasks share.
    """

    parts: tuple[Selection, ...]
    share_count: int


def read_events(batch: pa.RecordBatch, schema: Schema) -> RawBatch:
    """Return a record batch of events, a column per attribute, as matching sees them."""
    if not batch.num_columns:
        return RawBatch(batch.num_rows, {}, {})
    payload = payload_from_columns(batch)
    return decode_payload(payload.header, payload.buffers, schema)


def count_batches(batches: Iterable[pa.RecordBatch], grid: Grid, schema: Schema) -> Iterator[pa.RecordBatch]:
    """Count events by cell, those outside the grid and those refused too: `CELL_COUNTS`."""
    counts = np.zeros(grid.cell_count + 2, np.int64)
    for batch in batches:
        raw = read_events(batch, schema)
        cell = grid.locate(raw)
        cell[list(raw.refused)] = REFUSED
        counts += np.bincount(cell - REFUSED, minlength=len(counts))
    there = np.flatnonzero(counts)
    yield pa.record_batch([pa.array(there + REFUSED), pa.array(counts[there])], schema=CELL_COUNTS)


def interest_batches(
    batches: Iterable[pa.RecordBatch], layout: Layout, grid: Grid
) -> Iterator[pa.RecordBatch]:
    """Yield the owners of a layout's parts with their cells, as `OWNER_CELLS`.

    Input column ``id`` is ``part * share_count + share``. An owner appears once for each part in which it has
    subscriptions.
    """
    for batch in batches:
        for number in batch.column("id").to_pylist():
            part, share = divmod(number, layout.share_count)
            with received(layout.parts[part]) as generation:
                mapped = map_part(generation.paths[part])
            reader, counts = mapped.catalogue, mapped.catalogue.capacity
            for block in owner_cells(reader, counts, grid, share=OwnerPartition(share, layout.share_count)):
                yield _owner_batch([reader.owner_name(owner) for owner in block.owner.tolist()], block.cells)


def merge_batches(batches: Iterable[pa.RecordBatch], grid: Grid) -> Iterator[pa.RecordBatch]:
    """Merge adjacent `OWNER_CELLS` rows of the same owner."""
    names: list[str] = []
    held: list[U8] = []
    for batch in batches:
        for name, cells in zip(batch.column("owner").to_pylist(), cells_of(batch, grid), strict=True):
            if names and names[-1] == name:
                held[-1] = held[-1] | cells
                continue
            if len(names) == OWNERS_PER_BATCH:
                yield _owner_batch(names, np.stack(held))
                names, held = [], []
            names.append(name)
            held.append(cells)
    if names:
        yield _owner_batch(names, np.stack(held))


def total_batches(batches: Iterable[pa.RecordBatch], grid: Grid) -> Iterator[pa.RecordBatch]:
    """Yield the per-cell totals and the owner count of a partition, as `CELL_TOTALS`."""
    size = np.zeros(grid.cell_count, np.int64)
    signature = np.zeros((grid.cell_count, 2), np.uint64)
    count = 0
    for batch in batches:
        owners = tuple(batch.column("owner").to_pylist())
        found = cell_totals(Interests(owners, cells_of(batch, grid)), grid)
        size += found.size
        signature ^= found.signature
        count += len(owners)
    cell = np.flatnonzero(size)
    low, high = signature[cell].view(np.int64).T
    columns = [
        np.append(cell, OWNER_TOTAL),
        np.append(size[cell], count),
        np.append(low, 0),
        np.append(high, 0),
    ]
    yield pa.record_batch([pa.array(column) for column in columns], schema=CELL_TOTALS)


def totals_of(table: pa.Table, grid: Grid) -> tuple[CellTotals, int]:
    """Convert aggregated `CELL_TOTALS` rows to per-cell totals and the owner count."""
    cell, size, low, high = (table.column(name).to_numpy() for name in CELL_TOTALS.names)
    found = CellTotals(np.zeros(grid.cell_count, np.int64), np.zeros((grid.cell_count, 2), np.uint64))
    is_cell = cell != OWNER_TOTAL
    found.size[cell[is_cell]] = size[is_cell]
    found.signature[cell[is_cell]] = np.stack((low, high), axis=1)[is_cell].view(np.uint64)
    return found, int(size[~is_cell].sum())


def kept_batches(batches: Iterable[pa.RecordBatch], grid: Grid, kept: I8) -> Iterator[pa.RecordBatch]:
    """Restrict `OWNER_CELLS` rows to the kept cells, dropping owners that have none."""
    word, bit = grid.bit_of(kept)
    for batch in batches:
        is_in = ((cells_of(batch, grid)[:, word] >> bit) & np.uint64(1)).astype(np.bool_)
        there = np.flatnonzero(is_in.any(axis=1))
        yield _owner_batch(batch.column("owner").take(pa.array(there)).to_pylist(), pack_bits(is_in[there]))


def kept_members(batch: pa.RecordBatch | pa.Table, kept_count: int) -> U8:
    """Return the members of kept cells, bitmaps over the rows of `kept_batches`: uint64[T, words]."""
    rows = _bitmaps(batch, -(-kept_count // 64))
    found = np.zeros((kept_count, -(-len(rows) // 64)), np.uint64)
    cells = np.arange(kept_count)
    for first in range(0, kept_count, BLOCK_CELLS):
        block = cells[first : first + BLOCK_CELLS]
        is_in = (rows[:, block >> 6] >> (block & 63).astype(np.uint64)) & np.uint64(1)
        found[block] = pack_bits(is_in.astype(np.bool_).T)
    return found


def member_batches(batches: Iterable[pa.RecordBatch], group: I4) -> Iterator[pa.RecordBatch]:
    """Yield `MEMBERS` rows from the output of `kept_batches`."""
    count = int(group.max(initial=-1)) + 1
    is_of = np.zeros((count, len(group)), np.bool_)
    is_of[group, np.arange(len(group))] = True
    cells_of_group = pack_bits(is_of)
    for batch in batches:
        rows = _bitmaps(batch, -(-len(group) // 64))
        for number in range(count):
            there = np.flatnonzero((rows & cells_of_group[number]).any(axis=1))
            owners = batch.column("owner").take(pa.array(there))
            numbers = pa.array(np.full(len(there), number, np.int32))
            yield pa.record_batch([numbers, owners], schema=MEMBERS)


def cells_of(batch: pa.RecordBatch, grid: Grid) -> U8:
    """Return the bitmaps over the grid's cells in rows of `OWNER_CELLS`: uint64[owners, words]."""
    return _bitmaps(batch, grid.word_count)


def _bitmaps(batch: pa.RecordBatch | pa.Table, word_count: int) -> U8:
    words = np.frombuffer(bytearray().join(batch.column("cells").to_pylist()), "<u8")
    return words.astype(np.uint64, copy=False).reshape(batch.num_rows, word_count)


def _owner_batch(owners: Sequence[str], cells: U8) -> pa.RecordBatch:
    rows = [row.tobytes() for row in cells.astype("<u8", copy=False)]
    return pa.record_batch([pa.array(owners, pa.string()), pa.array(rows, pa.binary())], schema=OWNER_CELLS)
