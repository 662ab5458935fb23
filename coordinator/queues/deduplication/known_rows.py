"""Remembers in which catalogue rows the subscriptions of packed alerts were last matched.

With that, comparing matches with alerts reads no column of the catalogue, whose rows lie far apart. A row
keeps its identity, so an entry can become useless, but never wrong.
"""

from __future__ import annotations

import weakref
from collections import OrderedDict
from collections.abc import Sequence

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.shm.catalogue import CatalogueReader

UNKNOWN_ROW = -1
KNOWN_SIZE_BYTES = 48 << 20  # with the packs, most of which the table's cache has anyway
_Entry = tuple[Sequence[bytes], I4, list[int]]  # packs, the rows of their alerts, and each pack's first alert


class KnownRows:
    """The entries of the keys that were compared last, for one catalogue at a time."""

    def __init__(self) -> None:
        self._entries: OrderedDict[int, _Entry] = OrderedDict()
        self._catalogue: weakref.ref[CatalogueReader] | None = None
        self._size_bytes = 0

    def of(self, catalogue: CatalogueReader, key: int, values: Sequence[bytes], bounds: list[int]) -> I4:
        """Return the row of each alert in a key's packs, which have these bounds. The caller may add more."""
        if self._catalogue is None or self._catalogue() is not catalogue:
            self._entries, self._catalogue, self._size_bytes = OrderedDict(), weakref.ref(catalogue), 0
        if (entry := self._entries.get(key)) is not None and entry[0] == values:
            self._entries.move_to_end(key)
            return entry[1]
        rows = np.full(bounds[-1], UNKNOWN_ROW, np.int32)
        if entry is not None:
            self._size_bytes -= _size_of(self._entries.pop(key))
            starts = dict(zip(entry[0], entry[2], strict=False))
            for value, start, stop in zip(values, bounds, bounds[1:], strict=False):
                if (earlier := starts.get(value)) is not None:
                    rows[start:stop] = entry[1][earlier : earlier + stop - start]
        entry = self._entries[key] = values, rows, bounds
        self._size_bytes += _size_of(entry)
        while self._size_bytes > KNOWN_SIZE_BYTES:
            self._size_bytes -= _size_of(self._entries.popitem(last=False)[1])
        return rows


def _size_of(entry: _Entry) -> int:
    return sum(map(len, entry[0]), 2 * entry[1].nbytes)
