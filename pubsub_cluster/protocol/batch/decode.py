"""Decodes a validated payload to a `RawBatch`, or its events to JSON.

An invalid event is rejected by index and does not affect the rest of the batch.
"""

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Any

import msgspec
import numpy as np

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.cells import Row, unpack
from pubsub_cluster.language.documents import DECODERS, repair_json
from pubsub_cluster.language.events import FlatEvent, event_reader
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.values import is_wide
from pubsub_cluster.protocol.batch.datetimes import iso_texts, time_kinds
from pubsub_cluster.protocol.batch.decode_columns import decode_columns
from pubsub_cluster.protocol.batch.decode_rows import decode_event, decode_rows
from pubsub_cluster.protocol.batch.payload import Buffer, Payload
from pubsub_cluster.protocol.batch.raw_batch import RawBatch, event_values, values_of_events
from pubsub_cluster.protocol.batch.row_times import with_times
from pubsub_cluster.protocol.batch.validation import ColumnView, split_columns

_ROWS_AT_ONCE = 256
_encode_shown = msgspec.json.Encoder(enc_hook=lambda cell: unpack(cell)[0]).encode


def decode_payload(
    header: Mapping[str, Any],
    buffers: Sequence[Buffer],
    schema: Schema = EMPTY_SCHEMA,
    limits: Limits = DEFAULT_LIMITS,
) -> RawBatch:
    """Return the arrays of a batch.

    Parameters
    ----------
    header : mapping
        Of a payload that `pubsub_cluster.protocol.batch.validation.check_payload` let pass.
    buffers : sequence of bytes-like
        Text of ``columns`` is not copied: the batch must not outlive these.
    schema : Schema
    limits : Limits

    Returns
    -------
    RawBatch
        All arrays are contiguous and aligned; text data is read-only, all others are new and writable.
    """
    reader = event_reader(schema, limits)
    if header["format"] == "columns":
        return decode_columns(header, buffers, reader)
    return decode_rows(header, buffers, reader)


def decode_some(
    header: Mapping[str, Any],
    buffers: Sequence[Buffer],
    event_idxs: Sequence[int],
    names: Collection[str],
    schema: Schema = EMPTY_SCHEMA,
    limits: Limits = DEFAULT_LIMITS,
) -> RawBatch:
    """Decode selected accepted events, with at least the attributes in `names`.

    Parameters
    ----------
    header, buffers, schema, limits
        As for `decode_payload`.
    event_idxs : sequence of int
        In the order in which they are numbered in the result.
    names : collection of str
        Attributes.
    """
    reader = event_reader(schema, limits)
    if header["format"] == "columns":
        return decode_columns(header, buffers, reader, names, event_idxs)
    return decode_rows(header, buffers, reader, event_idxs)


def exact_values(
    header: Mapping[str, Any],
    buffers: Sequence[Buffer],
    event_idxs: Sequence[int],
    schema: Schema = EMPTY_SCHEMA,
    limits: Limits = DEFAULT_LIMITS,
) -> Iterator[FlatEvent]:
    """Yield accepted events for the naive matcher. Unlike a `RawBatch`, they keep their structure."""
    reader = event_reader(schema, limits)
    if header["format"] == "columns":
        raw = decode_columns(header, buffers, reader)
        return (event_values(raw, at) for at in event_idxs)
    buffers = with_times(header, buffers, schema)
    offsets, data = np.frombuffer(buffers[0], "<i8"), memoryview(buffers[1])
    documents = (data[offsets[at] : offsets[at + 1]] for at in event_idxs)
    return (reader.flatten(decode_event(document, header["format"])) for document in documents)


def flat_events(payload: Payload, schema: Schema, limits: Limits) -> Iterator[FlatEvent | EventError]:
    """Yield each event's canonical values or its error. Documents are decoded lazily, for time limits."""
    buffers: Sequence[Buffer]
    header, buffers, _ = payload
    if header["format"] == "columns":
        raw = decode_payload(header, buffers, schema, limits)
        for first in range(0, raw.event_count, _ROWS_AT_ONCE):
            events = values_of_events(raw, first, min(first + _ROWS_AT_ONCE, raw.event_count))
            yield from (raw.refused.get(at) or event for at, event in enumerate(events, first))
        return
    buffers = with_times(header, buffers, schema)
    reader, data = event_reader(schema, limits), memoryview(buffers[1])
    for start, stop in pairwise(np.frombuffer(buffers[0], "<i8").tolist()):
        try:
            yield reader.flatten(decode_event(data[start:stop], header["format"]))
        except EventError as error:
            yield error


