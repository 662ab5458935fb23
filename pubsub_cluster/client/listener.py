"""Listeners deliver an owner's notifications by iteration or callback.

Each has a bounded queue. Overflow is dropped and counted in the next notification's `dropped`, so that loss
is never silent.
"""

from __future__ import annotations

import operator
from collections import deque
from collections.abc import Callable, Coroutine, Iterable
from contextlib import AbstractContextManager, nullcontext
from types import TracebackType
from typing import TYPE_CHECKING, Any

import numpy as np

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.client.blocking import run
from pubsub_cluster.client.notifications import Notification, head_of, notifications_from_record
from pubsub_cluster.client.transport.heartbeat import HeartbeatMonitor
from pubsub_cluster.client.transport.ordering import ReorderBuffer
from pubsub_cluster.language.record import Name, name_text
from pubsub_cluster.protocol.messages import ALL_OWNERS, UNMATCHED
from pubsub_cluster.protocol.multicast import MulticastRecord

if TYPE_CHECKING:
    import asyncio

NOTIFICATIONS_QUEUED_MAX = 100_000


class NotificationQueue(deque[Notification]):
    """A bounded queue that counts the notifications it drops.

    For a durable listener, `handled_sequence` is that of the last one whose callback has returned.
    """

    def __init__(self, queued_max: int = NOTIFICATIONS_QUEUED_MAX) -> None:
        super().__init__()
        self.queued_max = queued_max
        self._dropped_count = 0
        self.lost_count = self.handled_sequence = 0

    def put(self, notification: Notification) -> None:
        """Queue a notification, or count it as dropped if the queue is full."""
        if len(self) >= self.queued_max:
            self.lost_count += 1
            self._dropped_count += 1 + notification.dropped
            return
        if self._dropped_count:
            notification = notification._replace(dropped=notification.dropped + self._dropped_count)
            self._dropped_count = 0
        self.append(notification)

    def put_many(self, notifications: list[Notification]) -> None:
        """Like `put`, for a whole push. It may exceed the bound: no reader could have kept up with it."""
        if len(self) >= self.queued_max:
            self.lost_count += len(notifications)
            self._dropped_count += sum([1 + one.dropped for one in notifications])
        else:
            self.put(notifications[0])
            self.extend(notifications[1:])


class BaseListener:
    """Ordering and queueing shared by the blocking and asyncio listeners.

    Parameters
    ----------
    owner : str
    timeout_s : float or None
        Longest wait for a notification; None: for ever.
    watch : HeartbeatMonitor
    wait : callable
        ``await wait(self)`` returns when there is a notification, or the time is up.
    on_close : callable
        ``await on_close(self)``, once.

    Attributes
    ----------
    on_notification : callable or None
        Callback used instead of iteration.
    number : int or None
        The owner's number in multicast records; None without multicast.
    takes_records : bool
        Whether it asks for multicast delivery.
    has_news : bool
        Whether it is in the session's `CallbackQueue`.
    """

    def __init__(
        self,
        owner: Name,
        timeout_s: float | None,
        watch: HeartbeatMonitor,
        wait: Callable[[BaseListener], Coroutine[Any, Any, None]],
        on_close: Callable[[BaseListener], Coroutine[Any, Any, None]],
    ) -> None:
        self.owner: str = name_text(owner)
        self.timeout_s = timeout_s
        self.watch = watch
        self._wait = wait
        self._on_close = on_close
        self._queue = NotificationQueue()
        self.ordering = ReorderBuffer()
        self.number: int | None = None
        self.takes_records = False
        self.has_news = False
        self.closed = False
        self.guard: AbstractContextManager[None] = nullcontext()  # the session's lock
        self.unlocked: Callable[..., int] = operator.call  # makes a call without it
        self._error: PubSubError | None = None
        self.on_notification: Callable[[Notification], object] | None = None

    @property
    def listen_fields(self) -> dict[str, Any]:
        """Header fields of the ``listen`` request."""
        if self.owner == UNMATCHED:
            return {"unmatched": True}
        if self.owner == ALL_OWNERS:
            return {"all": True}
        return {"owner": self.owner, "bulk": True} | ({"records": True} if self.takes_records else {})

    @property
    def queued_count(self) -> int:
        """Notifications that have arrived and were not yet taken."""
        return len(self._queue)

    def take_lost_count(self) -> int:
        """Return how many notifications were lost since the last call. The cluster counts durable ones."""
        count = self._queue.lost_count + self.ordering.lost_count
        self._queue.lost_count = self.ordering.lost_count = 0
        return count

    @property
    def interruptions(self) -> int:
        """How often the listener may have missed notifications that `dropped` cannot count.

        For a live one, that is when the coordinator restarts or the client is disconnected for over a minute.
        For a durable one, it is when the cluster no longer has its receiver and creates it again.
        """
        return self.ordering.interruptions

    def begin(self, source: Any, sequence: int, last: int | None = None) -> None:
        """Start or resume at `sequence`; see `ReorderBuffer.begin`."""
        for notification in self.ordering.begin(source, sequence):
            self._queue.put(notification)

    def hear(self, notification: Notification, now_s: float) -> None:
        """Accept a notification that arrived by unicast or multicast."""
        if self.ordering.passes(notification.sequence):
            self._queue.put(notification)
            return
        for ready in self.ordering.take(notification):
            self._queue.put(ready)

    def hear_many(self, notifications: list[Notification], now_s: float) -> None:
        """Accept the notifications of one push, whose sequences ascend."""
        first, count = notifications[0].sequence, len(notifications)
        if notifications[-1].sequence - first != count - 1 or not self.ordering.passes(first, count):
            notifications = [ready for one in notifications for ready in self.ordering.take(one)]
        if notifications:
            self._queue.put_many(notifications)

    def tick(self, now_s: float) -> None:
        """Deliver what follows the gaps that are known to be losses."""
        for ready in self.ordering.give_up_gaps():
            self._queue.put(ready)

    def ended_by_cluster(self, why: str) -> None:
        """Stop because the cluster has ended delivery to this connection."""
        self.closed = True

    def abandon(self, error: PubSubError) -> None:
        """Stop without telling the cluster; iteration raises `error`."""
        self.closed, self._error = True, error
        self._queue.clear()

    def tell(self, count_max: int = 1) -> int:
        """Pass up to `count_max` queued notifications to `on_notification`; return how many."""
        return self.unlocked(self._call_each, self._queue, count_max)

    def _call_each(self, queue: NotificationQueue, count_max: int) -> int:
        """Run without the session's lock, which would cost more than a short callback."""
        call = self.on_notification
        assert call is not None
        for count in range(count_max):
            try:
                notification = queue.popleft()
            except IndexError:  # a callback or another thread has emptied it
                return count
            call(notification)
            if self.closed:
                return count + 1
        return count_max

    async def _next(self) -> Notification | None:
        if not self._queue and not self.closed:
            await self._wait(self)
        if self._error is not None:
            raise self._error
        return self._queue.popleft() if self._queue else None

    async def _end(self) -> None:
        if not self.closed:
            self.closed = True
            await self._on_close(self)


