"""Publishing."""

from __future__ import annotations

import re
from itertools import islice, pairwise
from typing import Annotated, Any, Literal

import numpy as np
from fastapi import APIRouter, Query, Request, Response

from pubsub_cluster.gateway.api.documents import documents_of
from pubsub_cluster.gateway.api.models import Published, raw_body
from pubsub_cluster.gateway.http.callers import CurrentCaller
from pubsub_cluster.gateway.http.idempotency import IdempotencyKey
from pubsub_cluster.gateway.http.responses import REPORTED_MAX, json_response, problem_of
from pubsub_cluster.language.errors import CallerError, LimitError

UNCOUNTED_SEPARATORS_MAX = 1 << 18
"""With no more commas or lines than this, splitting a body takes little memory whatever it holds."""
_ARRAY_START = re.compile(rb"(\xef\xbb\xbf)?\s*+\[")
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
    if not (body := await request.body()):
        raise CallerError("the body is empty", remedy="Send a JSON object, an array or NDJSON.")
    if len(body) > UNCOUNTED_SEPARATORS_MAX:
        _check_event_count(body, (await caller.limits()).events_per_batch_max)
    matches = await caller.client.publish(
        body,
        answer="handles" if answer == "ids" else answer,
        ids=answer == "ids",
        batch_id=idempotency_key or None,
        valid_until=int(valid_until) if re.fullmatch("[0-9]{1,18}", valid_until) else valid_until or None,
    )
    if 0 < len(matches.refused) == matches.event_count:
        raise matches.refused[0]
    result: dict[str, Any] = {"event_count": matches.event_count, "match_count": matches.match_count}
    if (ids := matches.ids) is not None and matches.offsets is not None:
        result["matches"] = [ids[first:stop] for first, stop in pairwise(matches.offsets.tolist())]
    elif matches.counts is not None:
        result["counts"] = matches.counts.tolist()
    reported = sorted(matches.refused)[:REPORTED_MAX]
    result["refused"] = [{**problem_of(matches.refused[at]), "index": at} for at in reported]
    result["refused_count"] = len(matches.refused)
    return json_response(result)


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
