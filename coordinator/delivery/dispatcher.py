"""Sends the matches of a publication to the owners of the subscriptions.

Live delivery is best effort. Each connection has a bounded queue; notifications that do not fit are dropped,
and the next delivered one carries the drop count. Notifications for durable receivers are stored instead
(`coordinator.delivery.durable.service`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, TypeAlias

import numpy as np
import orjson

from pubsub_cluster.coordinator.delivery.multicast.sender import Bools, GroupLocator, Multicast
from pubsub_cluster.coordinator.notifications.delivery_counters import DeliveryCounters
from pubsub_cluster.coordinator.notifications.listeners import NO_OWNER, Listener, Listeners
from pubsub_cluster.coordinator.notifications.notifications import (
    Merged,
    NotificationBatch,
    build_notifications,
)
from pubsub_cluster.coordinator.notifications.unmatched_events import UnmatchedNotifier
from pubsub_cluster.language.arrays import I8
from pubsub_cluster.language.errors import LimitError
from pubsub_cluster.language.tenants import DEFAULT_TENANT, tenant_of, unqualified
from pubsub_cluster.protocol.messages import REPLY_FRAME_SIZE_BYTES_MAX, Buffer, notify_frames
from pubsub_cluster.shm.catalogue import CatalogueReader

NOTIFIED_SIZE_BYTES_MAX = 32 << 20
MATCH_SIZE_BYTES = 32
KEEP_ALIVE_S = 30.0
Texts: TypeAlias = dict[int, bytes]  # event JSON by event index


class Dispatcher:
    """Registers listeners and routes notifications to them.

    Parameters
    ----------
    send : callable
        ``send(identity, frames) -> bool``; False when the connection's queue is full;
        raises `ConnectionError` when the connection is gone.
    multicast : Multicast, optional
        If omitted, all delivery is by unicast.

    Attributes
    ----------
    sent, dropped : int
        Notifications since the start.
    unmatched : dict of str to UnmatchedNotifier
        Listeners for unmatched events, by tenant.
    """

    def __init__(
        self, send: Callable[[bytes, list[Buffer]], bool], multicast: Multicast | None = None
    ) -> None:
        self._send = send
        self.multicast = Multicast(send, None) if multicast is None else multicast
        self.listeners = Listeners()
        self.counters = DeliveryCounters()
        self.unmatched: dict[str, UnmatchedNotifier] = {}
        self.sent = 0
        self.dropped = 0
        self._now_s = self._swept_at_s = 0.0

    @property
    def active(self) -> bool:
        """Whether there are any listeners, present or expected back, or durable receivers."""
        return self.listeners.has_owners

    def listen(
        self, identity: bytes, owner: str, now_s: float = 0.0, takes_records: bool = False
    ) -> dict[str, Any]:
        """Let a connection listen for an owner; return the fields of the reply.

        Raises
        ------
        LimitError
            The listener limit is reached, even after removing disconnected ones.
        """
        try:
            heard = self.listeners.add(identity, owner)
        except LimitError:
            self.sweep()
            heard = self.listeners.add(identity, owner)
        self.counters.begin(heard.number, owner)
        sequence = int(self.listeners.sequences[heard.number])
        records = self.multicast.listens(identity, heard.number, now_s) if takes_records else None
        return {"owner": unqualified(owner), "number": heard.number, "sequence": sequence, "records": records}

    def unmatched_of(self, tenant: str) -> UnmatchedNotifier:
        """Return the notifier of a tenant's unmatched events, creating it if needed."""
        return self.unmatched.setdefault(tenant, UnmatchedNotifier(self._send))

    def unlisten(self, identity: bytes, owner: str) -> None:
        """Remove a listener; idempotent."""
        number = self.listeners.remove(identity, owner)
        if number != NO_OWNER:
            self.multicast.membership.leaves(identity, number)

    def keep(self, owner: str, on: bool) -> None:
        """Record whether an owner has durable receivers."""
        self.counters.begin(self.listeners.keep(owner, on), owner)

    def pushed(self, owner: str, notifications: int, size_bytes: int) -> None:
        """Count a push to a durable receiver."""
        self.sent += notifications
        self.counters.unicast(self.listeners.number_of(owner), notifications, size_bytes)

    def tick(self, now_s: float) -> None:
        """Run multicast timers and periodically remove disconnected listeners."""
        self._now_s = now_s
        self.multicast.tick(now_s)
        self.listeners.expire(now_s)
        if now_s - self._swept_at_s >= KEEP_ALIVE_S:
            self._swept_at_s = now_s
            self.sweep()

    def sweep(self) -> None:
        """Send every listener an empty notification to detect closed connections."""
        for listener in self.listeners:
            self._push(listener, NO_OWNER, {"publisher": "", "batch_id": ""}, [])
        for notifier in self.unmatched.values():
            notifier.sweep()

    def notify(
        self,
        merged: Merged,
        catalogue: CatalogueReader,
        owner_count: int,
        publisher: str,
        batch_id: str,
        events_json: Callable[[list[int]], list[bytes]],
        locate: GroupLocator | None = None,
    ) -> None:
        """Send each listener its matches from one publication.

        Each event is encoded once. Notifications beyond `NOTIFIED_SIZE_BYTES_MAX` are dropped, and the loss
        is reported later.
        """
        notified = build_notifications(merged, self.listeners, catalogue, owner_count)
        if notified is None:
            return
        events = notified.events.tolist()
        event_json = dict(zip(events, events_json(events), strict=True))
        fields = {"publisher": unqualified(publisher), "batch_id": batch_id}
        gone = np.zeros(len(notified.event), np.bool_)
        if tenant_of(publisher) == DEFAULT_TENANT:  # only its listeners read multicast
            gone = self.multicast.send(notified, catalogue, fields, event_json, locate, self.counters)
        self._unicast_rest(notified, gone, catalogue, fields, event_json)

    def _unicast_rest(
        self,
        notified: NotificationBatch,
        gone: Bools,
        catalogue: CatalogueReader,
        fields: dict[str, Any],
        event_json: Texts,
    ) -> None:
        """Unicast the notifications that multicast did not cover."""
        heard = gone * self.multicast.membership.joined_counts(notified.number)
        self.sent += int(heard.sum())
        room_bytes = NOTIFIED_SIZE_BYTES_MAX
        chosen = np.flatnonzero(heard < self.listeners.listener_counts[notified.number])
        sizes = _sizes(notified, catalogue, event_json) if len(chosen) else []
        for number, entries in _by_number(notified, chosen):
            size_bytes = sum([sizes[entry] for entry in entries])
            fits = size_bytes <= room_bytes  # otherwise the notifications are only counted
            body = _body(notified, entries, catalogue, event_json) if fits else [{}] * len(entries)
            alone = [one for one, entry in zip(body, entries, strict=True) if not gone[entry]]
            for listener in list(self.listeners.heard(number).listeners.values()):
                has_joined = self.multicast.membership.has_joined(listener.identity, number)
                mine = alone if has_joined else body
                room_bytes -= size_bytes
                if room_bytes < 0:
                    listener.dropped += len(mine)
                    self._count_dropped(number, len(mine))
                elif mine:
                    self._push(listener, number, fields, mine)

    def _push(
        self, listener: Listener, number: int, fields: dict[str, Any], body: list[dict[str, Any]]
    ) -> None:
        notified = {"owner": unqualified(listener.owner), "dropped": listener.dropped, "events": body}
        frames = notify_frames({**notified, **fields})
        try:
            accepted = self._send(listener.identity, frames)
        except ConnectionError:  # it may have closed on purpose; if not, it reports the loss when it is back
            self.listeners.expect_back(listener.owner, self._now_s)
            self.unlisten(listener.identity, listener.owner)
            return
        if not body:
            return
        if accepted:
            listener.dropped = 0
            self.sent += len(body)
            self.counters.unicast(number, len(body), sum(map(len, frames)))
        else:
            listener.dropped += len(body)
            self._count_dropped(number, len(body))

    def _count_dropped(self, number: int, notifications: int) -> None:
        self.dropped += notifications
        self.counters.dropped(number, notifications)


