"""The requests that only the console makes. They are not part of the stable API.

All use the caller's client, so the coordinator applies the caller's roles and tenant. Events and expressions
travel as strings, because JavaScript would round their 64-bit integers.
"""

import asyncio
from dataclasses import replace
from typing import Annotated, Any

import msgspec
from fastapi import APIRouter, Query, Request
from pydantic import Field

from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.calls.changes import Subscription, condition_json, expression_json
from pubsub_cluster.gateway.api.checks import TIME_LIMIT_S, evaluation_turn
from pubsub_cluster.gateway.api.models import RequestBody
from pubsub_cluster.gateway.api.subscriptions import describe
from pubsub_cluster.gateway.console import listing, queues
from pubsub_cluster.gateway.console.draft import READING, Draft
from pubsub_cluster.gateway.console.outlines import outlines_of, without_positions
from pubsub_cluster.gateway.console.trial import Trial
from pubsub_cluster.gateway.http.callers import CurrentCaller
from pubsub_cluster.gateway.http.rights import body_needs
from pubsub_cluster.health.status import health
from pubsub_cluster.language.lint.findings import Finding
from pubsub_cluster.language.subscription import compile_within_budget
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.registry.clear_conditions import check_condition

Cursor = Annotated[int, Query(ge=0, le=INT64_MAX)]
router = APIRouter(prefix="/console", include_in_schema=False)


class TrialRequest(RequestBody):
    """An event, and which subscriptions to explain it for."""

    event: str
    query: str = ""
    owner: str = ""
    after: int = Field(0, ge=0, le=INT64_MAX)


@router.get("/overview")
async def console_overview(caller: CurrentCaller, since: Cursor = 0) -> dict[str, Any]:
    """Return the status and the history. A named tenant sees no processes, and so gets no health."""
    status = await caller.client.status()
    # The default tenant also sees the rows of others, whose ids may equal its own.
    own = {
        one["id"]: one
        for one in status["costliest_subscriptions"]
        if one["tenant"] == caller.identity["tenant"]
    }
    for id, shown in (await listing.summaries(caller.client, list(own), await caller.limits())).items():
        own[id]["expression"] = shown
    verdict = health(status)._asdict() if "workers" in status else None
    return {"status": status, "health": verdict, "history": await caller.client.history(since)}


@router.get("/tail")
async def console_tail(
    caller: CurrentCaller, after: Cursor = 0, text: str = "", id: str = "", owner: str = ""
) -> dict[str, Any]:
    """Return newly sampled events, and the number of all events since the sampling began."""
    return await caller.client.counted_tail(after, text=text, id=id, owner=owner)


@router.delete("/session")
async def console_sign_out(request: Request, caller: CurrentCaller) -> dict[str, bool]:
    """Revoke the caller's token if it is a temporary one. Programs may depend on an account's token."""
    owner_client, name = request.app.state.owner_client, caller.identity["account"]
    is_temporary = any(one["name"] == name and one["expires_at"] for one in await owner_client.account_list())
    if is_temporary:
        await owner_client.account_revoke(name)
    return {"is_revoked": is_temporary}


@router.get("/search")
async def console_search(
    caller: CurrentCaller, query: str = "", owner: str = "", after: Cursor = 0
) -> dict[str, Any]:
    """Return the next subscriptions that contain the query's words, of one owner if that is not empty."""
    return await listing.search(caller.client, query, owner, after, await caller.limits())


@router.get("/most-matched")
async def console_most_matched(caller: CurrentCaller) -> dict[str, Any]:
    """Return the subscriptions with the most matches."""
    return await listing.most_matched(caller.client, await caller.limits())


@router.get("/queues")
async def console_queues(
    caller: CurrentCaller, query: str = "", order: queues.Order = "attention"
) -> dict[str, Any]:
    """Return the totals of all queues, and the first ones in an order."""
    return await queues.overview(caller.client, query, order)


@router.get("/queue")
async def console_queue(caller: CurrentCaller, name: str, after: Cursor = 0) -> dict[str, Any]:
    """Return a queue and a page of its dead letters."""
    return await queues.details(caller.client, name, after)


@router.get("/active")
async def console_active(
    caller: CurrentCaller, name: str, owner: str = "", after: str = ""
) -> dict[str, Any]:
    """Return a page of a queue's open alarms."""
    return await queues.active(caller.client, name, owner, after)


@router.get("/waiting")
async def console_waiting(
    caller: CurrentCaller, name: str, owner: str = "", after: Cursor = 0
) -> dict[str, Any]:
    """Return a page of a queue's waiting notifications."""
    return await queues.waiting(caller.client, name, owner, after)


@router.get("/queue-settings")
async def console_queue_settings(caller: CurrentCaller, name: str) -> dict[str, Any]:
    """Return a queue for editing, with the tag that makes saving fail if it has changed meanwhile."""
    stored, tag = await caller.client.tagged_queue(name)
    return {"stored": stored, "tag": tag}


