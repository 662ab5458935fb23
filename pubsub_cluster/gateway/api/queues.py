"""The routes that manage queues and consume from them.

A consumer leases notifications with one request and settles them with another. The coordinator keeps the
leases, so a consumer needs no lasting connection. `long_polls` waits for notifications, and `queue_models`
defines the bodies.
"""

from itertools import groupby
from operator import attrgetter
from typing import Annotated, Any

import msgspec
from fastapi import APIRouter, Query, Request, Response

from pubsub_cluster.base.errors import CallerError, UnknownQueueError
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.client.queue_items import QueueItems
from pubsub_cluster.gateway.api import queue_models as models
from pubsub_cluster.gateway.api.queue_models import documented
from pubsub_cluster.gateway.api.times import queue_with_times, time_text
from pubsub_cluster.gateway.http.callers import CurrentCaller
from pubsub_cluster.gateway.http.idempotency import IdempotencyKey
from pubsub_cluster.gateway.http.preconditions import NOT_MODIFIED, Conditions, tagged_response
from pubsub_cluster.gateway.http.responses import json_response
from pubsub_cluster.gateway.http.rights import body_needs
from pubsub_cluster.language.record import name_text
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS, json_bytes
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.protocol.queues import (
    OWNERS_MAX,
    RECEIVE_DEFAULT,
    RECEIVE_MAX,
    check_digest_spelling,
    read_fields,
)
from pubsub_cluster.protocol.replies import Settled

_After = Annotated[int, Query(ge=0, le=INT64_MAX, description="`next` of the previous page.")]
_Limit = Annotated[int, Query(ge=1, le=RECEIVE_MAX)]
router = APIRouter(prefix="/v1/queues", tags=["queues"])


@router.get("", **documented(None, models.QueueList))
async def list_queues(caller: CurrentCaller) -> Response:
    """Return the queues that the token may see."""
    return json_response({"items": [queue_with_times(one) for one in await caller.client.queue_list()]})


@router.put("/{name}", **documented(models.SettingsChange, models.StoredQueue, (200, 201)))
@body_needs(Op.QUEUE, action="put")
async def put_queue(
    request: Request,
    caller: CurrentCaller,
    name: str,
    conditions: Conditions,
    idempotency_key: IdempotencyKey = "",
) -> Response:
    """Create a queue (201), or change the settings that are given (200)."""
    settings = await _json(request)
    if isinstance(settings, dict):
        if isinstance(owners := settings.get("owners"), list) and len(owners) <= OWNERS_MAX:
            settings["owners"] = list(map(name_text, owners))
        check_digest_spelling(settings)
    read_fields(settings, models.SettingsChange, "queue settings")
    stored, tag = await caller.client.change_queue(name, "put", conditions, settings=settings)
    return tagged_response(queue_with_times(stored), tag, 201 if stored["created"] else 200)


@router.get("/{name}", **documented(None, models.Queue, others=NOT_MODIFIED))
async def get_queue(caller: CurrentCaller, name: str, conditions: Conditions) -> Response:
    """Return a queue's settings and figures. The ETag does not cover the figures."""
    found, tag = await caller.client.tagged_queue(name)
    return tagged_response(queue_with_times(found), tag, 200, conditions, "queue")


@router.delete("/{name}", status_code=204)
async def delete_queue(
    caller: CurrentCaller, name: str, conditions: Conditions, idempotency_key: IdempotencyKey = ""
) -> Response:
    """Delete a queue and its notifications."""
    result, _ = await caller.client.change_queue(name, "delete", conditions)
    if not result["deleted"]:
        raise UnknownQueueError("no queue has this name", seen=name)
    return Response(status_code=204)


@router.post("/{name}/receive", **documented(models.ReceiveRequest, models.Received))
@body_needs(Op.RECEIVE)
async def receive(request: Request, caller: CurrentCaller, name: str) -> Response:
    """Lease notifications. Their owners get no others until these are settled or their leases end."""
    options = await _body(request, models.ReceiveRequest)
    items = await request.app.state.long_polls.receive(request, caller, name, options)
    counts = {"acknowledged": items.acknowledged} if options.ack else {}
    return json_response({"items": _with_times(items), **counts})


@router.post("/{name}/ack", **documented(models.AckRequest, Settled))
@body_needs(Op.SETTLE)
async def ack(request: Request, caller: CurrentCaller, name: str) -> Response:
    """Remove notifications that have been handled. `late` ones may have been delivered again."""
    body = await _body(request, models.AckRequest)
    return json_response(await caller.client.queue_ack(name, body.receipts))


@router.post("/{name}/nack", **documented(models.NackRequest, Settled))
@body_needs(Op.SETTLE)
async def nack(request: Request, caller: CurrentCaller, name: str) -> Response:
    """Report failed deliveries. Each is repeated, or becomes a dead letter after `attempts_max`."""
    body = await _body(request, models.NackRequest)
    return json_response(
        await caller.client.queue_nack(name, body.receipts, delay_s=body.delay_s, error=body.error)
    )


@router.post("/{name}/release", **documented(models.ReleaseRequest, Settled))
@body_needs(Op.SETTLE)
async def release(request: Request, caller: CurrentCaller, name: str) -> Response:
    """Hand back notifications that were not tried, without using up an attempt."""
    body = await _body(request, models.ReleaseRequest)
    return json_response(await caller.client.queue_release(name, body.receipts, delay_s=body.delay_s))


