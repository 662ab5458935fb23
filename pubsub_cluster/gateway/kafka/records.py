"""Formats the results and dead letters that the bridge writes to Kafka.

A record beyond the producer's size limit would stop the bridge. So a result that is too large becomes
numbered parts, and a dead letter that is too large is truncated.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

import orjson

from pubsub_cluster.base.buffers import trimmed
from pubsub_cluster.base.errors import PubSubError

if TYPE_CHECKING:
    from confluent_kafka import Message

# Upper bounds on Kafka's framing.
RECORD_OVERHEAD_BYTES, HEADER_OVERHEAD_BYTES = 128, 10
# Prefixes of the headers that describe a record's value: of Spring, Schema Registry, compression and
# CloudEvents. With them, a consumer would mistake a result for the record.
VALUE_HEADERS = (
    "__typeid__",
    "__contenttypeid__",
    "__keytypeid__",
    "__value_schema_id",
    "content-encoding",
    "ce_",
    "ce-",
)

Headers: TypeAlias = list[tuple[str, Any]]
type Outgoing = tuple[bytes, bytes | None, Headers]
"""Value, key and headers."""


class Place(NamedTuple):
    """Which of a record's several events is meant."""

    event_index: int
    event_count: int


def results(
    record: Message, place: Place | None, ids: list[str], event: bytes | None, size_bytes_max: int
) -> list[Outgoing]:
    """Return an event's result. One that is too large becomes numbered parts, without event and headers."""
    body = _position(record, place)
    body["matches"] = ids
    if event is not None:  # the cluster has validated it, so line breaks occur only between tokens
        body["event"] = orjson.Fragment(event.replace(b"\n", b"").replace(b"\r", b""))
    value, key, headers = trimmed(orjson.dumps(body)), record.key(), _forwarded_headers(record)
    if len(value) <= _room(key, headers, size_bytes_max):
        return [(value, key, headers)]
    key = _short_key(key, size_bytes_max)
    body = _position(record, place) | {"part": len(ids), "parts": len(ids), "matches": []}
    parts = _split(ids, _room(key, [], size_bytes_max) - len(orjson.dumps(body)))
    return [
        (trimmed(orjson.dumps(body | {"part": number, "parts": len(parts), "matches": part})), key, [])
        for number, part in enumerate(parts, 1)
    ]


def dead_letter(
    record: Message, place: Place | None, value: bytes, error: PubSubError, size_bytes_max: int
) -> Outgoing:
    """Return a refused record or event with its position and error in headers, truncated if too large."""
    key, own = record.key(), headers_of(record) if place is None else _forwarded_headers(record)
    source = ("pubsub.source", trimmed(orjson.dumps(_position(record, place))))
    reason = {name: one for name, one in error.to_dict().items() if name != "event_index"}
    headers = [*own, source, ("pubsub.error", trimmed(orjson.dumps(reason)))]
    if len(value) <= _room(key, headers, size_bytes_max):
        return value, key, headers
    key = _short_key(key, size_bytes_max)
    reason = {"code": error.code, "condition": error.condition[:200]}
    headers = [
        source,
        ("pubsub.error", trimmed(orjson.dumps(reason))),
        ("pubsub.truncated", b"%d" % len(value)),
    ]
    return value[: max(0, _room(key, headers, size_bytes_max))], key, headers


def _position(record: Message, place: Place | None) -> dict[str, Any]:
    position = {"topic": record.topic(), "partition": record.partition(), "offset": record.offset()}
    return position if place is None else position | place._asdict()


def _forwarded_headers(record: Message) -> Headers:
    return [header for header in headers_of(record) if not _describes_value(*header)]


def _describes_value(name: str, value: bytes | None) -> bool:
    if name.lower() == "content-type":  # a result is JSON, so that type stays true
        return not (value or b"").lower().startswith(b"application/json")
    return name.lower().startswith(VALUE_HEADERS)


def headers_of(record: Message) -> Headers:
    """Return a record's headers; none if they cannot be read."""
    try:
        headers: Any = record.headers()
    except UnicodeDecodeError, SystemError:  # a header's name is not UTF-8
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
