"""Publishing."""

from __future__ import annotations

import re
from collections.abc import Callable
from itertools import islice, pairwise
from typing import Annotated, Any, Literal

import numpy as np
from fastapi import APIRouter, Query, Request, Response

from pubsub_cluster.api.matches import matches_from_reply
from pubsub_cluster.base.errors import CallerError, LimitError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.client.transport.connection import Request as ClusterRequest
from pubsub_cluster.gateway.api.documents import documents_of
from pubsub_cluster.gateway.api.models import Published, raw_body
from pubsub_cluster.gateway.http.bodies import PIECE_BYTES
from pubsub_cluster.gateway.http.callers import CurrentCaller
from pubsub_cluster.gateway.http.idempotency import IdempotencyKey
from pubsub_cluster.gateway.http.publishing import PublishingClient
from pubsub_cluster.gateway.http.responses import REPORTED_MAX, json_body, problem_of
from pubsub_cluster.language.timestamps import validity_us
from pubsub_cluster.protocol.messages import Answer

UNCOUNTED_SEPARATORS_MAX = 1 << 18
"""With no more commas or lines than this, splitting a body takes little memory whatever it holds."""
_ARRAY_START = re.compile(rb"(\xef\xbb\xbf)?\s*+\[")
_ANSWERS = {"ids": Answer.HANDLES, "counts": Answer.COUNTS, "none": Answer.NONE}
router = APIRouter(tags=["events"])


@router.post("/v1/events", response_model=Published, openapi_extra=raw_body({"type": "object"}))
async def publish(
    request: Request,
    caller: CurrentCaller,
    answer: Literal["ids", "counts", "none"] = "ids",
    valid_until: Annotated[str, Query(description="Retain the events until this time.")] = "",
    idempotency_key: IdempotencyKey = "",
) -> Response:
    """Publish one object, an array or NDJSON as one batch.

    Invalid events do not affect the others; `refused` lists the first 1,000. If none is valid, it fails.
    """
    options: dict[str, Any] = {"batch_id": idempotency_key} if idempotency_key else {}
    if valid_until:
        is_number = re.fullmatch("[0-9]{1,18}", valid_until)
        options["valid_until"] = int(valid_until) if is_number else validity_us("valid_until", valid_until)
    publisher = _Publisher(caller.client, _ANSWERS[answer], options, await caller.limits())
    response = await publisher.start(await request.body()).response()
    request.app.state.admissions.add(request.scope, publisher)
    return response


class _Publisher:
    """Publishes request bodies for one caller, with one set of query parameters."""

    route_name = "publish"

    def __init__(
        self, client: PublishingClient, answer: Answer, options: dict[str, Any], limits: Limits
    ) -> None:
        self._client, self._answer, self._options = client, answer, options
        self._limits = limits.batch_size_bytes_max, limits.events_per_batch_max

    def start(self, body: bytes, on_finish: Callable[[], object] | None = None) -> _Post:
        if not body:
            raise CallerError("the body is empty", remedy="Send a JSON object, an array or NDJSON.")
        if len(body) > UNCOUNTED_SEPARATORS_MAX:
            _check_event_count(body, self._limits[1])
        sent = self._client.start_publish(body, self._answer, self._options, self._limits, on_finish)
        return _Post(self._client, sent, self._answer)


class _Post:
    """A batch that has been sent to the cluster."""

    __slots__ = ("_answer", "_body", "_client", "_sent")

    def __init__(self, client: PublishingClient, sent: ClusterRequest, answer: Answer) -> None:
        self._client, self._sent, self._answer = client, sent, answer
        self._body = b""

    def small_body(self) -> bytes | None:
        if self._sent.reply is None:
            return None
        try:
            self._body = json_body(self._result())
        except Exception:  # `response` raises it again, where it is reported
            return None
        return self._body if len(self._body) <= PIECE_BYTES else None

    async def response(self) -> Response:
        await self._client.finish(self._sent)
        return Response(self._body or json_body(self._result()), media_type="application/json")

    def _result(self) -> dict[str, Any]:
        assert self._sent.reply is not None
        matches = matches_from_reply(self._sent.reply, self._answer, self._answer is Answer.HANDLES, {})
        refused = matches.refused
        if 0 < len(refused) == matches.event_count:
            raise refused[0]
        result: dict[str, Any] = {"event_count": matches.event_count, "match_count": matches.match_count}
        if (ids := matches.ids) is not None and matches.event_count == 1:
            result["matches"] = [ids]
        elif ids is not None and matches.offsets is not None:
            result["matches"] = [ids[first:stop] for first, stop in pairwise(matches.offsets.tolist())]
        elif matches.counts is not None:
            result["counts"] = matches.counts.tolist()
        result["refused"] = [
            {**problem_of(refused[at]), "index": at} for at in sorted(refused)[:REPORTED_MAX]
        ]
        result["refused_count"] = len(refused)
        return result


def _check_event_count(body: bytes, events_max: int) -> None:
    """Stop at the first event beyond the limit; the client would split the whole body first."""
    separator = ord("," if _ARRAY_START.match(body) else "\n")
    if np.count_nonzero(np.frombuffer(body, np.uint8) == separator) <= UNCOUNTED_SEPARATORS_MAX:
        return
    events = filter(bytes.strip, documents_of(body, malformed_status=422))
    if next(islice(events, events_max, None), None) is not None:
        raise LimitError(
            "too many events in one batch",
            seen=f"more than {events_max:,}",
            limit=events_max,
            remedy="Split it into several requests.",
            limit_name="events_per_batch_max",
        )
