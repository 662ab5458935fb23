"""Gives a table's rows the form in which a client would publish them one by one.

Notifications show an event as it was sent. A frame's time column travels as microseconds, and no event can
hold bytes, so both become text.
"""

from __future__ import annotations

import base64
from typing import Any

import msgspec
import numpy as np
import pyarrow as pa

from pubsub_cluster.language.values import encode_texts
from pubsub_cluster.pipeline.matching.events import documents_of
from pubsub_cluster.protocol.batch import Buffer, Payload, column_views, payload_from_columns
from pubsub_cluster.protocol.batch.datetimes import iso_texts
from pubsub_cluster.protocol.batch.payload import payload_from_documents

_decode_members = msgspec.msgpack.Decoder(dict[str, msgspec.Raw] | None).decode


def rows_for_cluster(rows: pa.RecordBatch) -> pa.RecordBatch | Payload:
    """Return rows with their binary columns as Base64, and their times as ISO text."""
    if not any(_is_binary(kind) or pa.types.is_temporal(kind) for kind in rows.schema.types):
        return rows
    columns = [_base64(one) if _is_binary(one.type) else one for one in rows.columns]
    return with_time_texts(payload_from_columns(pa.RecordBatch.from_arrays(columns, rows.schema.names)))


def with_time_texts(payload: Payload) -> Payload:
    """Return events whose time columns are ISO text."""
    if payload.header.get("times"):
        documents = _documents_with_texts(documents_of(payload), payload.header["times"])
        return payload_from_documents("msgpack", documents)._replace(refused=payload.refused)
    if not any("time" in one for one in payload.header.get("columns", ())):
        return payload
    described, buffers = [], list[Buffer]()
    for column, view in zip(
        payload.header["columns"], column_views(payload.header, payload.buffers), strict=True
    ):
        values: Any = view.text_offsets, view.values
        if view.time is not None:
            offsets, text = encode_texts(iso_texts(view.values, view.time))
            values = offsets, np.frombuffer(text, np.uint8)
            column = {name: one for name, one in column.items() if name != "time"} | {"type": "utf8"}
        described.append(column)
        buffers += [one.tobytes() for one in (view.valid, view.list_offsets, *values) if one is not None]
    return Payload(payload.header | {"columns": described}, buffers, payload.refused)


def _documents_with_texts(documents: list[bytes], kinds: dict[str, str]) -> list[bytes]:
    events: list[Any] = list(map(_decode_members, documents))  # None stands for one that was not encoded
    for name, kind in kinds.items():
        timed = [one for one in events if one and name in one]
        times_us = [msgspec.msgpack.decode(one[name]) for one in timed]
        known = [(one, time_us) for one, time_us in zip(timed, times_us, strict=True) if type(time_us) is int]
        texts = iso_texts(np.array([time_us for _, time_us in known], np.int64), kind)
        for (event, _), text in zip(known, texts, strict=True):
            event[name] = text
    return list(map(msgspec.msgpack.encode, events))


def _is_binary(kind: pa.DataType) -> bool:
    return bool(pa.types.is_binary(kind) or pa.types.is_large_binary(kind))


def _base64(values: pa.Array) -> pa.Array:
    texts = [None if one is None else base64.b64encode(one).decode() for one in values.to_pylist()]
    return pa.array(texts, pa.string())
