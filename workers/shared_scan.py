"""Hands a batch's scan from the shard that made it to the others, in the unused end of the batch's chunk.

    | two sizes | MessagePack header | arrays of the `FlatBatch` | arrays of the `EncodedBatch` | texts |

All shards map the same layout, so they can use the same labels. Attribute numbers differ between processes,
so the header has their names.
"""

import struct
from typing import Any, cast

import msgspec
import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import U1
from pubsub_cluster.base.errors import EventError, error_from_dict
from pubsub_cluster.language.readings import NAME_ERRORS
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.encoding.encoder import EncodedBatch
from pubsub_cluster.workers.events.flat_batch import FlatBatch
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.parsing.pack import pack_texts
from pubsub_cluster.workers.kernels.parsing.scan import PADDING_BYTES

_FLAT_ARRAYS = ("event_first", "event_stop", "name", "kind", "whole", "part", "stop")
_SIZES = struct.Struct("<2q")  # of the header and of the texts
_pack_texts = FixedSignature(pack_texts)


class _Header(msgspec.Struct, array_like=True):
    arrays: list[tuple[str, int]]  # type and length
    names: dict[int, bytes]
    refused: dict[int, dict[str, Any]]
    fallback_count: int


_decode_header = msgspec.msgpack.Decoder(_Header).decode


def write_scan(space: U1, flat: FlatBatch, names: NameTable, encoded: EncodedBatch | None) -> bool:
    """Write a scan of several events; return False if it does not fit or has integers beyond 64 bits."""
    if flat.wide:
        return False
    arrays = [getattr(flat, name) for name in _FLAT_ARRAYS]
    if encoded is not None:
        entries = slice(encoded.entry_start.item(-1))
        arrays += [encoded.entry_start, encoded.entry_attribute[entries], encoded.entry_label[entries]]
        arrays += [encoded.bit_start, encoded.bit]
    numbers = np.flatnonzero(np.bincount(flat.name)).tolist()
    header = _Header(
        [(array.dtype.char, len(array)) for array in arrays],
        {number: names.name_of(number).encode(errors=NAME_ERRORS) for number in numbers},
        {event_idx: error.to_dict() for event_idx, error in flat.refused.items()},
        flat.fallback_count,
    )
    text = msgspec.msgpack.encode(header)
    if _SIZES.size + len(text) + sum([array.nbytes + 8 for array in arrays]) + 8 + PADDING_BYTES > len(space):
        return False
    space.data[_SIZES.size : _SIZES.size + len(text)] = text
    copies, texts = _views(space, len(text), header)
    for copy, array in zip(copies, arrays, strict=True):
        copy[:] = array
    events, bounds = (flat.event_first, flat.event_stop), (copies[4], copies[6])
    size: int = _pack_texts(events, flat.kind, flat.data, bounds, texts[:-PADDING_BYTES])
    _SIZES.pack_into(space.data, 0, len(text), size)
    return size >= 0


def read_scan(space: U1, names: NameTable) -> tuple[FlatBatch, EncodedBatch | None]:
    """Return what `write_scan` wrote, as views of the read-only `space`, with the numbers of `names`."""
    size, texts_size = _SIZES.unpack_from(space.data)
    header = _decode_header(space.data[_SIZES.size : _SIZES.size + size])
    (first, stop, name, kind, whole, part, end, *labels), texts = _views(space, size, header)
    names.trim()
    own_number = np.zeros(max(header.names, default=0) + 1, np.int32)
    own_number[list(header.names)] = names.numbers_of(
        [one.decode(errors=NAME_ERRORS) for one in header.names.values()]
    )
    refused = {idx: cast(EventError, error_from_dict(body)) for idx, body in header.refused.items()}
    entries = frozen(own_number.take(name)), kind, whole, part, end, texts[: texts_size + PADDING_BYTES]
    flat = FlatBatch(len(first), first, stop, *entries, refused, None, header.fallback_count)
    return flat, EncodedBatch._make((len(first), *labels, None)) if labels else None


def warm_up_shared_scan() -> None:
    """Compile or load the kernel."""
    no_numbers, no_bytes = np.zeros(0, np.int64), np.zeros(0, np.uint8)
    events, kind = (frozen(no_numbers), frozen(no_numbers)), frozen(np.zeros(0, np.int8))
    _pack_texts(events, kind, frozen(no_bytes), (no_numbers, no_numbers), no_bytes)


def _views(space: U1, header_size: int, header: _Header) -> tuple[list[npt.NDArray[Any]], U1]:
    """Return the arrays that follow the header, and the rest of the space."""
    views, at = [], _SIZES.size + header_size
    for dtype, length in header.arrays:
        at += -at & 7
        views.append(np.frombuffer(space, dtype, length, at))
        at += views[-1].nbytes
    return views, space[at:]