class Listener(BaseListener):
    """Iterator over an owner's notifications, returned by `Client.listen`.

    It is registered with the cluster before iteration starts. It ends when closed, or after `timeout_s`
    without a notification. It can be used as a context manager.
    """

    def __iter__(self) -> Listener:
        """Return the listener itself."""
        return self

    def __next__(self) -> Notification:
        """Wait for the next notification."""
        with self.guard:
            notification = run(self._next())
        if notification is None:
            raise StopIteration
        return notification

    def __enter__(self) -> Listener:
        """Return the listener itself."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop listening."""
        self.close()

    def close(self) -> None:
        """Stop listening. Queued notifications can still be read."""
        with self.guard:
            run(self._end())


class AsyncListener(BaseListener):
    """Asynchronous iterator over an owner's notifications; made by `AsyncClient.listen`.

    Attributes
    ----------
    task : asyncio.Task or None
        The task that calls `on_notification`, if one was given.
    """

    task: asyncio.Task[None] | None = None

    def __aiter__(self) -> AsyncListener:
        """Return the listener itself."""
        return self

    async def __anext__(self) -> Notification:
        """Wait for the next notification."""
        notification = await self._next()
        if notification is None:
            raise StopAsyncIteration
        return notification

    async def __aenter__(self) -> AsyncListener:
        """Return the listener itself."""
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop listening."""
        await self.close()

    async def close(self) -> None:
        """Stop listening. Queued notifications can still be read."""
        await self._end()

    async def ended(self) -> None:
        """Wait for the `on_notification` task to finish, and propagate its exception."""
        if self.task is not None:
            await self.task


class CallbackQueue:
    """Listeners with pending callbacks, in arrival order; `call_count` counts the calls made."""

    def __init__(self) -> None:
        self._waiting: deque[BaseListener] = deque()
        self._dispatching = False
        self.call_count = 0

    def __bool__(self) -> bool:
        """Return whether a callback is pending that no running `tell` will reach."""
        return bool(self._waiting) and not self._dispatching

    def note(self, listener: BaseListener) -> None:
        """Enqueue a listener if it has a callback and queued notifications."""
        if listener.on_notification is not None and not listener.has_news and listener.queued_count:
            listener.has_news = True
            self._waiting.append(listener)

    def tell(self) -> None:
        """Run pending callbacks. They may use the client, and their exceptions propagate."""
        if self._dispatching:  # re-entered from a callback; the outer call drains the queue
            return
        self._dispatching = True
        try:
            while self._waiting:
                self._dispatch_one(self._waiting[0])
        finally:
            self._dispatching = False

    def _dispatch_one(self, listener: BaseListener) -> None:
        if not listener.closed and (queued_count := listener.queued_count):
            self.call_count += 1  # first, because other threads wait for it to change
            try:
                told_count = listener.tell(queued_count)
            except BaseException:
                self._waiting.rotate(-1)  # a callback that keeps failing must not hold up the others
                raise
            self.call_count += told_count - 1
        if listener.closed or not listener.queued_count:
            self._waiting.popleft()
            listener.has_news = False


class ListenerTable:
    """A client's multicast listeners, indexed by owner number."""

    def __init__(self) -> None:
        self._by_number: dict[int, BaseListener] = {}
        self._numbers = np.zeros(0, np.int32)  # the same, ascending

    def renew(self, listeners: Iterable[BaseListener]) -> None:
        """Rebuild the table from the current listeners."""
        self._by_number = {one.number: one for one in listeners if one.number is not None}
        self._numbers = np.array(sorted(self._by_number), np.int32)

    def hear(self, record: MulticastRecord, now_s: float) -> list[BaseListener]:
        """Deliver a record to the listeners it addresses and return them. The event is decoded once."""
        entries = record.entries(self._numbers)
        if not entries.numbers:
            return []
        heard = [self._by_number[number] for number in entries.numbers]
        notifications = notifications_from_record([one.owner for one in heard], head_of(record), entries)
        for listener, notification in zip(heard, notifications, strict=True):
            listener.hear(notification, now_s)
        return heard
