"""Encodes JSON responses, and presents errors as problem details (RFC 9457).

The errors of the cluster and of FastAPI get the same form, so a client needs only one way to read them.
Bodies are encoded directly, because FastAPI's conversion pass is slow.
"""

import json
import math
from http import HTTPStatus
from typing import Any

import msgspec
from fastapi import Request, Response
from fastapi.exceptions import RequestValidationError
from starlette.exceptions import HTTPException

from pubsub_cluster.base.errors import CallerError, PubSubError

PROBLEM_TYPE = "application/problem+json"
STATUS_BY_CODE = {
    "unauthenticated": 401,
    "forbidden": 403,
    "unknown_id": 404,
    "unknown_queue": 404,
    "duplicate_id": 409,
    "schema_conflict": 409,
    "precondition_failed": 412,
    "poison_batch": 422,  # a 5xx would invite retries
    "busy": 429,
    "no_reply": 504,
}
URL_REMEDY = "Percent-encode spaces and non-ASCII characters in the URL as UTF-8, as in caf%C3%A9."
GET_ONLY_PATHS = frozenset({"/v1/notifications"})
"""Their GET has side effects, so their routes refuse HEAD."""
REPORTED_MAX = 1_000
"""Entries in each list of errors or warnings in a response."""
SECURITY_HEADERS = (
    (
        b"content-security-policy",
        b"default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
        b"base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    (b"x-content-type-options", b"nosniff"),
    (b"referrer-policy", b"no-referrer"),
    (b"cache-control", b"no-store"),
)
SIZE_LIMITS = (
    "body_size_bytes_max",
    "batch_size_bytes_max",
    "events_per_batch_max",
    "unpacked_size_bytes_max",
)


def json_body(body: Any) -> bytes:
    """Encode plain values or dataclasses, without FastAPI's slow conversion pass."""
    return msgspec.json.encode(body) + b"\n"


def json_response(body: Any, status: int = 200) -> Response:
    """Return a response with a `json_body`."""
    return Response(json_body(body), status, media_type="application/json")


def status_of(error: PubSubError) -> int:
    """Return an error's HTTP status; the gateway's own errors may set it as the field ``status``."""
    if "status" in error.fields:
        return int(error.fields["status"])
    if error.code == "quota":
        return 429 if "retry_after_s" in error.fields else 403
    if error.fields.get("limit_name") in SIZE_LIMITS:
        return 413
    return STATUS_BY_CODE.get(error.code, 422 if error.caller_fault else 503)


def problem_of(error: PubSubError) -> dict[str, Any]:
    """Return the standard members of a problem, with the error's own fields as extensions."""
    status = status_of(error)
    return {"title": HTTPStatus(status).phrase, "status": status, "detail": str(error), **error.to_dict()}


def problem_response(error: PubSubError) -> Response:
    """Return the response for an error."""
    status = status_of(error)
    # The standard encoder escapes lone surrogates, which the quoted input may contain.
    response = Response(json.dumps(problem_of(error)) + "\n", status, media_type=PROBLEM_TYPE)
    if status == 401:
        response.headers["WWW-Authenticate"] = "Bearer"
    if "accept_encoding" in error.fields:
        response.headers["Accept-Encoding"] = error.fields["accept_encoding"]
    if status in (429, 503) or "retry_after_s" in error.fields:
        response.headers["Retry-After"] = str(max(1, math.ceil(error.fields.get("retry_after_s", 1))))
    return response


async def handle_framework_error(request: Request, error: Exception) -> Response:
    """Give FastAPI's validation and routing errors the same form as the cluster's."""
    remedy = "/v1/openapi.json describes the API."
    if isinstance(error, RequestValidationError):
        first = error.errors()[0]
        if first["type"] == "json_invalid":
            condition = f"the body is not JSON: {first['ctx']['error']} at character {first['loc'][-1]}"
            return problem_response(CallerError(condition, status=400))
        place = ".".join(map(str, first["loc"]))
        return problem_response(CallerError(f"invalid `{place}`: {first['msg']}", remedy=remedy))
    assert isinstance(error, HTTPException)
    seen = f"{request.method} {request.scope['path']}"
    response = problem_response(
        CallerError(error.detail.lower(), seen=seen, remedy=remedy, status=error.status_code)
    )
    if error.status_code == 405:  # Starlette lists only the first route of a path
        path = getattr(request.scope.get("route"), "path_format", None)
        methods = set(request.app.openapi()["paths"].get(path, ["get"]))
        if "get" in methods and path not in GET_ONLY_PATHS:
            methods.add("head")
        response.headers["Allow"] = ", ".join(sorted(methods)).upper()
    return response
