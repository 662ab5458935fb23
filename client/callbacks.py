"""Dispatches queued notifications to `on_notification` callbacks."""

from __future__ import annotations

from collections import deque

from pubsub_cluster.client.listener import BaseListener


class CallbackQueue:
    """Listeners with pending callbacks, in arrival order; `call_count` counts the calls made."""

    def __init__(self) -> None:
        self._waiting: deque[BaseListener] = deque()
        self._dispatching = False
        self.call_count = 0

    def __bool__(self) -> bool:
        """Return whether a callback is pending."""
        return bool(self._waiting)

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
        queued_count = 0 if listener.closed else listener.queued_count
        if queued_count <= 1:  # the last one; `note` requeues the listener if more arrive
            self._waiting.popleft()
            listener.has_news = False
            if not queued_count:
                return
        self.call_count += 1
        try:
            listener.tell()
        except BaseException:
            self.note(listener)
            raise
