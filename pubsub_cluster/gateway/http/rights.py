"""Lets a route say what its caller must be allowed to do before its body is read.

The body of any other route is never read, so a new route cannot accept an unchecked one by accident.
"""

from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from fastapi.routing import APIRoute
from starlette.routing import BaseRoute

from pubsub_cluster.base.errors import ForbiddenError
from pubsub_cluster.base.tenants import Scope
from pubsub_cluster.coordinator.access.rules import Principal, authorise
from pubsub_cluster.coordinator.requests import DECLARATIONS
from pubsub_cluster.gateway.http.callers import Caller
from pubsub_cluster.protocol.messages import Op


class Needs(NamedTuple):
    """The cluster's requests that a route makes, and the fields that select their variant."""

    ops: tuple[Op, ...]
    fields: dict[str, str]

    async def check(self, caller: Caller) -> None:
        """Raise `ForbiddenError` unless the caller may make them all."""
        identity = caller.identity
        scope = Scope(identity["tenant"], identity["owner"])
        who = Principal(identity["account"], frozenset(identity["roles"]), scope)
        for op in self.ops:
            declared = DECLARATIONS[op]
            try:
                authorise(who, declared.permission(self.fields))
            except ForbiddenError:
                # The coordinator logs and counts denials. With nulls, even a permitted request does nothing.
                nulls: dict[str, Any] = dict.fromkeys(declared.fields.required)
                await caller.client.attempt(op, nulls | self.fields)
                raise


def body_needs[Endpoint](*ops: Op, **fields: str) -> Callable[[Endpoint], Endpoint]:
    """Mark a route that takes a body."""

    def mark(endpoint: Endpoint) -> Endpoint:
        vars(endpoint)["needs"] = Needs(ops, fields)
        return endpoint

    return mark


class BodyRoutes:
    """Finds the marks of `body_needs` before a request is routed."""

    def __init__(self, routes: Iterable[BaseRoute]) -> None:
        self._marked: list[tuple[APIRoute, Needs]] = [
            (route, route.endpoint.needs)
            for route in routes
            if isinstance(route, APIRoute) and hasattr(route.endpoint, "needs")
        ]

    def needs(self, method: str, path: str) -> Needs | None:
        """Return what a request needs; None if its route takes no body."""
        for route, needs in self._marked:
            if method in (route.methods or ()) and route.path_regex.match(path):
                return needs
        return None
