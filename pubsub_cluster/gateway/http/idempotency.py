"""Replays the response to a request that repeats an ``Idempotency-Key``, so that a client can retry safely.

Recent successful responses are kept in memory, by sender, rights, method and key. So nobody can read another
account's response, or silence its request. A failed request can be tried again. If it has published some of
its batches, their matches are kept, and the retry finds them in ``request.state.published``: the cluster
forgets a batch much sooner, and a full queue can stay full for hours.

A fingerprint of the request reveals a key that is reused for a different request, which is refused.
"""

import re
import sys
import zlib
from collections.abc import Awaitable, Callable
from typing import Annotated, NamedTuple

from fastapi import Header, Request
from starlette.types import Message, Send

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.recent_cache import RecentCache
from pubsub_cluster.calls.matches import Matches
from pubsub_cluster.gateway.http.bodies import ERROR_BYTES

RESPONSES_MAX = 16_384
RESPONSES_SIZE_BYTES_MAX = 32 << 20
KEPT_SIZE_BYTES_MAX = RESPONSES_SIZE_BYTES_MAX // 4
KEY_PATTERN = r"^[ -~]{1,255}$"

IdempotencyKey = Annotated[
    str, Header(pattern=KEY_PATTERN, description="A retry with the same key gets the first response.")
]


class _Stored(NamedTuple):
    fingerprint: int
    start: Message
    body: bytes


class _Unfinished(NamedTuple):
    fingerprint: int
    published: list[Matches]


class ResponseCache:
    """Recent successful responses, and how far failed requests have come."""

    def __init__(self) -> None:
        self._stored: RecentCache[_Stored | _Unfinished] = RecentCache(
            RESPONSES_MAX, RESPONSES_SIZE_BYTES_MAX
        )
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
        caller = request.state.caller
        key = repr(caller.identity | {"account": caller.sender}), request.method, name
        target = request.scope["path"], request.scope["query_string"]
        attributes = frozenset(header for header in request.headers.raw if header[0].startswith(b"ce-"))
        fingerprint = hash((target, attributes, len(body), zlib.crc32(body)))
        if key in self._running:
            raise CallerError(
                "a request with this Idempotency-Key is in progress", seen=name, status=409, retry_after_s=1
            )
        stored = self._stored.get(key) or _Unfinished(fingerprint, [])
        if stored.fingerprint != fingerprint:
            raise CallerError(
                "this Idempotency-Key was used for a different request", seen=name, remedy="Use a new key."
            )
        if isinstance(stored, _Unfinished):
            request.state.published = published = list(stored.published)
            stored = await self._record(key, _Unfinished(fingerprint, published), run)
            await send(stored.start)
        else:
            await send(
                {**stored.start, "headers": [*stored.start["headers"], (b"idempotent-replayed", b"true")]}
            )
        await send({"type": "http.response.body", "body": stored.body})

    async def _record(
        self, key: tuple[str, ...], progress: _Unfinished, run: Callable[[Send], Awaitable[None]]
    ) -> _Stored:
        messages: list[Message] = []

        async def collect(message: Message) -> None:
            messages.append(message)

        self._running.add(key)
        try:
            await run(collect)
        finally:
            self._running.remove(key)
            has_succeeded = bool(messages) and messages[0]["status"] < 300
            # A table whose rows are all invalid has published nothing.
            if not has_succeeded and any(len(part.refused) < len(part) for part in progress.published):
                self._keep(key, progress, sum(map(_size_bytes, progress.published)))
        body = b"".join(one.get("body", b"") for one in messages[1:])
        stored = _Stored(progress.fingerprint, messages[0], body)
        if has_succeeded:
            self._keep(key, stored, len(body))
        return stored

    def _keep(self, key: tuple[str, ...], outcome: _Stored | _Unfinished, size_bytes: int) -> None:
        if size_bytes <= KEPT_SIZE_BYTES_MAX:
            self._stored.discard(key)
            self._stored.add(key[0], key, outcome, size_bytes)


def _size_bytes(matches: Matches) -> int:
    """Estimate the memory of a batch's matches."""
    arrays = (one.nbytes for one in (matches.offsets, matches.handles, matches.counts) if one is not None)
    return sum(arrays) + sum(map(sys.getsizeof, matches.ids or ())) + ERROR_BYTES * len(matches.refused)
