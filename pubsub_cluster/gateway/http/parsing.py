"""Splits a connection's bytes into requests, with the limits and checks that httptools lacks.

httptools cannot be paused and has no size limits, so it is fed in slices.
"""

import time
from collections import deque

import httptools

from pubsub_cluster.gateway.http.responses import URL_REMEDY

HEAD_BYTES_MAX = 64 << 10  # also for trailers and chunk extensions; exact to within one slice
HEADERS_MAX = 256
SLICE_BYTES = 4 << 10


class Incoming:
    """A request whose head has arrived.

    Attributes
    ----------
    headers : list of (bytes, bytes)
        With names in lower case.
    fields : dict
        The same by name; a repeated header has its last value.
    body : bytearray
        What has arrived and has not been taken yet.
    """

    __slots__ = (
        "body",
        "fields",
        "headers",
        "is_complete",
        "keeps_alive",
        "length",
        "method",
        "received_s",
        "target",
        "version",
    )

    def __init__(
        self, parser: httptools.HttpRequestParser, target: bytes, headers: list[tuple[bytes, bytes]]
    ) -> None:
        self.method, self.target, self.version = parser.get_method(), target, parser.get_http_version()
        self.headers, self.fields = headers, dict(headers)
        self.length = int(self.fields.get(b"content-length", 0))
        self.keeps_alive = self.version == "1.1" and parser.should_keep_alive()
        self.body = bytearray()
        self.is_complete = False
        self.received_s = time.monotonic()


class _MalformedError(Exception):
    pass


class RequestParser:
    """Parses until a second request is waiting, and keeps the remaining bytes for a later `feed`.

    Attributes
    ----------
    requests : deque of Incoming
        Oldest first. The caller removes a request when it has been answered.
    error : str or None
        Why nothing can be parsed after `requests`, the last of which may be incomplete.
    """

    def __init__(self) -> None:
        self.requests: deque[Incoming] = deque()
        self.error: str | None = None
        self.unparsed = b""
        self._parser = httptools.HttpRequestParser(self)
        self._target = b""
        self._headers: list[tuple[bytes, bytes]] = []
        self._head_bytes = self._missing_bytes = 0
        self._head_without_upgrade = b""

    def feed(self, data: bytes) -> None:
        """Parse more bytes."""
        data, at = self.unparsed + data, 0
        while at < len(data) and len(self.requests) < 2 and self.error is None:
            piece = data[at : at + max(SLICE_BYTES, self._missing_bytes)]
            self._head_bytes += len(piece)
            try:
                self._parser.feed_data(piece)
                at += len(piece)
            except httptools.HttpParserUpgrade as upgrade:
                # httptools skips the body of a request that offers an upgrade, as Java's client does.
                data, at = self._head_without_upgrade + data[at + upgrade.args[0] :], 0
                self._parser, self._head_without_upgrade = httptools.HttpRequestParser(self), b""
            except httptools.HttpParserError as error:
                self.error = _reason_of(error)
            if self._head_bytes > HEAD_BYTES_MAX or len(self._headers) > HEADERS_MAX:
                self.error = _too_large()
        self.unparsed = data[at:]

    def close(self) -> None:
        """Free the buffers now: httptools refers back to this object, so only a collection would."""
        del self._parser
        self.unparsed = b""

    def on_url(self, piece: bytes) -> None:
        """Take a piece of the target from httptools."""
        self._target += piece

    def on_header(self, name: bytes, value: bytes) -> None:
        """Take a header or a trailer from httptools."""
        self._headers.append((name.lower(), value.rstrip(b" \t")))

    def on_headers_complete(self) -> None:
        """Check the head and queue its request."""
        request = Incoming(self._parser, self._target, self._headers)
        self._target, self._headers, self._head_bytes = b"", [], 0
        _check(request)
        if self._parser.should_upgrade():
            self._head_without_upgrade = _without_upgrade(request)
        else:
            self._missing_bytes = request.length
            self.requests.append(request)

    def on_body(self, piece: bytes) -> None:
        """Take a piece of the body from httptools."""
        self.requests[-1].body += piece
        self._head_bytes = 0
        self._missing_bytes -= len(piece)

    def on_message_complete(self) -> None:
        """End the request, and drop its trailers."""
        if not self._head_without_upgrade:
            self.requests[-1].is_complete = True
            self._headers.clear()
            self._head_bytes = 0


def _check(request: Incoming) -> None:
    fields = request.fields
    if not request.target.isascii():
        raise _MalformedError(f"The URL is not ASCII. {URL_REMEDY}")
    if request.version != "1.0" and (request.version != "1.1" or b"host" not in fields):
        raise _MalformedError("Use HTTP/1.1 with a Host header, or HTTP/1.0.")
    if fields.get(b"transfer-encoding", b"chunked").lower() != b"chunked":
        raise _MalformedError("The only supported Transfer-Encoding is chunked.")
    if len(request.headers) > HEADERS_MAX:
        raise _MalformedError(_too_large())
    if len(fields) < len(request.headers):
        names = [name for name, _ in request.headers]
        if names.count(b"host") > 1 or names.count(b"transfer-encoding") > 1:
            raise _MalformedError("Send Host and Transfer-Encoding at most once.")


def _without_upgrade(request: Incoming) -> bytes:
    if b"upgrade" not in request.fields:
        raise _MalformedError("The gateway is not a proxy, and does not support CONNECT.")
    lines = [b"%b: %b" % header for header in request.headers if header[0] != b"upgrade"]
    first = b"%b %b HTTP/%b" % (request.method, request.target, request.version.encode())
    return b"\r\n".join([first, *lines, b"", b""])


def _too_large() -> str:
    return f"The URL and headers exceed {HEAD_BYTES_MAX:,} bytes or {HEADERS_MAX} lines. Send fewer."


def _reason_of(error: httptools.HttpParserError) -> str:
    if isinstance(error.__context__, _MalformedError):
        return str(error.__context__)
    # A space ends the URL, so the parser expects the version there.
    is_url = isinstance(error, httptools.HttpParserInvalidURLError) or str(error).startswith("Expected HTTP/")
    return f"{error}. {URL_REMEDY if is_url else 'Send a well-formed HTTP/1.1 request.'}"
