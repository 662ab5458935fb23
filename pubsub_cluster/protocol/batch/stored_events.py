"""Events as queues keep them, so that they mean the same when they are tested again.

A *stored event* is the JSON that receivers see. If it has cells, `SEPARATOR` and a MessagePack map of these
follow. A cluster writes it only from accepted events, whose JSON cannot contain that byte.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from msgspec.msgpack import Ext

from pubsub_cluster.language.documents import DECODERS, decode_json
from pubsub_cluster.protocol.batch.decode import as_json, column_views, events_as_json, plain_events
from pubsub_cluster.protocol.batch.payload import (
    Buffer,
    Payload,
    pack_event,
    payload_from_dicts,
    payload_from_documents,
)

SEPARATOR = b"\0"


def stored_events(
    header: Mapping[str, Any], buffers: Sequence[Buffer], event_idxs: Sequence[int]
) -> list[bytes]:
    """Return accepted events in their stored form."""
    if header["format"] == "json":
        return events_as_json(header, buffers, event_idxs)
    return list(map(_stored, plain_events(header, buffers, event_idxs, column_views(header, buffers))))


def _stored(event: dict[str, Any]) -> bytes:
    if Ext not in map(type, event.values()):
        return as_json(event)
    cells = {name: value for name, value in event.items() if type(value) is Ext}
    return as_json(event) + SEPARATOR + pack_event(cells)


def event_of_stored(stored: bytes) -> dict[str, Any]:
    """Decode a stored event; its cells stay packed."""
    text, _, cells = stored.partition(SEPARATOR)
    event: dict[str, Any] = decode_json(text)
    return event | DECODERS["msgpack"](cells) if cells else event


def payload_of_stored(events: Sequence[bytes]) -> Payload:
    """Return stored events as a batch."""
    parts = [one.partition(SEPARATOR) for one in events]
    if any(cells for _, _, cells in parts):
        return payload_from_dicts(list(map(event_of_stored, events)))
    return payload_from_documents("json", [text for text, _, _ in parts])
