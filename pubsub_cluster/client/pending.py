"""Futures returned by `publish_soon`.

There is no background thread. A blocking client reads replies during any call that waits, such as
`Client.receive` or `Pending.result`; an asyncio client reads them in its event loop.
"""

from collections.abc import Callable, Generator
from typing import Any, Self

from pubsub_cluster.calls.encoding import Publication
from pubsub_cluster.calls.matches import Matches, matches_from_reply
from pubsub_cluster.calls.reporting import report_refused
from pubsub_cluster.client.blocking import run
from pubsub_cluster.client.session import Session
from pubsub_cluster.client.transport.connection import Request


class BasePending:
    """A publish request in flight, and its eventual result."""

    __slots__ = ("_failed_count", "_is_read", "_matches", "_publication", "_request", "_session")

    def __init__(self, session: Session, request: Request, publication: Publication) -> None:
        self._session = session
        self._request = request
        self._publication = publication
        self._matches: Matches | None = None
        self._is_read = False
        self._failed_count = 0  # its part of the session's `failed_event_count`

    def _on_finish(self, on_answer: Callable[[Self], object] | None) -> None:
        """Count the events that failed, so that `close` raises unless `result` reports them first."""
        if not self._is_read:
            reply, count = self._request.reply, self._request.event_count
            self._failed_count = count if reply is None else len(reply.header.get("refused", ()))
            self._session.failed_event_count += self._failed_count
        if on_answer is not None:
            on_answer(self)

    @property
    def done(self) -> bool:
        """Whether the reply or an error has been received. Does not poll the socket."""
        return self._request.finished

    @property
    def answered_at_s(self) -> float | None:
        """The `time.monotonic` time of completion, or None while pending."""
        return self._request.finished_at_s

    async def _result(self, strict: bool = True) -> Matches:
        if self._failed_count:
            self._session.failed_event_count = max(self._session.failed_event_count - self._failed_count, 0)
        self._is_read, self._failed_count = True, 0
        if self._matches is None:
            asked = self._publication
            reply = await self._session.wait(self._request)
            self._matches = matches_from_reply(reply, asked.answer, asked.with_ids, asked.refused)
        return report_refused(self._matches, strict)


class Pending(BasePending):
    """The future result of `Client.publish_soon`."""

    __slots__ = ()

    def result(self, *, strict: bool = True) -> Matches:
        """Return the matches, waiting until the request's timeout if necessary.

        `strict` is as for `Client.publish`.

        Raises
        ------
        LimitError, PoisonBatchError, ReplyTimeoutError, PubSubError
            As `Client.publish`; also when the client was closed before the answer came.
        """
        with self._session:
            return run(self._result(strict))


class AsyncPending(BasePending):
    """The awaitable result of `AsyncClient.publish_soon`."""

    __slots__ = ()

    async def result(self, *, strict: bool = True) -> Matches:
        """Return the matches, as `Pending.result`."""
        return await self._result(strict)

    def __await__(self) -> Generator[Any, None, Matches]:
        """Wait for the matches."""
        return self._result().__await__()
