"""Durable listeners: acknowledgement and deduplication for at-least-once delivery.

The cluster sends a window of notifications and advances it on cumulative acknowledgements. Unacknowledged
notifications are resent after a reconnect or restart. The client deduplicates these by sequence number, and
republished events by (publisher, batch id, event index) and content.
"""

import threading
from collections import deque
from collections.abc import Callable
from types import TracebackType
from typing import Any

import msgspec

from pubsub_cluster.base.errors import ClusterError
from pubsub_cluster.client.listener import AsyncListener, BaseListener, Listener, NotificationQueue
from pubsub_cluster.client.notifications import Notification

KEYS_MAX = 65_536
"""Number of recent notification keys kept for deduplication."""
type EventKey = tuple[str, str, int, int]


def _key_of(notification: Notification) -> EventKey:
    # The cluster forgets a key in time, and a publisher may then use it for another event.
    content = hash(msgspec.json.encode(notification.event))
    return notification.publisher, notification.batch_id, notification.event_index, content


class EventKeys:
    """The keys of one publication's events, which its receivers share."""

    def __init__(self) -> None:
        self._keys: dict[int, EventKey] = {}

    def of(self, notifications: list[Notification]) -> list[EventKey]:
        """Return the key of each notification."""
        keys = self._keys
        return [
            keys.get(one.event_index) or keys.setdefault(one.event_index, _key_of(one))
            for one in notifications
        ]


