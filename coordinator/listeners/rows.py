"""Turns grouped matches into the rows of a block (`protocol.blocks`), a column at a time."""

from collections.abc import Iterable
from itertools import accumulate

import msgspec
import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U8
from pubsub_cluster.base.grouping import lengths_of
from pubsub_cluster.protocol.pushes import grouped, split_text
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.owners import owner_texts

SCATTERED_ROWS_MIN = 256  # for fewer, the calls of NumPy cost more than they save
# MessagePack's forms of a number or a length: its limit, the first byte, and the bytes that follow.
_INTEGER = (1 << 7, 0x00, 0), (1 << 8, 0xCC, 1), (1 << 16, 0xCD, 2), (1 << 32, 0xCE, 4), (1 << 64, 0xCF, 8)
_STRING = (1 << 5, 0xA0, 0), (1 << 8, 0xD9, 1), (1 << 16, 0xDA, 2), (1 << 32, 0xDB, 4)
_ARRAY = (1 << 4, 0x90, 0), (1 << 16, 0xDC, 2), (1 << 32, 0xDD, 4)
_ROW = 0x94  # an array of four
_encode = msgspec.msgpack.Encoder().encode


def build_rows(
    event: I8, owner: I4, offsets: I8, rows: I4, catalogue: CatalogueReader, skip_bytes: int
) -> tuple[bytes, I8]:
    """Return the encoded `Row` of each notification, in one piece, and their bounds in it.

    Parameters
    ----------
    event : int64[k]
    owner : int32[k]
    offsets : int64[k + 1]
        Notification i has the matches ``offsets[i]`` to ``offsets[i + 1]``.
    rows : int32[m]
        Catalogue row of each match.
    catalogue : CatalogueReader
    skip_bytes : int
        Size of the tenant's prefix in names.
    """
    handles, (id_bounds, id_text) = (
        catalogue.columns.handle.take(rows),
        catalogue.subscription_ids(rows, skip_bytes),
    )
    if len(event) >= SCATTERED_ROWS_MIN:
        return _scattered(
            event, owner_texts(catalogue.columns, owner, skip_bytes), offsets, handles, (id_bounds, id_text)
        )
    names, bounds = owner_names(catalogue, owner, skip_bytes), offsets.tolist()
    ids = grouped(split_text(id_bounds.tolist(), id_text), bounds)
    encoded = list(
        map(_encode, zip(event.tolist(), names, grouped(handles.tolist(), bounds), ids, strict=True))
    )
    return b"".join(encoded), np.array([0, *accumulate(map(len, encoded))])


def _scattered(
    event: I8, names: tuple[I8, bytes], offsets: I8, handles: U8, ids: tuple[I8, bytes]
) -> tuple[bytes, I8]:
    """Write the MessagePack of all rows a byte of a field at a time."""
    counts, name_sizes, id_sizes = lengths_of(offsets), lengths_of(names[0]), lengths_of(ids[0])
    head = [np.full(len(event), _ROW, np.uint8), *_bytes_of(event, _INTEGER), *_bytes_of(name_sizes, _STRING)]
    count, handle, id_head = (
        _bytes_of(counts, _ARRAY),
        _bytes_of(handles, _INTEGER),
        _bytes_of(id_sizes, _STRING),
    )
    match = np.arange(len(handles) + 1)
    # The bytes that the handles and the ids of all earlier matches take:
    handle_bytes, id_bytes = len(handle) * match, len(id_head) * match + ids[0]
    bounds = (
        (len(head) + 2 * len(count)) * np.arange(len(event) + 1)
        + names[0]
        + (handle_bytes + id_bytes)[offsets]
    )
    data = np.empty(bounds[-1], np.uint8)

    def put(at: I8, field: list[np.ndarray]) -> I8:
        for index, column in enumerate(field):
            data[index:][at] = column
        return at + len(field)

    def put_texts(at: I8, texts: tuple[I8, bytes], sizes: I8) -> I8:
        data[(at - texts[0][:-1]).repeat(sizes) + np.arange(len(texts[1]))] = np.frombuffer(
            texts[1], np.uint8
        )
        return at + sizes

    def of_matches(at: I8, earlier_bytes: I8) -> I8:
        found: I8 = (at - earlier_bytes[offsets[:-1]]).repeat(counts) + earlier_bytes[:-1]
        return found

    at = put(put_texts(put(bounds[:-1], head), names, name_sizes), count)
    put(of_matches(at, handle_bytes), handle)
    at = put(at + len(handle) * counts, count)
    put_texts(put(of_matches(at, id_bytes), id_head), ids, id_sizes)
    return data.tobytes(), bounds


def _bytes_of(values: np.ndarray, forms: Iterable[tuple[int, int, int]]) -> list[np.ndarray]:
    """Return a column for each byte of the values, in the shortest form that fits all."""
    largest = int(values.max())
    _, first, size = next(form for form in forms if largest < form[0])
    if not size:
        return [values.astype(np.uint8) | first]
    following = values.astype(f">u{size}").view(np.uint8).reshape(-1, size)
    return [np.full(len(values), first, np.uint8), *following.T]


def owner_names(catalogue: CatalogueReader, owner_idx: I4, skip_bytes: int = 0) -> list[str]:
    """Return the names of owners, each without its first `skip_bytes`."""
    offsets, text = owner_texts(catalogue.columns, owner_idx, skip_bytes)
    return split_text(offsets.tolist(), text)
