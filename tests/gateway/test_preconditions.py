"""`If-Match` and `If-None-Match` on every route that changes something."""

import asyncio
import re
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import httpx
import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import PreconditionError
from pubsub_cluster.gateway.http.conditional import ConditionalClient
from pubsub_cluster.gateway.http.preconditions import Preconditions
from tests.support.gateways import tenant_client

pytestmark = [pytest.mark.cluster, pytest.mark.xdist_group("preconditions")]
BODIES: dict[str, Callable[[int], dict[str, Any]]] = {
    "/v1/subscriptions/x": lambda n: {"expr": f"n = {n}"},
    "/v1/queues/x": lambda n: {"attempts_max": n},
    "/v1/sets/x": lambda n: {
        "rules": [{"id": "r", "expr": f"n = {n}"}],
        "queues": {"q": {"attempts_max": n}},
    },
}


def test_a_false_precondition_stops_every_route(served: Cluster) -> None:
    with tenant_client(served, "default") as http:  # only this tenant may resize and tune
        for path, body in BODIES.items():
            http.put(path, json=body(1)).raise_for_status()
        http.post("/v1/events", json={}).raise_for_status()  # the next one could take the short path

        def state() -> list[str]:
            return [http.get(path).headers["etag"] for path in (*BODIES, "/v1/queues/q")]

        before, tried = state(), []
        for template, methods in http.get("/v1/openapi.json").json()["paths"].items():
            path = re.sub(r"{\w+}", "x", template)
            false = [
                {"If-Match": '"false"'},
                {"If-None-Match": "*"} if "get" in methods else {"If-Match": "*"},
            ]
            for method in methods.keys() - {"get"}:
                for headers in false:
                    body = BODIES[path](2) if path in BODIES and method != "delete" else {}
                    response = http.request(method, path, json=body, headers=headers)
                    assert response.status_code == 412, (method, path, headers, response.text)
                tried.append(path)
        assert state() == before and {*BODIES, "/v1/events", "/v1/queues/x/purge"} <= set(tried)
        assert http.post("/v1/events", json={}, headers={"If-None-Match": "*"}).status_code == 200
        assert http.delete("/v1/subscriptions?owner=a", headers={"If-Match": "*"}).status_code == 200


@pytest.mark.parametrize("path", BODIES)
def test_only_the_present_tag_allows_a_change(http: httpx.Client, path: str) -> None:
    def put(n: int, header: str, tag: str) -> httpx.Response:
        return http.put(path, json=BODIES[path](n), headers={header: tag})

    assert put(1, "If-Match", "*").status_code == 412
    assert http.delete(path, headers={"If-Match": "*"}).status_code == 404
    first = put(1, "If-None-Match", "*").raise_for_status().headers["etag"]
    http.post("/v1/events", json={"n": 1})
    assert http.get(path, headers={"If-None-Match": f"W/{first}"}).status_code == 304
    assert put(2, "If-Match", f"W/{first}").status_code == 412
    with ThreadPoolExecutor(6) as pool:
        racing = dict(
            zip(range(2, 8), pool.map(lambda n: put(n, "If-Match", first), range(2, 8)), strict=True)
        )
    [winner] = [n for n, one in racing.items() if one.status_code != 412]
    present = racing[winner].raise_for_status().headers["etag"]
    assert http.get(path, headers={"If-None-Match": first}).headers["etag"] == present != first
    if "sets" in path:
        assert http.get("/v1/queues/q").json()["attempts_max"] == winner
    assert http.delete(path, headers={"If-Match": first}).status_code == 412
    assert http.delete(path, headers={"If-Match": f'"other", {present}'}).is_success


def test_tags_cover_what_a_response_does_not_show(http: httpx.Client) -> None:
    hooks = [{"url": "http://127.0.0.1:9/", "headers": {"X-Key": key}} for key in "ab"]
    assert len({http.put("/v1/queues/x", json={"webhook": hook}).headers["etag"] for hook in hooks}) == 2
    applied = http.put("/v1/sets/x", json=BODIES["/v1/sets/x"](1)).headers["etag"]
    http.patch("/v1/subscriptions/r", json={"expr": "n = 2"}).raise_for_status()
    assert http.get("/v1/sets/x").headers["etag"] != applied


def test_the_coordinator_notices_a_change_after_the_gateway_has_read(served: Cluster) -> None:
    class Overtaken(Preconditions):
        def check(self, revision: int | str | None, what: str = "") -> None:
            super().check(revision, what)
            with served.client() as other:
                other.apply("raced", [{"id": "raced", "expr": "n = 2"}])
                other.queue_put("raced", attempts_max=2 if what == "queue" else 1)

    async def run() -> None:
        async with ConditionalClient(served.data_dir) as client:
            _, tag = await client.change_set("raced", [{"id": "raced", "expr": "n = 1"}], None)
            with pytest.raises(PreconditionError):
                await client.change_set(
                    "raced", [{"id": "raced", "expr": "n = 3"}], Overtaken([f'"{tag}"'], [])
                )
            _, tag = await client.tagged_queue("raced")
            with pytest.raises(PreconditionError):
                await client.change_queue("raced", "delete", Overtaken([f'"{tag}"'], []))

    asyncio.run(run())
