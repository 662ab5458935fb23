"""Sends stored notifications to durable receivers.

Each receiver's window and connection queue provide backpressure. Recent chunks come from a cache and older
ones from disk. Sending goes in rounds, in which each ready receiver gets its next notifications of one
record. The receivers of a connection that are at the same record share a message.
"""

from bisect import bisect_right
from collections.abc import Callable, Sequence
from typing import Any

import orjson

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.tenants import unqualified
from pubsub_cluster.coordinator.queues.backlog.outbox import Outbox, Push
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.backlog.shares import OutboxRecord
from pubsub_cluster.coordinator.queues.store.chunk_cache import ChunkCache, chunks_since
from pubsub_cluster.protocol.blocks import Block, Row
from pubsub_cluster.protocol.messages import Buffer, bulk_frames, notify_frames
from pubsub_cluster.protocol.pushes import DurablePush, encode_push

PUSH_SIZE_BYTES_MAX = 1 << 20
ROW_SIZE_BYTES = 16
TURN_SIZE_BYTES_MAX = 4 << 20  # per event-loop iteration
MESSAGE_SIZE_BYTES = 16 << 10  # what a message counts towards that, besides its content
ROUNDS_PER_TURN = 16
WHOLE_RECORD_SHARE, WHOLE_RECORD_BYTES_MAX = 1 / 16, 4 << 20


