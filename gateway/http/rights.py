"""Which routes take a body, and what their callers must be allowed to do before it is read.

The body of any other request is never read, so a new route cannot accept an unchecked one by accident.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from pubsub_cluster.client.aio import AsyncClient
from pubsub_cluster.coordinator.access.rules import Principal, authorise
from pubsub_cluster.gateway.http.callers import Caller
from pubsub_cluster.language.errors import ForbiddenError
from pubsub_cluster.language.tenants import Scope
from pubsub_cluster.protocol.messages import Op

_SUBSCRIPTION_PREFIX = "/v1/subscriptions/"
_NEEDED: dict[tuple[str, str], tuple[Op, ...]] = {
    ("POST", "/v1/events"): (Op.PUBLISH,),
    ("POST", "/v1/subscriptions"): (Op.SUBSCRIBE,),
    ("PUT", _SUBSCRIPTION_PREFIX): (Op.SUBSCRIBE,),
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
_ATTEMPTS: dict[Op, Callable[[AsyncClient], Awaitable[object]]] = {
    Op.PUBLISH: lambda client: client.publish([]),
    Op.SUBSCRIBE: lambda client: client.subscribe(""),
    Op.SAMPLE: lambda client: client.sample(),
    Op.RESIZE: lambda client: client.resize(-1, -1, wait=False),
    Op.TUNE: lambda client: client.tune_set("", None),
}


def needed_rights(method: str, path: str) -> tuple[Op, ...]:
    """Return the cluster's requests that a route with a body needs; none if it takes no body."""
    return _NEEDED.get((method, _SUBSCRIPTION_PREFIX if path.startswith(_SUBSCRIPTION_PREFIX) else path), ())


async def check_rights(caller: Caller, needed: tuple[Op, ...]) -> None:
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
