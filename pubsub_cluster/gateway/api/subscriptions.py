"""The routes that list, create, change and remove subscriptions.

A change that depends on the present subscription reads it first, and writes on condition that it is still the
same. If another request came in between, the change starts again, so neither edit is lost. `loading` handles
bulk requests.
"""

import time
from collections.abc import Awaitable, Callable
from typing import Annotated, Any

from fastapi import APIRouter, Query, Request, Response
from fastapi.exceptions import RequestValidationError
from starlette.convertors import PathConvertor, register_url_convertor

from pubsub_cluster.base.errors import (
    BusyError,
    CallerError,
    PreconditionError,
    PubSubError,
)
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.calls.plans import joining
from pubsub_cluster.client.aio import AsyncClient
from pubsub_cluster.client.replacing import ATTEMPTS_MAX
from pubsub_cluster.gateway.api.loading import load_body
from pubsub_cluster.gateway.api.models import (
    Loaded,
    Patched,
    Removed,
    Stored,
    Subscription,
    SubscriptionItem,
    SubscriptionPage,
    SubscriptionPatch,
    raw_body,
)
from pubsub_cluster.gateway.api.times import with_times
from pubsub_cluster.gateway.http.callers import CurrentCaller
from pubsub_cluster.gateway.http.idempotency import IdempotencyKey
from pubsub_cluster.gateway.http.preconditions import NOT_MODIFIED, Conditions, Preconditions, tagged_response
from pubsub_cluster.gateway.http.responses import json_response, problem_of
from pubsub_cluster.gateway.http.rights import body_needs
from pubsub_cluster.language.dialects import item_fields, wrap_expressions
from pubsub_cluster.language.lint.findings import findings_to_json
from pubsub_cluster.language.record import (
    ITEM_KEYS,
    WINDOW_KEYS,
    State,
    name_text,
    queue_names,
    standard_item,
    standard_update,
    state_of,
)
from pubsub_cluster.protocol.messages import LISTED_MAX, RETAINED_DEFAULT, RETAINED_PER_REPLY_MAX, Op

Expired = Annotated[bool, Query(description="Only those whose `valid_until` has passed.")]


class _AnyText(PathConvertor):
    regex = r"[\s\S]+"  # ids may contain slashes and line breaks


register_url_convertor("text", _AnyText())
router = APIRouter(prefix="/v1/subscriptions", tags=["subscriptions"])


@router.get("", response_model=SubscriptionPage)
async def list_subscriptions(
    caller: CurrentCaller,
    after: Annotated[int, Query(ge=0, le=INT64_MAX, description="`next` of the previous page.")] = 0,
    limit: Annotated[int, Query(ge=1, le=LISTED_MAX)] = 100,
    owner: Annotated[str | None, Query(min_length=1, description="Only this owner's.")] = None,
    expired: Expired = False,
) -> Response:
    """Return a page of subscriptions. One that exists throughout is on exactly one page."""
    items, following = await caller.client.description_page(after, limit, owner=owner, expired=expired)
    return json_response({"items": list(map(representation, items)), "next": following})


@router.delete("", response_model=Removed)
async def delete_subscriptions(
    caller: CurrentCaller,
    owner: Annotated[str | None, Query(min_length=1, description="Required without `expired`.")] = None,
    expired: Expired = False,
    discard: Annotated[bool, Query(description="Also delete the owner's waiting notifications.")] = False,
    erase: Annotated[bool, Query(description="Erase all else that the cluster has of the owner.")] = False,
    idempotency_key: IdempotencyKey = "",
) -> Response:
    """Remove all subscriptions of an owner, or the expired ones.

    After an error, some may be left: repeat the request.
    """
    if expired:
        if discard or erase:
            other = "erase" if erase else "discard"
            raise CallerError(f"`expired` cannot be combined with `{other}`", remedy="Leave one of them out.")
        return json_response({"removed": await caller.client.unsubscribe_expired(owner=owner)})
    if owner is None:
        missing = {"type": "missing", "loc": ("query", "owner"), "msg": "Field required", "input": None}
        raise RequestValidationError([missing])
    if erase:
        erased = await caller.client.erase_owner(owner)
        return json_response({"removed": erased.pop("subscriptions"), **erased})
    return json_response({"removed": await caller.client.unsubscribe_owner(owner, discard=discard)})


@router.post(
    "", response_model=Loaded, openapi_extra=raw_body({"$ref": "#/components/schemas/SubscriptionItem"})
)
@body_needs(Op.SUBSCRIBE)
async def load_subscriptions(
    request: Request,
    caller: CurrentCaller,
    owner: Annotated[str, Query(description="For items without one.")] = "",
    dialect: Annotated[str, Query(description="For items without one.")] = "",
    replace: Annotated[bool, Query(description="Replace those whose id exists; each needs an id.")] = False,
    idempotency_key: IdempotencyKey = "",
    set: Annotated[str | None, Query(description="Put them into this set.")] = None,
) -> Response:
    """Create subscriptions from an array, or from lines as `load` reads them.

    Invalid items are listed in `errors` and do not affect the others. If none is valid, it fails.
    """
    seed = f"{caller.sender}/{idempotency_key}" if idempotency_key else None
    body = await request.body()
    return json_response(
        await load_body(caller.client, body, owner or None, dialect or None, replace, seed, set)
    )


