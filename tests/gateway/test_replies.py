"""Real responses have exactly the members and types that the OpenAPI document gives them."""

from collections.abc import Iterator
from datetime import datetime
from typing import Any
from urllib.parse import quote

import httpx
import jsonschema_rs
import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.gateway.api.times import time_text
from pubsub_cluster.gateway.login_links import new_login_link
from pubsub_cluster.language.timestamps import datetime_us
from tests.support.clusters import wait_until
from tests.support.gateways import listening, tenant_client

EXTENSIBLE = ("Problem", "Refusal")  # each may have further members


class Checked:
    """Calls operations by their id, and validates each response."""

    def __init__(self, http: httpx.Client) -> None:
        self.http, document = http, http.get("/v1/openapi.json").json()
        self.components = document["components"]
        for name, schema in self.components["schemas"].items():
            schema["additionalProperties"] = name in EXTENSIBLE or schema.get("additionalProperties", False)
        self.operations = {
            operation["operationId"]: (method, path, operation["responses"])
            for path, methods in document["paths"].items()
            for method, operation in methods.items()
            if path.startswith("/v1/")
        }
        self.uncalled = set(self.operations)

    def __call__(
        self, operation: str, json: Any = None, *, status: int = 200, at: str = "", **query: Any
    ) -> Any:
        method, path, responses = self.operations[operation]
        path = path.format(id=quote(at), name=at, kind=at)
        response = self.http.request(method, path, json=json, params=query)
        assert response.status_code == status, response.text
        self.uncalled.discard(operation)
        documented = responses["4XX" if status >= 400 else str(status)]
        if not response.content:
            assert "content" not in documented
            return None
        schema = documented["content"][response.headers["content-type"]]["schema"]
        assert all("$ref" in one for one in schema.get("anyOf", [schema])), f"{operation} has no named type"
        return self.validated(response.json(), schema)

    def validated(self, value: Any, schema: dict[str, Any]) -> Any:
        jsonschema_rs.Draft202012Validator({**schema, "components": self.components}).validate(value)
        return value


@pytest.fixture
def call(served: Cluster) -> Iterator[Checked]:
    with tenant_client(served, "default") as http:
        yield Checked(http)


def instant_us(text: str) -> int:
    return datetime_us(datetime.fromisoformat(text))


def check_subscriptions(call: Checked) -> None:
    rule = {"expr": "n > 1", "owner": "ann", "valid_until": "2999-01-01", "metadata": {"a": 1}}
    call("publish", {"n": 5}, valid_until="2999-01-01")
    assert call("put_subscription", rule, at="s", status=201)["retained"]["count"] == 1
    call("put_subscription", rule, at="s")
    loaded = call("load_subscriptions", [{"expr": "n > 1 AND n < 0"}, {"expr": "n >"}])
    assert loaded["errors"] and loaded["warnings"]
    call("get_subscription", at="s")
    call("patch_subscription", {"metadata": {"b": 2}}, at="s")
    call("list_subscriptions")
    call("delete_subscriptions", owner="nobody")
    rules = {"rules": [{"expr": "n > 1 AND n < 0"}], "queues": {"declared": {}}}
    planned = call("apply_set", rules, at="set", dry_run=True)
    assert planned["warnings"] and planned["effects"] and planned["queues"]
    call("apply_set", {"rules": rules["rules"]}, at="set")
    call("apply_set", {"rules": [{"expr": "n >"}]}, at="set", status=422)
    call("list_sets")
    call("get_set", at="set")
    call("delete_set", at="set")
    call("delete_subscription", at=loaded["assigned"][0]["id"], status=204)
    call("get_subscription", at="unknown", status=404)


def check_checks(call: Checked) -> None:
    assert call("preview", {"expr": "n > 1 AND m = 2 OR n = 0", "events": [{"n": 0}]})["warnings"]
    call("preview", {"expr": "n > 1", "events": []})
    call("highlight", {"expr": "t CONTAINS 'a'", "event": {"t": ["a"]}})
    call("explain", {"id": "s", "event": {"N": 2}})
    call("explain", {"expr": "NOT n = 1 OR ANY items (n > 1)", "event": {"n": 1, "items": [{"n": 2}]}})