def event_as_json(header: Mapping[str, Any], buffers: Sequence[Buffer], event_idx: int) -> bytes:
    """Return one accepted event as the publisher gave it, as JSON; see `events_as_json`."""
    return events_as_json(header, buffers, [event_idx])[0]


def events_as_json(
    header: Mapping[str, Any],
    buffers: Sequence[Buffer],
    event_idxs: Sequence[int],
    views: Sequence[ColumnView] | None = None,
) -> list[bytes]:
    """Return accepted events as the publisher gave them, as JSON.

    Time columns become ISO text, and infinities ``{"$float": "inf"}`` or ``{"$float": "-inf"}``. For repeated
    calls on one batch, pass its `column_views` as `views`.
    """
    if header["format"] == "json":  # strict decoders refuse a lone surrogate
        return [repair_json(bytes(one).rstrip()) for one in _documents(buffers, event_idxs)]
    views = column_views(header, buffers) if views is None else views
    shown = [view for view in views if not view.is_further]
    return list(map(as_json, plain_events(header, buffers, event_idxs, shown)))


def plain_events(
    header: Mapping[str, Any],
    buffers: Sequence[Buffer],
    event_idxs: Sequence[int],
    views: Sequence[ColumnView],
) -> list[dict[str, Any]]:
    """Return accepted events of MessagePack or of `views`, with times as ISO text and cells packed."""
    if header["format"] == "columns":
        events = events_of_columns(views, event_idxs)
    else:
        events = list(map(DECODERS["msgpack"], _documents(buffers, event_idxs)))
    for name, kind in time_kinds(header).items():
        places = [(one, name) for one in events if type(one.get(name)) is int and not is_wide(one[name])]
        if header["format"] == "columns":  # only a column can have several times
            lists = [one[name] for one in events if type(one.get(name)) is list]
            places += [(one, at) for one in lists for at in range(len(one))]  # type: ignore[misc]
        texts = iso_texts(np.array([holder[at] for holder, at in places], np.int64), kind)
        for (holder, at), text in zip(places, texts, strict=True):
            holder[at] = text
    return events


def _documents(buffers: Sequence[Buffer], event_idxs: Sequence[int]) -> list[memoryview]:
    offsets, data = memoryview(buffers[0]).cast("B").cast("q"), memoryview(buffers[1])
    return [data[offsets[event_idx] : offsets[event_idx + 1]] for event_idx in event_idxs]


def as_json(event: Any) -> bytes:
    """Return what receivers see of one of `plain_events`."""
    text = _encode_shown(event)
    # An infinity is written as null, so most events need no walk through their values.
    return _encode_shown(_tag_infinities(event)) if b"null" in text else text


def column_views(header: Mapping[str, Any], buffers: Sequence[Buffer]) -> list[ColumnView]:
    """Return the columns of a columnar payload, or an empty list for other formats."""
    return list(split_columns(header, buffers)) if header["format"] == "columns" else []


def events_of_columns(views: Sequence[ColumnView], event_idxs: Sequence[int]) -> list[dict[str, Any]]:
    """Return some events of `column_views`, with their cells packed; times are microseconds."""
    rows = ([_value_of_event(view, at) for view in views] for at in event_idxs)
    return [row.with_readings() for row in Row.many([view.key for view in views], rows)]


def _value_of_event(view: ColumnView, event_idx: int) -> Any:
    values = _values_of_event(view, event_idx)
    return None if not values else values if view.list_offsets is not None else values[0]


def _values_of_event(view: ColumnView, event_idx: int) -> list[Any]:
    if view.valid is not None and not view.valid[event_idx]:
        return []
    start, end = event_idx, event_idx + 1
    if view.list_offsets is not None:
        start, end = view.list_offsets[event_idx : event_idx + 2].tolist()
    if view.text_offsets is not None:
        bounds = view.text_offsets[start : end + 1].tolist()
        return [view.values[first:last].tobytes().decode() for first, last in pairwise(bounds)]
    values: list[Any] = view.values[start:end].tolist()
    return [bool(value) for value in values] if view.type == "bool" else values


def _tag_infinities(value: Any) -> Any:
    """Replace infinities with tagged objects. Accepted events are shallow enough for recursion."""
    if isinstance(value := unpack(value)[0], float):
        return {"$float": "inf" if value > 0 else "-inf"} if math.isinf(value) else value
    if isinstance(value, dict):
        return {name: _tag_infinities(inner) for name, inner in value.items()}
    if isinstance(value, list):
        return [_tag_infinities(inner) for inner in value]
    return value
