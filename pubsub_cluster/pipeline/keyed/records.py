"""What a keyed stream remembers. It is stored, so its meaning must not change.

A row of the state has the records of all keys in one *bucket*, and the micro-batch that wrote it. In `OPEN`,
it has a *note* for each open alarm, with what its `cleared` needs once the rule has been removed.
"""

from collections import defaultdict
from typing import Any, NamedTuple

import msgspec
import numpy as np
import numpy.typing as npt
import pyarrow as pa

from pubsub_cluster.base.arrays import I8, U8

BUCKET_BITS = 24
VALUE, OPEN, WRITTEN_BY = "__psc_value", "__psc_open", "__psc_written_by"
RECORD = np.dtype(
    [
        ("key", "<u8"), ("name", "<u8"), ("owner", "<u4"), ("checksum", "<u4"), ("seen", "<u4"),
        ("told", "<i8"), ("since", "<i8"), ("alarm", "i1"), ("handle", "<u4"),
    ]
)  # fmt: skip
"""An alert, as in `Alerts`; `name` and `owner` are from `Directory`.

`checksum` is of the rule's `meaning_of`, or that of `Directory` if 0.9.0 or earlier has stored it.
`handle` tells a cluster's rule from an earlier one with the same id; 0 stands for any.
A record with the name `NEWEST` has a key's newest value of `order_by` instead: its scale in `owner`, its rank
in `told`, and the checksum of the attribute's name.
"""
NEWEST = 0
type Records = npt.NDArray[Any]


def buckets_of(keys: U8) -> I8:
    """Return the bucket of each key."""
    return (keys >> np.uint64(64 - BUCKET_BITS)).astype(np.int64)


def records_of(key: U8, **fields: npt.ArrayLike) -> Records:
    """Return records with these fields, and 0 in the others."""
    records = np.zeros(len(key), RECORD)
    for name, values in {"key": key, **fields}.items():
        records[name] = values
    return records


def split(items: npt.NDArray[Any], starts: I8) -> pa.Array:
    """Return the bytes of consecutive runs of items, one from each of the `starts`."""
    offsets = np.append(starts, len(items)) * items.itemsize
    buffers = [None, pa.py_buffer(offsets), pa.py_buffer(items.tobytes())]
    return pa.Array.from_buffers(pa.large_binary(), len(starts), buffers)


def joined(values: pa.Array, dtype: np.dtype[Any]) -> tuple[npt.NDArray[Any], I8]:
    """Undo `split`; also return the number of items in each value."""
    if not len(values):
        return np.zeros(0, dtype), np.zeros(0, np.int64)
    _, bounds, data = (values := values.cast(pa.large_binary())).buffers()
    offsets = np.frombuffer(bounds, np.int64, len(values) + 1, 8 * values.offset)
    return np.frombuffer(memoryview(data)[offsets[0] : offsets[-1]], dtype), np.diff(
        offsets
    ) // dtype.itemsize


class Note(NamedTuple):
    """An alarm's `RECORD` key and name, its key as text, and its rule's columns in the result."""

    key: int
    name: int
    key_text: str | None
    details: dict[str, Any]


_decode = msgspec.msgpack.Decoder(list[Note]).decode


class OpenAlarms:
    """The notes of some buckets."""

    def __init__(self, stored: pa.Array) -> None:
        notes = (one for value in stored.drop_null().to_pylist() for one in _decode(value))
        self._notes = {one[:2]: one for one in notes}

    def add(self, keys: U8, names: U8, key_texts: pa.Array, details: pa.Array) -> None:
        """Take alarms that have been reported."""
        columns = keys.tolist(), names.tolist(), key_texts.to_pylist(), details.to_pylist()
        self._notes.update((one[:2], one) for one in map(Note, *columns))

    def of(self, records: Records) -> list[Note]:
        """Return the notes that some records have. Those of 0.9.0 and earlier have none."""
        names = zip(records["key"].tolist(), records["name"].tolist(), strict=True)
        return list(filter(None, map(self._notes.get, names))) if self._notes else []

    def column(self, buckets: I8, alarms: Records) -> pa.Array:
        """Return `OPEN` for some buckets, given their open alarms."""
        by_bucket = defaultdict[int, list[Note]](list)
        found = self.of(alarms)
        for bucket, note in zip(
            buckets_of(np.array([one.key for one in found], np.uint64)).tolist(), found, strict=True
        ):
            by_bucket[bucket].append(note)
        if not by_bucket:
            return pa.nulls(len(buckets), pa.binary())
        notes = map(by_bucket.get, buckets.tolist())
        return pa.array([own and msgspec.msgpack.encode(own) for own in notes], pa.binary())
