"""An HTTP/1.1 connection: one request at a time, and closed when it makes no progress.

A request goes to the ASGI application unless it is in `Admissions`. Even then the application takes over as
soon as anything is unusual: a slow body, an error, a large response or a stopping gateway.
`server` says why no library does this.
"""

import asyncio
import functools
import time
from dataclasses import dataclass, field
from typing import Any, cast

from starlette.types import ASGIApp

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.gateway.http import metrics
from pubsub_cluster.gateway.http.admissions import Admissions, Handler, Started, key_of
from pubsub_cluster.gateway.http.asgi import CLOSE, AsgiCall, head_of
from pubsub_cluster.gateway.http.cors import CorsPolicy, Headers
from pubsub_cluster.gateway.http.parsing import Incoming, RequestParser
from pubsub_cluster.gateway.http.responses import SECURITY_HEADERS

CONNECTIONS_MAX = 2_048
HELD_CONNECTIONS_MAX = CONNECTIONS_MAX - 128  # by streams and waits; the rest are for requests that end soon
IDLE_S_MAX = 75  # above the 60 s after which many proxies drop an idle connection
STALL_S_MAX = 60.0
BODY_WAIT_S_MAX = 1.0  # for an admitted request; the application then applies its own limits
READ_BYTES = 64 << 10
LARGE_READ_BYTES = 2 << 20  # with less, a batch takes several trips through the whole stack
LARGE_READERS_MAX = 32  # a read is buffered before the body budget counts it


@dataclass
class ServerState:
    """What all connections share."""

    app: ASGIApp
    admissions: Admissions = field(default_factory=Admissions)
    cors: CorsPolicy = field(default_factory=CorsPolicy)
    connections: set[LimitedProtocol] = field(default_factory=set)
    tasks: set[asyncio.Task[None]] = field(default_factory=set)
    default_headers: list[tuple[bytes, bytes]] = field(default_factory=list)


