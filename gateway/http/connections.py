"""Limits that uvicorn lacks: on connections, on the time to send headers, and on a reader that has stalled.

The parser is h11. With httptools, headers have no size limit, and a request that offers an upgrade to HTTP/2
loses its body.
"""

from __future__ import annotations

import asyncio

from uvicorn.protocols.http.h11_impl import H11Protocol

from pubsub_cluster.gateway.http.responses import URL_REMEDY

CONNECTIONS_MAX = 2_048
IDLE_S_MAX = 75  # above the 60 s after which many proxies drop an idle connection
STALL_S_MAX = 60.0
LARGE_READ_BYTES = 2 << 20  # with asyncio's 256 KiB, a batch takes several trips through the whole stack
LARGE_READERS_MAX = 32  # a read is buffered before the body budget counts it


class LimitedProtocol(H11Protocol):
    """An HTTP/1.1 connection that is closed when it makes no progress."""

    _idle_timer: asyncio.TimerHandle
    _stall_timer: asyncio.TimerHandle | None = None

    @property
    def is_idle(self) -> bool:
        """Whether no request with complete headers awaits its response."""
        return self.cycle is None or self.cycle.response_complete

    # uvicorn narrows the type of `transport` in the same way.
    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        """Accept a connection. At the limit, drop the one that has been idle longest, possibly this one."""
        super().connection_made(transport)
        self._idle_timer = self.loop.call_later(IDLE_S_MAX, self._drop_if_idle)
        if len(self.connections) <= LARGE_READERS_MAX and hasattr(transport, "max_size"):
            transport.max_size = LARGE_READ_BYTES
        if len(self.connections) > CONNECTIONS_MAX:
            idle = (one for one in self.connections if isinstance(one, LimitedProtocol) and one.is_idle)
            min(idle, key=lambda one: one._idle_timer.when())._drop_if_idle()

    def on_response_complete(self) -> None:
        """Start the wait for the next request; unlike uvicorn's, a trickle of bytes does not end it."""
        self._idle_timer.cancel()
        self._idle_timer = self.loop.call_later(IDLE_S_MAX, self._drop_if_idle)
        super().on_response_complete()

    def send_400_response(self, msg: str) -> None:
        """Name the usual cause of a request that cannot be parsed: curl does not escape a query."""
        super().send_400_response(f"{msg} {URL_REMEDY}\n")

    def pause_writing(self) -> None:
        """Start the wait for the reader."""
        super().pause_writing()
        self._stall_timer = self.loop.call_later(STALL_S_MAX, self.transport.abort)

    def resume_writing(self) -> None:
        """End the wait for the reader."""
        super().resume_writing()
        if self._stall_timer is not None:
            self._stall_timer.cancel()

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the timers."""
        self._idle_timer.cancel()
        if self._stall_timer is not None:
            self._stall_timer.cancel()
        super().connection_lost(exc)

    def _drop_if_idle(self) -> None:
        if self.is_idle:
            self.connections.discard(self)
            self.transport.abort()
