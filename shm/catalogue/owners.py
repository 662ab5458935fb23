"""Finds the number of an owner by its name, which stays in the catalogue's columns.

A dictionary is fastest, but takes over 100 bytes per owner and is resized in one step. So it has only the
first owners, which in most catalogues are all. The others are in an `IdIndex`.
"""

from collections.abc import Iterable, Sequence
from functools import cached_property, partial
from itertools import count

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.shm.catalogue.id_index import IdIndex
from pubsub_cluster.shm.catalogue.store import CatalogueColumns

FIRST_OWNERS = 16_384
READ_AT_ONCE = 8_192


class OwnerNumbers:
    """The numbers of the owners that are stored in `columns`."""

    def __init__(self, columns: CatalogueColumns) -> None:
        self._columns = columns
        self._first: dict[str, int] = {}
        self._count = 0

    @cached_property
    def _others(self) -> IdIndex:
        return IdIndex(partial(_owner_text, self._columns), len(self._columns.owner_name_start))

    def get(self, name: str) -> int | None:
        """Return an owner's number; None if it is unknown."""
        number = self._first.get(name)
        if number is None and self._count > FIRST_OWNERS and (number := self._others.find(name)) < 0:
            return None
        return number

    def among(self, names: Iterable[str | None]) -> dict[str, int]:
        """Return a dictionary, not to be changed, with at least the known ones of these owners."""
        if self._count <= FIRST_OWNERS:
            return self._first
        distinct = {name for name in names if name is not None}
        found = {name: self._first[name] for name in distinct if name in self._first}
        others = list(distinct.difference(found))
        numbers = self._others.find_many(others, partial(owner_texts, self._columns))
        return found | {name: number for name, number in zip(others, numbers, strict=True) if number >= 0}

    def add(self, names: Sequence[str]) -> None:
        """Take note of the next owners, which have been stored."""
        room = FIRST_OWNERS - len(self._first)
        self._first.update(zip(names[:room], count(self._count), strict=False))
        if len(names) > room:
            self._others.add_many(names[room:], self._count + room)
        self._count += len(names)

    def forget_from(self, first: int) -> None:
        """Forget the last owners, whose names must still be in the columns."""
        for number in range(first, self._count):
            name = _owner_text(self._columns, number).decode()
            if self._first.pop(name, None) is None:
                self._others.remove(name)
        self._count = first

    def read(self, stop: int) -> None:
        """Take note of the next owners in the columns, up to `stop`."""
        for first in range(self._count, stop, READ_AT_ONCE):
            self.add(_names(self._columns, first, min(first + READ_AT_ONCE, stop)))


def owner_texts(columns: CatalogueColumns, owners: I4, skip_bytes: int = 0) -> tuple[I8, bytes]:
    """Return the offsets and the UTF-8 of owners' names, each without its first `skip_bytes`."""
    start, sizes = columns.owner_name_start.take(owners), columns.owner_name_size.take(owners)
    if skip_bytes:
        start, sizes = start + skip_bytes, sizes - skip_bytes
    offsets = np.zeros(len(owners) + 1, np.int64)
    sizes.cumsum(out=offsets[1:])
    return offsets, columns.heap.take((start - offsets[:-1]).repeat(sizes) + np.arange(offsets[-1])).tobytes()


def _owner_text(columns: CatalogueColumns, owner_idx: int) -> bytes:
    start = columns.owner_name_start.item(owner_idx)
    return columns.heap[start : start + columns.owner_name_size.item(owner_idx)].tobytes()


def _names(columns: CatalogueColumns, first: int, stop: int) -> list[str]:
    offsets, text = owner_texts(columns, np.arange(first, stop, dtype=np.int32))
    if 0 in text:
        return [_owner_text(columns, owner_idx).decode() for owner_idx in range(first, stop)]
    # Splitting is several times as fast as slicing.
    return np.insert(np.frombuffer(text, np.uint8), offsets[1:-1], 0).tobytes().decode().split("\0")
