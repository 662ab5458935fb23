"""Catalogue rows and matches for the dispatcher."""

from typing import Any

import numpy as np

from pubsub_cluster.coordinator.listeners.notifications import (
    Merged,
)


class Columns:
    """The columns of owners; there are at most ten."""

    heap = np.frombuffer("".join(f"o{owner}" for owner in range(10)).encode(), np.uint8)
    owner_name_start, owner_name_size = np.arange(0, 20, 2), np.full(10, 2, np.int32)

    def __init__(self, owner: Any) -> None:
        self.owner, self.handle = owner, 10 * np.arange(len(owner), dtype=np.uint64)


class Rows:
    """A catalogue in which row i belongs to owner ``owner[i]``, which is called ``o<number>``."""

    def __init__(self, owner_of_row: list[int]) -> None:
        self.columns = Columns(np.array(owner_of_row, np.int32))
        self.asked: list[int] = []

    def owner_name(self, owner_idx: int) -> str:
        self.asked.append(owner_idx)
        return f"o{owner_idx}"

    def id_sizes(self, rows: Any) -> Any:
        return np.array([len(self.subscription_id(row)) for row in rows.tolist()], np.int64)

    def subscription_id(self, row: int) -> str:
        return f"s{row}"

    def subscription_ids(self, rows: Any, skip_bytes: int = 0) -> tuple[Any, bytes]:
        ids = [f"s{row}".encode() for row in rows.tolist()]
        return np.cumsum([0, *map(len, ids)]), b"".join(ids)


def merged_of(events: list[list[int]]) -> Merged:
    """Return matches: row numbers of each event; a handle is ten times its row."""
    rows = np.array([row for event in events for row in sorted(event)], np.int32)
    offsets = np.cumsum([0, *map(len, events)]).astype(np.int64)
    return Merged(offsets, rows)
