"""The routes for named sets of subscriptions, which a deployment replaces as a whole.

A set's rules change in one atomic step, so no event meets a mixture of old and new rules. Requests for the
same set take turns, because its queues are stored before its rules: the loser of a race would otherwise still
store its queues.
"""

import asyncio
import json
from collections.abc import Iterator
from itertools import islice
from typing import Annotated, Any, Literal

import msgspec
from fastapi import APIRouter, Query, Request, Response
from pydantic import BaseModel, Field

from pubsub_cluster.base.errors import CallerError, PubSubError, UnknownIdError, error_from_dict
from pubsub_cluster.base.limits import check_limit
from pubsub_cluster.calls.plans import refusal
from pubsub_cluster.gateway.api.documents import documents_of
from pubsub_cluster.gateway.api.models import Finding
from pubsub_cluster.gateway.http.callers import Caller, CurrentCaller
from pubsub_cluster.gateway.http.idempotency import IdempotencyKey
from pubsub_cluster.gateway.http.preconditions import NOT_MODIFIED, Conditions, tagged_response
from pubsub_cluster.gateway.http.responses import (
    PROBLEM_TYPE,
    REPORTED_MAX,
    json_response,
    problem_of,
    status_of,
)
from pubsub_cluster.gateway.http.rights import body_needs
from pubsub_cluster.language.dialects.exports import Incomplete
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS, json_bytes
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.protocol.subscription_lines import read_item
from pubsub_cluster.readers.rules.collections import items_of

RULES_MAX = 2_000_000
"""Items of one definition. Only items too short to be rules could be more, in a body of the default size."""

router = APIRouter(prefix="/v1/sets", tags=["sets"])
_BODY = {
    "type": "object",
    "required": ["rules"],
    "properties": {
        "rules": {"type": "array", "items": {"$ref": "#/components/schemas/SubscriptionItem"}},
        "queues": {"type": "object", "additionalProperties": {"$ref": "#/components/schemas/QueueSettings"}},
    },
}


class _Definition(msgspec.Struct, forbid_unknown_fields=True):
    """The parts of a body, undecoded until their sizes have been checked."""

    rules: msgspec.Raw
    queues: msgspec.Raw = msgspec.Raw(b"{}")


class RuleFinding(Finding):
    """A likely mistake in an added or changed rule, or an exported rule that is left out."""

    id: str | None


class Effect(BaseModel):
    """Recent events that a rule matches only after the change, and only before it."""

    gained: int
    lost: int


class QueueChange(BaseModel):
    """A declared queue that differed."""

    name: str
    change: Literal["added", "changed"]
    secret: str | None = Field(None, description="Of a new webhook. It cannot be shown again.")


class Plan(BaseModel):
    """What has changed or, in a dry run, would change."""

    name: str
    dry_run: bool
    added: list[str]
    changed: list[str]
    removed: list[str]
    unchanged_count: int
    warnings: list[RuleFinding]
    queues: list[QueueChange]
    effects: dict[str, Effect] = Field(description="In a dry run, by id, for as many as the time allowed.")
    event_count: int = Field(description="The recent events that `effects` refers to.")


class SetSummary(BaseModel):
    """A set and the number of its subscriptions."""

    name: str
    size: int


class SetList(BaseModel):
    """All sets, by name."""

    items: list[SetSummary]


class SetMembers(BaseModel):
    """A set and the sorted ids of its subscriptions."""

    name: str
    ids: list[str]


@router.get("", response_model=SetList)
async def list_sets(caller: CurrentCaller) -> Response:
    """Return the sets. A set exists while it has subscriptions."""
    sizes = await caller.client.sets()
    return json_response({"items": [{"name": name, "size": size} for name, size in sizes.items()]})


@router.get("/{name}", response_model=SetMembers, responses=NOT_MODIFIED)
async def get_set(caller: CurrentCaller, name: str, conditions: Conditions) -> Response:
    """Return the ids in a set."""
    ids, tag = await caller.client.tagged_set(name)
    if not ids:
        raise _unknown(name)
    return tagged_response({"name": name, "ids": ids}, tag, 200, conditions, "set")


