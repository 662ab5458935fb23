"""Notifications, one per event and owner, and their decoding."""

import contextlib
import sys
from collections.abc import Iterable, Mapping
from dataclasses import replace
from itertools import accumulate, chain, pairwise, repeat
from typing import Any, NamedTuple

import msgspec

from pubsub_cluster.base.errors import CallerError, ProtocolError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.base.tenants import DEFAULT_TENANT, qualified
from pubsub_cluster.language.names import check_name
from pubsub_cluster.language.record import name_text
from pubsub_cluster.protocol.messages import ALL_OWNERS, UNMATCHED, Message
from pubsub_cluster.protocol.multicast import Entries, MulticastRecord
from pubsub_cluster.protocol.pushes import DurablePush, Push, columns_of, decode_durable_push, decode_push

_ANY_SIZE = replace(DEFAULT_LIMITS, name_size_bytes_max=sys.maxsize)
type ListenKey = tuple[str, str | None]
"""An owner, and the name of a durable receiver."""


def check_owner(owner: object) -> None:
    """Raise `CallerError` unless `owner` is a valid name. The cluster checks its length."""
    owner = name_text(owner)
    check_name(owner, what="owner", limits=_ANY_SIZE, error=CallerError)
    qualified(DEFAULT_TENANT, owner)  # refuses reserved names, such as `ALL_OWNERS`


def listen_key(fields: Mapping[str, Any]) -> ListenKey:
    """Return the owner and durable receiver name in a header."""
    return ALL_OWNERS if "all" in fields else fields.get("owner", UNMATCHED), fields.get("durable")


class Notification(NamedTuple):
    """One event and the subscriptions of one owner that it matched.

    Attributes
    ----------
    owner, publisher, batch_id : str
        The owner is empty for an unmatched event.
    event_index : int
        Position in the batch. Deduplicate by ``(publisher, batch_id, event_index)``: a coordinator restart
        can cause repeats.
    handles : tuple of int
        Handles of the matching subscriptions, ascending.
    ids : tuple of str
        Their ids, in the same order.
    event : object
        The event as published, in JSON types. Do not modify it: listeners may share it.
    sequence : int
        Counts the owner's notifications, including lost ones, while it has a listener. From `listen_all`, it
        counts those of all owners.
    dropped : int
        Notifications lost just before this one, in the cluster, in transit or in this client.
    """

    owner: str
    publisher: str
    batch_id: str
    event_index: int
    handles: tuple[int, ...]
    ids: tuple[str, ...]
    event: Any
    sequence: int
    dropped: int


def notifications_from_push(header: dict[str, Any]) -> list[Notification]:
    """Decode a unicast ``notify`` header; raise `ProtocolError` if it is malformed."""
    try:
        return [
            Notification(
                header["owner"],
                header["publisher"],
                header["batch_id"],
                entry["event_index"],
                tuple(entry["handles"]),
                tuple(entry["ids"]),
                plain_event(entry["event"]),
                entry["sequence"],
                0,
            )
            for entry in header["events"]
        ]
    except (KeyError, TypeError) as error:
        raise ProtocolError("a notification has a missing or invalid field", seen=repr(error)) from None


def notifications_from_bulk(message: Message) -> list[tuple[ListenKey, list[Notification]]]:
    """Decode a bulk push into each listener's notifications; raise `ProtocolError` if it is malformed."""
    try:
        origin = message.header["publisher"], message.header["batch_id"]
        if "durable" in message.header:
            return _durable_runs(decode_durable_push(message.buffers[0]), *origin)
        push = decode_push(message.buffers[0])
        found = _live_notifications(push, *origin)
    except (LookupError, ValueError, msgspec.DecodeError) as error:
        raise ProtocolError("a push of notifications cannot be read", seen=repr(error)) from None
    if "all" in message.header:
        return [((ALL_OWNERS, None), found)] if found else []
    runs = zip(push.owners, pairwise([0, *accumulate(push.counts)]), strict=True)
    return [((owner, None), found[first:stop]) for owner, (first, stop) in runs if first < stop]


def _live_notifications(push: Push, publisher: str, batch_id: str) -> list[Notification]:
    event_indexes, sequences, handles, ids = columns_of(push)
    events = map(_decode_events(push.events).__getitem__, event_indexes)
    owners: Iterable[str] = push.owners
    if len(push.owners) != len(sequences):
        owners = chain.from_iterable(map(repeat, push.owners, push.counts))
    origin = repeat(publisher), repeat(batch_id)
    return _notifications(zip(owners, *origin, event_indexes, handles, ids, events, sequences, repeat(0)))


def _durable_runs(
    push: DurablePush, publisher: str, batch_id: str
) -> list[tuple[ListenKey, list[Notification]]]:
    events = _decode_events(push.events)
    runs: list[tuple[ListenKey, list[Notification]]] = []
    for name, first, rows in push.runs:
        owner = rows[0].owner
        fields = [
            (owner, publisher, batch_id, (at := row.event_index), row.handles, row.ids, events[at], number, 0)
            for number, row in enumerate(rows, first)
        ]
        runs.append(((owner, name), _notifications(fields)))
    return runs


def _decode_events(texts: Mapping[int, bytes]) -> dict[int, Any]:
    decode = msgspec.json.decode
    return {
        at: plain_event(decode(text)) if b"$float" in text else decode(text) for at, text in texts.items()
    }


def _notifications(fields: Iterable[tuple[Any, ...]]) -> list[Notification]:
    return list(map(tuple.__new__, repeat(Notification), fields))  # `_make` runs Python code for each


def head_of(record: MulticastRecord) -> dict[str, Any]:
    """Return a record's event and its origin.

    Raises
    ------
    ProtocolError
        A field is missing.
    """
    head = record.head()
    missing = {"publisher", "batch_id", "event_index", "event"} - head.keys()
    if missing:
        raise ProtocolError("a multicast record header lacks a field", seen=sorted(missing))
    return {**head, "event": plain_event(head["event"])}


def notifications_from_record(
    owners: Iterable[str], head: dict[str, Any], entries: Entries
) -> list[Notification]:
    """Return a record's notification for each owner. All share the event in `head`."""
    count = len(entries.numbers)
    publisher, batch_id, event_index, event = (
        repeat(head[key], count) for key in ("publisher", "batch_id", "event_index", "event")
    )
    columns = entries.handles, entries.ids, event, entries.sequences, repeat(0, count)
    return _notifications(zip(owners, publisher, batch_id, event_index, *columns, strict=True))


def plain_event(value: Any) -> Any:
    """Return a pushed event with its tagged infinities, ``{"$float": "inf"}``, as floats."""
    if isinstance(value, dict):
        if value.keys() == {"$float"} and isinstance(value["$float"], str):
            with contextlib.suppress(ValueError):  # otherwise it is the publisher's own object
                return float(value["$float"])
        return {name: plain_event(item) for name, item in value.items()}
    if isinstance(value, list):
        return [plain_event(item) for item in value]
    return value
