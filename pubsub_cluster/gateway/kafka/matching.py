"""Matches a batch of JSON documents on a cluster, without letting an outage or a bad document end the bridge.

During an outage the batch is sent again with the same id, so that the cluster can recognise a retry. A batch
that fails as a whole is halved until the document at fault is alone. No call waits long, because the bridge
must keep polling Kafka.
"""

import contextlib
import logging
import time
import uuid
from collections import deque
from dataclasses import dataclass, field
from typing import TypeAlias

from pubsub_cluster.base.errors import ClusterError, LimitError, PoisonBatchError, PubSubError, QuotaError
from pubsub_cluster.client import Client, Matches, Pending
from pubsub_cluster.protocol.batch.payload import payload_from_lines

RETRY_S = 0.5
Outcome: TypeAlias = list[str] | PubSubError
"""The ids that a document matched, or why it was refused."""

log = logging.getLogger(__name__)


@dataclass(slots=True)
class _Part:
    documents: list[bytes]
    batch_id: str = field(default_factory=lambda: uuid.uuid4().hex)  # kept for retries, to notify only once
    pending: Pending | None = None


class MatchRequest:
    """A batch that has been sent to the cluster. No call waits for longer than it is told to."""

    def __init__(self, client: Client, documents: list[bytes], unopened: str | None = None) -> None:
        self._client, self._unopened = client, unopened
        self._parts = deque([_Part(documents)] if documents else [])  # only the first is in flight
        self._outcomes: list[Outcome] = []
        self._retry_at_s: float | None = None

    def start(self) -> None:
        """Send the batch ahead of `outcomes`."""
        if self._parts and self._retry_at_s is None:
            with contextlib.suppress(PubSubError):  # `outcomes` sends it again and handles the error
                self._sent(self._parts[0])

    def outcomes(self, timeout_s: float) -> list[Outcome] | None:
        """Return an outcome for each document, or None if it must be called again.

        Errors that no document caused are retried or raised.
        """
        if self._retry_at_s is not None and time.monotonic() < self._retry_at_s:
            time.sleep(timeout_s)
        elif self._parts:
            try:
                pending = self._sent(self._parts[0])
                if not pending.done:
                    self._client.receive(timeout_s)
                if pending.done:
                    self._accept(pending.result(strict=False))
            except PoisonBatchError as error:
                self._split(error)
            except (ClusterError, QuotaError) as error:
                self._retry_later(error)
            except LimitError as error:
                self._split(error)
        return None if self._parts else self._outcomes

    def _sent(self, part: _Part) -> Pending:
        if part.pending is None:
            if self._unopened is not None:
                self._client.report_unopened(self._unopened)
            # Not NDJSON: a document may have several lines.
            payload = payload_from_lines(part.documents)
            part.pending = self._client.publish_soon(payload, ids=True, batch_id=part.batch_id)
        return part.pending

    def _accept(self, matches: Matches) -> None:
        outcomes: list[Outcome] = list(map(matches.ids_of, range(len(matches))))
        for document_idx, refusal in matches.refused.items():
            outcomes[document_idx] = refusal
        self._outcomes += outcomes
        self._parts.popleft()
        if self._retry_at_s is not None:
            log.info("the cluster accepts events again")
            self._retry_at_s = None

    def _split(self, error: PubSubError) -> None:
        documents = self._parts.popleft().documents
        if middle := len(documents) // 2:
            self._parts.extendleft([_Part(documents[middle:]), _Part(documents[:middle])])
        else:
            self._outcomes.append(error.detached())

    def _retry_later(self, error: PubSubError) -> None:
        if self._retry_at_s is None:
            log.warning("waiting for the cluster: %s", error.condition)
        self._parts[0].pending = None
        self._retry_at_s = time.monotonic() + RETRY_S
