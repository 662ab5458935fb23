"""Lets a small request skip the framework if the same URL, token and content headers have passed it before.

For a single event, routing and middleware cost several times as much as publishing. A route opts in with
`Admissions.add`, and may do so only if the coordinator checks the token and its rights on every request.
"""

from collections.abc import Callable
from typing import Protocol, TypeAlias

from starlette.responses import Response
from starlette.types import Scope

from pubsub_cluster.gateway.http.bodies import EXEMPT_BYTES
from pubsub_cluster.gateway.http.parsing import Incoming

ADMISSIONS_MAX = 1_024
_CHECKED_HEADERS = (b"authorization", b"content-type")
_FRAMEWORK_HEADERS = frozenset(
    {b"idempotency-key", b"expect", b"transfer-encoding", b"content-encoding", b"ce-specversion"}
) | {b"if-match", b"if-none-match"}

Key: TypeAlias = tuple[bytes | None, ...]


class Started(Protocol):
    """A request that has been sent to the cluster."""

    def small_body(self) -> bytes | None:
        """Return the JSON of a finished request; None if it has failed or its response is large."""

    async def response(self) -> Response:
        """Wait for the response, whatever its size; raise `PubSubError` for a failure."""


class Handler(Protocol):
    """A route, bound to its caller and its query parameters."""

    route_name: str

    def start(self, body: bytes, on_finish: Callable[[], object]) -> Started:
        """Send the request to the cluster, or raise `PubSubError` having sent nothing."""


class Admissions(dict[Key | None, Handler]):
    """The handlers of recently admitted requests, by `key_of`."""

    def add(self, scope: Scope, handler: Handler) -> None:
        """Give later requests like this one directly to `handler`."""
        if (key := scope.get("admission_key")) is not None:
            self[key] = handler
            if len(self) > ADMISSIONS_MAX:
                del self[next(iter(self))]


def key_of(request: Incoming) -> Key | None:
    """Return all of a request that the framework's checks depend on; None if it needs the framework."""
    fields = request.fields
    is_plain = len(fields) == len(request.headers) and _FRAMEWORK_HEADERS.isdisjoint(fields)
    if is_plain and request.length <= EXEMPT_BYTES:
        return request.method, request.target, *map(fields.get, _CHECKED_HEADERS)
    return None
