"""Finds out whether a gap in a live listener's sequence numbers is a loss, or only a delay.

A timeout cannot decide that, because a busy host can delay a notification for any time. But a missing
notification was sent, if at all, before the later notifications that have arrived. So the client sends a
``ping``, whose reply comes behind it. After that reply, the notification has arrived, is in the ring, or is
lost. Multicast records that come as messages take another connection, so the ``ping`` asks for a mark on that
connection too. Time decides only when to ask.
"""

import math
from collections.abc import Callable

from pubsub_cluster.client.listener import BaseListener
from pubsub_cluster.client.transport.connection import Request
from pubsub_cluster.client.transport.multicast_reader import MulticastReader

ASK_AFTER_S = 0.05  # most gaps fill themselves sooner
MARK_SILENCE_S_MAX = 5.0  # a multicast connection that delivers nothing for so long is replaced


class GapResolver:
    """The gaps of one client's listeners; `ask(with_mark)` sends a ``ping``."""

    def __init__(self, ask: Callable[[bool], Request]) -> None:
        self._ask = ask
        self._open: set[BaseListener] = set()
        self._marked: list[BaseListener] = []
        self._request: Request | None = None
        self._mark = math.inf  # the position that ends the marked gaps, once a reply has named it
        self._heard = 0, 0.0  # the reader's message count, and since when
        self.wake_at_s = math.inf

    def __bool__(self) -> bool:
        """Return whether `tick` has anything to do."""
        return bool(self._open or self._marked)

    def note(self, listener: BaseListener) -> None:
        """Follow a listener that has received something."""
        if listener.ordering.has_gap:
            self._open.add(listener)
        elif self._open:
            self._open.discard(listener)

    def tick(self, reader: MulticastReader | None, now_s: float) -> list[BaseListener]:
        """Ask if it is time; return the listeners whose marked gaps are losses, after one more read."""
        if self._request is not None:
            if not self._request.finished:
                return []
            reply, self._request = self._request.reply, None
            if reply is not None:
                self._mark = min(self._mark, reply.header.get("position", 0))
        if self._mark < math.inf and (reader is None or self._has_passed_mark(reader, now_s)):
            settled, self._marked, self._mark = self._marked, [], math.inf
            self._open.difference_update(settled)
            self.wake_at_s = now_s + ASK_AFTER_S
            return settled
        if self.wake_at_s == math.inf:
            self.wake_at_s = now_s + ASK_AFTER_S
        elif now_s >= self.wake_at_s:
            if not self._marked:
                self._marked, self._heard = list(self._open), (-1, now_s)
                for listener in self._marked:
                    listener.ordering.mark()
            self._request = self._ask(reader is not None and reader.takes_messages)
            self.wake_at_s = math.inf
        return []

    def rest(self) -> None:
        """Cancel the timer while there is no gap."""
        self.wake_at_s = math.inf

    def _has_passed_mark(self, reader: MulticastReader, now_s: float) -> bool:
        if reader.position >= self._mark:
            return True
        if reader.message_count != self._heard[0]:
            self._heard = reader.message_count, now_s
        if now_s - self._heard[1] < MARK_SILENCE_S_MAX:
            return False
        reader.reconnect()
        return True
