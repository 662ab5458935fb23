"""The route that returns the places in an event that make an expression match.

Offsets count UTF-16 code units, so that JavaScript can use them as they are. The route avoids the caches of
Python's `highlight`, so that no caller's event stays in the gateway.
"""

import asyncio
import contextlib
from collections.abc import Iterator
from typing import Any

from fastapi import APIRouter, Request, Response
from pydantic import BaseModel, Field

from pubsub_cluster.base.deadline import OutOfTime, TimeSlice, check_deadline
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.calls.changes import expression_json
from pubsub_cluster.calls.highlighting import TAG_PATTERN, excerpt, marked_texts
from pubsub_cluster.gateway.api.checks import TIME_LIMIT_S, evaluation_turn
from pubsub_cluster.gateway.api.models import Dialect, RequestBody
from pubsub_cluster.gateway.http.callers import CurrentCaller
from pubsub_cluster.gateway.http.responses import json_response
from pubsub_cluster.gateway.http.rights import body_needs
from pubsub_cluster.language.dialects import in_dialect
from pubsub_cluster.language.documents import repair_key, repair_text
from pubsub_cluster.language.places.passages import CONTEXT, PASSAGES
from pubsub_cluster.language.reference import highlights
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.subscription import compile_within_budget, decoded
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.protocol.messages import Op

HIGHLIGHTS_MAX = 10_000
router = APIRouter(prefix="/v1", tags=["checks"])


class HighlightRequest(RequestBody):
    """An expression, an event, and how to cut the excerpts."""

    expr: str | dict[str, Any] | list[Any] = Field(description="One, or the list that a queue item has.")
    dialect: Dialect = None
    event: dict[str, Any]
    tag: str = Field("mark", pattern=TAG_PATTERN, description="The element around each highlight.")
    context: int = Field(CONTEXT, ge=0, le=1_000_000, description="The most characters on each side of one.")
    passages: int = Field(PASSAGES, ge=1, le=100, description="The most passages of one string.")


class Highlight(BaseModel):
    """A place that made the expression match. Offsets count UTF-16 code units, as in JavaScript."""

    attribute: str
    start: int
    end: int
    path: list[str | int] = Field(description="The keys and list positions that lead to the string.")


class Highlights(BaseModel):
    """The places in the event's order; none if the expression does not match."""

    highlights: list[Highlight]
    excerpts: dict[str, str] = Field(description="Escaped HTML for each attribute that has a highlight.")
    complete: bool = Field(description=f"False if there are more than these {HIGHLIGHTS_MAX:,}.")


@router.post("/highlight", response_model=Highlights)
@body_needs(Op.SAMPLE)
async def highlight(request: Request, caller: CurrentCaller, body: HighlightRequest) -> Response:
    """Return the places in an event that make an expression match. The event is not published."""
    async with evaluation_turn(request):
        schema, limits, _ = await caller.client.sample()
        return json_response(await asyncio.to_thread(_highlighted, body, schema, limits))


@contextlib.contextmanager
def _time_limit() -> Iterator[None]:
    try:
        with TimeSlice(TIME_LIMIT_S):
            yield
    except OutOfTime:
        raise LimitError(
            "highlighting would take too many seconds",
            limit=TIME_LIMIT_S,
            remedy="Send shorter texts or fewer expressions, or use `highlight` in Python.",
            limit_name="highlight_s_max",
        ) from None


def _highlighted(body: HighlightRequest, schema: Schema, limits: Limits) -> dict[str, Any]:
    """Work without the caches of Python's `highlight`, so that no caller's event stays in the gateway."""
    with _time_limit():
        each = body.expr if isinstance(body.expr, list) else [body.expr]
        markers = (_marker(in_dialect(one, body.dialect), schema, limits) for one in each if one is not None)
        found = highlights.Document(body.event, schema, limits).highlights(markers, HIGHLIGHTS_MAX + 1)
        shown, by_attribute, excerpts = found[:HIGHLIGHTS_MAX], dict[str, list[highlights.Highlight]](), {}
        for one in shown:
            by_attribute.setdefault(one.attribute, []).append(one)
        for name, own in by_attribute.items():
            check_deadline(name)
            with_parts = highlights.Highlights(own, found.parts)
            text = excerpt(body.event, with_parts, tag=body.tag, context=body.context, passages=body.passages)
            excerpts[name] = repair_text(text)
    places = [
        {"attribute": one.attribute, "start": start, "end": end, "path": list(map(repair_key, one.path))}
        for one, (start, end) in zip(shown, _in_utf16(body.event, shown), strict=True)
    ]
    return {"highlights": places, "excerpts": excerpts, "complete": len(shown) == len(found)}


def _marker(expression: Any, schema: Schema, limits: Limits) -> highlights.Marker:
    data = expression_json(expression)
    compile_within_budget(data, schema, limits)  # refuses what would be too costly as a subscription
    return highlights.marker_of(expression_from_any(decoded(data), limits), schema)


def _in_utf16(event: dict[str, Any], found: list[highlights.Highlight]) -> Iterator[tuple[int, int]]:
    for _, text, spans in marked_texts(event, found):
        at = stop = 0
        for start, end in spans:
            first = stop + _unit_count(text[at:start])
            at, stop = end, first + _unit_count(text[start:end])
            yield first, stop


def _unit_count(text: str) -> int:
    return len(text.encode("utf-16-le", "surrogatepass")) // 2
