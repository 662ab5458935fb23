"""MessagePack messages between the coordinator and the retainer. Docstrings start with the sender."""

from typing import Any, TypeAlias

import msgspec

from pubsub_cluster.base.tenants import DEFAULT_TENANT


class RetainerHello(msgspec.Struct, tag="retainer_hello", frozen=True):
    """Retainer: started, and waiting for `RetainerSetup`."""

    pid: int


class RetainerSetup(msgspec.Struct, tag="retainer_setup", frozen=True):
    """Coordinator: the schema, the limits and the retention bounds."""

    schema: dict[str, Any]
    limits: dict[str, int]
    events_max: int
    size_bytes_max: int
    age_us: int


class SchemaExtended(msgspec.Struct, tag="schema", frozen=True):
    """Coordinator: use this extended schema for later batches and queries."""

    schema: dict[str, Any]


class Retain(msgspec.Struct, tag="retain", frozen=True):
    """Coordinator: retain this batch's valid events until `valid_until`.

    It was accepted at `version` and `accepted_us`. `header` and `buffers` are its payload.
    """

    publisher: str
    batch_id: str
    version: int
    accepted_us: int
    valid_until: int
    now_us: int
    header: dict[str, Any]
    buffers: list[Any]


class Wanted(msgspec.Struct, frozen=True):
    """A new subscription: the version that created it, its expression as JSON, and its tenant."""

    version: int
    expression: bytes
    tenant: str = DEFAULT_TENANT


class Ask(msgspec.Struct, tag="ask", frozen=True):
    """Coordinator: match these subscriptions at `now_us`, returning at most `told_max` events for each."""

    number: int
    now_us: int
    told_max: int
    items: list[Wanted]


class Now(msgspec.Struct, tag="now", frozen=True):
    """Coordinator: drop the events that have expired by `now_us`."""

    now_us: int


class RetainerShutdown(msgspec.Struct, tag="retainer_shutdown", frozen=True):
    """Coordinator: exit."""


class Counts(msgspec.Struct, frozen=True):
    """Retention statistics.

    Attributes
    ----------
    events, size_bytes : int
        Retained now.
    retained, expired, dropped : int
        Total events stored, expired, and evicted by the count, size or age limit.
    """

    events: int = 0
    size_bytes: int = 0
    retained: int = 0
    expired: int = 0
    dropped: int = 0


class Retained(msgspec.Struct, tag="retained", frozen=True):
    """Retainer: acknowledges the oldest unacknowledged `Retain`."""

    counts: Counts


class Found(msgspec.Struct, tag="found", frozen=True):
    """Retainer: one JSON result per item of `Ask`, in order; empty if nothing matched."""

    number: int
    answers: list[bytes]


class RetainerHeartbeat(msgspec.Struct, tag="retainer_heartbeat", frozen=True):
    """Retainer: alive."""

    counts: Counts


ToRetainer: TypeAlias = RetainerSetup | SchemaExtended | Retain | Ask | Now | RetainerShutdown
FromRetainer: TypeAlias = RetainerHello | Retained | Found | RetainerHeartbeat

encode = msgspec.msgpack.encode
decode_to_retainer = msgspec.msgpack.Decoder(ToRetainer).decode
decode_from_retainer = msgspec.msgpack.Decoder(FromRetainer).decode
