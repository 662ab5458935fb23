"""Turns grouped matches into the rows of a block (`protocol.blocks`), a column at a time."""

from __future__ import annotations

from collections.abc import Iterable

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.protocol.blocks import Row
from pubsub_cluster.protocol.pushes import grouped, split_text
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.owners import owner_texts


def build_rows(
    event: I8, owners: Iterable[str], offsets: I8, rows: I4, catalogue: CatalogueReader, skip_bytes: int
) -> list[Row]:
    """Return one row per notification.

    Parameters
    ----------
    event : int64[k]
    owners : iterable of str
        Unqualified.
    offsets : int64[k + 1]
        Notification i has the matches ``offsets[i]`` to ``offsets[i + 1]``.
    rows : int32[m]
        Catalogue row of each match.
    catalogue : CatalogueReader
    skip_bytes : int
        Size of the tenant's prefix in ids.
    """
    bounds = offsets.tolist()
    handles = grouped(catalogue.columns.handle.take(rows).tolist(), bounds)
    id_offsets, text = catalogue.subscription_ids(rows, skip_bytes)
    ids = grouped(split_text(id_offsets.tolist(), text), bounds)
    return list(map(Row, event.tolist(), owners, handles, ids))


def owner_names(catalogue: CatalogueReader, owner_idx: I4, skip_bytes: int = 0) -> list[str]:
    """Return the names of owners, each without its first `skip_bytes`."""
    offsets, text = owner_texts(catalogue.columns, owner_idx, skip_bytes)
    return split_text(offsets.tolist(), text)
