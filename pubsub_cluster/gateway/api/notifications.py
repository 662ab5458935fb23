"""The routes that stream an owner's notifications as Server-Sent Events, and manage durable receivers.

A reader resumes by sending ``Last-Event-ID``, as SSE clients do by themselves. For a durable receiver, that
header also acknowledges. `listening` connects a stream to the cluster, and `feeds` buffers its events.
"""

import contextlib
from collections.abc import AsyncGenerator
from typing import Annotated

from fastapi import APIRouter, Header, HTTPException, Query, Request, Response
from fastapi.responses import StreamingResponse
from starlette.types import Send

from pubsub_cluster.base.errors import CallerError, UnknownIdError
from pubsub_cluster.gateway.api import listening
from pubsub_cluster.gateway.api.reply_models import STREAM_RESPONSE
from pubsub_cluster.gateway.http.callers import CurrentCaller
from pubsub_cluster.protocol.messages import WINDOW_DEFAULT

WINDOW_MAX = 10_000
Name = Annotated[str, Query(min_length=1)]
EventId = Annotated[
    str, Header(pattern=r"^([0-9a-f]{1,16}(-[0-9]{1,18}){1,2})?$", description="The last event processed.")
]
router = APIRouter(prefix="/v1/notifications", tags=["notifications"])


class EventStream(StreamingResponse):
    """Streams encoded events, and closes their generator as soon as the reader leaves."""

    media_type = "text/event-stream"

    def __init__(self, events: AsyncGenerator[bytes], status_code: int = 200) -> None:
        super().__init__(events, status_code, {"X-Accel-Buffering": "no"})  # for nginx
        self._events = events

    async def stream_response(self, send: Send) -> None:
        """Send the events."""
        async with contextlib.aclosing(self._events):
            await super().stream_response(send)


@router.get("", response_class=EventStream, responses={200: STREAM_RESPONSE})
async def listen(
    request: Request,
    caller: CurrentCaller,
    owner: Annotated[str, Query(min_length=1, description="Required unless `all` is true.")] = "",
    all_owners: Annotated[
        bool, Query(alias="all", description="Listen live for all owners of the tenant.")
    ] = False,
    durable: Annotated[
        str, Query(min_length=1, description="A durable receiver, created on first use.")
    ] = "",
    window: Annotated[int, Query(ge=1, le=WINDOW_MAX)] = WINDOW_DEFAULT,
    last_event_id: EventId = "",
) -> Response:
    """Stream the events that an owner's subscriptions match, resuming after `Last-Event-ID`.

    For a durable receiver that header also acknowledges, and the stream ends after `window` notifications.
    """
    if request.scope.get("sent_method") == "HEAD":  # it would create a receiver, or take one from its reader
        raise HTTPException(405)
    if bool(owner) == all_owners or (all_owners and durable):
        raise CallerError(
            "give either `owner` or `all=true`; `durable` requires `owner`",
            remedy="To receive the notifications of all owners durably, use a queue.",
        )
    request.state.held.enter_context(request.app.state.held_connections.hold(caller.identity))
    feeds: listening.Feeds = request.app.state.feeds
    if not durable:
        feed = await feeds.live(caller, owner or None)
        return EventStream(feed.read(feed.position_after(last_event_id) if last_event_id else feed.end))
    if last_event_id:
        await listening.acknowledge(caller, owner, durable, last_event_id)
    feed = await feeds.durable(caller, owner, durable, window)
    return EventStream(feed.read(None if feed.follows_recovery(last_event_id) else 0))


@router.post("/ack", status_code=204)
async def acknowledge(caller: CurrentCaller, owner: Name, durable: Name, last_event_id: EventId) -> Response:
    """Acknowledge a durable receiver's notifications without reconnecting."""
    await listening.acknowledge(caller, owner, durable, last_event_id)
    return Response(status_code=204)


@router.delete("", status_code=204)
async def forget(caller: CurrentCaller, owner: Name, durable: Name) -> Response:
    """Remove a durable receiver and its queue."""
    if not await caller.client.forget(owner, durable):
        raise UnknownIdError("the owner has no such durable receiver", seen=durable)
    return Response(status_code=204)
