"""Replays the response to a request that repeats an ``Idempotency-Key``, so that a client can retry safely.

Recent successful responses are kept in memory, by account, method and key. A failed request is not kept, so
it can be tried again. A fingerprint of the request reveals a key that is reused for a different request,
which is refused.
"""

from __future__ import annotations

import re
import zlib
from collections.abc import Awaitable, Callable
from typing import Annotated, NamedTuple

from fastapi import Header, Request
from starlette.types import Message, Send

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.recent_cache import RecentCache

RESPONSES_MAX = 16_384
RESPONSES_SIZE_BYTES_MAX = 32 << 20
KEY_PATTERN = r"^[ -~]{1,255}$"

IdempotencyKey = Annotated[
    str, Header(pattern=KEY_PATTERN, description="A retry with the same key gets the first response.")
]


class _Stored(NamedTuple):
    fingerprint: int
    start: Message
    body: bytes


class ResponseCache:
    """Recent successful responses, by account, method and key. A failed request may be tried again."""

    def __init__(self) -> None:
        self._stored: RecentCache[_Stored] = RecentCache(RESPONSES_MAX, RESPONSES_SIZE_BYTES_MAX)
        self._running: set[tuple[str, ...]] = set()

    async def respond(
        self, request: Request, body: bytes, run: Callable[[Send], Awaitable[None]], send: Send
    ) -> None:
        """Send the stored response, or call `run` and store what it sends."""
        name = request.headers["idempotency-key"]
        if not re.fullmatch(KEY_PATTERN, name):
            raise CallerError(
                "invalid Idempotency-Key", seen=name, limit="1 to 255 printable ASCII characters"
            )
        key = repr(request.state.caller.identity), request.method, name
        target = request.scope["path"], request.scope["query_string"]
        attributes = frozenset(header for header in request.headers.raw if header[0].startswith(b"ce-"))
        fingerprint = hash((target, attributes, len(body), zlib.crc32(body)))
        if key in self._running:
            raise CallerError(
                "a request with this Idempotency-Key is in progress", seen=name, status=409, retry_after_s=1
            )
        if (stored := self._stored.get(key)) is None:
            stored = await self._record(key, fingerprint, run)
            await send(stored.start)
        elif stored.fingerprint == fingerprint:
            await send(
                {**stored.start, "headers": [*stored.start["headers"], (b"idempotent-replayed", b"true")]}
            )
        else:
            raise CallerError(
                "this Idempotency-Key was used for a different request", seen=name, remedy="Use a new key."
            )
        await send({"type": "http.response.body", "body": stored.body})

    async def _record(
        self, key: tuple[str, ...], fingerprint: int, run: Callable[[Send], Awaitable[None]]
    ) -> _Stored:
        messages: list[Message] = []

        async def collect(message: Message) -> None:
            messages.append(message)

        self._running.add(key)
        try:
            await run(collect)
        finally:
            self._running.remove(key)
        stored = _Stored(fingerprint, messages[0], b"".join(one.get("body", b"") for one in messages[1:]))
        if stored.start["status"] < 300 and len(stored.body) <= RESPONSES_SIZE_BYTES_MAX // 4:
            self._stored.add(key[0], key, stored, len(stored.body))
        return stored
