"""The row in which a matched event travels to the task that decides for its key."""

from dataclasses import dataclass
from datetime import UTC, datetime, tzinfo
from itertools import compress, pairwise, repeat
from typing import Any

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pubsub_cluster.alerts.attributes import values_of
from pubsub_cluster.alerts.columns import NO_KEY, Mask
from pubsub_cluster.alerts.keys import Spelling, event_keys
from pubsub_cluster.alerts.ordering import positions_in, repeats_hours
from pubsub_cluster.base.grouping import mixed
from pubsub_cluster.language.cells import Row
from pubsub_cluster.language.timestamps import iso_text
from pubsub_cluster.pipeline.directory import name_of
from pubsub_cluster.pipeline.keyed.records import buckets_of, split
from pubsub_cluster.pipeline.matching.engine import BatchMatches
from pubsub_cluster.pipeline.matching.events import Events, documents_of
from pubsub_cluster.pipeline.matching.needs import key_names
from pubsub_cluster.pipeline.matching.result_rows import ID_COLUMN, KEY_COLUMN, ResultRows
from pubsub_cluster.protocol.batch import column_views
from pubsub_cluster.protocol.batch.datetimes import time_kinds
from pubsub_cluster.protocol.batch.payload import Payload, payload_from_documents
from pubsub_cluster.protocol.batch.validation import ColumnView
from pubsub_cluster.protocol.queues import QueueSettings

BUCKET, HASH, SCALE, RANK, TIME_RANK = NUMBERS = (
    "__psc_bucket",
    "__psc_hash",
    "__psc_scale",
    "__psc_rank",
    "__psc_time_rank",
)
"""An event without a key needs no state, and has a negative bucket. The last is for `event_time`."""
MATCHES, DOCUMENT, HEADER = BYTES = "__psc_matches", "__psc_document", "__psc_header"
"""The last two make a payload of the event. A deletion has no document."""
LANE, PLACE = "__psc_lane", "__psc_place"
"""The partition of the source, if that has an order, and the event's place in it."""
MATCH = np.dtype([("part", "<i4"), ("row", "<i4")])


@dataclass(frozen=True)
class EventRows:
    """A `Describe` function."""

    settings: QueueSettings
    rows: ResultRows
    at_us: int
    zone: tzinfo = UTC  # of `order_by`
    spelling: Spelling = Spelling.AS_INTEGER

    def __call__(self, events: Events, found: BatchMatches, is_deleted: Mask) -> pa.RecordBatch:
        """Return a row for each event."""
        key, order_by, payload = self.settings.key, self.settings.order_by, events.payload
        assert key is not None
        batch = payload.header, payload.buffers, ()
        names, places = key_names(self.settings), np.arange(len(events.ids))
        hashes = event_keys(*batch, key, self.spelling)
        has_key = hashes != NO_KEY
        hashes = mixed(hashes ^ np.uint64(name_of("\0".join(names)))) * has_key
        matches = np.empty(len(found.row), MATCH)
        matches["part"], matches["row"] = found.part, found.row
        columns = {
            ID_COLUMN: events.ids,
            **events.kept,
            KEY_COLUMN: key_texts(payload, names, has_key),
            BUCKET: pa.array(np.where(has_key, buckets_of(hashes), -1 - places)),
            HASH: pa.array(hashes.view(np.int64)),
            MATCHES: split(matches, found.event.searchsorted(places)),
        }
        if order_by is not None:
            scale, rank = positions_in(*batch, order_by, self.at_us, self.zone)
            columns |= {SCALE: pa.array(scale), RANK: pa.array(rank)}
            if self.settings.event_time:
                if repeats_hours(self.zone):
                    _, rank = positions_in(*batch, order_by, self.at_us, self.zone, for_event_time=True)
                columns[TIME_RANK] = pa.array(rank)
        columns |= as_documents(payload)
        if is_deleted.any():
            columns[DOCUMENT] = pc.if_else(is_deleted, None, columns[DOCUMENT])
        return self.rows.of_columns(columns)


def key_texts(payload: Payload, names: list[str], has_key: Mask) -> pa.Array:
    """Return the result's column `key` for some events."""
    parts = [values_of(*payload[:2], (), name, as_key=True) for name in names]
    return pa.array(_texts(parts), pa.string(), mask=~has_key)


def _texts(parts: list[list[Any]]) -> list[str]:
    """Return each key as text: a string as it is, and anything else as JSON. Equal keys have equal texts."""
    if len(parts) == 1 and set(map(type, parts[0])) in ({str}, {int}):
        return list(map(str, parts[0]))
    plain = [list(map(_plain, values)) for values in parts]
    keys = plain[0] if len(parts) == 1 else zip(*plain, strict=True)
    return [one if type(one) is str else msgspec.json.encode(one).decode() for one in keys]


def _plain(value: Any) -> Any:
    if type(value) is float and value.is_integer():
        return int(value)
    if type(value) is datetime:
        return iso_text(value)
    return value if type(value) in (str, int, float, bool) else None


def from_documents(rows: pa.RecordBatch) -> Payload:
    """Undo `as_documents`, for rows with equal headers."""
    header = msgspec.json.decode(rows[HEADER][0].as_py())
    payload = payload_from_documents(header["format"], rows[DOCUMENT].to_pylist())
    return payload._replace(header=payload.header | header)


def as_documents(payload: Payload) -> dict[str, pa.Array]:
    """Return the columns `DOCUMENT` and `HEADER`, with which single events can be shuffled."""
    header = {"format": payload.header["format"], "times": time_kinds(payload.header)}
    count = payload.header["event_count"]
    if header["format"] == "columns":
        header["format"] = "msgpack"
        events: list[dict[Any, Any]] = [{} for _ in range(count)]
        for view in (views := column_views(payload.header, payload.buffers)):
            name, present = view.key, repeat(1) if view.valid is None else view.valid.tolist()
            for event, value in compress(zip(events, _cells(view), strict=True), present):
                event[name] = value
        if any(view.is_further for view in views):
            keys = [view.key for view in views]
            events = [
                row.with_readings() for row in Row.many(keys, (list(map(one.get, keys)) for one in events))
            ]
        documents = list(map(msgspec.msgpack.Encoder().encode, events))
    else:
        documents = documents_of(payload)
    return {DOCUMENT: pa.array(documents, pa.binary()), HEADER: pa.repeat(msgspec.json.encode(header), count)}


def _cells(view: ColumnView) -> list[Any]:
    values: list[Any]
    if view.text_offsets is not None:
        text = view.values.tobytes()
        values = [_decoded(text[start:stop]) for start, stop in pairwise(view.text_offsets.tolist())]
    else:
        values = (view.values != 0 if view.type == "bool" else view.values).tolist()
    if view.list_offsets is None:
        return values
    return [values[start:stop] for start, stop in pairwise(view.list_offsets.tolist())]


def _decoded(text: bytes) -> str | bytes:
    try:
        return text.decode()
    except UnicodeDecodeError:  # as bytes, it stays invalid
        return text
