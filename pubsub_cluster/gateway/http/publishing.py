"""The client through which the gateway publishes, built to make many small requests cheap.

Sending a batch and waiting for its reply are separate calls, so a publish needs no asyncio task. Concurrent
publishes are combined. A full queue is reported at once, because it can stay full for longer than an HTTP
client would wait.
"""

import time
from collections.abc import Callable
from typing import Any

from pubsub_cluster.calls.encoding import publication_of
from pubsub_cluster.client.transport.connection import Request
from pubsub_cluster.gateway.http.conditional import ConditionalClient
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.messages import Answer


class PublishingClient(ConditionalClient):
    """An `AsyncClient` with the two halves of `publish` as separate calls.

    Attributes
    ----------
    used_s : float
        The monotonic time of the last publish, or of the last other request that `Callers` has noted.
    """

    used_s = 0.0
    _handed_back_max = 0  # HTTP consumers choose their receipts themselves, and each token has a client

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        # A queue can stay full for hours, so the HTTP client gets 429 at once.
        self._session.connection.waits_for_full_queue = False

    @property
    def has_pending(self) -> bool:
        """Whether a request awaits its reply."""
        return self._session.connection.pending_count > 0

    def start_publish(
        self,
        batch: bytes | Payload,
        answer: Answer,
        options: dict[str, Any],
        limits: tuple[int, int],
        on_finish: Callable[[], object] | None,
    ) -> Request:
        """Publish JSON, with ids if `answer` is handles; `limits` are those of bytes and events."""
        self.used_s = time.monotonic()
        fields = self._batch_fields(None) | options | {"ordered": False}  # unrelated callers share it
        publication = publication_of(batch, answer, answer is Answer.HANDLES, fields, *limits)
        request = self._session.publish_combined(publication.fields, publication.buffers)
        request.on_finish = on_finish
        return request

    async def finish(self, request: Request) -> None:
        """Wait until a request has its reply; raise its error if it has failed."""
        await self._session.wait(request)
