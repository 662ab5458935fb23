"""Adds the member `previous` to events, with the values that they had before their latest changes.

It is an ordinary object, so rules, notifications and `explain` need nothing special for it. The cluster knows
the values (`coordinator.queues.deduplication.watched`).
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

from pubsub_cluster.language.documents import decode_json
from pubsub_cluster.protocol.batch.decode import as_json, column_views, events_as_json, plain_events
from pubsub_cluster.protocol.batch.payload import Buffer, pack_event

PREVIOUS: Final = "previous"
_PREFIX: Final = f"{PREVIOUS}."


def with_previous(event: dict[str, Any], previous: Mapping[str, Any]) -> dict[str, Any]:
    """Return the event with some values as its `previous`, unless it has its own."""
    if not previous or PREVIOUS in event or any([_PREFIX + name in event for name in previous]):
        return event
    return event | {PREVIOUS: previous}


def format_with_previous(header: Mapping[str, Any]) -> str:
    """Return the format of a batch's `documents_with_previous`."""
    return "json" if header["format"] == "json" else "msgpack"


def documents_with_previous(
    header: Mapping[str, Any],
    buffers: Sequence[Buffer],
    first: int,
    previous: Sequence[Mapping[str, Any]],
    refused: Collection[int] = (),
) -> list[bytes]:
    """Do `with_previous` for a batch's events from `first` on. The refused ones become null."""
    accepted = [at for at in range(first, first + len(previous)) if at not in refused]
    if header["format"] == "json":
        documents, texts = [b"null"] * len(previous), events_as_json(header, buffers, accepted)
        for at, text in zip(accepted, texts, strict=True):
            documents[at - first] = json_with_previous(text, previous[at - first])
        return documents
    documents = [pack_event(None)] * len(previous)
    events = plain_events(header, buffers, accepted, column_views(header, buffers))
    for at, event in zip(accepted, events, strict=True):
        documents[at - first] = pack_event(with_previous(event, previous[at - first]))
    return documents


def json_with_previous(text: bytes, previous: Mapping[str, Any]) -> bytes:
    """Do `with_previous` by appending to the text, because receivers see it as its publisher wrote it."""
    may_have_own = PREVIOUS.encode() in text or b"\\u" in text
    if not previous or (may_have_own and with_previous(event := decode_json(text), previous) is event):
        return text
    return b"%b,%b" % (text[:-1], as_json({PREVIOUS: previous})[1:])