@router.put("/{id:text}", response_model=Stored, responses={201: {"model": Stored}})
@body_needs(Op.SUBSCRIBE)
async def put_subscription(
    caller: CurrentCaller,
    id: str,
    item: SubscriptionItem,
    conditions: Conditions,
    retained: Annotated[int, Query(ge=0, le=RETAINED_PER_REPLY_MAX)] = RETAINED_DEFAULT,
    idempotency_key: IdempotencyKey = "",
    set: Annotated[str | None, Query(description="Put it into this set.")] = None,
) -> Response:
    """Create a subscription (201), or replace all of it but its owner (200)."""
    if name_text(item.id) not in (None, id):
        raise CallerError("the ids in the body and the path differ", seen=item.id, limit=id)
    fields = {name: value for name, value in item if value is not None and name in ITEM_KEYS}
    rule = {**fields, "id": id}
    if set is not None:  # in the form in which `apply_set` reads it, so that it counts as unchanged there
        rule = joining(standard_item(rule), set)
    [(made, existed)] = await caller.client.store([rule], {id}, retained, conditions)
    if isinstance(made, PubSubError):
        raise made
    result = {name: getattr(made, name) for name in ("id", "handle", "revision", "clauses", "never")}
    result["warnings"] = findings_to_json(made.warnings)
    if made.retained.error is not None:
        result["retained"] = {"error": problem_of(made.retained.error)}
    elif made.retained.count:
        events = [with_times(one, "accepted_at", "valid_until") for one in made.retained.events]
        result["retained"] = {"count": made.retained.count, "events": events}
    return _tagged(result, 200 if existed else 201)


@router.patch("/{id:text}", response_model=Patched)
@body_needs(Op.SUBSCRIBE)
async def patch_subscription(
    caller: CurrentCaller,
    id: str,
    patch: SubscriptionPatch,
    conditions: Conditions,
    idempotency_key: IdempotencyKey = "",
) -> Response:
    """Change the given members of a subscription, and keep the others."""
    given = {name: value for name, value in patch if name in patch.model_fields_set}
    given |= standard_update({name: given[name] for name in WINDOW_KEYS if name in given})
    if given.get("enabled", True) is None:
        del given["enabled"]

    async def write(found: dict[str, Any]) -> Response:
        fields = item_fields(found["expr"], found.get("clear_when"))
        fields.pop("clear_when", None)  # a new dialect must not change the meaning of one that is kept
        fields |= given
        wrap_expressions(fields, fields.pop("dialect", None))
        if "metadata" in given:
            fields["metadata"] = _merged(found["metadata"], given["metadata"])
        [made] = await caller.client.update_many(
            [{**fields, "id": id, "if_revision": found["revision"]}], strict=False
        )
        if isinstance(made, PubSubError):
            raise made
        if "queue" in given:
            fields["queue"] = list(queue_names(given["queue"])) or None
        patched = representation(found | fields | {"revision": made.revision})
        return _tagged(patched | {"warnings": findings_to_json(made.warnings)})

    return await _write_as_read(caller.client, id, conditions, write)


@router.get("/{id:text}", response_model=Subscription, responses=NOT_MODIFIED)
async def get_subscription(caller: CurrentCaller, id: str, conditions: Conditions) -> Response:
    """Return a subscription, with its expression as it was written."""
    found = await describe(caller.client, id)
    return tagged_response(representation(found), found["revision"], 200, conditions, "subscription")


@router.delete("/{id:text}", status_code=204)
async def delete_subscription(
    caller: CurrentCaller, id: str, conditions: Conditions, idempotency_key: IdempotencyKey = ""
) -> Response:
    """Remove a subscription."""
    client = caller.client
    if conditions is None:
        await client.unsubscribe(id)
    else:
        await _write_as_read(
            client, id, conditions, lambda found: client.unsubscribe(id, if_revision=found["revision"])
        )
    return Response(status_code=204)


async def describe(client: AsyncClient, id: str) -> dict[str, Any]:
    """Return one subscription with its expression; raises `UnknownIdError`."""
    [found] = await client.describe_many([id], expressions=True)
    if isinstance(found, PubSubError):
        raise found
    return found


def representation(description: dict[str, Any]) -> dict[str, Any]:
    """Return the client's description of a subscription as a `Subscription`."""
    fields = with_times(description, *WINDOW_KEYS)
    fields.pop("ok", None)
    fields |= item_fields(fields["expr"], fields.pop("clear_when", None))
    fields["state"] = present_state(fields)
    return fields


def present_state(found: dict[str, Any]) -> State:
    """Return the state of a described subscription."""
    return state_of(found["enabled"], found["valid_from"], found["valid_until"], time.time_ns() // 1_000)


async def _write_as_read[T](
    client: AsyncClient,
    id: str,
    conditions: Preconditions | None,
    write: Callable[[dict[str, Any]], Awaitable[T]],
) -> T:
    """Read a subscription and pass it to a conditional `write`; start again if it changed in between."""
    for _ in range(ATTEMPTS_MAX):
        found = await describe(client, id)
        if conditions is not None:
            conditions.check(found["revision"])
        try:
            return await write(found)
        except PreconditionError:
            continue
    raise BusyError("other requests keep changing this subscription", seen=id, remedy="Retry.")


def _merged(target: Any, patch: Any) -> Any:
    if not isinstance(patch, dict):
        return patch
    merged = dict(target) if isinstance(target, dict) else {}
    for name, value in patch.items():
        if value is None:
            merged.pop(name, None)
        else:
            merged[name] = _merged(merged.get(name), value)
    return merged


def _tagged(body: dict[str, Any], status: int = 200) -> Response:
    return tagged_response(body, body["revision"], status)
