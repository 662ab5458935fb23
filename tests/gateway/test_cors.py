"""`cors_allow` and other OPTIONS requests. `test_admissions` covers the short path of publishing."""

from pathlib import Path
from typing import Any

import httpx
import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import StartError
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.gateway.http.cors import CorsPolicy
from tests.support.gateways import ORIGIN, http_client

pytestmark = pytest.mark.xdist_group("gateway")


def names(header: str) -> set[str]:
    return set(header.lower().split(", "))


@pytest.mark.cluster
def test_a_preflight_needs_an_allowed_origin_and_no_token(served: Cluster) -> None:
    with http_client(served.started["http"]["url"], None) as page:
        asked = {"Access-Control-Request-Method": "PATCH"}
        allowed = page.options("/v1/subscriptions/a", headers={"Origin": ORIGIN, **asked})
        assert (allowed.status_code, allowed.headers["access-control-allow-origin"]) == (204, ORIGIN)
        assert names(allowed.headers["access-control-allow-methods"]) >= {"put", "patch", "delete"}
        assert names(allowed.headers["access-control-allow-headers"]) >= names(
            "Authorization, Content-Type, Content-Encoding, If-Match, If-None-Match, Idempotency-Key, "
            "Last-Event-ID"
        )
        own = {"Access-Control-Request-Headers": "ce-id,ce-myextension", "Origin": ORIGIN, **asked}
        echoed = page.options("/v1/events", headers=own).headers["access-control-allow-headers"]
        assert {"ce-id", "ce-myextension"} <= set(map(str.strip, echoed.split(",")))
        for origin in ("http://app.test", f"{ORIGIN}:8443", f"{ORIGIN}.example", "null"):
            refused = page.options("/v1/notifications", headers={"Origin": origin, **asked})
            assert refused.status_code == 403 and "--cors-allow" in refused.json()["remedy"]
            assert "access-control-allow-origin" not in refused.headers
        assert page.options("/v1/status", headers={"Origin": ORIGIN}).status_code == 401


@pytest.mark.cluster
@pytest.mark.parametrize("origin", [ORIGIN, "https://other.test"])
def test_only_an_allowed_origin_can_read_results_errors_and_streams(http: httpx.Client, origin: str) -> None:
    http.headers["Origin"] = origin
    with http.stream("GET", "/v1/notifications?owner=ann") as stream:
        responses = [
            stream,
            *(http.post("/v1/events", json={}, headers={"Idempotency-Key": "k"}) for _ in range(2)),
            http.get("/v1/whoami", headers={"Authorization": "Bearer unknown"}),
            http.get("/v1/nothing"),
            http.post("/v1/events", content=b"["),
        ]
    assert [one.status_code for one in responses] == [200, 200, 200, 401, 404, 422]
    for one in responses:
        if origin == ORIGIN:
            assert one.headers["access-control-allow-origin"] == ORIGIN
            assert one.headers["access-control-expose-headers"] == "ETag, Retry-After, Idempotent-Replayed"
        else:
            assert not [name for name in one.headers if name.startswith("access-control")]


def test_a_star_allows_every_origin_and_the_default_none() -> None:
    assert dict(CorsPolicy(["*"]).headers_for(b"https://a.test"))[b"access-control-allow-origin"] == b"*"
    assert CorsPolicy().headers_for(b"https://a.test") == ()


def test_origins_are_stored_as_browsers_send_them() -> None:
    given = ["HTTPS://App.Test:443/", "http://localhost:5173", "http://[::1]:80", "tauri://localhost", "*"]
    config = ClusterConfig(Path(), cors_allow=given)
    sent = "https://app.test", "http://localhost:5173", "http://[::1]", "tauri://localhost", "*"
    assert config.cors_allow == ClusterConfig.from_json(config.to_json()).cors_allow == sent


@pytest.mark.parametrize(
    "setting",
    [
        "https://a.test",
        *([one] for one in ("a.test", "https://a.test/app", "https://*.a.test", "https://é.test", "null", 1)),
        ["https://a.test:65536"],
        ["https://a.test,https://b.test"],
    ],
)
def test_an_entry_that_no_browser_would_send_is_refused(setting: Any) -> None:
    with pytest.raises(StartError, match="cors_allow"):
        ClusterConfig(Path(), cors_allow=setting)


@pytest.mark.cluster
def test_only_a_publisher_is_granted_the_handshake_of_cloudevents(served: Cluster) -> None:
    with served.client() as client:
        tokens = [
            client.account_add(f"ce-{role}", roles=[role])["token"] for role in ("publisher", "subscriber")
        ]
    found = []
    for token in (*tokens, None):
        with http_client(served.started["http"]["url"], token) as sender:
            asked = sender.options(
                "/v1/events?envelope=cloudevents", headers={"WebHook-Request-Origin": "a.test"}
            )
        found.append((asked.status_code, asked.headers.get("webhook-allowed-origin")))
    assert found == [(200, "a.test"), (403, None), (401, None)]
