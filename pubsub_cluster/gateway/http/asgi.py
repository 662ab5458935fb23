"""Presents one request of a connection to the ASGI application, and frames the response.

The gateway has its own server (`server` says why), so it must supply the ``receive`` and ``send`` that
FastAPI expects. If the application leaves a response unfinished, the connection is closed, because no further
response could follow it.
"""

import asyncio
import logging
from collections.abc import Iterable
from http import HTTPStatus
from typing import Protocol
from urllib.parse import unquote

from starlette.types import ASGIApp, Message, Scope

from pubsub_cluster.gateway.http.parsing import Incoming

CLOSE = (b"connection", b"close")
log = logging.getLogger("pubsub_cluster.gateway")


class Connection(Protocol):
    """What a call needs of its connection."""

    transport: asyncio.Transport
    writable: asyncio.Event

    def default_headers(self) -> list[tuple[bytes, bytes]]:
        """Return the headers of every response."""

    def regulate_reading(self) -> None:
        """Pause or resume reading, according to what is buffered."""

    def end_response(self) -> None:
        """Go on to the next request, or close."""


class AsgiCall:
    """The `receive` and `send` of one request."""

    def __init__(self, connection: Connection, request: Incoming) -> None:
        self._connection, self._request = connection, request
        self._changed = asyncio.Event()
        self._owes_continue = (
            request.version == "1.1" and request.fields.get(b"expect", b"").lower() == b"100-continue"
        )
        self._has_read_all = self._is_over = self._is_chunked = False
        self.has_responded = False

    def wake(self) -> None:
        """Note that more of the body may have arrived."""
        self._changed.set()

    def end(self) -> None:
        """Note that the response is complete or the connection is lost."""
        self._is_over = True
        self._changed.set()

    async def run(self, app: ASGIApp, extras: Scope) -> None:
        """Call the application; close the connection if it leaves the response unfinished."""
        request = self._request
        raw_path, _, query = request.target.partition(b"?")
        scope = {
            "type": "http",
            "asgi": {"version": "3.0", "spec_version": "2.3"},
            "http_version": request.version,
            "method": request.method.decode(),
            "root_path": "",
            "path": unquote(raw_path.decode()),
            "raw_path": raw_path,
            "query_string": query,
            "headers": request.headers,
            "received_s": request.received_s,
            **extras,
        }
        try:
            await app(scope, self._receive, self._send)
        except Exception:
            log.exception("a request failed")
        finally:
            if not self._is_over:
                request.keeps_alive = False
                self._finish()

    async def _receive(self) -> Message:
        request = self._request
        if self._owes_continue and not self._is_over and not self.has_responded:
            self._owes_continue = False
            self._write(b"HTTP/1.1 100 Continue\r\n\r\n")
        while not self._is_over:
            if request.body or (request.is_complete and not self._has_read_all):
                body, self._has_read_all = bytes(request.body), request.is_complete
                request.body.clear()
                self._connection.regulate_reading()
                return {"type": "http.request", "body": body, "more_body": not request.is_complete}
            self._changed.clear()
            await self._changed.wait()
        return {"type": "http.disconnect"}

    async def _send(self, message: Message) -> None:
        await self._connection.writable.wait()
        if self._is_over:
            return
        if message["type"] == "http.response.start":
            self._start(message["status"], message["headers"])
            return
        body, is_last = message.get("body", b""), not message.get("more_body")
        if self._is_chunked:
            body = (b"%x\r\n%b\r\n" % (len(body), body) if body else b"") + (b"0\r\n\r\n" if is_last else b"")
        if body and self._request.method != b"HEAD":
            self._write(body)
        if is_last:
            self._finish()

    def _start(self, status: int, given: Iterable[tuple[bytes, bytes]]) -> None:
        request, headers = self._request, [*self._connection.default_headers(), *given]
        has_length = status in (204, 304) or any(name == b"content-length" for name, _ in headers)
        if not has_length and request.version == "1.1":  # an HTTP/1.0 response ends with its connection
            self._is_chunked = True
            headers.append((b"transfer-encoding", b"chunked"))
        if CLOSE in headers:
            request.keeps_alive = False
        elif not request.keeps_alive:
            headers.append(CLOSE)
        head = head_of(status, headers)
        self.has_responded = True
        self._write(head + b"\r\n")

    def _write(self, data: bytes) -> None:
        if not self._connection.transport.is_closing():  # uvloop raises otherwise
            self._connection.transport.write(data)

    def _finish(self) -> None:
        self.end()
        self._connection.end_response()


def head_of(status: int, headers: list[tuple[bytes, bytes]]) -> bytes:
    """Return a status line and headers, without the empty line that ends them."""
    lines = b"".join([b"%b: %b\r\n" % header for header in headers])
    if not lines.count(b"\n") == lines.count(b"\r") == len(headers):
        raise ValueError("a response header contains a line break")
    return b"HTTP/1.1 %d %b\r\n%b" % (status, HTTPStatus(status).phrase.encode(), lines)