@router.get("/queue-subscriptions")
async def console_queue_subscriptions(caller: CurrentCaller, name: str) -> dict[str, Any]:
    """Count the subscriptions that a queue takes."""
    return (await caller.client.tagged_queue(name, "count"))[0]


@router.get("/at-stake")
async def console_at_stake(caller: CurrentCaller, id: str) -> dict[str, Any]:
    """Count the alarms and notifications that a change of a subscription may end."""
    found = await describe(caller.client, id)
    return await queues.at_stake(caller.client, id, found["owner"], found["queue"])


@router.get("/draft")
async def console_open(caller: CurrentCaller, id: str) -> Draft:
    """Return a subscription for editing."""
    return Draft.of(await describe(caller.client, id), await caller.limits())


@router.post("/draft")
@body_needs(Op.SUBSCRIBE)
async def console_create(caller: CurrentCaller, draft: Draft) -> dict[str, Any]:
    """Create a subscription; an existing id is an error."""
    expression, findings = await _expression_of(draft, caller)
    made = await caller.client.subscribe(
        expression,
        clear_when=draft.condition(),
        id=draft.id or None,
        owner=draft.owner or None,
        retained=0,
        **draft.fields(),
    )
    return _saved(made, findings)


@router.put("/draft")
@body_needs(Op.SUBSCRIBE)
async def console_update(caller: CurrentCaller, draft: Draft) -> dict[str, Any]:
    """Change the fields that differ, unless the subscription has changed since the draft's revision.

    Other fields are not written back: a rewritten expression would repeat its alarms.
    """
    stored = Draft.of(await describe(caller.client, draft.id), await caller.limits())
    fields = {name: value for name, value in draft.fields().items() if draft.differs(stored, name)}
    findings: list[Finding] = []
    if draft.differs(stored, "text", "filter", *READING):
        fields["expression"], findings = await _expression_of(draft, caller)
    if draft.clear_when is not None and draft.differs(stored, "clear_when", *READING):
        fields["clear_when"] = draft.condition()
    if not fields:
        return {"id": draft.id, "warnings": []}
    return _saved(await caller.client.update(draft.id, if_revision=draft.revision, **fields), findings)


async def _expression_of(draft: Draft, caller: CurrentCaller) -> tuple[Any, list[Finding]]:
    return await asyncio.to_thread(draft.expression, await caller.client.schema_show(), await caller.limits())


def _saved(result: Subscription, findings: list[Finding]) -> dict[str, Any]:
    messages = dict.fromkeys(one.message for one in (*findings, *result.warnings))
    return {"id": result.id, "warnings": list(messages)}


@router.delete("/draft")
async def console_delete(caller: CurrentCaller, id: str) -> dict[str, str]:
    """Remove a subscription. A browser cannot put every id, such as ``..``, in a path."""
    await caller.client.unsubscribe(id)
    return {"id": id}


@router.post("/preview")
@body_needs(Op.SAMPLE)
async def console_preview(request: Request, caller: CurrentCaller, draft: Draft) -> dict[str, Any]:
    """Test a draft on recent events."""
    async with evaluation_turn(request):
        expression, findings = await _expression_of(draft, caller)
        found = await caller.client.preview(expression, examples=1, time_limit_s=TIME_LIMIT_S)
        found = replace(found, warnings=tuple(dict.fromkeys((*findings, *found.warnings))))
        if (condition := draft.condition()) is not None:
            schema, limits = await caller.client.schema_show(), await caller.limits()
            rule = await asyncio.to_thread(compile_within_budget, expression_json(expression), schema, limits)
            more = await asyncio.to_thread(check_condition, condition_json(condition), schema, limits, rule)
            found = replace(found, warnings=(*found.warnings, *more))
        outlines = await asyncio.to_thread(outlines_of, expression, await caller.limits())
    shown = found.to_json()
    shown["examples"] = [msgspec.json.encode(one).decode() for one in found.examples]
    if outlines:
        shown["outlines"] = outlines
        shown["conditions"] = [one | {"text": without_positions(one["text"])} for one in shown["conditions"]]
    return shown


@router.post("/matches")
@body_needs(Op.SAMPLE, Op.PUBLISH)
async def console_matches(request: Request, caller: CurrentCaller, body: TrialRequest) -> dict[str, Any]:
    """Return the next of an event's matches, with reasons."""
    async with evaluation_turn(request):
        return await (await Trial.of(caller.client, body.event)).matches(body.after)


@router.post("/nearest")
@body_needs(Op.SAMPLE)
async def console_nearest(request: Request, caller: CurrentCaller, body: TrialRequest) -> dict[str, Any]:
    """Return an event's nearest misses among the next subscriptions, with reasons."""
    async with evaluation_turn(request):
        return await (await Trial.of(caller.client, body.event)).nearest(body.query, body.owner, body.after)
