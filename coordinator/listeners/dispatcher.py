"""Sends the matches of a publication to the owners of the subscriptions.

Live delivery is best effort. Each connection has a bounded queue; notifications that do not fit are dropped,
and the next delivered one carries the drop count. Notifications for durable receivers are stored instead
(`coordinator.queues.service`).
"""

from collections import defaultdict
from collections.abc import Callable
from typing import Any

import numpy as np
import orjson

from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.tenants import DEFAULT_TENANT, prefix_of, tenant_of, unqualified
from pubsub_cluster.coordinator.listeners.delivery_counters import DeliveryCounters
from pubsub_cluster.coordinator.listeners.listeners import (
    NO_OWNER,
    ListenedOwner,
    Listener,
    Listeners,
    is_stream,
)
from pubsub_cluster.coordinator.listeners.multicast.sender import GroupLocator, Multicast
from pubsub_cluster.coordinator.listeners.notifications import (
    Merged,
    NotificationBatch,
    build_notifications,
    build_stream,
)
from pubsub_cluster.coordinator.listeners.pushes import Runs, Source, stream_pushes
from pubsub_cluster.coordinator.listeners.unmatched_events import UnmatchedNotifier
from pubsub_cluster.protocol.messages import Buffer, bulk_frames, notify_frames
from pubsub_cluster.protocol.pushes import Push, columns_of, encode_push
from pubsub_cluster.protocol.replies import Listening
from pubsub_cluster.shm.catalogue import CatalogueReader

