"""Converts the events that a Python worker receives, as columns or as JSON, to payloads.

A payload is what a publisher would send to a cluster, so the engine reads and refuses events in the same way
here. `Events` keeps the ids and file positions beside the payload, for the rows of the result.
"""

import itertools
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from types import MappingProxyType
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa

from pubsub_cluster.base.errors import CallerError, EventError
from pubsub_cluster.language.documents import DECODERS
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.protocol.batch import Buffer, Payload, payload_from_columns
from pubsub_cluster.protocol.batch.decode import column_views, events_of_columns
from pubsub_cluster.protocol.batch.decode_rows import decode_event
from pubsub_cluster.protocol.batch.from_arrow import utf8_of_arrow
from pubsub_cluster.protocol.batch.payload import payload_from_dicts
from pubsub_cluster.protocol.batch.slicing import take_payload

ID = "__psc_id"
"""The helper column that carries event ids to the workers."""

KEPT = "__psc_kept"
"""The helper column, a struct, that carries the columns of the option `keep`."""

FILE_SHIFT = 40
"""An event without an id of its own is numbered ``file << 40 | row``."""


class Events(NamedTuple):
    """Consecutive events with their ids and, where known, their file and first row in it.

    `kept` has columns for the result, and `entries` the position of each event in its envelope.
    """

    payload: Payload
    ids: pa.Array
    file: str | None = None
    first_row: int | None = None
    kept: Mapping[str, pa.Array] = MappingProxyType({})
    entries: pa.Array | None = None


type BatchReader = Callable[[Iterable[pa.RecordBatch], Rejects], Iterator[Events]]
"""Turns a task's input into events, and reports what it cannot read."""


def table_events(
    columns: Mapping[str, Any], ids: pa.Array, file: str | None, first_row: int | None, rejects: Rejects
) -> Iterator[Events]:
    """Yield columns as events, or reject them all if a column's type is not supported."""
    try:
        payload = column_payload(columns, len(ids))
    except CallerError as error:
        rejects.add(file, error.condition, len(ids), ids[0], error.seen)
    else:
        yield Events(_with_placeholders(columns) if payload.refused else payload, ids, file, first_row)


def _with_placeholders(columns: Mapping[str, Any]) -> Payload:
    """Encode columns with values that have no encoding, such as a time beyond 64 bits of microseconds.

    Bytes take their place. Those are refused too, but `invalid_values` can still read the other columns.
    """
    columns, times = dict(columns), dict[str, str]()
    for name, values in columns.items():
        if (alone := payload_from_columns({name: values})).refused:
            cells = map(DECODERS["msgpack"], documents_of(alone))
            columns[name] = [b"" if cell is None else cell.get(name) for cell in cells]
            times |= alone.header.get("times", {})
    payload = payload_from_columns(columns)
    payload.header["times"] = payload.header.get("times", {}) | times
    return payload


def kept_in(batch: pa.RecordBatch) -> dict[str, pa.Array]:
    """Return the fields of a batch's column `KEPT`, if it has one."""
    if KEPT not in batch.schema.names:
        return {}
    kept = batch.column(KEPT)
    return {field.name: values for field, values in zip(kept.type, kept.flatten(), strict=True)}


def documents_of(payload: Payload) -> list[bytes]:
    """Return the events of a JSON or MessagePack payload."""
    offsets, data = payload.buffers
    text, bounds = bytes(data), np.frombuffer(offsets, np.int64).tolist()
    return [text[start:stop] for start, stop in itertools.pairwise(bounds)]


def decoded_events(payload: Payload, positions: list[int]) -> Iterator[tuple[int, dict[str, Any]]]:
    """Yield those events at `positions` that are well-formed objects."""
    if (form := payload.header["format"]) == "columns":
        yield from zip(positions, events_of_columns(column_views(*payload[:2]), positions), strict=True)
        return
    documents = documents_of(take_payload(payload, np.array(positions, np.int64)))
    for at, document in zip(positions, documents, strict=True):
        with suppress(EventError):
            if isinstance(event := decode_event(document, form), dict):
                yield at, event


def encoded_events(events: list[dict[str, Any]], kinds: Mapping[str, str]) -> Payload:
    """Undo `decoded_events`, given the `time_kinds` of their payload."""
    payload = payload_from_dicts(events)
    payload.header["times"] = kinds
    return payload


def column_payload(columns: Mapping[str, Any], count: int) -> Payload:
    """Return events with typed attributes as a publisher would send them.

    Each column is an Arrow or NumPy array of `count` values. There may be no column.
    """
    if columns:
        return payload_from_columns(columns)
    return Payload({"format": "columns", "event_count": count, "columns": []}, [], {})


def json_payload(texts: pa.Array) -> Payload:
    """Return events given as JSON objects, whose attributes may be of any kind.

    A null is refused as an invalid event.
    """
    values = utf8_of_arrow(texts.fill_null("null"))
    buffers: list[Buffer] = [values.offsets.tobytes(), values.data.data.cast("B")]
    return Payload({"format": "json", "event_count": len(texts)}, buffers, {})
