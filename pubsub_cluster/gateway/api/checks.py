"""Preview and explain. Both run the naive matcher in a thread, and change nothing."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator
from typing import Any

from fastapi import APIRouter, Request, Response
from pydantic import Field

from pubsub_cluster.base.errors import BusyError, CallerError, EventError, LimitError
from pubsub_cluster.base.limits import Limits, check_limit
from pubsub_cluster.calls.changes import expression_json
from pubsub_cluster.gateway.api.models import Dialect, Expression, Name, RequestBody
from pubsub_cluster.gateway.api.reply_models import Explanation, Preview
from pubsub_cluster.gateway.api.subscriptions import describe
from pubsub_cluster.gateway.api.times import with_times
from pubsub_cluster.gateway.http.callers import CurrentCaller
from pubsub_cluster.gateway.http.responses import json_response
from pubsub_cluster.gateway.http.rights import body_needs
from pubsub_cluster.language.dialects import in_dialect
from pubsub_cluster.language.reference.explain import explain as explain_expression
from pubsub_cluster.language.reference.explain import explanation_to_json
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch.decode import flat_events
from pubsub_cluster.protocol.batch.payload import payload_from_dicts
from pubsub_cluster.protocol.batch.previous import with_previous
from pubsub_cluster.protocol.messages import Op

TIME_LIMIT_S = 2
WAIT_S_MAX = 10.0
router = APIRouter(prefix="/v1", tags=["checks"])


class PreviewRequest(RequestBody):
    """An expression to try."""

    expr: Expression
    dialect: Dialect = None
    events: list[dict[str, Any]] | None = Field(
        None, fail_fast=True, description="By default, recently published events."
    )
    examples: int = Field(3, ge=0, le=100)


class ExplainRequest(RequestBody):
    """An event, and either a subscription's id or an expression."""

    event: dict[str, Any]
    id: Name | None = None
    expr: Expression | None = None
    dialect: Dialect = None


@router.post("/preview", response_model=Preview)
@body_needs(Op.SAMPLE)
async def preview(request: Request, caller: CurrentCaller, body: PreviewRequest) -> Response:
    """Report an expression's warnings, match rate and cost, without subscribing."""
    async with evaluation_turn(request):
        found = await caller.client.preview(
            in_dialect(body.expr, body.dialect),
            body.events,
            examples=body.examples,
            time_limit_s=TIME_LIMIT_S,
        )
    return json_response(found.to_json())


@router.post("/explain", response_model=Explanation)
@body_needs(Op.SAMPLE)
async def explain(request: Request, caller: CurrentCaller, body: ExplainRequest) -> Response:
    """Show why an event satisfies an expression or not, as a tree. The event is not published.

    With `id`, also show what each queue would do with it.
    """
    if (body.id is None) == (body.expr is None):
        raise CallerError("give exactly one of `id` and `expr`")
    written, about = in_dialect(body.expr, body.dialect), dict[str, Any]()
    if body.id is not None:
        found, now_us = await describe(caller.client, body.id), time.time_ns() // 1_000
        written, start, end = found["expr"], found["valid_from"], found["valid_until"]
        about = {
            "id": body.id,
            "valid_now": (start is None or start <= now_us) and (end is None or now_us < end),
            "enabled": found["enabled"],
        }
    event = with_previous(body.event, await caller.client.explain_previous(body.event))
    async with evaluation_turn(request):
        schema, limits, _ = await caller.client.sample()
        about |= await asyncio.to_thread(_explained, written, event, schema, limits, body.id is not None)
    if body.id is not None:
        with contextlib.suppress(LimitError):  # too large to send, but its conditions can be shown
            if queues := await caller.client.explain_queues(body.id, event, holds=about["holds"]):
                about |= queues.to_json()
                about["queues"] = [with_times(one, "until") for one in about["queues"]]
    return json_response(about)


@contextlib.asynccontextmanager
async def evaluation_turn(request: Request) -> AsyncIterator[None]:
    """Run one evaluation at a time, because each thread competes with the event loop for the interpreter."""
    lock: asyncio.Lock = request.app.state.evaluation_lock
    try:
        async with asyncio.timeout(WAIT_S_MAX):
            await lock.acquire()
    except TimeoutError:
        raise BusyError("too many previews and explanations are waiting", remedy="Retry later.") from None
    try:
        yield
    finally:
        lock.release()


def _explained(
    written: Any, event: dict[str, Any], schema: Schema, limits: Limits, is_stored: bool
) -> dict[str, Any]:
    from pubsub_cluster.preview.run import STEPS_PER_S, Candidate  # slow: loads the tuner's cost model

    candidate = Candidate(expression_json(written), schema, limits, is_stored=is_stored)
    payload = payload_from_dicts([event])
    [values] = flat_events(payload, schema, limits)
    if isinstance(values, EventError):
        raise payload.refused.get(0, values)
    steps = candidate.steps(max(map(len, values.values()), default=0))
    remedy = "Use `pubsub-cluster explain`, which has no limit."
    check_limit("explain_steps_max", steps, STEPS_PER_S * TIME_LIMIT_S, "comparisons to explain", remedy)
    return explanation_to_json(explain_expression(candidate.tree, values, schema))
