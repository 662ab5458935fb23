"""Keeps what the `cleared` of a removed rule needs, since the rules then no longer have it.

A row of the state has these *notes* beside its records, in the column `OPEN`. Only an open alarm has one.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any, NamedTuple

import msgspec
import numpy as np
import pyarrow as pa

from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.pipeline.keyed.records import Records, buckets_of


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
