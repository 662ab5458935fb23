"""Vectorised lookups of clauses, literals, ids and validity windows by row.

Rows and clauses are contiguous, so only start offsets are stored. Validity windows are rare and live in a
side table.
"""

from collections.abc import Iterator
from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8, U8, expand_slices
from pubsub_cluster.shm.catalogue.codec import PSEUDO_PREDICATE_NUMBERS
from pubsub_cluster.shm.catalogue.store import CatalogueColumns

BLOCK_ROWS = 1 << 17
HANDLE_BITS = 44  # leaves 20 of 64 bits for the event index


def blocks_of(count: int) -> Iterator[slice]:
    """Split `count` items into slices, to bound temporary memory."""
    return (slice(first, min(first + BLOCK_ROWS, count)) for first in range(0, count, BLOCK_ROWS))


def clause_ranges(columns: CatalogueColumns, rows: I4) -> tuple[I8, I8, npt.NDArray[np.bool_]]:
    """Return each row's first clause, its number of clauses, and whether its only one is a program."""
    stop = columns.clause_start[rows + 1]
    first = first_clauses(columns, rows)
    return first, (stop >> 1) - first, (stop & 1).astype(np.bool_)


def first_clauses(columns: CatalogueColumns, rows: I4) -> I8:
    """Return each row's first clause."""
    return (columns.clause_start[rows] >> 1).astype(np.int64)


def literal_ranges(columns: CatalogueColumns, clauses: I4 | I8) -> tuple[I8, I8]:
    """Return the first literal of each clause, and how many it has."""
    first = columns.literal_start[clauses].astype(np.int64)
    return first, columns.literal_start[clauses + 1] - first


def id_ranges(columns: CatalogueColumns, rows: I4) -> tuple[I8, I8]:
    """Return where the text id of each row starts, and its bytes."""
    first = columns.id_start.take(rows).astype(np.int64)
    return first, columns.id_start.take(rows + 1) - first


def event_handle_keys(offsets: I8, handles: U8) -> U8:
    """Return (event, handle) sort keys for handles grouped by event."""
    events = np.arange(len(offsets) - 1, dtype=np.uint64) << np.uint64(HANDLE_BITS)
    keys: U8 = np.repeat(events, np.diff(offsets)) | handles
    return keys


def is_removed(columns: CatalogueColumns, rows: Any, version: int) -> npt.NDArray[np.bool_]:
    """Return which rows (a slice or an array) `version` does not see because they were removed."""
    removed = columns.removed_version[rows]
    found: npt.NDArray[np.bool_] = (removed > 0) & (removed <= version)
    return found


def is_visible(
    columns: CatalogueColumns, rows: I4, window_count: int, version: int, now_us: int | I8
) -> npt.NDArray[np.bool_]:
    """Return which rows are not removed at `version`, and valid at `now_us`, which may differ for each."""
    is_active = ~is_removed(columns, rows, version)
    if window_count:
        at = np.minimum(columns.window_row[:window_count].searchsorted(rows), window_count - 1)
        is_within = (columns.window_from[at] <= now_us) & (now_us < columns.window_until[at])
        is_active &= is_within | (columns.window_row[at] != rows)
    return is_active


def live_rows(columns: CatalogueColumns, row_count: int, version: int) -> I4:
    """Return the rows below `row_count` that are not removed at `version`, by handle."""
    blocks = [np.zeros(0, np.int32)]
    for block in blocks_of(row_count):
        blocks.append((block.start + np.flatnonzero(~is_removed(columns, block, version))).astype(np.int32))
    rows = np.concatenate(blocks)
    if not _ascend(columns.handle, rows):
        rows = rows[np.argsort(columns.handle[rows], kind="stable")]
    return rows


def _ascend(handle: U8, rows: I4) -> bool:
    """Return whether the handles of rows ascend; block by block."""
    blocks = (handle[rows[first : first + BLOCK_ROWS + 1]] for first in range(0, len(rows), BLOCK_ROWS))
    return all(bool((block[1:] >= block[:-1]).all()) for block in blocks)


def window_of(columns: CatalogueColumns, window_count: int, row: int) -> tuple[int, int] | None:
    """Return the validity window of a row; None when it is valid always."""
    at = int(np.searchsorted(columns.window_row[:window_count], np.int32(row)))
    if at == window_count or columns.window_row[at] != row:
        return None
    return int(columns.window_from[at]), int(columns.window_until[at])


def check_pseudo_predicates(columns: CatalogueColumns, rows: I4) -> tuple[I4, I4]:
    """Return the predicates with the shape and with the constants of each row's check; -1 without one."""
    first, count, _ = clause_ranges(columns, rows)
    start, size = literal_ranges(columns, first[count > 0])  # the first clause has the pseudo-predicates
    owner = np.flatnonzero(count).repeat(size)
    predicate = columns.literal[expand_slices(start, size)] >> 1
    operator = np.where(predicate >= 0, columns.predicate_operator[np.maximum(predicate, 0)], 0)
    shape, constants = np.full((2, len(rows)), -1, np.int32)
    for found, number in ((shape, PSEUDO_PREDICATE_NUMBERS[0]), (constants, PSEUDO_PREDICATE_NUMBERS[1])):
        found[owner[operator == number]] = predicate[operator == number]
    return shape, constants
