"""The steps around every route: authenticate, authorise, read the body, deduplicate, report errors and count.

A path needs a token unless it is listed here, so a new route is never open by accident.
"""

import asyncio
import contextlib
import logging
import re
import time
from functools import partial
from urllib.parse import unquote, unquote_to_bytes

from starlette.requests import ClientDisconnect, Request
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from pubsub_cluster.base.errors import AuthenticationError, CallerError, ClusterError, PubSubError
from pubsub_cluster.gateway.http import metrics
from pubsub_cluster.gateway.http.bodies import BodyBudget, Exchange
from pubsub_cluster.gateway.http.callers import Callers
from pubsub_cluster.gateway.http.cors import CorsPolicy, is_preflight
from pubsub_cluster.gateway.http.draining import Drain
from pubsub_cluster.gateway.http.idempotency import ResponseCache
from pubsub_cluster.gateway.http.responses import SECURITY_HEADERS, URL_REMEDY, problem_response
from pubsub_cluster.gateway.http.rights import BodyRoutes

OPEN_PATHS = frozenset({"/", "/favicon.ico", "/healthz", "/readyz", "/v1/login"})  # login checks its code
STATIC_PATH = "/static"
OPEN_BODY_BYTES_MAX = 1 << 10
BULK_BODY_BYTES_MAX = 64 << 20
PUBLISHER_VERIFIED_S = 1.0
_ORIGIN = re.compile(rb"https?://[^/]*", re.IGNORECASE)
log = logging.getLogger("pubsub_cluster.gateway")
DISCARD_S_MAX = 30.0
PAUSE_S_MAX = 2.0


class GatewayMiddleware:
    """ASGI middleware; routes find their caller, exchange and original headers in ``request.state``."""

    def __init__(
        self, app: ASGIApp, callers: Callers, drain: Drain, cors: CorsPolicy, routes: BodyRoutes
    ) -> None:
        self._routes = routes
        self._app, self._callers, self._drain, self._cors = app, callers, drain, cors
        self._budget = BodyBudget()
        self._responses = ResponseCache()
        metrics.BUFFERED.labels("bodies").set_function(lambda: self._budget.used_bytes)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        started_s, has_responded = scope.get("received_s", time.monotonic()), False
        scope = _normalised(scope)
        upload = Upload(scope, receive, send)
        cors_headers = self._cors.headers_for(dict(scope["headers"]).get(b"origin"))

        async def respond(message: Message) -> None:
            nonlocal has_responded
            if message["type"] == "http.response.start":
                has_responded = True
                message = {**message, "headers": [*message["headers"], *SECURITY_HEADERS, *cors_headers]}
                route = getattr(scope.get("route"), "name", None) or scope.get("route_name", "none")
                metrics.RESPONSES.add(route, message["status"], time.monotonic() - started_s)
            await exchange.write(upload.send, message)

        with Exchange(self._budget) as exchange:
            try:
                async with self._drain.bounded():
                    await self._serve(Request(scope, upload.receive), exchange, respond)
            except ClientDisconnect:
                return
            except Exception as error:
                if has_responded:
                    log.info("a response was cut off: %r", error)
                    return
                await problem_response(_reportable(error))(scope, receive, respond)
        if upload.is_response_open:
            with contextlib.suppress(ClusterError):
                async with self._drain.bounded():
                    await upload.discard()
            await send({"type": "http.response.body"})

    async def _serve(self, request: Request, exchange: Exchange, send: Send) -> None:
        if (started := request.scope.get("started")) is not None:  # admitted, and already sent
            await request.receive()  # an unread body would close the connection
            await (await started.response())(request.scope, request.receive, send)
            return
        if is_preflight(request):
            await self._cors.answer_preflight(request)(request.scope, request.receive, send)
            return
        _check_url(request.scope["raw_path"] + b"?" + request.scope["query_string"])
        path = request.scope["path"]
        if path in OPEN_PATHS or path.startswith(f"{STATIC_PATH}/"):
            await self._route(request, await exchange.read(request, OPEN_BODY_BYTES_MAX), send)
            return
        has_key = request.method != "GET" and "idempotency-key" in request.headers
        # A plain publish always reaches the coordinator, which checks the token; this saves a round trip.
        age_s_max = PUBLISHER_VERIFIED_S if path == "/v1/events" and not has_key else 0.0
        async with (
            self._callers.use(_bearer_token(request), age_s_max) as caller,
            contextlib.AsyncExitStack() as held,
        ):
            request.state.held = held  # for what a route keeps until its response has ended
            request.state.caller, request.state.exchange = caller, exchange
            body = b""
            if needs := self._routes.needs(request.method, path):
                await needs.check(caller)
                size_bytes_max = (await caller.limits()).batch_size_bytes_max
                if path == "/v1/subscriptions" or path.startswith("/v1/sets/"):
                    size_bytes_max = max(size_bytes_max, BULK_BODY_BYTES_MAX)
                body = await exchange.read(request, size_bytes_max)
            if has_key:
                await self._responses.respond(request, body, partial(self._route, request, body), send)
            else:
                await self._route(request, body, send)

    async def _route(self, request: Request, body: bytes, send: Send) -> None:
        unread: list[Message] = [{"type": "http.request", "body": body}]

        async def receive() -> Message:
            return unread.pop() if unread else await request.receive()

        # `curl -d` labels JSON as a form. Without cookies, ignoring the label allows no cross-site request.
        request.state.sent_headers = request.scope["headers"]
        headers = [header for header in request.scope["headers"] if header[0] != b"content-type"]
        request.scope["headers"] = [*headers, (b"content-type", b"application/json")]
        await self._app(request.scope, receive, send)