KEEP_ALIVE_S = 30.0
_NO_ORIGIN = {"publisher": "", "batch_id": ""}
_EMPTY = Push({}, [], [], b"", b"", b"")
type _Plan = tuple[list[Listener], list[int]]  # listeners of one connection, and the run of each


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
    missed : int
        Those that listeners have reported as lost, wherever that happened.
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
        self.missed = 0
        self._now_s = self._swept_at_s = 0.0

    @property
    def active(self) -> bool:
        """Whether there are any listeners, present or expected back."""
        return self.listeners.has_owners

    def is_heard(self, tenant: str) -> bool:
        """Return whether anybody listens to a tenant's matches or unmatched events, or is expected back."""
        unmatched = self.unmatched.get(tenant)
        return bool(self.listeners.owner_counts[tenant] or (unmatched is not None and unmatched.count))

    def listen(
        self,
        identity: bytes,
        owner: str,
        now_s: float = 0.0,
        takes_records: bool = False,
        takes_bulk: bool = False,
    ) -> Listening:
        """Let a connection listen for an owner or a stream; return the fields of the reply.

        Raises
        ------
        LimitError
            The listener limit is reached, even after removing disconnected ones.
        """
        try:
            heard = self.listeners.add(identity, owner, takes_bulk)
        except LimitError:
            self.sweep()
            heard = self.listeners.add(identity, owner, takes_bulk)
        sequence = int(self.listeners.sequences[heard.number])
        if is_stream(owner):
            return {"all": True, "number": heard.number, "sequence": sequence}
        self.counters.begin(heard.number, owner)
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
        self.counters.keep(owner, on)

    def pushed(self, owner: str, notifications: int, size_bytes: int) -> None:
        """Count a push to a durable receiver."""
        self.sent += notifications
        self.counters.durable(owner, notifications, size_bytes)

    def tick(self, now_s: float) -> None:
        """Run multicast timers and periodically remove disconnected listeners."""
        self._now_s = now_s
        self.multicast.tick(now_s)
        self.listeners.expire(now_s)
        if now_s - self._swept_at_s >= KEEP_ALIVE_S:
            self._swept_at_s = now_s
            self.sweep()

    def sweep(self) -> None:
        """Send empty pushes to detect closed connections."""
        in_bulk = defaultdict(list)
        for listener in self.listeners:
            if listener.takes_bulk:
                in_bulk[listener.identity].append(listener)
            else:
                self._offer([listener], _json_frames(listener, _NO_ORIGIN, _EMPTY))
        for listeners in in_bulk.values():
            self._offer(listeners, [*bulk_frames(_NO_ORIGIN), encode_push(_EMPTY)])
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
        room_bytes: int | None = None,
    ) -> int | None:
        """Send each listener its matches from one publication, or from a slice of it.

        Each event is encoded once. Notifications beyond `NOTIFIED_SIZE_BYTES_MAX` are dropped, and the loss
        is reported later. Returns what is left of that limit, which is the `room_bytes` of the next slice.
        """
        if not len(merged.rows):
            return room_bytes
        tenant, listeners = tenant_of(publisher), self.listeners
        source = Source(catalogue, len(prefix_of(tenant)), events_json)
        if room_bytes is not None:
            source.room_bytes = room_bytes
        fields = {"publisher": unqualified(publisher), "batch_id": batch_id}
        if listeners.has_single_owners:
            notified = build_notifications(merged, listeners, catalogue, owner_count)
            if notified is not None:
                source.load(notified.events.tolist())
                # Only the default tenant's listeners read multicast.
                self._notify_owners(notified, source, fields, locate, tenant == DEFAULT_TENANT)
        if (stream := listeners.stream(tenant)) is not None:
            self._notify_stream(stream, merged, source, fields)
        return source.room_bytes

    def _notify_owners(
        self,
        notified: NotificationBatch,
        source: Source,
        fields: dict[str, Any],
        locate: GroupLocator | None,
        may_multicast: bool,
    ) -> None:
        """Multicast what reaches the threshold, and push what it does not cover."""
        gone = None
        if may_multicast:
            gone = self.multicast.send(notified, source, fields, locate, self.counters)
        if gone is None or not gone.any():
            self._unicast(Runs(source, notified, np.arange(len(notified.event))), fields, None)
            return
        joined = self.multicast.membership.joined_counts(notified.number)
        self.sent += int(joined[gone].sum())
        others = self.listeners.listener_counts[notified.number] - joined
        for has_joined, is_due in ((True, ~gone & (joined > 0)), (False, others > 0)):
            if is_due.any():
                self._unicast(Runs(source, notified, np.flatnonzero(is_due)), fields, has_joined)

    def _unicast(self, runs: Runs, fields: dict[str, Any], has_joined: bool | None) -> None:
        """Push runs to their listeners: to all, or to those that have or have not joined multicast."""
        heard = list(map(self.listeners.heard, runs.numbers))
        plans = []
        for listeners, mine in self._plan(heard, has_joined):
            count = runs.reserve(mine)
            self._drop(runs, listeners[count:], mine[count:])
            if count:
                plans.append((listeners[:count], mine[:count]))
        if not plans:
            return
        head, counts = bulk_frames(fields), runs.counts
        sent: list[int] = []
        sent_bytes: list[int] = []
        pushes = runs.pushes([mine for _, mine in plans], [one.name for one in heard])
        for (listeners, mine), push in zip(plans, pushes, strict=True):
            first = listeners[0]
            frames = [*head, encode_push(push)] if first.takes_bulk else _json_frames(first, fields, push)
            accepted = self._offer(listeners, frames)
            if accepted:
                first.dropped = 0
                self.sent += (total := sum(push.counts))
                size_bytes = sum(map(len, frames))
                sent += mine
                sent_bytes += [size_bytes * count // total for count in push.counts]
            elif accepted is not None:
                self._drop(runs, listeners, mine)
        self.counters.pushed([runs.numbers[run] for run in sent], [counts[run] for run in sent], sent_bytes)

    def _plan(self, heard: list[ListenedOwner], has_joined: bool | None) -> list[_Plan]:
        """Return what goes into each push: one per connection in bulk, one per listener in JSON."""
        in_bulk: defaultdict[bytes, _Plan] = defaultdict(lambda: ([], []))
        in_json: list[_Plan] = []
        membership = self.multicast.membership
        for run, owner in enumerate(heard):
            for identity, listener in owner.listeners.items():
                if has_joined is not None and membership.has_joined(identity, owner.number) != has_joined:
                    continue
                if listener.takes_bulk:
                    listeners, mine = in_bulk[identity]
                    listeners.append(listener)
                    mine.append(run)
                else:
                    in_json.append(([listener], [run]))
        return [*in_bulk.values(), *in_json]

    def _notify_stream(
        self, stream: ListenedOwner, merged: Merged, source: Source, fields: dict[str, Any]
    ) -> None:
        """Push the notifications of all owners to the listeners of a stream."""
        sequences = self.listeners.sequences
        notified = build_stream(merged, source.catalogue, int(sequences[stream.number]))
        sequences[stream.number] += np.uint64(len(notified.event))
        if not (listeners := list(stream.listeners.values())):
            return
        source.load(notified.events.tolist())
        head = bulk_frames({**fields, "all": True})
        for listener, push in zip(listeners, stream_pushes(source, notified, len(listeners)), strict=True):
            accepted = self._offer([listener], [*head, encode_push(push)]) if push.owners else False
            if accepted is not None:
                count = len(push.owners) if accepted else 0
                self.sent += count
                self.dropped += len(notified.event) - count

    def _offer(self, listeners: list[Listener], frames: list[Buffer]) -> bool | None:
        """Send to the connection of some listeners; return whether it had room, or None if it is gone."""
        try:
            return self._send(listeners[0].identity, frames)
        except ConnectionError:  # it may have closed on purpose; if not, it reports the loss when it is back
            for listener in listeners:
                self.listeners.expect_back(listener.owner, self._now_s)
                self.unlisten(listener.identity, listener.owner)
            return None

    def _drop(self, runs: Runs, listeners: list[Listener], mine: list[int]) -> None:
        for listener, run in zip(listeners, mine, strict=True):
            listener.dropped += runs.counts[run]
            self.dropped += runs.counts[run]
            self.counters.dropped(runs.numbers[run], runs.counts[run])


def _json_frames(listener: Listener, fields: dict[str, Any], push: Push) -> list[Buffer]:
    """Return a push for a client that does not take them in bulk."""
    events = [
        {
            "event_index": event_index,
            "sequence": sequence,
            "handles": handles,
            "ids": ids,
            "event": orjson.Fragment(push.events[event_index]),
        }
        for event_index, sequence, handles, ids in zip(*columns_of(push), strict=True)
    ]
    owner = unqualified(listener.owner)
    return notify_frames({"owner": owner, "dropped": listener.dropped, "events": events, **fields})
