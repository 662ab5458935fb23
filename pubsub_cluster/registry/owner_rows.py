"""Finds an owner's catalogue rows without scanning the others.

The owner of a row never changes, so each full block of rows is sorted by owner once, when an owner is first
listed. That takes 8 bytes per row.
"""

import numpy as np

from pubsub_cluster.base.arrays import I4, I8

BLOCK_ROWS = 1 << 16
SORTED_BLOCKS_MAX = 4  # in one go: a few milliseconds


class OwnerRows:
    """The rows of one catalogue epoch, by owner."""

    def __init__(self) -> None:
        self._blocks: list[I8] = []  # ascending keys: the owner above 32 bits of row

    def follow(self, owner: I4) -> bool:
        """Index some new rows, given the owner of every row; return False if more remain."""
        full_count = len(owner) // BLOCK_ROWS
        for block_idx in range(len(self._blocks), full_count)[:SORTED_BLOCKS_MAX]:
            rows = np.arange(block_idx * BLOCK_ROWS, (block_idx + 1) * BLOCK_ROWS)
            self._blocks.append(np.sort(owner[rows].astype(np.int64) << 32 | rows))
        return len(self._blocks) == full_count

    def rows_of(self, owner: I4, number: int, rows_max: int) -> I8 | None:
        """Return the ascending rows of an owner, removed ones too; None if there are over `rows_max`."""
        bounds = np.array([number, number + 1], np.int64) << 32
        parts = [keys[slice(*keys.searchsorted(bounds))] for keys in self._blocks]
        indexed = len(self._blocks) * BLOCK_ROWS
        parts.append(indexed + np.flatnonzero(owner[indexed:] == number))
        return np.concatenate(parts) & 0xFFFF_FFFF if sum(map(len, parts)) <= rows_max else None
