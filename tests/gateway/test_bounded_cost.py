"""The gateway refuses early, and does not spend much more on a body than its size."""

import json
import random
import tracemalloc
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import httpx
import pydantic
import pytest
from fastapi.routing import APIRoute, iter_route_contexts

from pubsub_cluster import Cluster
from pubsub_cluster.gateway.api import documents
from pubsub_cluster.gateway.api.checks import PreviewRequest
from pubsub_cluster.gateway.app import create_app
from tests.support.gateways import raw_request, raw_response, tenant_client

pytestmark = [pytest.mark.cluster, pytest.mark.xdist_group("gateway")]


def routes_with_a_body() -> list[tuple[str, str]]:
    return [
        (method, route.path_format)
        for route in iter_route_contexts(create_app(Path()).routes)
        if isinstance(route.original_route, APIRoute) and route.path != "/v1/login"
        for method in route.methods
        if route.body_field or "requestBody" in (route.openapi_extra or {})
    ]


def test_every_route_checks_the_role_before_it_reads_a_body(served: Cluster) -> None:
    routes = routes_with_a_body()
    assert len(routes) >= 12
    with (
        served.client() as client,
        tenant_client(served, roles=["publisher"]) as publisher,
        tenant_client(served, roles=["subscriber"]) as subscriber,
    ):
        denied_count = client.status()["access"]["denied"]
        for method, path in routes:
            caller = subscriber if path == "/v1/events" else publisher
            with raw_request(caller, method, path, length=1_000) as connection:  # the body never comes
                response = raw_response(connection)
                assert (response.status, json.load(response)["code"]) == (403, "forbidden"), path
        assert client.status()["access"]["denied"] == denied_count + len(routes)


def test_body_of_an_unknown_route_is_not_read(http: httpx.Client) -> None:
    for method, path, status in (("GET", "/v1/whoami", 200), ("POST", "/v1/none", 404)):
        with raw_request(http, method, path, length=1_000) as connection:
            assert raw_response(connection).status == status


def test_a_response_before_the_body_closes_the_connection(http: httpx.Client) -> None:
    with raw_request(http, "POST", "/v1/events", "Expect: 100-continue", length=10**8) as connection:
        response = raw_response(connection)
        assert (response.status, response.headers["connection"]) == (413, "close")
    assert "connection" not in http.post("/v1/events", content=b"not JSON").headers


def test_a_client_that_sends_everything_first_gets_the_refusal(http: httpx.Client) -> None:
    headers = {"Authorization": http.headers["authorization"]}
    request = urllib.request.Request(str(http.base_url.join("/v1/events")), bytes(30 << 20), headers)
    with pytest.raises(urllib.error.HTTPError, match="413") as caught:
        urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60)
    caught.value.close()


def test_refused_events_are_capped_and_counted(http: httpx.Client) -> None:
    result = http.post("/v1/events", content=b"{}\n" + b"x\n" * 1_500).json()
    assert [one["index"] for one in result["refused"]] == list(range(1, 1_001))
    assert (result["event_count"], result["refused_count"]) == (1_501, 1_500)


@pytest.mark.parametrize("body", [b"1\n" * 300_000, b"[" + b"1," * 300_000 + b"1]"], ids=["lines", "array"])
def test_counting_events_stops_at_the_limit(http: httpx.Client, body: bytes) -> None:
    problem = http.post("/v1/events", content=body).json()
    assert (problem["status"], problem["seen"]) == (413, "more than 65,536")


def test_separators_within_events_are_not_counted(http: httpx.Client) -> None:
    event = {"n": [1] * 300_000}
    for body in (json.dumps([event]), json.dumps(event, indent=0), "{}" + "\n" * 300_000):
        assert http.post("/v1/events", content=body).json()["event_count"] == 1


def test_a_load_of_mostly_invalid_items_stops(http: httpx.Client) -> None:
    problem = http.post("/v1/subscriptions", content=b'["n = 1"' + b",{}" * 100_000 + b"]").json()
    assert (problem["status"], problem["loaded"], problem["index"]) == (422, 1, 1)
    assert (problem["refused"], problem["stopped_at"]) == (21_999, 22_000)
    assert problem["detail"].startswith("the load was stopped after 22,000 items")


def test_duplicates_do_not_stop_a_load(http: httpx.Client) -> None:
    lines = b'{"id": "a", "expr": "n = 1"}\n' * 23_000 + b"n = 2\n"
    report = http.post("/v1/subscriptions", content=lines).json()
    assert (report["loaded"], report["refused"]) == (2, 22_999)


@pytest.mark.parametrize("members", [{"events": [1] * 100}, {f"unknown{n}": 1 for n in range(100)}])
def test_validation_stops_at_the_first_error(members: dict[str, Any]) -> None:
    with pytest.raises(pydantic.ValidationError) as caught:
        PreviewRequest.model_validate({"expr": "n = 1", **members})
    assert [error["loc"][0] for error in caught.value.errors()] == [next(iter(members))]


def test_an_array_is_split_lazily() -> None:
    body = b"[" + b"1," * 2_000_000 + b"1]"
    tracemalloc.start()
    try:
        assert next(documents.documents_of(body, 400)) == b"1"
        assert tracemalloc.get_traced_memory()[1] < 4 * len(body)
    finally:
        tracemalloc.stop()


def test_array_splitting_agrees_with_a_json_parser(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(documents, "BLOCK_BYTES", 7)
    rng = random.Random(44)

    def text() -> str:
        return "".join(rng.choices('\\"[]{},: \né', k=rng.randrange(6)))

    def value(depth: int) -> Any:
        kind = rng.randrange(4 if depth else 2)
        if kind < 2:
            return text() if kind else rng.choice([None, True, -1.5])
        members = [value(depth - 1) for _ in range(rng.randrange(4))]
        return members if kind == 2 else {text(): member for member in members}

    for _ in range(300):
        array = [value(3) for _ in range(rng.randrange(5))]
        body = json.dumps(array, indent=rng.choice([None, 1]), ensure_ascii=rng.random() < 0.5)
        assert list(map(json.loads, documents.documents_of(f" {body}\n".encode(), 400))) == array