def _normalised(scope: Scope) -> Scope:
    """Strip the scheme and host of a target in absolute form (RFC 9112, 3.2.2), and route HEAD as GET."""
    scope = dict(scope)  # the server omits the body of a response if its own scope says HEAD
    if origin := _ORIGIN.match(scope["raw_path"]):
        scope["raw_path"] = scope["raw_path"][origin.end() :] or b"/"
        scope["path"] = unquote(scope["raw_path"])
    if scope["method"] == "HEAD":
        scope["method"], scope["sent_method"] = "GET", "HEAD"
    return scope


def _check_url(url: bytes) -> None:
    """Refuse invalid UTF-8, which the server decodes as U+FFFD, so that different ids would become one."""
    try:
        unquote_to_bytes(url).decode()
    except UnicodeDecodeError:
        raise CallerError("the URL is not valid UTF-8", remedy=URL_REMEDY, status=400) from None


def _bearer_token(request: Request) -> str:
    scheme, _, token = request.headers.get("authorization", "").partition(" ")
    if scheme.lower() != "bearer" or not token.strip():
        raise AuthenticationError(
            "the request has no bearer token",
            remedy="Send `Authorization: Bearer TOKEN`. Get a token with `pubsub-cluster login --token`.",
        )
    return token.strip()


def _reportable(error: Exception) -> PubSubError:
    if isinstance(error, PubSubError):
        return error.detached()
    log.error("a request failed", exc_info=error)
    return ClusterError(
        "the request failed", remedy="This is a bug; please report it with the log.", status=500
    )


class Upload:
    """Ends a connection cleanly when a request is answered before its body has been read.

    Such a response says that the connection closes (RFC 9110, 10.1.1). Closing at once would reset it while
    the client is still sending, and most clients then lose the response (RFC 9112, 9.6).

    Attributes
    ----------
    is_response_open : bool
        All of the response has been sent but its end, which would close the connection.
    """

    def __init__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self._receive, self._send = receive, send
        self._is_unread = any(
            name == b"transfer-encoding" or (name == b"content-length" and int(value))
            for name, value in scope["headers"]
        )
        self.is_response_open = False

    async def receive(self) -> Message:
        """Return the server's next message."""
        message = await self._receive()
        self._is_unread = message.get("more_body", False)
        return message

    async def send(self, message: Message) -> None:
        """Pass on a part of the response."""
        if self._is_unread and message["type"] == "http.response.start":
            message = {**message, "headers": [*message["headers"], (b"connection", b"close")]}
        elif self._is_unread and not message.get("more_body"):
            message, self.is_response_open = {**message, "more_body": True}, True
        await self._send(message)

    async def discard(self) -> None:
        """Drop the rest of the body, for as long as it keeps coming and at most `DISCARD_S_MAX`."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(DISCARD_S_MAX):
                while self._is_unread:
                    async with asyncio.timeout(PAUSE_S_MAX):
                        await self.receive()