@router.post("/{name}/extend", **documented(models.ExtendRequest, Settled))
@body_needs(Op.SETTLE)
async def extend(request: Request, caller: CurrentCaller, name: str) -> Response:
    """Move the end of leases."""
    body = await _body(request, models.ExtendRequest)
    return json_response(await caller.client.queue_extend(name, body.receipts, lease_s=body.lease_s))


@router.get("/{name}/waiting", **documented(None, models.WaitingPage))
async def list_waiting(
    caller: CurrentCaller,
    name: str,
    owner: Annotated[str | None, Query(description="Only this owner's.")] = None,
    after: _After = 0,
    limit: _Limit = RECEIVE_DEFAULT,
) -> Response:
    """Return a page of waiting notifications, without leasing them. The last page is empty."""
    return _page(await caller.client.queue_waiting(name, owner=owner, after=after, max=limit, raw=True))


@router.get("/{name}/active", **documented(None, models.AlarmPage))
async def list_active(
    caller: CurrentCaller,
    name: str,
    owner: Annotated[str | None, Query(description="Only this owner's.")] = None,
    after: Annotated[str | None, Query(description="The `next` of the previous page.")] = None,
    limit: _Limit = RECEIVE_DEFAULT,
) -> Response:
    """Return a page of the open alarms of a queue with `notify_cleared`."""
    alarms, following = await caller.client.queue_active_page(name, owner, after=after, max=limit)
    items = [msgspec.structs.asdict(one) | {"since_time": time_text(one.since)} for one in alarms]
    return json_response({"items": items, "next": following})


@router.post("/{name}/skip", **documented(models.SkipRequest, models.Counted))
@body_needs(Op.QUEUE, action="skip")
async def skip(
    request: Request, caller: CurrentCaller, name: str, idempotency_key: IdempotencyKey = ""
) -> Response:
    """Make dead letters of waiting notifications, so that their owners' later ones continue."""
    body = await _body(request, models.SkipRequest)
    return json_response({"count": await caller.client.queue_skip(name, body.sequences)})


@router.post("/{name}/discard", **documented(models.DiscardRequest, models.Counted))
@body_needs(Op.QUEUE, action="discard")
async def discard(
    request: Request, caller: CurrentCaller, name: str, idempotency_key: IdempotencyKey = ""
) -> Response:
    """Delete the waiting notifications of one owner, or of all. Dead letters stay."""
    body = await _body(request, models.DiscardRequest)
    count = await caller.client.queue_discard(name, owner=body.owner, all_owners=body.all_owners)
    return json_response({"count": count})


@router.get("/{name}/dead", **documented(None, models.DeadLetterPage))
async def list_dead_letters(
    caller: CurrentCaller, name: str, after: _After = 0, limit: _Limit = RECEIVE_DEFAULT
) -> Response:
    """Return a page of dead letters. The last page is empty."""
    return _page(await caller.client.queue_dead_letters(name, after=after, max=limit, raw=True))


@router.post("/{name}/replay", **documented(models.DeadLetterSelection, models.Counted))
@body_needs(Op.QUEUE, action="replay")
async def replay(
    request: Request, caller: CurrentCaller, name: str, idempotency_key: IdempotencyKey = ""
) -> Response:
    """Queue dead letters again, with new attempts."""
    body = await _body(request, models.DeadLetterSelection)
    return json_response({"count": await caller.client.queue_replay(name, body.sequences)})


@router.post("/{name}/purge", **documented(models.DeadLetterSelection, models.Counted))
@body_needs(Op.QUEUE, action="purge")
async def purge(
    request: Request, caller: CurrentCaller, name: str, idempotency_key: IdempotencyKey = ""
) -> Response:
    """Delete dead letters."""
    body = await _body(request, models.DeadLetterSelection)
    return json_response({"count": await caller.client.queue_purge(name, body.sequences)})


@router.post("/{name}/rotate-secret", **documented(None, models.Secret))
async def rotate_secret(caller: CurrentCaller, name: str, idempotency_key: IdempotencyKey = "") -> Response:
    """Replace a webhook's secret. For a day, requests are also signed with the previous one."""
    return json_response({"secret": await caller.client.queue_rotate_secret(name)})


@router.post("/{name}/resume", **documented(None, models.Queue))
async def resume(caller: CurrentCaller, name: str) -> Response:
    """End a queue's suspension and all retry delays."""
    return json_response(queue_with_times(await caller.client.queue_resume(name)))


def _page(items: QueueItems) -> Response:
    return json_response({"items": _with_times(items), "next": items[-1].sequence if items else None})


def _with_times(items: QueueItems) -> list[models.QueueItem]:
    """Add `matched_at_time`. The items of a batch share it, so it is formatted once for each run of them."""
    timed: list[models.QueueItem] = []
    for instant_us, run in groupby(items, attrgetter("matched_at")):
        text = time_text(instant_us)
        timed += [models.QueueItem(*msgspec.structs.astuple(item), matched_at_time=text) for item in run]
    return timed


async def _json(request: Request) -> Any:
    """Decode the body; none at all stands for an empty object."""
    try:
        return msgspec.json.decode(json_bytes(await request.body()).strip() or b"{}")
    except DECODE_ERRORS as error:
        # A UnicodeDecodeError would quote a byte, perhaps of a secret header.
        reason = "invalid UTF-8" if isinstance(error, UnicodeError) else str(error)
        raise CallerError("the body is not JSON", seen=reason, status=400) from None


async def _body[Body: msgspec.Struct](request: Request, kind: type[Body]) -> Body:
    given = await _json(request)
    if isinstance(given, dict) and "owner" in given:
        given["owner"] = name_text(given["owner"])
    return read_fields(given, kind, "body")