def check_queues(call: Checked) -> None:
    call("put_queue", {"attempts_max": 1, "include": ["metadata", "expr"]}, at="q", status=201)
    # No event matches this owner, so nothing is posted.
    hook = {"owners": ["nobody"], "webhook": {"url": "http://127.0.0.1:9/", "headers": {"X-Key": "k"}}}
    call("put_queue", hook, at="hook", status=201)
    call("rotate_secret", at="hook")
    call("resume", at="hook")
    call("delete_queue", at="hook", status=204)
    assert call("publish", [{"n": 2}, 3])["refused"]
    call("publish", {"n": 3}, answer="counts")
    receipts = {"receipts": [call("receive", {"max": 1}, at="q")["items"][0]["receipt"]]}
    call("extend", receipts, at="q")
    call("nack", receipts | {"error": "failed"}, at="q")
    call("release", receipts, at="q")
    call("ack", {"receipts": []}, at="q")
    items = call("list_dead_letters", at="q")["items"] + call("receive", at="q")["items"]
    assert [instant_us(one["matched_at_time"]) - one["matched_at"] for one in items] == [0, 0]
    queues = call("list_queues")["items"] + call("status")["delivery_queues"]["queues"]
    for queue in (*queues, call("get_queue", at="q"), call("put_queue", at="q")):
        assert instant_us(queue["last_error"]["at_time"]) == queue["last_error"]["at"]
    call("replay", at="q")
    call("purge", at="q")
    call("skip", {"sequences": [call("list_waiting", at="q")["items"][0]["sequence"]]}, at="q")
    call("discard", {"all_owners": True}, at="q")
    alarms = {"key": "n", "notify_cleared": True, "hold_s": 0, "order_by": "t"}
    assert call("put_queue", alarms, at="q").items() >= alarms.items()
    call("publish", {"n": 2})
    alarm = call("list_active", at="q")["items"][0]
    assert (alarm["key"], instant_us(alarm["since_time"])) == (2, alarm["since"])
    assert call("delete_subscriptions", owner="nobody", erase=True)["queues_kept"] == []


def check_streams(call: Checked) -> None:
    schemas = call.operations["listen"][2]["200"]["x-events"]
    receiver = {"owner": "ann", "durable": "d"}
    with listening(call.http, "ab-1", owner="ann") as live:
        events = [next(live), next(live)]
    with listening(call.http, **receiver) as displaced, listening(call.http, **receiver, window=1) as durable:
        call("publish", {"n": 2})
        events += [*displaced, *durable]
    assert {event.kind for event in events} == set(schemas)
    for event in events:
        call.validated(event.data, schemas[event.kind])
    call.uncalled.remove("listen")
    call.http.headers["Last-Event-ID"] = events[-2].id or ""
    call("acknowledge", status=204, **receiver)
    call("forget", status=204, **receiver)


def check_operations(call: Checked, served: Cluster) -> None:
    wait_until(lambda: call("stats", at="subscription")["items"], "the matches are counted")
    for kind, name in (("subscription", "s"), ("owner", "ann")):
        [counted] = call("stats", at=kind, name=name)["items"]
        assert instant_us(counted["last_match_time"]) == counted["last_match"]
    assert call("stats", at="owner", name="nobody")["items"][0]["last_match_time"] is None
    login = call("login", {"code": new_login_link(served.data_dir, "").removeprefix("/#login=")})
    assert instant_us(login["expires_at_time"]) == round(login["expires_at"] * 1e6)
    call("whoami")
    call("resize", {"shards": 1})
    call("tune", {"action": "now"})
    call("tune", {"action": "thaw"})
    call("show_tuner")
    with tenant_client(served) as http:
        assert "quotas" in Checked(http)("status")


@pytest.mark.cluster
def test_every_operation_responds_as_documented(call: Checked, served: Cluster) -> None:
    check_subscriptions(call)
    check_checks(call)
    check_queues(call)
    check_streams(call)
    check_operations(call, served)
    assert not call.uncalled


def test_a_time_beyond_rfc_3339_has_no_text() -> None:
    assert [time_text(one) for one in (0, 1_500, 1 << 62)] == [
        "1970-01-01T00:00:00Z",
        "1970-01-01T00:00:00.001500Z",
        None,
    ]
