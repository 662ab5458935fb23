"""Assembles the HTTP application from the routes, the middleware and the state that they share.

Every request passes through `http.middleware` before it reaches a route of `api` or `console`. A route uses a
client with the caller's token. The gateway's own client has every right, so it must never carry a caller's
request. Run as a command, this module prints the OpenAPI document.
"""

import asyncio
import contextlib
import json
import weakref
from collections.abc import AsyncIterator, Iterable
from pathlib import Path
from typing import Any, get_origin

from fastapi import Depends, FastAPI, Request
from fastapi.exceptions import RequestValidationError
from fastapi.responses import FileResponse
from fastapi.staticfiles import StaticFiles
from starlette.exceptions import HTTPException

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.client.aio import AsyncClient
from pubsub_cluster.gateway.api import (
    checks,
    events,
    highlights,
    notifications,
    operations,
    queue_models,
    queues,
    reply_models,
    sets,
    subscriptions,
)
from pubsub_cluster.gateway.api.listening import Feeds
from pubsub_cluster.gateway.api.long_polls import LongPolls
from pubsub_cluster.gateway.console.routes import router as console_router
from pubsub_cluster.gateway.http.admissions import Admissions
from pubsub_cluster.gateway.http.callers import Callers
from pubsub_cluster.gateway.http.connections import HELD_CONNECTIONS_MAX
from pubsub_cluster.gateway.http.cors import CorsPolicy
from pubsub_cluster.gateway.http.draining import Drain
from pubsub_cluster.gateway.http.middleware import STATIC_PATH, GatewayMiddleware
from pubsub_cluster.gateway.http.preconditions import check_untagged
from pubsub_cluster.gateway.http.responses import PROBLEM_TYPE, handle_framework_error
from pubsub_cluster.gateway.http.rights import BodyRoutes
from pubsub_cluster.gateway.http.slots import Slots

STATIC_DIR = Path(__file__).parent / "console" / "static"
_PROBLEM = {
    "description": "An error. 429 and 503 come with Retry-After.",
    "content": {PROBLEM_TYPE: {"schema": {"$ref": "#/components/schemas/Problem"}}},
}


class _Application(FastAPI):
    def openapi(self) -> dict[str, Any]:
        """Add what the middleware does, which FastAPI cannot see."""
        document = super().openapi()
        document["security"] = [{"token": []}]
        document["components"]["securitySchemes"] = {"token": {"type": "http", "scheme": "bearer"}}
        document["components"]["schemas"].update(reply_models.stream_schemas())  # includes `Problem`
        document["components"]["schemas"].update(queue_models.schemas())
        return document


def create_app(data_dir: Path, cors_allow: Iterable[str] = ()) -> FastAPI:
    """Return the gateway of the cluster on a data directory."""
    app = _Application(
        title="pubsub-cluster",
        version="1",
        openapi_url="/v1/openapi.json",
        docs_url=None,  # both viewers load scripts from a CDN
        redoc_url=None,
        redirect_slashes=False,
        dependencies=[Depends(_check_query), Depends(check_untagged)],
        lifespan=_lifespan,
        responses={"4XX": _PROBLEM, "5XX": _PROBLEM},
        generate_unique_id_function=lambda route: route.name,
    )
    app.state.data_dir = data_dir
    app.state.callers = Callers(data_dir)
    app.state.admissions = Admissions()
    app.state.cors = CorsPolicy(cors_allow)
    app.state.feeds = Feeds()
    app.state.drain = Drain()
    app.state.held_connections = Slots(
        HELD_CONNECTIONS_MAX, "too many streams and waiting requests", "Close some, or retry later."
    )
    app.state.long_polls = LongPolls(app.state.drain, app.state.held_connections)
    app.state.set_locks = weakref.WeakValueDictionary()
    app.state.evaluation_lock = asyncio.Lock()
    modules = (events, subscriptions, sets, notifications, queues, checks, highlights, operations)
    routers = [*(module.router for module in modules), console_router]
    app.add_middleware(
        GatewayMiddleware,
        callers=app.state.callers,
        drain=app.state.drain,
        cors=app.state.cors,
        routes=BodyRoutes(route for router in routers for route in router.routes),
    )
    for kind in (HTTPException, RequestValidationError):
        app.add_exception_handler(kind, handle_framework_error)
    for router in routers:
        app.include_router(router)
    app.add_api_route("/", _index, name="index", include_in_schema=False)
    app.mount(STATIC_PATH, StaticFiles(directory=STATIC_DIR), name="static")
    return app


async def _check_query(request: Request) -> None:
    """Refuse unknown and repeated parameters: ignoring a second ``owner`` would lose notifications."""
    if request.scope["query_string"] and request.scope["path"].startswith("/v1/"):
        parameters = request.scope["route"].dependant.query_params
        known = [parameter.alias for parameter in parameters]
        if unknown := sorted(request.query_params.keys() - known):
            raise CallerError("unknown query parameters", seen=unknown, limit=known or "none")
        for parameter in parameters:
            values = request.query_params.getlist(parameter.alias)
            if len(values) > 1 and get_origin(parameter.field_info.annotation) is not list:
                raise CallerError(
                    f"`{parameter.alias}` takes one value", seen=values, remedy="Make a request for each."
                )


async def _index() -> FileResponse:
    return FileResponse(STATIC_DIR / "index.html")


@contextlib.asynccontextmanager
async def _lifespan(app: FastAPI) -> AsyncIterator[None]:
    # This client has every right, so it must never carry a caller's request.
    async with AsyncClient(app.state.data_dir) as app.state.owner_client:
        app.state.readiness = operations.Readiness(app.state.owner_client)
        sweeping = asyncio.create_task(app.state.callers.keep_sweeping())
        yield
        sweeping.cancel()
        await app.state.callers.close()


if __name__ == "__main__":
    print(json.dumps(create_app(Path()).openapi()))
