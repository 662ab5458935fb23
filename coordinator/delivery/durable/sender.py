"""Sends stored notifications to durable receivers.

Each receiver's window and connection queue provide backpressure. Recent records come from a cache and older
ones from disk. Each event-loop iteration sends a bounded number of pushes, round-robin.
"""

from __future__ import annotations

import logging
from collections import OrderedDict
from collections.abc import Callable, Sequence
from typing import Any

from pubsub_cluster.coordinator.delivery.durable.outbox import Outbox
from pubsub_cluster.coordinator.delivery.durable.outbox_entries import OpenRecord
from pubsub_cluster.coordinator.delivery.durable.outbox_store import JobResult, ReadRecords
from pubsub_cluster.coordinator.delivery.durable.receivers import Receiver
from pubsub_cluster.language.errors import StoreError
from pubsub_cluster.language.tenants import unqualified
from pubsub_cluster.protocol.messages import Buffer, notify_frames

PUSH_SIZE_BYTES_MAX = 1 << 20
PUSHES_PER_TURN = 128
PUSHES_PER_RECEIVER = 16  # per loop iteration, for fairness
READ_RECORDS_MAX = 256
READ_SIZE_BYTES_MAX = 4 << 20
OPEN_SIZE_BYTES_MAX = 32 << 20
log = logging.getLogger("pubsub_cluster.coordinator")


class DurableSender:
    """Schedules pushes to ready receivers and caches decoded records.

    Parameters
    ----------
    outbox : Outbox
    send : callable
        ``send(identity, frames) -> bool``, see `Dispatcher`.
    read : callable
        Starts an asynchronous read, which completes in `on_read`.
    on_push : callable
        ``on_push(owner, notifications, size_bytes)`` is called for each push, including redeliveries.
    """

    def __init__(
        self,
        outbox: Outbox,
        send: Callable[[bytes, list[Buffer]], bool],
        read: Callable[[ReadRecords], None],
        on_push: Callable[[str, int, int], None],
    ) -> None:
        self._outbox = outbox
        self._send = send
        self._ask = read
        self._on_push = on_push
        self._open: OrderedDict[int, OpenRecord] = OrderedDict()
        self._open_bytes = 0
        self._ready: dict[Receiver, None] = {}
        self._reading: set[int] = set()

    @property
    def busy(self) -> bool:
        """True when something can be sent at once."""
        return bool(self._ready)

    def wake(self, receiver: Receiver) -> None:
        """Mark a connected receiver as ready."""
        if receiver.identity is not None:
            self._ready[receiver] = None

    def try_again(self) -> None:
        """Retry blocked receivers."""
        for receiver in self._outbox.receivers.connected():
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

    def _push_next(self, receiver: Receiver) -> bool:
        push = self._outbox.next_push(receiver)
        if push is None or receiver.identity is None:
            return False
        record = self._open.get(push.record)
        if record is None:
            self._read(receiver)
            return False
        self._open.move_to_end(push.record)
        most = push.count_max, PUSH_SIZE_BYTES_MAX
        events = record.events(receiver.number, receiver.owner, push.sequence, *most)
        frames = notify_frames(_header(receiver, record.publisher, record.batch_id, events))
        if not self._offer(receiver.identity, frames):
            receiver.is_blocked = True
            return False
        self._outbox.pushed(push, len(events))
        self._on_push(receiver.owner, len(events), sum(map(len, frames)))
        return True

    def _read(self, receiver: Receiver) -> None:
        """Request a receiver's next records, unless that read is in flight."""
        wanted = self._outbox.upcoming(receiver, READ_RECORDS_MAX, READ_SIZE_BYTES_MAX)
        if wanted[0] in self._reading:
            return
        numbers = [number for number in wanted if number not in self._open and number not in self._reading]
        try:
            self._ask(ReadRecords(numbers))
        except StoreError:
            receiver.is_blocked = True  # until `try_again`
            return
        self._reading.update(numbers)

    def on_read(self, numbers: Sequence[int], done: JobResult) -> None:
        """Cache the records read."""
        self._reading.difference_update(numbers)
        if done.error is not None:
            log.error("stored notifications for durable receivers cannot be read: %s", done.error)
            for receiver in self._outbox.receivers.connected():
                receiver.is_blocked = True  # until `try_again`
            return
        for number, record in (done.found or {}).items():
            if record is not None:
                self.remember(number, record)
        self._ready.update(dict.fromkeys(self._outbox.receivers.connected()))

    def end(self, receiver: Receiver, identity: bytes, why: str) -> None:
        """Notify a connection that it is detached from a receiver."""
        self._offer(identity, notify_frames({**_header(receiver, "", "", []), "ended": why}))

    def is_gone(self, receiver: Receiver, identity: bytes) -> bool:
        """Send a connection an empty push; return whether it is closed."""
        try:
            self._send(identity, notify_frames(_header(receiver, "", "", [])))
        except ConnectionError:
            return True
        return False

    def sweep(self) -> None:
        """Send empty pushes to detect closed connections."""
        for receiver in self._outbox.receivers.connected():
            if receiver.identity is not None:
                self._offer(receiver.identity, notify_frames(_header(receiver, "", "", [])))

    def _offer(self, identity: bytes, frames: list[Buffer]) -> bool:
        try:
            return self._send(identity, frames)
        except ConnectionError:
            self._outbox.receivers.gone(identity)
            return False

    def remember(self, number: int, record: OpenRecord) -> None:
        """Add a record to the LRU cache."""
        self.close(number)
        self._open[number] = record
        self._open_bytes += record.size_bytes
        while self._open_bytes > OPEN_SIZE_BYTES_MAX and len(self._open) > 1:
            self.close(next(iter(self._open)))

    def close(self, number: int) -> None:
        """Evict a record from the cache."""
        record = self._open.pop(number, None)
        if record is not None:
            self._open_bytes -= record.size_bytes


def _header(
    receiver: Receiver, publisher: str, batch_id: str, events: list[dict[str, Any]]
) -> dict[str, Any]:
    return {
        "owner": unqualified(receiver.owner),
        "durable": receiver.name,
        "publisher": unqualified(publisher),
        "batch_id": batch_id,
        "dropped": 0,
        "events": events,
    }