class AckTracker:
    """Tracks which notifications are received, processed and acknowledged. Does no I/O.

    Parameters
    ----------
    window : int
        Maximum unacknowledged notifications. Acknowledgements go out every half window, or when idle.

    Attributes
    ----------
    number : int or None
        The receiver's number, assigned by the cluster.
    repeated_count : int
        Duplicates discarded.
    """

    def __init__(self, window: int) -> None:
        self._step = max(1, window // 2)
        self.number: int | None = None
        self.repeated_count = 0
        self._next = 1  # the sequence that comes next
        self._acknowledged = 0  # acknowledged to the cluster
        self._open: deque[int] = deque()  # delivered but not yet processed
        self._lost = 0
        self._keys: set[EventKey] = set()
        self._key_order: deque[EventKey] = deque()

    @property
    def acknowledged(self) -> int:
        """The last sequence that is acknowledged."""
        return self._acknowledged

    @property
    def unacknowledged_count(self) -> int:
        """How much of the window is used, including duplicates."""
        return self._next - 1 - self._acknowledged

    def begin(self, number: int, sequence: int, last: int | None = None) -> bool:
        """Start or resume at `sequence`, the first unacknowledged; return whether the receiver is new.

        `last` is its last stored sequence, which reveals a replaced outbox that has reused the number.
        """
        is_new = number != self.number or (last is not None and last < self._next - 1)
        if is_new:
            self.number = number
            self._next = sequence
            for _ in range(min(len(self._open), len(self._key_order))):  # unprocessed ones must come again
                self._keys.discard(self._key_order.pop())
            self._open.clear()
        self._next = max(self._next, sequence)
        self._acknowledged = sequence - 1
        return is_new

    def hear(self, notification: Notification, key: EventKey | None = None) -> Notification | None:
        """Return a notification with its `dropped` count set, or None for a duplicate.

        Notifications that arrive before `begin` belong to an earlier listener and will be resent.
        """
        if self.number is None:
            return None
        sequence = notification.sequence
        if sequence < self._next:
            self.repeated_count += 1
            return None
        self._lost += sequence - self._next
        self._next = sequence + 1
        key = key or _key_of(notification)
        if key in self._keys:
            self.repeated_count += 1
            return None
        self._remember([key])
        self._open.append(sequence)
        lost, self._lost = self._lost, 0
        return notification._replace(dropped=lost) if lost else notification

    def hear_many(self, notifications: list[Notification], keys: list[EventKey]) -> list[Notification]:
        """Like `hear`, for consecutive notifications of one publication; return those that are new."""
        first = notifications[0].sequence
        if self.number is None or first != self._next or self._lost or not self._keys.isdisjoint(keys):
            return list(filter(None, map(self.hear, notifications, keys)))
        self._next += len(keys)
        self._remember(keys)
        self._open.extend(range(first, self._next))
        return notifications

    def _remember(self, keys: list[EventKey]) -> None:
        self._keys.update(keys)
        self._key_order.extend(keys)
        while len(self._key_order) > KEYS_MAX:
            self._keys.discard(self._key_order.popleft())

    def mark_processed(self, sequence: int) -> None:
        """Mark everything up to `sequence` as processed."""
        while self._open and self._open[0] <= sequence:
            self._open.popleft()

    def count_until_due(self, sequence: int) -> int:
        """Return after how many notifications, from `sequence` on, an acknowledgement is due."""
        return max(1, self._acknowledged + self._step - sequence + 1)

    def due(self, at_rest: bool) -> int | None:
        """Return the sequence to acknowledge now, if any; it counts as acknowledged then."""
        done = (self._open[0] if self._open else self._next) - 1
        if done - self._acknowledged >= (1 if at_rest else self._step):
            self._acknowledged = done
            return done
        return None


class BaseDurableListener(BaseListener):
    """State shared by the blocking and asyncio durable listeners.

    Parameters
    ----------
    name, window, by_hand
        See `Client.listen`.
    say : callable
        ``say(number, sequence)`` sends an acknowledgement.
    *rest
        As for `BaseListener`.
    """

    def __init__(
        self, name: str, window: int, by_hand: bool, say: Callable[[int, int], None], *rest: Any
    ) -> None:
        super().__init__(*rest)
        self.durable = name
        self.window = window
        self.receipts = AckTracker(window)
        self._by_hand = by_hand
        self._send_ack = self.send_ack_soon = say  # the session may let the latter wait for others
        self._taken: Notification | None = None
        self._taker: object = None  # the thread or task that is handling it

    @property
    def listen_fields(self) -> dict[str, Any]:
        """Header fields of the ``listen`` request."""
        return {**super().listen_fields, "durable": self.durable, "window": self.window}

    def acknowledge(self, notification: Notification | None = None) -> None:
        """Acknowledge a notification (by default the latest) and all earlier ones.

        Acknowledgements are batched, and sent at the latest when the listener next has to wait.
        """
        with self.guard:
            notification = notification or self._taken
            if notification is not None:
                self.receipts.mark_processed(notification.sequence)
                self._taken = None
                self._flush_acks(at_rest=False)

    def begin(self, source: Any, sequence: int, last: int | None = None) -> None:
        """Start or resume at `sequence`; the last item of `source` is the receiver's number."""
        self.receipts.mark_processed(self._queue.handled_sequence)
        had_begun = self.receipts.number is not None
        if self.receipts.begin(source[-1], sequence, last) and had_begun:
            self._queue.clear()
            self._queue = NotificationQueue()  # a running callback must not acknowledge in the new numbering
            self._taken = None
            self.ordering.interruptions += 1
        self._flush_acks(at_rest=True)  # a restart may have lost an acknowledgement

    def hear(self, notification: Notification, now_s: float) -> None:
        """Queue an incoming notification; the window bounds the queue."""
        new = self.receipts.hear(notification)
        if new is not None:
            self._queue.put(new)
        elif not self._queue:
            self._flush_acks(at_rest=True)

    def hear_stored(self, notifications: list[Notification], keys: EventKeys) -> None:
        """Queue this receiver's notifications of a bulk push."""
        if new := self.receipts.hear_many(notifications, keys.of(notifications)):
            self._queue.extend(new)
        elif not self._queue:
            self._flush_acks(at_rest=True)

    def tell(self, count_max: int = 1) -> int:
        """Pass queued notifications to `on_notification`; requeue one at which the callback raises."""
        if not self._by_hand:
            count_max = min(count_max, self.receipts.count_until_due(self._queue[0].sequence))
        try:
            return super().tell(count_max)
        finally:
            self._flush_acks(at_rest=not self._queue, may_wait=True)

    def _call_each(self, queue: NotificationQueue, count_max: int) -> int:
        call = self.on_notification
        assert call is not None
        for count in range(count_max):
            try:
                self._taken = notification = queue.popleft()
            except IndexError:  # a callback or another thread has emptied it
                return count
            try:
                call(notification)
            except BaseException:
                queue.appendleft(notification)
                raise
            if not self._by_hand:
                queue.handled_sequence, self._taken = notification.sequence, None
            if self.closed:
                return count + 1
        return count_max

    def ended_by_cluster(self, why: str) -> None:
        """Stop because the cluster has ended delivery to this connection."""
        super().ended_by_cluster(why)
        self._queue.clear()
        conditions = {
            "taken_over": f"another connection listens as `{self.durable}` for `{self.owner}` now",
            "forgotten": f"the durable receiver `{self.durable}` of `{self.owner}` was forgotten",
        }
        self._error = ClusterError(
            conditions.get(why, why),
            remedy="A durable receiver delivers only to the connection that registered last.",
        )

    async def _next(self) -> Notification | None:
        """Acknowledge the previous notification, unless `by_hand`, and wait for the next."""
        if self._taken is not None and not self._by_hand:
            self.acknowledge()
        if not self._queue:
            self._flush_acks(at_rest=True)
        self._taken = await super()._next()
        self._taker = self._caller()
        return self._taken

    async def _end(self) -> None:
        if not self.closed:
            if self._taken is not None and not self._by_hand and self._is_handled():
                self.acknowledge()
            self._flush_acks(at_rest=True)
            self._queue.clear()
        await super()._end()

    def _caller(self) -> object:
        return threading.current_thread()

    def _is_handled(self) -> bool:
        """Return whether closing proves that the latest notification has been handled."""
        return self.on_notification is None and self._taker is self._caller()

    def _flush_acks(self, at_rest: bool, may_wait: bool = False) -> None:
        self.receipts.mark_processed(self._queue.handled_sequence)
        # Also after `close`, for a handler that was still running then.
        sequence = None if self._error is not None else self.receipts.due(at_rest or self.closed)
        if sequence is not None and self.receipts.number is not None:
            (self.send_ack_soon if may_wait else self._send_ack)(self.receipts.number, sequence)


class DurableListener(BaseDurableListener, Listener):
    """Iterator over a durable receiver's notifications, from ``Client.listen(..., durable=name)``.

    A notification is acknowledged when the next is requested or the iterator is closed, but not when an
    exception leaves its ``with`` block, or another thread closes it meanwhile. With `by_hand`, call
    `acknowledge`. Unacknowledged notifications are redelivered to the next listener of that name. Iteration
    raises `ClusterError` if another connection takes the name or the receiver is removed.
    """

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop listening; after an exception the last notification will come again."""
        if kind is not None:
            self._taken = None
        self.close()


class AsyncDurableListener(BaseDurableListener, AsyncListener):
    """A `DurableListener` for ``async for``, returned by `AsyncClient.listen`."""

    def _caller(self) -> object:
        import asyncio  # the blocking client does without it

        return asyncio.current_task()

    def _is_handled(self) -> bool:
        return self.task is None and super()._is_handled()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop listening; after an exception the last notification will come again."""
        if kind is not None:
            self._taken = None
        await self.close()
