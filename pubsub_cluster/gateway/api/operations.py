"""The routes for running a cluster: health probes, login, status, metrics, resizing and tuning.

``healthz`` says that the gateway runs, and ``readyz`` that the cluster can match events. Anyone may ask for
readiness, so the answer is cached and such requests cannot burden the coordinator.
"""

import asyncio
import time
from typing import Annotated, Any, Literal

from fastapi import APIRouter, Query, Request, Response
from fastapi.responses import PlainTextResponse
from prometheus_client import generate_latest
from pydantic import Field

from pubsub_cluster.base.errors import CallerError, ClusterError, PubSubError
from pubsub_cluster.base.tenants import DEFAULT_TENANT
from pubsub_cluster.client.aio import AsyncClient
from pubsub_cluster.gateway.api import reply_models as replies
from pubsub_cluster.gateway.api.models import RequestBody
from pubsub_cluster.gateway.api.times import queue_with_times, time_text, with_times
from pubsub_cluster.gateway.http.callers import CurrentCaller
from pubsub_cluster.gateway.http.metrics import REGISTRY
from pubsub_cluster.gateway.http.responses import json_response
from pubsub_cluster.gateway.http.rights import body_needs
from pubsub_cluster.gateway.login_links import redeem
from pubsub_cluster.gateway.prometheus import exposition
from pubsub_cluster.protocol.messages import Op

READY_CACHED_S = 0.5
READY_WAIT_S_MAX = 2.0
OPEN: dict[str, Any] = {"security": []}
router = APIRouter(tags=["operations"])


class LoginRequest(RequestBody):
    """What follows `#login=` in a login link."""

    code: str


class ResizeRequest(RequestBody):
    """An omitted number stays as it is."""

    shards: int | None = Field(None, ge=1)
    replicas: int | None = Field(None, ge=1)
    wait: bool = Field(True, description="Respond only when the new workers have taken over.")


class TuneRequest(RequestBody):
    """An action of `pubsub-cluster tune`."""

    action: Literal["now", "set", "freeze", "thaw"]
    name: str | None = Field(None, description="For `set`: one of the `settings`.")
    value: int | float | None = Field(None, description="For `set`; null restores the default.")


class Readiness:
    """Whether every shard has a ready worker. It is cached, because anyone may ask."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._probe: asyncio.Task[bool] | None = None
        self._probed_s = 0.0

    async def check(self) -> bool:
        """Return a recent answer."""
        if self._probe is None or (self._probe.done() and time.monotonic() - self._probed_s > READY_CACHED_S):
            self._probe, self._probed_s = asyncio.create_task(self._ask()), time.monotonic()
        return await asyncio.shield(self._probe)

    async def _ask(self) -> bool:
        try:
            found = await asyncio.wait_for(self._client.status(), READY_WAIT_S_MAX)
        except PubSubError, TimeoutError:
            return False
        return {one["shard"] for one in found["workers"] if one["ready"]} >= set(range(found["shards"]))


@router.get("/healthz", openapi_extra=OPEN)
async def healthz() -> dict[str, bool]:
    """Succeed while the gateway runs."""
    return {"alive": True}


@router.get("/readyz", openapi_extra=OPEN)
async def readyz(request: Request) -> dict[str, bool]:
    """Succeed while the cluster can match events; 503 otherwise."""
    if not await request.app.state.readiness.check():
        raise ClusterError("the cluster is not ready", remedy="See `pubsub-cluster status`.")
    return {"ready": True}


@router.post("/v1/login", response_model=replies.Login, openapi_extra=OPEN)
async def login(request: Request, body: LoginRequest) -> Response:
    """Exchange a one-time code for a `token` with all roles, valid until `expires_at`."""
    redeem(request.app.state.data_dir, body.code)
    made = await request.app.state.owner_client.temporary_token()
    shown = {name: made[name] for name in ("token", "name", "expires_at")}
    return json_response(shown | {"expires_at_time": time_text(round(made["expires_at"] * 1e6))})


@router.get("/v1/whoami", response_model=replies.Identity)
async def whoami(caller: CurrentCaller) -> Response:
    """Return the token's `account`, `tenant`, `owner` and `roles`."""
    return json_response(caller.identity)


@router.get("/v1/status", response_model=replies.ClusterStatus | replies.TenantStatus)
async def status(caller: CurrentCaller) -> Response:
    """Return the cluster's state; a named tenant gets its own usage and quotas."""
    return _status_response(await caller.client.status())


@router.get("/v1/stats/{kind}", response_model=replies.Stats)
async def stats(
    caller: CurrentCaller,
    kind: Literal["subscription", "owner"],
    name: Annotated[list[str], Query(default_factory=list)],
    top: Annotated[int, Query(ge=1, le=1_000)] = 20,
) -> Response:
    """Return the counters of the named subscriptions or owners, or of the `top` ones."""
    items = await caller.client.stats(kind, name or None, top=top)
    return json_response({"items": [with_times(item, "last_match") for item in items]})


@router.get("/metrics", response_class=PlainTextResponse)
async def metrics(caller: CurrentCaller) -> Response:
    """Return the status as Prometheus metrics."""
    text = exposition(await caller.client.status())
    if caller.identity["tenant"] == DEFAULT_TENANT:  # the gateway's figures cover all tenants
        text += generate_latest(REGISTRY).decode()
    return Response(text, media_type="text/plain; version=0.0.4")


@router.post("/v1/resize", response_model=replies.ClusterStatus)
@body_needs(Op.RESIZE)
async def resize(caller: CurrentCaller, body: ResizeRequest) -> Response:
    """Change the number of workers, and return the status."""
    return _status_response(await caller.client.resize(body.shards, body.replicas, wait=body.wait))


@router.get("/v1/tune", response_model=replies.Tuner)
async def show_tuner(caller: CurrentCaller) -> Response:
    """Return the tuner's settings, layout and history."""
    found = await caller.client.tune_show()
    if imported := found["statistics"]:
        found["statistics"] = with_times(imported, "made_us", "imported_us")
    return json_response(found)


@router.post("/v1/tune", response_model=replies.RebuildRequested | replies.TunerSettings)
@body_needs(Op.TUNE)
async def tune(caller: CurrentCaller, body: TuneRequest) -> Response:
    """Request a rebuild, change a setting, or freeze or thaw the tuner."""
    arguments = {"name", "value"} if body.action == "set" else set()
    if body.model_fields_set - {"action"} != arguments:
        raise CallerError("`set` needs `name` and `value`; other actions take neither")
    if body.action == "now":
        return json_response(await caller.client.tune_now())
    if body.action == "set":
        return json_response({"settings": await caller.client.tune_set(body.name or "", body.value)})
    return json_response({"settings": await caller.client.tune_freeze(body.action == "freeze")})


def _status_response(found: dict[str, Any]) -> Response:
    totals = found["delivery_queues"]
    totals["queues"] = [queue_with_times(queue) for queue in totals["queues"]]
    return json_response(found)