class _Message:
    """A push that is being filled with notifications of one record.

    Rows are looked up and measured one by one, until the message has a good part of a small record. From then
    on the record's size bounds that of the message, as long as no owner comes twice.
    """

    def __init__(self, identity: bytes, record: OutboxRecord, cache: ChunkCache) -> None:
        self.identity, self._record, self._cache = identity, record, cache
        self.parts: list[tuple[Push, list[Row]]] = []
        self.size_bytes = self.row_count = 0
        self._owners: set[str] = set()
        self._events: dict[int, bytes] = {}
        self._blocks: dict[int, Block] = {}
        self._all_rows: list[Row] | None = None  # empty if the record is too large or not in memory

    def add(self, push: Push) -> bool:
        """Add what is in memory and fits of a receiver's notifications; return False if that is nothing."""
        share, owner, total = push.share, push.receiver.owner, self._record.chunk_ends[-1]
        start = push.sequence - share.first
        places: Sequence[int] = range(total) if share.places is None else memoryview(share.places).cast("I")
        places = places[start : start + push.count_max]
        if self._all_rows is None and self.row_count >= WHOLE_RECORD_SHARE * total:
            self._all_rows = self._load_record()
        if self._all_rows and owner not in self._owners:
            rows = list(map(self._all_rows.__getitem__, places))
            self.size_bytes += ROW_SIZE_BYTES * len(rows)
        else:
            rows = self._look_up(places, push.receiver.takes_bulk)
        if rows:
            self.parts.append((push, rows))
            self.row_count += len(rows)
            self._owners.add(owner)
        return bool(rows)

    def _look_up(self, places: Sequence[int], shares_events: bool) -> list[Row]:
        ends, events, blocks, rows = self._record.chunk_ends, self._events, self._blocks, []
        for place in places:
            chunk = bisect_right(ends, place)
            if (block := blocks.get(chunk)) is None:
                if (block := self._cache.decoded(self._record, chunk)) is None:
                    break
                blocks[chunk] = block
            row = block.rows[place - ends[chunk]]  # counted from the end
            rows.append(row)
            self.size_bytes += ROW_SIZE_BYTES + len(row.owner) + len("".join(row.ids))
            if row.event_index not in events or not shares_events:
                events[row.event_index] = text = block.events[row.event_index]
                self.size_bytes += len(text)
            if self.size_bytes >= PUSH_SIZE_BYTES_MAX:
                break
        return rows

    def _load_record(self) -> list[Row]:
        if sum(self._record.chunk_sizes) > WHOLE_RECORD_BYTES_MAX:
            return []
        rows: list[Row] = []
        events: dict[int, bytes] = {}
        for chunk in range(len(self._record.chunk_ends)):
            if (block := self._cache.decoded(self._record, chunk)) is None:
                return []
            rows += block.rows
            events |= block.events
        self._events = events
        return rows

    def frames(self) -> list[Buffer]:
        """Encode it."""
        block = next(iter(self._blocks.values()))
        push, rows = self.parts[0]
        if push.receiver.takes_bulk:
            runs = [(push.receiver.name, push.sequence, rows) for push, rows in self.parts]
            texts = self._events
            if self._all_rows:
                used = {row.event_index for _, rows in self.parts for row in rows}
                texts = {index: texts[index] for index in used}  # the others are for other connections
            head = bulk_frames({"publisher": block.publisher, "batch_id": block.batch_id, "durable": True})
            return [*head, encode_push(DurablePush(texts, runs))]
        events = [
            {
                "event_index": row.event_index,
                "sequence": sequence,
                "handles": row.handles,
                "ids": row.ids,
                "event": orjson.Fragment(self._events[row.event_index]),
            }
            for sequence, row in enumerate(rows, push.sequence)
        ]
        return notify_frames(_header(push.receiver, block.publisher, block.batch_id, events))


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
        """Mark a connected receiver as ready, if it has notifications to be sent."""
        if receiver.identity is not None and receiver.pushed <= receiver.kept:
            self._ready[receiver] = None

    def try_again(self) -> None:
        """Retry blocked receivers."""
        for receiver in self._outbox.queues.connected():
            if receiver.is_blocked:
                receiver.is_blocked = False
                self._ready[receiver] = None

    def work(self) -> None:
        """Send a bounded amount, round-robin."""
        room_bytes = TURN_SIZE_BYTES_MAX
        for _ in range(ROUNDS_PER_TURN):
            if not self._ready or room_bytes <= 0:
                return
            room_bytes = self._round(room_bytes)

    def _round(self, room_bytes: int) -> int:
        """Push to each ready receiver once, as long as there is room; return what is left of it."""
        shared: dict[tuple[bytes, int], _Message] = {}
        for receiver in list(self._ready):
            if room_bytes <= 0:
                break
            del self._ready[receiver]
            push = self._outbox.next_push(receiver)
            if push is None or receiver.identity is None:
                continue
            key = receiver.identity, push.share.record.number
            message = shared.get(key) if receiver.takes_bulk else None
            if message is None:
                message = _Message(receiver.identity, push.share.record, self._cache)
            counted_bytes = message.size_bytes if message.parts else -MESSAGE_SIZE_BYTES
            if not message.add(push):
                self._read(push)
                continue
            room_bytes -= message.size_bytes - counted_bytes
            if not receiver.takes_bulk:
                self._push(message)
            elif message.size_bytes < PUSH_SIZE_BYTES_MAX:
                shared[key] = message
            else:
                self._push(shared.pop(key, message))
        for message in shared.values():
            self._push(message)
        return room_bytes

    def _push(self, message: _Message) -> None:
        frames = message.frames()
        if not self._offer(message.identity, frames):
            for push, _ in message.parts:
                push.receiver.is_blocked = True
            return
        size_bytes, count = sum(map(len, frames)), message.row_count
        for push, rows in message.parts:
            receiver = push.receiver
            self._outbox.pushed(push, len(rows))
            self._on_push(receiver.owner, len(rows), size_bytes * len(rows) // count)
            self.wake(receiver)

    def _read(self, push: Push) -> None:
        try:
            self._cache.request(chunks_since(push.receiver, push.sequence))
        except StoreError:
            push.receiver.is_blocked = True  # until `try_again`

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
        for identity, receiver in {one.identity: one for one in self._outbox.queues.connected()}.items():
            if identity is not None:
                self._offer(identity, notify_frames(_header(receiver, "", "", [])))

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
