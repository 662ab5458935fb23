"""Sends stored notifications to durable receivers.

Each receiver's window and connection queue provide backpressure. Recent chunks come from a cache and older
ones from disk. Each event-loop iteration sends a bounded number of pushes, round-robin.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import orjson

from pubsub_cluster.coordinator.delivery.durable.chunk_cache import ChunkCache, chunks_since
from pubsub_cluster.coordinator.delivery.durable.outbox import Outbox, Push
from pubsub_cluster.coordinator.delivery.durable.queues import Queue
from pubsub_cluster.language.errors import StoreError
from pubsub_cluster.language.tenants import unqualified
from pubsub_cluster.protocol.blocks import Block
from pubsub_cluster.protocol.messages import Buffer, notify_frames

PUSH_SIZE_BYTES_MAX = 1 << 20
PUSHES_PER_TURN = 128
PUSHES_PER_RECEIVER = 16  # per loop iteration, for fairness


class DurableSender:
    """Schedules pushes to ready receivers.

    Parameters
    ----------
    outbox : Outbox
    send : callable
        ``send(identity, frames) -> bool``, see `Dispatcher`.
    cache : ChunkCache
    on_push : callable
        ``on_push(owner, notifications, size_bytes)`` is called for each push, including redeliveries.
    """

    def __init__(
        self,
        outbox: Outbox,
        send: Callable[[bytes, list[Buffer]], bool],
        cache: ChunkCache,
        on_push: Callable[[str, int, int], None],
    ) -> None:
        self._outbox = outbox
        self._send = send
        self._cache = cache
        self._on_push = on_push
        self._ready: dict[Queue, None] = {}

    @property
    def busy(self) -> bool:
        """True when something can be sent at once."""
        return bool(self._ready)

    def wake(self, receiver: Queue) -> None:
        """Mark a connected receiver as ready."""
        if receiver.identity is not None:
            self._ready[receiver] = None

    def try_again(self) -> None:
        """Retry blocked receivers."""
        for receiver in self._outbox.queues.connected():
            if receiver.is_blocked:
                receiver.is_blocked = False
                self._ready[receiver] = None

    def work(self) -> None:
        """Send up to `PUSHES_PER_TURN` pushes."""
        left = PUSHES_PER_TURN
        for receiver in list(self._ready):
            if left <= 0:
                return
            del self._ready[receiver]
            sent = 0
            while sent < PUSHES_PER_RECEIVER and self._push_next(receiver):
                sent += 1
            if sent == PUSHES_PER_RECEIVER:
                self._ready[receiver] = None  # behind the others
            left -= sent

    def _push_next(self, receiver: Queue) -> bool:
        push = self._outbox.next_push(receiver)
        if push is None or receiver.identity is None:
            return False
        block, events = self._events(push)
        if block is None:
            try:
                self._cache.request(chunks_since(receiver, push.sequence))
            except StoreError:
                receiver.is_blocked = True  # until `try_again`
            return False
        frames = notify_frames(_header(receiver, block.publisher, block.batch_id, events))
        if not self._offer(receiver.identity, frames):
            receiver.is_blocked = True
            return False
        self._outbox.pushed(push, len(events))
        self._on_push(receiver.owner, len(events), sum(map(len, frames)))
        return True

    def _events(self, push: Push) -> tuple[Block | None, list[dict[str, Any]]]:
        """Return a chunk of the push and its events, as far as they are in memory and within the size."""
        found: Block | None = None
        events: list[dict[str, Any]] = []
        room_bytes = PUSH_SIZE_BYTES_MAX
        while len(events) < push.count_max and room_bytes > 0:
            chunk, places = push.share.run(push.sequence + len(events), push.count_max - len(events))
            if (block := self._cache.get(push.share.record, chunk)) is None:
                break
            found = block
            for place in places:
                row = block.rows[place]
                room_bytes -= len(block.events[row.event_index]) + sum(map(len, row.ids))
                events.append(
                    {
                        "event_index": row.event_index,
                        "sequence": push.sequence + len(events),
                        "handles": row.handles,
                        "ids": row.ids,
                        "event": orjson.Fragment(block.events[row.event_index]),
                    }
                )
        return found, events

    def on_read(self, has_failed: bool) -> None:
        """Continue after a read, or pause until `try_again`."""
        for receiver in self._outbox.queues.connected():
            receiver.is_blocked |= has_failed
            self._ready[receiver] = None

    def end(self, receiver: Queue, identity: bytes, why: str) -> None:
        """Notify a connection that it is detached from a receiver."""
        self._offer(identity, notify_frames({**_header(receiver, "", "", []), "ended": why}))

    def is_gone(self, receiver: Queue, identity: bytes) -> bool:
        """Send a connection an empty push; return whether it is closed."""
        try:
            self._send(identity, notify_frames(_header(receiver, "", "", [])))
        except ConnectionError:
            return True
        return False

    def sweep(self) -> None:
        """Send empty pushes to detect closed connections."""
        for receiver in self._outbox.queues.connected():
            if receiver.identity is not None:
                self._offer(receiver.identity, notify_frames(_header(receiver, "", "", [])))

    def _offer(self, identity: bytes, frames: list[Buffer]) -> bool:
        try:
            return self._send(identity, frames)
        except ConnectionError:
            self._outbox.queues.gone(identity)
            return False


def _header(receiver: Queue, publisher: str, batch_id: str, events: list[dict[str, Any]]) -> dict[str, Any]:
    return {
        "owner": unqualified(receiver.owner),
        "durable": receiver.name,
        "publisher": unqualified(publisher),
        "batch_id": batch_id,
        "dropped": 0,
        "events": events,
    }
