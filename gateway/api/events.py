"""Publishing."""

from __future__ import annotations

import re
from itertools import pairwise
from typing import Annotated, Any, Literal

from fastapi import APIRouter, Query, Request, Response

from pubsub_cluster.gateway.api.models import Published, raw_body
from pubsub_cluster.gateway.http.callers import CurrentCaller
from pubsub_cluster.gateway.http.idempotency import IdempotencyKey
from pubsub_cluster.gateway.http.responses import json_response, problem_of
from pubsub_cluster.language.errors import CallerError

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

    Invalid events are listed in `refused` and do not affect the others. If none is valid, it fails.
    """
    if not (body := await request.body()):
        raise CallerError("the body is empty", remedy="Send a JSON object, an array or NDJSON.")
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
    result["refused"] = [{**problem_of(error), "index": at} for at, error in sorted(matches.refused.items())]
    return json_response(result)
