"""Notifications, one per event and owner, and their decoding."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping
from dataclasses import replace
from itertools import repeat
from typing import Any, NamedTuple, TypeAlias

from pubsub_cluster.language.errors import CallerError, ProtocolError
from pubsub_cluster.language.limits import DEFAULT_LIMITS
from pubsub_cluster.language.values import check_name
from pubsub_cluster.protocol.messages import UNMATCHED
from pubsub_cluster.protocol.multicast import Entries, Record

_ANY_SIZE = replace(DEFAULT_LIMITS, name_size_bytes_max=sys.maxsize)
ListenKey: TypeAlias = tuple[str, str | None]
"""An owner, and the name of a durable receiver."""


def check_owner(owner: object) -> None:
    """Raise `CallerError` unless `owner` is a non-empty Unicode string. The cluster checks its length."""
    check_name(owner, what="owner", limits=_ANY_SIZE, error=CallerError)


def listen_key(fields: Mapping[str, Any]) -> ListenKey:
    """Return the owner and durable receiver name in a header."""
    return fields.get("owner", UNMATCHED), fields.get("durable")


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
        Counts the owner's notifications, including lost ones, while it has a listener.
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


def head_of(record: Record) -> dict[str, Any]:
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
    return list(map(Notification._make, zip(owners, publisher, batch_id, event_index, *columns, strict=True)))


def plain_event(value: Any) -> Any:
    """Return a pushed event with its tagged infinities, ``{"$float": "inf"}``, as floats."""
    if isinstance(value, dict):
        if value.keys() == {"$float"} and isinstance(value["$float"], str):
            return float(value["$float"])
        return {name: plain_event(item) for name, item in value.items()}
    if isinstance(value, list):
        return [plain_event(item) for item in value]
    return value