def _by_number(notified: NotificationBatch, chosen: I8) -> Iterator[tuple[int, list[int]]]:
    """Yield each owner number with its selected entries, in order."""
    order = chosen[np.argsort(notified.number[chosen], kind="stable")]
    if not len(order):
        return
    numbers, starts = np.unique(notified.number[order], return_index=True)
    for number, entries in zip(numbers.tolist(), np.split(order, starts[1:]), strict=True):
        yield number, entries.tolist()


def _body(
    notified: NotificationBatch, entries: list[int], catalogue: CatalogueReader, event_json: Texts
) -> list[dict[str, Any]]:
    """Return the events of a push."""
    body: list[dict[str, Any]] = []
    for entry in entries:
        event_idx = int(notified.event[entry])
        handles, ids = _matches(notified, entry, catalogue)
        body.append(
            {
                "event_index": event_idx,
                "sequence": int(notified.sequence[entry]),
                "handles": handles,
                "ids": ids,
                "event": orjson.Fragment(event_json[event_idx]),
            }
        )
    return body


def _sizes(notified: NotificationBatch, catalogue: CatalogueReader, event_json: Texts) -> list[int]:
    """Return about how many bytes each notification takes."""
    # Long ids count enough to keep a push within the frame that clients accept.
    scale = REPLY_FRAME_SIZE_BYTES_MAX // NOTIFIED_SIZE_BYTES_MAX // 2
    id_sizes = catalogue.id_sizes(notified.rows)
    sizes = np.add.reduceat(np.maximum(id_sizes // scale, MATCH_SIZE_BYTES), notified.offsets[:-1])
    events = notified.event.tolist()
    return [size + len(event_json[event]) for size, event in zip(sizes.tolist(), events, strict=True)]


def _matches(
    notified: NotificationBatch, entry: int, catalogue: CatalogueReader
) -> tuple[list[int], list[str]]:
    """Return handles and ids of an entry."""
    matches = slice(int(notified.offsets[entry]), int(notified.offsets[entry + 1]))
    ids = [unqualified(catalogue.subscription_id(row)) for row in notified.rows[matches].tolist()]
    return notified.handles[matches].tolist(), ids
