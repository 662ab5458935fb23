"""Matches a batch of JSON documents, waiting out outages and isolating documents that fail a whole batch."""

from __future__ import annotations

import contextlib
import itertools
import logging
import time
import uuid
from collections.abc import Callable
from typing import TypeAlias

from pubsub_cluster.client import Client, Matches, Pending
from pubsub_cluster.language.errors import ClusterError, LimitError, PoisonBatchError, PubSubError, QuotaError
from pubsub_cluster.protocol.batch.payload import payload_from_documents

RETRY_S = 0.5
Outcome: TypeAlias = list[str] | PubSubError
"""The ids that a document matched, or why it was refused."""

log = logging.getLogger(__name__)


class MatchRequest:
    """A batch that is sent at once and answered by `outcomes`; `on_wait` may raise to end the retries."""

    def __init__(self, client: Client, documents: list[bytes], on_wait: Callable[[], None]) -> None:
        self._client, self._documents, self._on_wait = client, documents, on_wait
        self._batch_id = uuid.uuid4().hex  # kept for retries, so that listeners are notified once
        self._pending: Pending | None = None
        with contextlib.suppress(PubSubError):  # `outcomes` sends it again and handles the error
            self._pending = self._send() if documents else None

    def outcomes(self) -> list[Outcome]:
        """Return an outcome for each document. Errors that no document caused are retried or raised."""
        if not self._documents:
            return []
        try:
            matches = self._wait()
        except (LimitError, PoisonBatchError) as error:
            middle = len(self._documents) // 2
            if not middle:
                return [error.detached()]
        else:
            outcomes: list[Outcome] = list(map(matches.ids_of, range(len(matches))))
            for document_idx, refusal in matches.refused.items():
                outcomes[document_idx] = refusal
            return outcomes
        halves = self._documents[:middle], self._documents[middle:]
        return [one for half in halves for one in MatchRequest(self._client, half, self._on_wait).outcomes()]

    def _send(self) -> Pending:
        # Not NDJSON: a record is one event, however many lines it has.
        payload = payload_from_documents("json", self._documents)
        return self._client.publish_soon(payload, ids=True, batch_id=self._batch_id)

    def _wait(self) -> Matches:
        for attempt in itertools.count():
            pending, self._pending = self._pending, None
            try:
                matches = (pending or self._send()).result()
                break
            except PoisonBatchError:
                raise
            except (ClusterError, QuotaError) as error:
                if not attempt:
                    log.warning("waiting for the cluster: %s", error.condition)
            self._on_wait()
            time.sleep(RETRY_S)
        if attempt:
            log.info("the cluster accepts events again")
        return matches
