"""Connects feeds to the cluster's listeners.

A live feed is shared by a token's readers of one owner, and outlives them briefly so that they can resume.

A durable feed has one reader. Writing to a socket proves nothing, so only an event id that comes back
acknowledges notifications. The stream therefore ends after one window, which makes an SSE client reconnect
with its last id.
"""

import asyncio
import contextlib
import secrets
import time
import weakref
import zlib
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from pubsub_cluster.base.errors import CallerError, PubSubError
from pubsub_cluster.client.durable import AsyncDurableListener
from pubsub_cluster.client.listener import AsyncListener
from pubsub_cluster.client.notifications import Notification
from pubsub_cluster.gateway.api.feeds import FEED_BYTES_MAX, Feed, gap_event, problem_event, sse
from pubsub_cluster.gateway.http import metrics
from pubsub_cluster.gateway.http.callers import Caller
from pubsub_cluster.gateway.http.slots import Slots
from pubsub_cluster.protocol.messages import ALL_OWNERS

FEEDS_MAX = 2_048
ALL_FEEDS_BYTES_MAX = 128 << 20
CHECKED_EVERY_BYTES = 1 << 20
LINGER_S = 60.0
POLL_S = 1.0


class Feeds:
    """All feeds of the gateway, within one memory limit."""

    def __init__(self) -> None:
        self._all: weakref.WeakSet[Feed] = weakref.WeakSet()  # also closed ones that are still being read
        self._live: dict[tuple[Caller, str | None], Feed] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._slots = Slots(FEEDS_MAX, "too many notification streams", "Close some, or retry later.")
        self._opening = asyncio.Lock()
        self._unchecked_bytes = 0
        metrics.BUFFERED.labels("notifications").set_function(self._size_bytes)

    async def live(self, caller: Caller, owner: str | None) -> Feed:
        """Return the caller's feed of an owner's notifications; None stands for all owners."""
        async with self._opening:  # a second listener would replace the first
            feed = self._live.get((caller, owner))
            if feed is None:
                client = caller.listening_client
                listen = client.listen_all if owner is None else partial(client.listen, owner)
                feed = await self._start(
                    caller, partial(listen, timeout_s=POLL_S), lambda _: secrets.token_hex(6)
                )
                self._live[caller, owner] = feed
            feed.read_at_s = time.monotonic()
            return feed

    async def durable(self, caller: Caller, owner: str, name: str, window: int) -> Feed:
        """Return a new feed of a durable receiver's unacknowledged notifications."""
        listen = partial(
            caller.listening_client.listen, owner, timeout_s=POLL_S, durable=name, window=window, by_hand=True
        )
        return await self._start(
            caller, listen, lambda one: f"{_receiver_tag(owner, name)}-{one.receipts.number}"
        )

    def close(self) -> None:
        """End all streams."""
        for feed in self._all:
            feed.close()
        for task in self._tasks:
            task.cancel()

    async def _start(
        self, caller: Caller, listen: Callable[[], Awaitable[AsyncListener]], name: Callable[[Any], str]
    ) -> Feed:
        with contextlib.ExitStack() as opening:
            opening.enter_context(self._slots.hold(caller.identity))
            listener = await listen()
            slot = opening.pop_all()
        feed = Feed(name(listener), isinstance(listener, AsyncDurableListener))
        if isinstance(listener, AsyncDurableListener):
            feed.acknowledged = listener.receipts.acknowledged
        self._all.add(feed)
        caller.use_count += 1
        task = asyncio.create_task(self._fill(feed, caller, listener))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: slot.close())
        return feed

    async def _fill(self, feed: Feed, caller: Caller, listener: AsyncListener) -> None:
        interruptions = 0
        try:
            while not _is_finished(feed, listener):
                notification = await anext(listener, None)
                if listener.interruptions > interruptions:
                    interruptions = listener.interruptions
                    feed.append(gap_event(None))
                if notification is not None:
                    self._append(feed, notification)
                elif listener.closed:
                    raise CallerError("a newer stream has taken over this receiver", status=409)
        except PubSubError as error:
            feed.close(problem_event(error.detached()))
        finally:
            feed.close()
            if not feed.is_durable:
                del self._live[caller, None if listener.owner == ALL_OWNERS else listener.owner]
            caller.use_count -= 1
            await listener.close()

    def _append(self, feed: Feed, notification: Notification) -> None:
        number = notification.sequence if feed.is_durable else feed.end + 1
        event = sse(notification._asdict(), id=f"{feed.name}-{number}")
        feed.append(event)
        self._unchecked_bytes += len(event)
        if self._unchecked_bytes >= CHECKED_EVERY_BYTES:
            self._unchecked_bytes = 0
            while self._size_bytes() > ALL_FEEDS_BYTES_MAX:
                largest = max(self._all, key=lambda one: one.size_bytes)
                largest.trim(largest.size_bytes // 2)

    def _size_bytes(self) -> int:
        return sum(feed.size_bytes for feed in self._all)


async def acknowledge(caller: Caller, owner: str, name: str, event_id: str) -> None:
    """Acknowledge a durable receiver's notifications up to an event id."""
    tag, *numbers = event_id.split("-")
    if tag != _receiver_tag(owner, name) or len(numbers) != 2:
        raise CallerError(
            "the event id is not from this durable receiver",
            seen=event_id,
            remedy="Listen without Last-Event-ID.",
        )
    await caller.client.acknowledge(*map(int, numbers))


def _receiver_tag(owner: str, name: str) -> str:
    """Return a checksum that keeps a mixed-up id from acknowledging another receiver's notifications."""
    return f"{zlib.crc32(ascii((owner, name)).encode()):08x}"


def _is_finished(feed: Feed, listener: AsyncListener) -> bool:
    if feed.last_event is not None or (
        not feed.reader_count and time.monotonic() - feed.read_at_s > LINGER_S
    ):
        return True
    if not isinstance(listener, AsyncDurableListener):
        return False
    is_window_full = not listener.queued_count and listener.receipts.unacknowledged_count >= listener.window
    return is_window_full or feed.size_bytes > FEED_BYTES_MAX // 2
