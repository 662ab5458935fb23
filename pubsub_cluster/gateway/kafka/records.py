"""The format of results and dead letters, within the producer's size limit."""

from __future__ import annotations

import codecs
from typing import TYPE_CHECKING, Any, TypeAlias

import orjson

from pubsub_cluster.base.errors import PubSubError

if TYPE_CHECKING:
    from confluent_kafka import Message

# Upper bounds on Kafka's framing.
RECORD_OVERHEAD_BYTES, HEADER_OVERHEAD_BYTES = 128, 10

Headers: TypeAlias = list[tuple[str, Any]]
Outgoing: TypeAlias = tuple[bytes, bytes | None, Headers]
"""Value, key and headers."""


def document_of(record: Message) -> bytes:
    """Return the JSON text of a record."""
    return (record.value() or b"").removeprefix(codecs.BOM_UTF8)


def results(record: Message, ids: list[str], with_event: bool, size_bytes_max: int) -> list[Outgoing]:
    """Return a record's result. One that is too large becomes numbered parts, without event and headers."""
    body = _position(record)
    body["matches"] = ids
    if with_event:  # the cluster has validated it, so line breaks occur only between tokens
        body["event"] = orjson.Fragment(document_of(record).replace(b"\n", b"").replace(b"\r", b""))
    value, key, headers = orjson.dumps(body), record.key(), _headers(record)
    if len(value) <= _room(key, headers, size_bytes_max):
        return [(value, key, headers)]
    key = _short_key(key, size_bytes_max)
    body = _position(record) | {"part": len(ids), "parts": len(ids), "matches": []}
    parts = _split(ids, _room(key, [], size_bytes_max) - len(orjson.dumps(body)))
    return [
        (orjson.dumps(body | {"part": number, "parts": len(parts), "matches": part}), key, [])
        for number, part in enumerate(parts, 1)
    ]


def dead_letter(record: Message, error: PubSubError, size_bytes_max: int) -> Outgoing:
    """Return a refused record with its position and error in headers, truncated if it is too large."""
    value, key = record.value() or b"", record.key()
    source = ("pubsub.source", orjson.dumps(_position(record)))
    reason = {name: one for name, one in error.to_dict().items() if name != "event_index"}
    headers = [*_headers(record), source, ("pubsub.error", orjson.dumps(reason))]
    if len(value) <= _room(key, headers, size_bytes_max):
        return value, key, headers
    key = _short_key(key, size_bytes_max)
    reason = {"code": error.code, "condition": error.condition[:200]}
    headers = [source, ("pubsub.error", orjson.dumps(reason)), ("pubsub.truncated", b"%d" % len(value))]
    return value[: max(0, _room(key, headers, size_bytes_max))], key, headers


def _position(record: Message) -> dict[str, Any]:
    return {"topic": record.topic(), "partition": record.partition(), "offset": record.offset()}


def _headers(record: Message) -> Headers:
    try:
        headers: Any = record.headers()
    except (UnicodeDecodeError, SystemError):  # a header's name is not UTF-8
        return []
    return headers or []


def _room(key: bytes | None, headers: Headers, size_bytes_max: int) -> int:
    """Return the bytes that are left for a value."""
    room = size_bytes_max - RECORD_OVERHEAD_BYTES - len(key or b"")
    for name, value in headers:
        room -= HEADER_OVERHEAD_BYTES + len(name.encode()) + len(value or b"")
    return room


def _short_key(key: bytes | None, size_bytes_max: int) -> bytes | None:
    return key and key[: size_bytes_max // 4]


def _split(ids: list[str], size_bytes_max: int) -> list[list[str]]:
    if len(ids) <= 1 or len(orjson.dumps(ids)) <= size_bytes_max:
        return [ids]
    middle = len(ids) // 2
    return _split(ids[:middle], size_bytes_max) + _split(ids[middle:], size_bytes_max)
