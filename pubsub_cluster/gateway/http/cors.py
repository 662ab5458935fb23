"""Lets pages of the origins in the setting `cors_allow` call the API.

Starlette's middleware would miss the responses that `Admissions` lets skip the application. It also answers
another origin's preflight with 400 in plain text, where the API promises 403.
"""

from collections.abc import Iterable
from typing import TypeAlias

from starlette.requests import Request
from starlette.responses import Response

from pubsub_cluster.base.errors import CallerError

Headers: TypeAlias = tuple[tuple[bytes, bytes], ...]
ANY_ORIGIN = b"*"
_EXPOSED = b"ETag, Retry-After, Idempotent-Replayed"
_USUAL_HEADERS = (
    "Authorization, Content-Type, Content-Encoding, If-Match, If-None-Match, Idempotency-Key, Last-Event-ID, "
    "Cache-Control"  # SSE libraries send it
)
_PREFLIGHT = {
    "Access-Control-Allow-Methods": "GET, HEAD, POST, PUT, PATCH, DELETE",
    "Access-Control-Max-Age": "600",
}


class CorsPolicy:
    """The allowed origins, written as browsers send them."""

    def __init__(self, origins: Iterable[str] = ()) -> None:
        self._headers: dict[bytes, Headers] = {
            origin: (
                (b"access-control-allow-origin", origin),
                (b"access-control-expose-headers", _EXPOSED),
                (b"vary", b"Origin"),
            )
            for origin in map(str.encode, origins)
        }
        self._otherwise = self._headers.get(ANY_ORIGIN, ())

    def headers_for(self, origin: bytes | None) -> Headers:
        """Return the headers of every response to a request with this ``Origin``."""
        return () if origin is None else self._headers.get(origin, self._otherwise)

    def answer_preflight(self, request: Request) -> Response:
        """Return the response to a preflight, without `headers_for`; raises `CallerError`."""
        origin = request.headers["origin"]
        if not self.headers_for(origin.encode("latin-1")):
            raise CallerError(
                "pages of this origin may not use the API",
                seen=origin,
                remedy="An operator can allow it with `start --cors-allow`, the setting `cors_allow`.",
                status=403,
            )
        # No fixed list can do: a CloudEvent in binary mode has a `ce-` header for each of its attributes.
        asked = filter(None, request.headers.getlist("access-control-request-headers"))
        allowed = {"Access-Control-Allow-Headers": ", ".join([_USUAL_HEADERS, *asked])}
        return Response(status_code=204, headers=_PREFLIGHT | allowed)


def is_preflight(request: Request) -> bool:
    """Return whether a browser asks for permission to send a request. It sends no token with that."""
    return (
        request.method == "OPTIONS"
        and "origin" in request.headers
        and "access-control-request-method" in request.headers
    )