class LimitedProtocol(asyncio.Protocol):
    """One connection."""

    transport: asyncio.Transport
    _idle_timer: asyncio.TimerHandle
    _handler: Handler

    def __init__(self, server: ServerState) -> None:
        self._server, self._connections = server, server.connections
        self._admissions, self._cors = server.admissions, server.cors
        self._loop = asyncio.get_running_loop()
        self._parser = RequestParser()
        self._requests = self._parser.requests
        self._call: AsgiCall | None = None
        self._started: Started | None = None
        self._stall_timer: asyncio.TimerHandle | None = None
        self._body_timer: asyncio.TimerHandle | None = None
        self._idle_since_s = time.monotonic()
        self._read_bytes = LARGE_READ_BYTES if len(self._connections) < LARGE_READERS_MAX else READ_BYTES
        self._is_paused = False
        self.writable = asyncio.Event()
        self.writable.set()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Accept a connection. At the limit, drop the one that has been idle longest, possibly this one."""
        self.transport = cast(asyncio.Transport, transport)
        self._connections.add(self)
        self._idle_timer = self._loop.call_later(IDLE_S_MAX, self._check_idle)
        if len(self._connections) > CONNECTIONS_MAX:
            idle = (one for one in self._connections if not one._requests)
            min(idle, key=lambda one: one._idle_since_s)._drop()

    def connection_lost(self, exc: Exception | None) -> None:
        """Cancel the timers, and tell the application."""
        self._connections.discard(self)
        for timer in (self._idle_timer, self._stall_timer, self._body_timer):
            if timer is not None:
                timer.cancel()
        if self._call is not None:
            self._call.end()
        self.writable.set()
        self._parser.close()

    def data_received(self, data: bytes) -> None:
        """Parse, and start or continue the oldest request."""
        if self.transport.is_closing():
            return
        parser, requests = self._parser, self._requests
        parser.feed(data)
        if parser.error is not None and not (requests and requests[0].is_complete):
            self._refuse(parser.error)
            return
        if self._call is not None:
            self._call.wake()
        elif requests and self._started is None:
            self._begin(requests[0])
        self.regulate_reading()

    def regulate_reading(self) -> None:
        """Read only while little is buffered."""
        requests = self._requests
        is_full = bool(requests) and (
            len(requests) > 1 or len(requests[0].body) > self._read_bytes or self._parser.error is not None
        )
        if is_full != self._is_paused and not self.transport.is_closing():
            self._is_paused = is_full
            (self.transport.pause_reading if is_full else self.transport.resume_reading)()

    def end_response(self) -> None:
        """Go on to the next request, or close."""
        request = self._requests.popleft()
        self._call = self._started = None
        self._idle_since_s = time.monotonic()
        if not (request.keeps_alive and request.is_complete):
            self._requests.clear()
            self.transport.close()
        elif self._is_paused:
            self.data_received(b"")

    def default_headers(self) -> list[tuple[bytes, bytes]]:
        """Return the headers of every response."""
        return self._server.default_headers

    def pause_writing(self) -> None:
        """Start the wait for the reader."""
        self.writable.clear()
        self._stall_timer = self._loop.call_later(STALL_S_MAX, self.transport.abort)

    def resume_writing(self) -> None:
        """End the wait for the reader."""
        self.writable.set()
        if self._stall_timer is not None:
            self._stall_timer.cancel()

    def shutdown(self) -> None:
        """Close after the current request."""
        if not self._requests:
            self.transport.close()
            return
        self._requests[0].keeps_alive = False
        if self._call is None:
            self._call_application()

    def _begin(self, request: Incoming) -> None:
        handler = self._admissions.get(key_of(request))
        if handler is None or not self.writable.is_set():
            self._call_application()
        elif request.is_complete:
            try:
                self._handler, self._started = handler, handler.start(bytes(request.body), self._respond)
            except PubSubError:  # the application meets the same error, or replaces a closed handler
                self._call_application()
        elif self._body_timer is None:  # never cancelled: that would cost more than an early call
            self._body_timer = self._loop.call_later(BODY_WAIT_S_MAX, self._end_body_wait)

    def _end_body_wait(self) -> None:
        self._body_timer = None
        if self._requests and self._call is None and self._started is None:
            self._call_application()

    def _respond(self) -> None:
        if self._started is None or self._call is not None:  # the application has taken over
            return
        request, body = self._requests[0], self._started.small_body()
        if body is None:
            self._call_application()
            return
        metrics.RESPONSES.add(self._handler.route_name, 200, time.monotonic() - request.received_s)
        if not self.transport.is_closing():
            cors_headers = self._cors.headers_for(request.fields.get(b"origin"))
            head = _json_head(request.keeps_alive, cors_headers, *self._server.default_headers)
            self.transport.write(b"%bcontent-length: %d\r\n\r\n%b" % (head, len(body), body))
        self.end_response()

    def _call_application(self) -> None:
        request = self._requests[0]
        extras: dict[str, Any] = {"admission_key": key_of(request)}
        if self._started is not None:
            extras.update(started=self._started, route_name=self._handler.route_name)
        self._call = AsgiCall(self, request)
        task = self._loop.create_task(self._call.run(self._server.app, extras))
        self._server.tasks.add(task)
        task.add_done_callback(self._server.tasks.discard)

    def _refuse(self, reason: str) -> None:
        if self._call is None or not self._call.has_responded:
            body = f"Invalid HTTP request received. {reason}\n".encode()
            content = (b"content-type", b"text/plain; charset=utf-8"), (b"content-length", b"%d" % len(body))
            self.transport.write(head_of(400, [*self.default_headers(), *content, CLOSE]) + b"\r\n" + body)
        if self._call is not None:
            self._call.end()
        self._requests.clear()
        self.transport.close()

    def _check_idle(self) -> None:
        """Drop a connection without a complete head; a trickle of bytes does not extend the wait."""
        left_s = IDLE_S_MAX if self._requests else self._idle_since_s + IDLE_S_MAX - time.monotonic()
        if left_s > 0:
            self._idle_timer = self._loop.call_later(left_s, self._check_idle)
        else:
            self._drop()

    def _drop(self) -> None:
        self._connections.discard(self)
        self.transport.abort()


@functools.lru_cache(maxsize=16)
def _json_head(keeps_alive: bool, cors_headers: Headers, *defaults: tuple[bytes, bytes]) -> bytes:
    headers = [*defaults, (b"content-type", b"application/json"), *SECURITY_HEADERS, *cors_headers]
    return head_of(200, headers if keeps_alive else [*headers, CLOSE])
