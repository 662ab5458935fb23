"""The notifications that a queue hands out, and their decoding."""

from collections.abc import Callable, Iterable, Mapping
from operator import attrgetter
from types import MappingProxyType
from typing import Any, Literal

import msgspec

from pubsub_cluster.client.notifications import plain_event
from pubsub_cluster.protocol.blocks import decode_blocks
from pubsub_cluster.protocol.messages import Message

_DOLLAR = ord("$")


class QueueItem(msgspec.Struct, omit_defaults=True):
    """One event and the subscriptions of one owner that it matched, from a queue.

    Attributes
    ----------
    owner : str
    ids, handles : tuple
        Of the matching subscriptions, by ascending handle.
    event : object
        As published, in JSON types. Do not modify it: items may share it.
    matched_at : int
        Microseconds since the epoch.
    attempt : int
        1 for the first delivery. In a list of waiting notifications or dead letters, the deliveries made.
    sequence : int
        Numbers the queue's notifications. It stays the same on redelivery.
    publisher, batch_id, event_index
        With `owner` and `state`, the key by which to detect a repeat.
    receipt : str or None
        Settles this delivery. Listed notifications have none.
    metadata, expr : list or None
        For each of `ids`, as it was when it matched, if the queue includes it.
    error : str or None
        Why a dead letter's last delivery failed.
    state : {"matched", "cleared"} or None
        Whether the key matches or has stopped, if the queue has `notify_cleared`.
    """

    owner: str
    ids: tuple[str, ...]
    handles: tuple[int, ...]
    event: Any
    matched_at: int
    attempt: int
    sequence: int
    publisher: str
    batch_id: str
    event_index: int
    receipt: str | None = None
    metadata: list[Any] | None = None
    expr: list[Any] | None = None
    error: str | None = None
    state: Literal["matched", "cleared"] | None = None


class QueueItems(list[QueueItem]):
    """The items of one `queue_receive`. Each owner's are in order.

    Attributes
    ----------
    acknowledged : mapping
        The counts ``settled`` and ``late`` for the call's `ack`, as `queue_ack` returns them.
    """

    acknowledged: Mapping[str, int] = MappingProxyType({"settled": 0, "late": 0})

    def by_owner(self) -> dict[str, list[QueueItem]]:
        """Group the items by owner; from a queue with digests, each group is one digest."""
        groups: dict[str, list[QueueItem]] = {}
        for item in self:
            groups.setdefault(item.owner, []).append(item)
        return groups


class Alarm(msgspec.Struct, frozen=True):
    """A key that a queue has reported for a subscription, and not yet cleared.

    Attributes
    ----------
    key : object
        The value of the queue's key; a list if that has several parts.
    id, owner : str
        Of the subscription.
    since : int or None
        When the alarm began, in microseconds since the epoch. None if the alarm was reported by release
        0.3.0, or before the queue had `notify_cleared`. In that case `key` is None too, until the key's next
        matching event.
    """

    key: Any
    id: str
    owner: str
    since: int | None


def items_of(reply: Message, raw: bool = False) -> QueueItems:
    """Decode a reply with notifications. With `raw`, JSON values stay encoded, as `msgspec.Raw`."""
    header, items = reply.header, QueueItems()
    if not header["sequences"]:
        return items
    decode: Callable[[bytes], Any] = msgspec.Raw if raw else msgspec.json.decode
    receipts = header.get("receipts") or [None] * len(header["sequences"])
    columns = zip(header["attempts"], header["sequences"], receipts, strict=True)
    for block in decode_blocks(reply.buffers[0]):
        events = {}
        for index, text in block.events.items():
            is_plain = raw or _DOLLAR not in text or b'"$float"' not in text  # one byte is found much faster
            events[index] = decode(text) if is_plain else plain_event(decode(text))
        at, publisher, batch_id = block.matched_at, block.publisher, block.batch_id
        for row in block.rows:
            (attempt, sequence, receipt), index = next(columns), row.event_index
            items.append(
                QueueItem(
                    row.owner,
                    row.ids,
                    row.handles,
                    events[index],
                    at,
                    attempt,
                    sequence,
                    publisher,
                    batch_id,
                    index,
                    receipt,
                )
            )
        for name in header["include"]:
            values = {one: decode(text) for one, text in getattr(block, name).items()}
            _include(items[len(items) - len(block.rows) :], name, values)
    for item, error in zip(items, header.get("errors", ()), strict=False):
        item.error = error
    for item, state in zip(items, header.get("states", ()), strict=False):
        item.state = state
    if header.get("digests"):
        items.sort(key=attrgetter("owner"))
    return items


def _include(items: Iterable[QueueItem], name: str, values: Mapping[str, Any]) -> None:
    for item in items:
        setattr(item, name, [values.get(one) for one in item.ids])
