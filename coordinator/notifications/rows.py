"""Turns grouped matches into the rows of a block (`protocol.blocks`), a column at a time."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.protocol.pushes import grouped, split_text
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.owners import owner_texts

SPLIT_TEXTS_MIN = 256
_encode = msgspec.msgpack.Encoder().encode


def build_rows(
    event: I8, owners: Iterable[str], offsets: I8, rows: I4, catalogue: CatalogueReader, skip_bytes: int
) -> tuple[list[bytes], list[str]]:
    """Return the encoded `Row` of each notification, and the id of each match.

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
    ids = _split(*catalogue.subscription_ids(rows, skip_bytes))
    return list(map(_encode, zip(event.tolist(), owners, handles, grouped(ids, bounds), strict=True))), ids


def owner_names(catalogue: CatalogueReader, owner_idx: I4, skip_bytes: int = 0) -> list[str]:
    """Return the names of owners, each without its first `skip_bytes`."""
    return _split(*owner_texts(catalogue.columns, owner_idx, skip_bytes))


def _split(offsets: I8, text: bytes) -> list[str]:
    if len(offsets) < SPLIT_TEXTS_MIN or 0 in text:
        return split_text(offsets.tolist(), text)
    # Splitting is several times as fast as slicing.
    return np.insert(np.frombuffer(text, np.uint8), offsets[1:-1], 0).tobytes().decode().split("\0")