@router.put(
    "/{name}",
    response_model=Plan,
    openapi_extra={"requestBody": {"required": True, "content": {"application/json": {"schema": _BODY}}}},
)
@body_needs(Op.SUBSCRIBE, Op.SETS)
async def apply_set(
    request: Request,
    caller: CurrentCaller,
    name: str,
    conditions: Conditions,
    dry_run: Annotated[bool, Query(description="Check everything and change nothing.")] = False,
    allow_empty: Annotated[bool, Query(description="Confirm the removal of all or most rules.")] = False,
    adopt: Annotated[bool, Query(description="Take over ids that belong to no set.")] = False,
    owner: Annotated[str, Query(description="For rules without one.")] = "",
    dialect: Annotated[str, Query(description="For rules without one.")] = "",
    idempotency_key: IdempotencyKey = "",
) -> Response:
    """Make a set equal to `rules` in one atomic step. If any is refused, the problem lists `errors`."""
    size_bytes_max = (await caller.client.hello())["limits"]["batch_size_bytes_max"]
    documents, queues = await asyncio.to_thread(_parts, await request.body(), size_bytes_max)
    skipped: list[str] = []
    rules = _rules(documents, dialect or None, skipped, size_bytes_max)
    try:
        async with _lock(request, caller, name):
            plan, tag = await caller.client.change_set(
                name, rules, conditions, owner=owner or None, queues=queues,
                dry_run=dry_run, allow_empty=allow_empty, adopt=adopt,
            )  # fmt: skip
    except CallerError as error:
        if "errors" not in error.fields:
            raise
        errors = [
            {"id": one["id"], **problem_of(error_from_dict(one["error"]))} for one in error.fields["errors"]
        ]
        problem = problem_of(error) | {"errors": errors}
        return Response(json.dumps(problem) + "\n", status_of(error), media_type=PROBLEM_TYPE)
    plan.warnings.extend({"id": None, "code": "skipped", "message": one} for one in skipped[:REPORTED_MAX])
    return tagged_response(plan.to_json(), tag) if tag and not dry_run else json_response(plan.to_json())


@router.delete("/{name}", response_model=Plan)
async def delete_set(
    request: Request,
    caller: CurrentCaller,
    name: str,
    conditions: Conditions,
    idempotency_key: IdempotencyKey = "",
) -> Response:
    """Remove all subscriptions of a set in one atomic step. Its queues stay."""
    async with _lock(request, caller, name):
        if conditions is not None and name not in await caller.client.sets():  # 404 takes precedence
            raise _unknown(name)
        plan, _ = await caller.client.change_set(name, [], conditions, allow_empty=True)
    if not plan:
        raise _unknown(name)
    return json_response(plan.to_json())


def _lock(request: Request, caller: Caller, name: str) -> asyncio.Lock:
    """Return a set's lock. Queues are stored before rules, so the loser of a race would store its queues."""
    lock: asyncio.Lock = request.app.state.set_locks.setdefault(
        (caller.identity["tenant"], name), asyncio.Lock()
    )
    return lock


def _parts(body: bytes, size_bytes_max: int) -> tuple[Iterator[bytes], dict[str, dict[str, Any]]]:
    """Return the undecoded rules and the queues of a definition."""
    remedy = 'Send {"rules": [...]}, and optionally "queues" by name.'
    try:
        parts = msgspec.json.decode(json_bytes(body), type=_Definition)
        what = "bytes in the queues of a set"
        check_limit("batch_size_bytes_max", len(parts.queues), size_bytes_max, what, "Split the set.")
        queues = msgspec.json.decode(parts.queues, type=dict[str, dict[str, Any]])
    except DECODE_ERRORS as error:
        raise CallerError("the body is not a set's definition", seen=str(error), remedy=remedy) from None
    if not (rules := bytes(parts.rules)).startswith(b"["):
        raise CallerError("the body is not a set's definition: `rules` is not an array", remedy=remedy)
    if rules.count(b",") >= RULES_MAX:
        count = sum(1 for _ in islice(documents_of(rules, malformed_status=400), RULES_MAX + 1))
        check_limit("set_rules_max", count, RULES_MAX, "rules in one request", "Split the set.")
    return documents_of(rules, malformed_status=400), queues


def _rules(
    documents: Iterator[bytes], dialect: str | None, skipped: list[str], size_bytes_max: int
) -> Iterator[dict[str, Any]]:
    """Yield the items, then raise if any could not be read."""
    errors: list[dict[str, Any]] = []
    for index, document in enumerate(documents):
        for found in _items(document, dialect, skipped, size_bytes_max):
            if isinstance(found, PubSubError):
                errors.append({"id": None, "error": found.to_dict() | {"index": index}})
            elif found is not None:
                yield found
        if len(errors) >= REPORTED_MAX:
            break
    if errors:
        raise refusal(errors, len(errors))


def _items(
    document: bytes, dialect: str | None, notes: list[str], size_bytes_max: int
) -> list[dict[str, Any] | PubSubError | None]:
    """Return the items or errors of one rule, template or exported list."""
    collections: list[dict[str, Any]] = []
    first = len(notes)
    try:
        check_limit("batch_size_bytes_max", len(document), size_bytes_max, "bytes in an item", "Split it.")
        item = read_item(
            document, None, dialect=dialect, on_skip=notes.append, on_collection=collections.append
        )
    except PubSubError as error:
        return [error]
    found = list(items_of(collections[0], None, notes.append)) if collections else [item]
    return [*found, *(one.error() for one in notes[first:] if isinstance(one, Incomplete))]


def _unknown(name: str) -> UnknownIdError:
    return UnknownIdError("no set has this name", seen=name, remedy="GET /v1/sets lists the sets.")
