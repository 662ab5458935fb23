"""Which routes take a body, and what their callers must be allowed to do before it is read.

The body of any other request is never read, so a new route cannot accept an unchecked one by accident.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable

from pubsub_cluster.base.errors import ForbiddenError
from pubsub_cluster.base.tenants import Scope
from pubsub_cluster.client.aio import AsyncClient
from pubsub_cluster.coordinator.access.rules import Principal, authorise, request_type
from pubsub_cluster.gateway.http.callers import Caller
from pubsub_cluster.protocol.messages import Op

_NAMED = re.compile(r"^(/v1/subscriptions/).*|^(/v1/(?:queues|sets)/)[^/]+", re.DOTALL)
_PUT_QUEUE, _REPLAY, _PURGE, _SKIP, _DISCARD = (
    request_type(Op.QUEUE, {"action": one}) for one in ("put", "replay", "purge", "skip", "discard")
)
_NEEDED: dict[tuple[str, str], tuple[str, ...]] = {
    ("POST", "/v1/events"): (Op.PUBLISH,),
    ("POST", "/v1/subscriptions"): (Op.SUBSCRIBE,),
    ("PUT", "/v1/subscriptions/*"): (Op.SUBSCRIBE,),
    ("PATCH", "/v1/subscriptions/*"): (Op.SUBSCRIBE,),
    ("PUT", "/v1/sets/*"): (Op.SUBSCRIBE, Op.SETS),
    ("PUT", "/v1/queues/*"): (_PUT_QUEUE,),
    ("POST", "/v1/queues/*/receive"): (Op.RECEIVE,),
    **{("POST", f"/v1/queues/*/{action}"): (Op.SETTLE,) for action in ("ack", "nack", "release", "extend")},
    ("POST", "/v1/queues/*/replay"): (_REPLAY,),
    ("POST", "/v1/queues/*/purge"): (_PURGE,),
    ("POST", "/v1/queues/*/skip"): (_SKIP,),
    ("POST", "/v1/queues/*/discard"): (_DISCARD,),
    ("POST", "/v1/preview"): (Op.SAMPLE,),
    ("POST", "/v1/explain"): (Op.SAMPLE,),
    ("POST", "/v1/resize"): (Op.RESIZE,),
    ("POST", "/v1/tune"): (Op.TUNE,),
    ("POST", "/console/draft"): (Op.SUBSCRIBE,),
    ("PUT", "/console/draft"): (Op.SUBSCRIBE,),
    ("POST", "/console/preview"): (Op.SAMPLE,),
    ("POST", "/console/matches"): (Op.SAMPLE, Op.PUBLISH),
    ("POST", "/console/nearest"): (Op.SAMPLE,),
}
# Each is empty or invalid, so it would change nothing even if it were allowed.
_ATTEMPTS: dict[str, Callable[[AsyncClient], Awaitable[object]]] = {
    Op.PUBLISH: lambda client: client.publish([]),
    Op.SUBSCRIBE: lambda client: client.subscribe(""),
    Op.SETS: lambda client: client.sets(),
    _PUT_QUEUE: lambda client: client.queue_put(""),
    _REPLAY: lambda client: client.queue_replay("", []),
    _PURGE: lambda client: client.queue_purge("", []),
    _SKIP: lambda client: client.queue_skip("", []),
    _DISCARD: lambda client: client.queue_discard(""),
    Op.RECEIVE: lambda client: client.queue_receive(""),
    Op.SETTLE: lambda client: client.queue_ack("", []),
    Op.SAMPLE: lambda client: client.sample(),
    Op.RESIZE: lambda client: client.resize(-1, -1, wait=False),
    Op.TUNE: lambda client: client.tune_set("", None),
}


def needed_rights(method: str, path: str) -> tuple[str, ...]:
    """Return the cluster's requests that a route with a body needs; none if it takes no body."""
    return _NEEDED.get((method, _NAMED.sub(r"\1\2*", path)), ())


async def check_rights(caller: Caller, needed: tuple[str, ...]) -> None:
    """Raise `ForbiddenError` unless the caller may make all these requests."""
    identity = caller.identity
    who = Principal(
        identity["account"], frozenset(identity["roles"]), Scope(identity["tenant"], identity["owner"])
    )
    for op in needed:
        try:
            authorise(who, op)
        except ForbiddenError:
            await _ATTEMPTS[op](caller.client)  # the coordinator logs and counts denials
            raise
