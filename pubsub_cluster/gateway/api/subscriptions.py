"""Reading and changing subscriptions."""

from __future__ import annotations

from typing import Annotated, Any

from fastapi import APIRouter, Query, Request, Response
from starlette.convertors import PathConvertor, register_url_convertor

from pubsub_cluster.base.errors import CallerError, PubSubError
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.client.aio import AsyncClient
from pubsub_cluster.gateway.api.loading import load_body, store
from pubsub_cluster.gateway.api.models import Loaded, Stored, SubscriptionItem, SubscriptionPage, raw_body
from pubsub_cluster.gateway.http.callers import CurrentCaller
from pubsub_cluster.gateway.http.idempotency import IdempotencyKey
from pubsub_cluster.gateway.http.responses import json_response, problem_of
from pubsub_cluster.language.dialects import item_fields
from pubsub_cluster.language.lint.findings import findings_to_json
from pubsub_cluster.protocol.messages import LISTED_MAX, RETAINED_DEFAULT, RETAINED_PER_REPLY_MAX


class _AnyText(PathConvertor):
    regex = r"[\s\S]+"  # ids may contain slashes and line breaks


register_url_convertor("text", _AnyText())
router = APIRouter(prefix="/v1/subscriptions", tags=["subscriptions"])


@router.get("", response_model=SubscriptionPage)
async def list_subscriptions(
    caller: CurrentCaller,
    after: Annotated[int, Query(ge=0, le=INT64_MAX, description="`next` of the previous page.")] = 0,
    limit: Annotated[int, Query(ge=1, le=LISTED_MAX)] = 100,
) -> Response:
    """Return a page of subscriptions. One that exists throughout is on exactly one page."""
    listed, following = await caller.client.subscription_page(after, limit)
    details = await caller.client.describe_many([one.id for one in listed])
    items = [
        _without_status(found) | item_fields(one.expression)
        for one, found in zip(listed, details, strict=True)
        if not isinstance(found, PubSubError)  # removed meanwhile
    ]
    return json_response({"items": items, "next": following})


@router.post(
    "", response_model=Loaded, openapi_extra=raw_body({"$ref": "#/components/schemas/SubscriptionItem"})
)
async def load_subscriptions(
    request: Request,
    caller: CurrentCaller,
    owner: Annotated[str, Query(description="For items without one.")] = "",
    dialect: Annotated[str, Query(description="For items without one.")] = "",
    replace: Annotated[bool, Query(description="Replace subscriptions whose id exists.")] = False,
    idempotency_key: IdempotencyKey = "",
) -> Response:
    """Create subscriptions from an array, or from lines as `load` reads them.

    Invalid items are listed in `errors` and do not affect the others. If none is valid, it fails.
    """
    seed = f"{caller.identity['account']}/{idempotency_key}" if idempotency_key else None
    return json_response(
        await load_body(caller.client, await request.body(), owner or None, dialect or None, replace, seed)
    )


@router.put("/{id:text}", response_model=Stored, responses={201: {"model": Stored}})
async def put_subscription(
    caller: CurrentCaller,
    id: str,
    item: SubscriptionItem,
    retained: Annotated[int, Query(ge=0, le=RETAINED_PER_REPLY_MAX)] = RETAINED_DEFAULT,
    idempotency_key: IdempotencyKey = "",
) -> Response:
    """Create a subscription (201), or replace all of it but its owner (200)."""
    if item.id not in (None, id):
        raise CallerError("the ids in the body and the path differ", seen=item.id, limit=id)
    fields = {name: value for name, value in item if value is not None and name != "handle"}
    [(made, existed)] = await store(caller.client, [{**fields, "id": id}], {id}, retained)
    if isinstance(made, PubSubError):
        raise made
    result = {name: getattr(made, name) for name in ("id", "handle", "clauses", "never")}
    result["warnings"] = findings_to_json(made.warnings)
    if made.retained.error is not None:
        result["retained"] = {"error": problem_of(made.retained.error)}
    elif made.retained.count:
        result["retained"] = {"count": made.retained.count, "events": made.retained.events}
    return json_response(result, 200 if existed else 201)


@router.get("/{id:text}", response_model=SubscriptionItem)
async def get_subscription(caller: CurrentCaller, id: str) -> Response:
    """Return a subscription, with its expression as it was written."""
    found = await describe(caller.client, id)
    return json_response(found | item_fields(found["expr"]))


@router.delete("/{id:text}", status_code=204)
async def delete_subscription(
    caller: CurrentCaller, id: str, idempotency_key: IdempotencyKey = ""
) -> Response:
    """Remove a subscription."""
    await caller.client.unsubscribe(id)
    return Response(status_code=204)


async def describe(client: AsyncClient, id: str) -> dict[str, Any]:
    """Return one subscription with its expression; raises `UnknownIdError`."""
    [found] = await client.describe_many([id], expressions=True)
    if isinstance(found, PubSubError):
        raise found
    return _without_status(found)


def _without_status(description: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in description.items() if name != "ok"}
