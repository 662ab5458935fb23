"""Request bodies and large responses share one memory budget.

When it runs out, the slowest transfers are cut off, so they cannot keep other requests out.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from typing import Self

from starlette.requests import Request
from starlette.types import Message, Send

from pubsub_cluster.base.errors import BusyError, CallerError
from pubsub_cluster.base.limits import check_limit
from pubsub_cluster.readers.compression import Allowance

BUDGET_BYTES = 128 << 20
ENCODINGS = ("identity", "gzip", "x-gzip", "zstd")
ERROR_BYTES = 1 << 10  # about the memory of a refused event's error
EXEMPT_BYTES = 16 << 10  # smaller bodies are bounded by the number of connections
PIECE_BYTES = 256 << 10
SLOW_S = 1.0
TRANSFER_S_MAX = 120.0


class BodyBudget:
    """The bytes that requests hold, and the transfers in progress with their start times, oldest first."""

    def __init__(self) -> None:
        self.used_bytes = 0
        self.transfers: dict[Exchange, tuple[float, asyncio.Timeout]] = {}

    def make_room(self, asker: Exchange) -> bool:
        """Cut off other, slow transfers while the budget is exceeded; return whether `asker` may go on."""
        if self.used_bytes <= BUDGET_BYTES:
            return True
        for other, (started_s, timeout) in list(self.transfers.items()):
            if self.used_bytes <= BUDGET_BYTES or time.monotonic() - started_s < SLOW_S:
                break
            if other is not asker and other.held_bytes > EXEMPT_BYTES and not timeout.expired():
                timeout.reschedule(0)
                other.release()
        return self.used_bytes <= max(BUDGET_BYTES, asker.held_bytes)


class Exchange:
    """One request's share of the budget, as a context manager."""

    def __init__(self, budget: BodyBudget) -> None:
        self._budget = budget
        self.held_bytes = 0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()

    def release(self) -> None:
        """Return the share."""
        self._budget.used_bytes -= self.held_bytes
        self.held_bytes = 0

    async def read(self, request: Request, size_bytes_max: int) -> bytes:
        """Return the whole body, unpacked; raise `PubSubError` if it is too large or slow, or has no room."""
        if (encoding := request.headers.get("content-encoding", "identity").lower()) not in ENCODINGS:
            raise CallerError(
                "unsupported Content-Encoding",
                seen=encoding,
                remedy="Use gzip or zstd, or send it uncompressed.",
                status=415,
                accept_encoding="gzip, zstd",
            )
        if request.headers.get("content-type", "").lower().startswith("multipart/"):
            remedy = "Send the file as the body: curl --data-binary @FILE."
            raise CallerError("form uploads are not supported", remedy=remedy, status=415)
        _check_size(int(request.headers.get("content-length", 0)), size_bytes_max)
        pieces: list[bytes] = []
        size_bytes = 0
        try:
            async with self._transfer():
                async for piece in request.stream():
                    size_bytes += len(piece)
                    _check_size(size_bytes, size_bytes_max)
                    self.reserve(len(piece))
                    pieces.append(piece)
            body = b"".join(pieces)
            if encoding != "identity":
                body = Allowance(size_bytes_max).unpacked(body)
                self.reserve(len(body))
            return body
        except TimeoutError:
            limit = f"{TRANSFER_S_MAX:g} s, or less under load"
            raise CallerError(
                "the upload is too slow", limit=limit, remedy="Send smaller requests.", status=408
            ) from None
        finally:
            pieces.clear()  # a traceback may keep this frame alive

    def reserve(self, size_bytes: int) -> None:
        """Add to the share; raise `BusyError` if the budget has no room."""
        if not self._hold(size_bytes):
            raise BusyError("too many bytes in flight", limit=BUDGET_BYTES, remedy="Retry later.")

    async def write(self, send: Send, message: Message) -> None:
        """Send a message, a large one at the reader's pace; raises `TimeoutError` if it is cut off."""
        body = message.get("body", b"")
        if len(body) <= PIECE_BYTES:
            await send(message)
            return
        self.release()
        self._hold(len(body))  # never refused: the request has been carried out
        async with self._transfer():
            for start in range(0, len(body), PIECE_BYTES):
                await send({**message, "body": body[start : start + PIECE_BYTES], "more_body": True})
            await send({**message, "body": b""})
        self.release()

    def _hold(self, size_bytes: int) -> bool:
        self.held_bytes += size_bytes
        self._budget.used_bytes += size_bytes
        return self.held_bytes <= EXEMPT_BYTES or self._budget.make_room(self)

    @contextlib.asynccontextmanager
    async def _transfer(self) -> AsyncIterator[None]:
        async with asyncio.timeout(TRANSFER_S_MAX) as timeout:
            self._budget.transfers[self] = time.monotonic(), timeout
            try:
                yield
            finally:
                del self._budget.transfers[self]


def _check_size(size_bytes: int, limit: int) -> None:
    check_limit(
        "body_size_bytes_max", size_bytes, limit, "bytes in the body", "Split it into several requests."
    )
