"""Buffers between the cluster's listeners and HTTP readers.

A task drains each listener into a bounded buffer of encoded events, however slow the readers are. A reader is
only a position in that buffer, so one that stalls holds nothing back.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncGenerator
from typing import Any

import msgspec

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.gateway.http import metrics
from pubsub_cluster.gateway.http.responses import problem_of

FEED_BYTES_MAX = 32 << 20
EVENT_OVERHEAD_BYTES = 128
WRITE_BYTES = 64 << 10
KEEPALIVE_S = 15.0
RECONNECT_MS = 250
RECOVERY_JUMP_MIN = 1_000_000  # ten seconds between two starts from a backup
GIVE_UP_MS = 24 * 3_600_000


def sse(data: Any, *, event: str | None = None, id: str | None = None) -> bytes:
    """Encode a Server-Sent Event. JSON escapes line breaks, so `data` cannot end it early."""
    head = (f"event: {event}\n" if event else "") + (f"id: {id}\n" if id else "")
    return b"%bdata: %b\n\n" % (head.encode(), msgspec.json.encode(data))


RECONNECT = sse({"detail": "Reconnect with Last-Event-ID to continue."}, event="reconnect")


def problem_event(error: PubSubError) -> bytes:
    """Encode the error that ends a stream.

    A standard client reconnects whenever a stream ends, and cannot be told to stop. If that would not help,
    it gets a long delay: two readers of one durable receiver would otherwise displace each other without end.
    """
    problem = problem_of(error)
    is_temporary = problem["status"] == 429 or problem["status"] >= 500
    return (b"" if is_temporary else b"retry: %d\n\n" % GIVE_UP_MS) + sse(problem, event="problem")


class Feed:
    """The latest events of one listener, at the positions from `first` up to `end`.

    `name` is the prefix of its event ids. A durable one follows the sequence `acknowledged`.
    """

    def __init__(self, name: str, is_durable: bool) -> None:
        self.name, self.is_durable = name, is_durable
        self.first = self.end = self.size_bytes = self.reader_count = self.acknowledged = 0
        self.read_at_s = time.monotonic()
        self.last_event: bytes | None = None
        self._events: dict[int, bytes] = {}
        self._changed = asyncio.Event()

    def append(self, event: bytes) -> None:
        """Add an event, dropping the oldest beyond the size limit."""
        self._events[self.end] = event
        self.end += 1
        self.size_bytes += len(event) + EVENT_OVERHEAD_BYTES
        self.trim(FEED_BYTES_MAX)
        self._changed.set()

    def trim(self, size_bytes_max: int) -> None:
        """Drop the oldest events until the rest fit."""
        while self.size_bytes > size_bytes_max:
            self.size_bytes -= len(self._events.pop(self.first)) + EVENT_OVERHEAD_BYTES
            self.first += 1

    def close(self, last_event: bytes = RECONNECT) -> None:
        """End each stream with `last_event`, once it has caught up."""
        self.last_event = self.last_event or last_event
        self._changed.set()

    def position_after(self, event_id: str) -> int | None:
        """Return where a live stream resumes; None if the id is not from this feed."""
        name, _, number = event_id.rpartition("-")
        return int(number) if name == self.name and int(number) <= self.end else None

    def follows_recovery(self, event_id: str) -> bool:
        """Return whether a durable stream's last id is from a lost host, which may have had more for it."""
        return bool(event_id) and self.acknowledged - int(event_id.rpartition("-")[2]) >= RECOVERY_JUMP_MIN

    async def read(self, position: int | None) -> AsyncGenerator[bytes]:
        """Yield the stream from `position`; None reports a gap of unknown size and starts with the oldest."""
        self.reader_count += 1
        metrics.STREAMS.inc()
        try:
            yield b"retry: %d\n\n" % RECONNECT_MS
            if position is None:
                position = self.first
                yield gap_event(None)
            # With an id, a live reader can resume even before its first notification.
            yield sse({}, event="ready", id=None if self.is_durable else f"{self.name}-{position}")
            while position < self.end or self.last_event is None:
                if position < self.first:
                    if self.is_durable:  # the cluster still has them
                        break
                    missed, position = self.first - position, self.first
                    yield gap_event(missed)
                elif position < self.end:
                    position, events = self._take(position)
                    yield events
                    await asyncio.sleep(0)  # a write that does not block lets no other task run
                elif not await self._wait():
                    yield b": keep-alive\n\n"
            yield self.last_event or RECONNECT
        finally:
            self.reader_count -= 1
            self.read_at_s = time.monotonic()
            metrics.STREAMS.dec()
            if self.is_durable:
                self.close()

    def _take(self, position: int) -> tuple[int, bytes]:
        events, size_bytes = [], 0
        while position < self.end and size_bytes < WRITE_BYTES:
            events.append(self._events[position])
            size_bytes += len(events[-1])
            position += 1
        return position, b"".join(events)

    async def _wait(self) -> bool:
        self._changed.clear()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(KEEPALIVE_S):
                return await self._changed.wait()
        return False


def gap_event(missed: int | None) -> bytes:
    """Return the event that reports missed notifications; None: their number is unknown."""
    metrics.GAPS.inc()
    return sse({"missed": missed}, event="gap")
