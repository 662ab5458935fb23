"""Finds the rules of a layout part by their ids, and has what a stream needs beside the catalogue.

The columns are stored in the part, so they reach the executors with it. Parts of 0.3.0 and earlier lack them.
"""

import hashlib
import zlib
from array import array
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8, U1, U4, U8
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue
from pubsub_cluster.shm.catalogue.reader import CatalogueReader
from pubsub_cluster.shm.catalogue.readings import are_plain
from pubsub_cluster.storage.change_groups import Change, checksummed_expressions, recovery_condition
from pubsub_cluster.storage.layout_folder import PART_KIND
from pubsub_cluster.storage.packed_file import opened

NO_ROW = -1
UNCONDITIONAL, PAUSED, REMOVED = -1, -2, -3
TOMBSTONE = b'"FALSE"'
"""A paused rule with this expression stands for a removed one."""
_PREFIX = "directory."


class Directory(NamedTuple):
    """The directory of one part. Keyed streams store names and checksums, so those must not change.

    Attributes
    ----------
    name : uint64[rows]
        The `name_of` each rule's id.
    checksum, owner : uint32[rows]
        Checksums of its expression and of its owner.
    status : int32[rows]
        The number of its `clear_when`; or `UNCONDITIONAL`, `PAUSED` or `REMOVED`.
    recovery : int32[rows]
        If it is paused or has a validity, the number of its `recovery_condition`; otherwise `UNCONDITIONAL`.
        So too if it has no `clear_when` and is not plain (`language.gaps`), except in older parts.
    """

    name: U8
    checksum: U4
    owner: U4
    status: I4
    sorted_name: U8
    sorted_row: I4
    condition_start: I8
    condition_text: U1
    recovery: I4

    def rows_of(self, names: U8) -> I4:
        """Return the row of each name, or `NO_ROW`."""
        if not len(self.name):
            return np.full(len(names), NO_ROW, np.int32)
        at = self.sorted_name.searchsorted(names).clip(max=len(self.name) - 1)
        return np.where(self.sorted_name[at] == names, self.sorted_row[at], NO_ROW)

    def condition(self, number: int) -> bytes:
        """Return a condition for `compile_condition`."""
        return self.condition_text[self.condition_start[number] : self.condition_start[number + 1]].tobytes()


def name_of(text: str) -> int:
    """Return a 64-bit hash, which is never 0."""
    return int.from_bytes(hashlib.blake2b(text.encode(), digest_size=8).digest()) or 1


def directory_columns(groups: Iterable[list[Change]], packed: PackedCatalogue) -> dict[str, npt.NDArray[Any]]:
    """Return the columns to store, given the changes that make a part, and its catalogue."""
    given, names, checksums, owners, statuses = array("Q"), array("Q"), array("I"), array("I"), array("i")
    conditions, recoveries = dict[bytes, int](), array("i")
    handles = packed.columns["handle"]
    is_plain = are_plain(CatalogueReader.over(packed), np.arange(len(handles), dtype=np.int32))
    not_plain = set(handles[~is_plain].tolist())

    def status_of(one: Change) -> int:
        if not one.enabled:
            return REMOVED if one.expression == TOMBSTONE else PAUSED
        return conditions.setdefault(one.clear_when, len(conditions)) if one.clear_when else UNCONDITIONAL

    def recovery_of(one: Change) -> int:
        is_always_active = one.enabled and one.valid_from is None and one.valid_until is None
        needs_text = not is_always_active or (one.handle in not_plain and not one.clear_when)
        if not needs_text or one.expression == TOMBSTONE:
            return UNCONDITIONAL
        return conditions.setdefault(recovery_condition(one.expression, one.clear_when), len(conditions))

    for group in groups:
        given.extend([one.handle for one in group])
        names.extend([name_of(one.subscription_id) for one in group])
        checksums.extend(map(zlib.crc32, checksummed_expressions(group)))
        owners.extend([zlib.crc32(one.owner.encode()) for one in group])
        statuses.extend(map(status_of, group))
        recoveries.extend(map(recovery_of, group))
    order = np.argsort(given)
    at = order[np.asarray(given)[order].searchsorted(handles)]
    name, checksum, owner, status, recovery = (
        np.asarray(column)[at] for column in (names, checksums, owners, statuses, recoveries)
    )
    rows, starts = name.argsort().astype(np.int32), np.cumsum([0, *map(len, conditions)])
    text = np.frombuffer(b"".join(conditions), np.uint8)
    made = Directory(name, checksum, owner, status, name[rows], rows, starts, text, recovery)
    return {_PREFIX + field: column for field, column in made._asdict().items()}


def map_directory(path: Path) -> Directory | None:
    """Map a part's directory, if it has one; raises `StoreError`."""
    with opened(path, PART_KIND) as file:
        if not file.has_column(_PREFIX + "name"):
            return None
        columns = [file.column(_PREFIX + field) for field in Directory._fields[:-1]]
        if not file.has_column(_PREFIX + "recovery"):  # made by 0.4.0
            return Directory._make([*columns, np.broadcast_to(np.int32(UNCONDITIONAL), len(columns[0]))])
        return Directory._make([*columns, file.column(_PREFIX + "recovery")])
