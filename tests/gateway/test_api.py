"""The HTTP API of a real cluster."""

import json
import os
import re
import signal
import socket
import subprocess
from itertools import islice
from pathlib import Path
from typing import Any
from urllib.parse import quote

import httpx
import pytest
from prometheus_client.parser import text_string_to_metric_families

from pubsub_cluster import Cluster
from tests.support.clusters import wait_until
from tests.support.gateways import (
    http_client,
    listening,
    raw_request,
    raw_response,
    server_events,
    tenant_client,
)

pytestmark = [pytest.mark.cluster, pytest.mark.xdist_group("gateway_api")]
GUIDE = Path(__file__).parents[2] / "docs/guides/http.md"


def put(http: httpx.Client, id: str, expr: Any = "n >= 0", **fields: Any) -> httpx.Response:
    return http.put(f"/v1/subscriptions/{quote(id, safe='')}", json={"expr": expr, **fields})


def publish(http: httpx.Client, *numbers: int, key: str | None = None) -> httpx.Response:
    headers = {"Idempotency-Key": key} if key else {}
    return http.post("/v1/events", json=[{"n": n} for n in numbers], headers=headers)


def problem(response: httpx.Response) -> tuple[int, str]:
    assert response.headers["content-type"] == "application/problem+json"
    assert response.json()["status"] == response.status_code
    return response.status_code, response.json()["code"]


def test_curl_commands_of_the_guide_work(served: Cluster, http: httpx.Client) -> None:
    blocks = re.findall(r"```\w+\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    commands = blocks[1].replace("http://127.0.0.1:8080", served.started["http"]["url"])
    subscribe, listen, send = commands.split("\n\n")
    environment = {"PATH": os.environ["PATH"], "TOKEN": http.headers["authorization"].split()[1]}
    shell = {"shell": True, "env": environment, "text": True}
    assert json.loads(subprocess.check_output(subscribe, **shell))["id"] == "cheap-tea"
    with subprocess.Popen(
        f"exec {listen.removesuffix('& sleep 1')}", stdout=subprocess.PIPE, **shell
    ) as curl:
        try:
            events = server_events(map(str.rstrip, curl.stdout))
            assert next(events).kind == "ready"
            assert subprocess.check_output(send, **shell) == blocks[2]
            assert next(events).data["event"] == {"item": "tea", "price": 4}
        finally:
            curl.kill()


@pytest.mark.parametrize("id", ["plain", "a/b c?#%2F", "thé\n"])
def test_subscription_can_be_created_replaced_and_deleted(http: httpx.Client, id: str) -> None:
    path = f"/v1/subscriptions/{quote(id, safe='')}"
    assert put(http, id, owner="ann", metadata={"a": 1}, valid_until="2999-01-01").status_code == 201
    first = http.get(path).json()
    assert (first["id"], first["metadata"]) == (id, {"a": 1})
    assert http.put(path, json=first).status_code == 200
    assert put(http, id, "n = 5").status_code == 200
    assert problem(put(http, id, owner="bob")) == (409, "duplicate_id")
    assert problem(put(http, id, "n >")) == (422, "bad_text")
    cleared = dict.fromkeys(("metadata", "valid_until", "valid_until_time"))
    assert http.get(path).json() == first | cleared | {"expr": "n = 5", "revision": first["revision"] + 2}
    assert publish(http, 4, 5).json()["matches"] == [[], [id]]
    assert http.delete(path).status_code == 204
    assert problem(http.get(path)) == problem(http.delete(path)) == (404, "unknown_id")


def test_urls_that_are_not_utf8_are_refused(http: httpx.Client) -> None:
    assert problem(http.put("/v1/subscriptions/caf%E9", json={"expr": "n = 1"}))[0] == 400
    assert problem(http.post("/v1/subscriptions?owner=jos%E9", content="n = 1"))[0] == 400


def test_an_unescaped_accent_gets_a_remedy(http: httpx.Client) -> None:
    with socket.create_connection((http.base_url.host, http.base_url.port), timeout=60) as connection:
        connection.sendall("GET /v1/notifications?owner=josé HTTP/1.1\r\nHost: a\r\n\r\n".encode())
        with connection.makefile("rb") as reply:
            assert b"Percent-encode" in reply.read()


def test_only_list_parameters_may_be_repeated(http: httpx.Client) -> None:
    assert problem(http.post("/v1/subscriptions?owner=ann&owner=bob", content="n = 1"))[0] == 422
    assert http.get("/v1/stats/owner?name=ann&name=bob").status_code == 200


def test_a_form_upload_is_not_read_as_lines(http: httpx.Client) -> None:
    assert problem(http.post("/v1/events", files={"file": b'{"n": 1}'}))[0] == 415


def test_unknown_encoding_is_refused_with_the_accepted_ones(http: httpx.Client) -> None:
    refused = http.post("/v1/events", content=b"x", headers={"Content-Encoding": "br"})
    assert (refused.status_code, refused.headers["accept-encoding"]) == (415, "gzip, zstd")
    assert "accept-encoding" not in http.post("/v1/events", files={"file": b"{}"}).headers


def test_absolute_form_target_is_accepted(http: httpx.Client) -> None:
    put(http, "a/b")
    for target, start in (
        ("http://gateway/v1/subscriptions/a%2Fb", b'{"id":"a/b"'),
        ("HTTPS://gateway:1", b"<!"),
    ):
        with raw_request(http, "GET", target) as connection:
            assert raw_response(connection).read().startswith(start)


def test_head_is_allowed_where_get_has_no_side_effect(http: httpx.Client) -> None:
    put(http, "s")
    for path in ("/", "/healthz", "/readyz", "/metrics", "/static/index.html", "/v1/subscriptions/s"):
        head, get = http.head(path), http.get(path)
        assert (head.status_code, head.content) == (200, b""), path
        assert head.headers["content-type"] == get.headers["content-type"]
    assert int(head.headers["content-length"]) == len(get.content)
    assert http.head("/v1/subscriptions/none").status_code == 404


@pytest.mark.parametrize("ending", ["", "%0A"])  # a route's pattern may accept a final newline
def test_head_creates_no_receiver(http: httpx.Client, ending: str) -> None:
    with http.stream("HEAD", f"/v1/notifications{ending}?owner=ann&durable=d") as refused:
        answer = refused.status_code, refused.headers.get("allow")
    assert answer == (405, "DELETE, GET") or (ending and answer == (404, None))
    assert http.delete("/v1/notifications?owner=ann&durable=d").status_code == 404


@pytest.mark.parametrize("headers", [{}, {"Idempotency-Key": "k"}])
def test_a_load_reports_the_ids_it_assigns(http: httpx.Client, headers: dict[str, str]) -> None:
    items = [{"id": "mine", "expr": "n = 0"}, {"expr": "n >"}, {"expr": "n = 2"}]
    report = http.post("/v1/subscriptions", json=items, headers=headers).json()
    assert report["assigned"] == [{"index": 2, "id": publish(http, 2).json()["matches"][0][0]}]


def test_a_load_takes_lists_of_rules_and_templates(http: httpx.Client) -> None:
    rules = [
        {"Name": state, "State": state, "EventPattern": '{"n": [1]}'} for state in ("ENABLED", "DISABLED")
    ]
    report = http.post("/v1/subscriptions", json={"Rules": rules, "NextToken": "more"}).json()
    assert report["loaded"] == 2 and "NextToken" in report["warnings"][0]["message"]
    resources = {
        name: {"Type": "AWS::Events::Rule", "Properties": {"EventPattern": {"n": [value]}}}
        for name, value in (("good", 1), ("bad", {"Ref": "Missing"}))
    }
    report = http.post("/v1/subscriptions", json={"Resources": resources}).json()
    assert (report["loaded"], report["errors"][0]["index"]) == (1, 1)
    assert sorted(publish(http, 1).json()["matches"][0]) == ["ENABLED", "good"]


def test_bulk_load_is_listed_in_pages(http: httpx.Client) -> None:
    items = [{"id": f"s{n}", "expr": f"n = {n}"} for n in range(2_100)]
    lines = "\n".join(["# a comment", "n >", *map(json.dumps, items)])
    report = http.post("/v1/subscriptions?owner=ann", content=lines).json()
    assert (report["loaded"], report["refused"], report["errors"][0]["index"]) == (2_100, 1, 1)
    assert problem(http.post("/v1/subscriptions", json=items[:2])) == (409, "duplicate_id")
    assert http.post("/v1/subscriptions?replace=true", json=items[:2]).json()["replaced"] == 2
    listed, after = [], 0
    while after is not None:
        page = http.get("/v1/subscriptions", params={"after": after, "limit": 700}).json()
        assert len(page["items"]) <= 700
        listed, after = listed + page["items"], page["next"]
    assert [{"id": one["id"], "expr": one["expr"]} for one in listed] == items
    assert {one["owner"] for one in listed} == {"ann"}


def test_filter_dialects_are_accepted(http: httpx.Client) -> None:
    pattern = {"expr": {"n": [{"numeric": [">", 1]}]}, "dialect": "eventbridge"}
    assert put(http, "a", **pattern).status_code == 201
    assert http.put("/v1/subscriptions/a", json=http.get("/v1/subscriptions/a").json()).status_code == 200
    assert http.post("/v1/subscriptions?dialect=sns", json={"n": [3]}).json()["loaded"] == 1
    assert list(map(len, publish(http, 1, 2, 3).json()["matches"])) == [0, 1, 2]
    assert http.post("/v1/preview", json={**pattern, "events": [{"n": 2}]}).json()["match_count"] == 1
    for subject in (pattern, {"id": "a"}):
        assert http.post("/v1/explain", json={**subject, "event": {"n": 2}}).json()["holds"]
    assert put(http, "b", dialect="cobol").status_code == 422


def test_all_batch_formats_are_accepted(http: httpx.Client) -> None:
    put(http, "s")
    for body in (
        b'{\n "n": 1\n}',
        b'[{"n": 1}]',
        b'\xef\xbb\xbf{"n": [1, 2]}\r\n\r\n',
        iter([b'{"n"', b":1}"]),
    ):
        assert http.post("/v1/events", content=body).json()["matches"] == [["s"]]
    mixed = http.post("/v1/events?answer=counts", content='{"n": 1}\nnot JSON\n{"n": -1}').json()
    assert (mixed["counts"], [one["index"] for one in mixed["refused"]]) == ([1, 0, 0], [1])
    assert publish(http).json()["matches"] == []
    upgrade = {"Connection": "Upgrade", "Upgrade": "h2c"}  # the default of Java's client
    assert http.post("/v1/events", json={"n": 1}, headers=upgrade).json()["match_count"] == 1
    http.post("/v1/events?valid_until=2999-01-01", json={"kept": 1})
    assert put(http, "late", "kept = 1").json()["retained"]["count"] == 1


def test_bad_requests_are_refused(http: httpx.Client) -> None:
    for request, body, status in [
        ("POST /v1/events", b"", 422),
        ("POST /v1/events", b"[{}", 422),
        ("POST /v1/events", b'{"n": 1},{"n": 2}', 422),
        ("POST /v1/events?answer=all", b"{}", 422),
        ("POST /v1/events", b" " * (5 << 20), 413),
        ("POST /v1/events", iter([b" " * (1 << 20)] * 5), 413),
        ("POST /v1/events", b"{}\n" * 70_000, 413),
        ("PUT /v1/subscriptions/a", b"{", 400),
        ("PUT /v1/subscriptions/a", b"[" * 100_000, 400),
        ("PUT /v1/subscriptions/a", b'{"expr": "n = 1", "onwer": "ann"}', 422),
        ("PUT /v1/subscriptions/a", b'{"expr": "n = 1", "id": "b"}', 422),
        ("PUT /v1/subscriptions/a", rb'{"expr": "n = 1", "owner": "\ud800"}', 422),
        ("PUT /v1/subscriptions/a", b'{"expr": {"attr": "n", "op": "=", "value": NaN}}', 422),
        ("POST /v1/subscriptions", b"[1,", 400),
        ("POST /v1/explain", b'{"event": {}}', 422),
        ("GET /v1/notifications?owner=ann&durabel=x", None, 422),
        ("GET /v1/notifications", None, 422),
        ("GET /v1/notifications?all=true&owner=ann", None, 422),
        ("GET /v1/notifications?all=true&durable=d", None, 422),
        ("GET /v1/events", None, 405),
        ("GET /v2", None, 404),
    ]:
        assert problem(http.request(*request.split(), content=body))[0] == status, (request, str(body)[:60])
    assert http.get("/v1/subscriptions").json()["items"] == []
    assert http.post("/v1/subscriptions/a").headers["allow"] == "DELETE, GET, HEAD, PATCH, PUT"


def test_preview_and_explain_routes_answer(http: httpx.Client) -> None:
    publish(http, 1, 2, 3)
    assert http.post("/v1/preview", json={"expr": "n > 1"}).json()["match_count"] == 2
    put(http, "s", "n > 1 AND m = 2", valid_from="2999-01-01")
    tree = http.post("/v1/explain", json={"id": "s", "event": {"n": 2}}).json()
    assert (tree["valid_now"], [child["holds"] for child in tree["children"]]) == (False, [True, False])


@pytest.mark.parametrize("token", [None, "unknown"])
def test_only_probes_and_static_files_are_open(
    served: Cluster, http: httpx.Client, token: str | None
) -> None:
    routes = http.get("/v1/openapi.json").json()["paths"] | {"/v1/openapi.json": ["get"]}
    with http_client(served.started["http"]["url"], token) as stranger:
        answered = {
            path
            for path, methods in routes.items()
            for method in methods
            if stranger.request(method, path, json={"code": "unknown"}).status_code != 401
        }
        assert answered == {"/healthz", "/readyz"}
        for path in ("/", "/static/index.html", *answered):
            policy = stranger.get(path).raise_for_status().headers["content-security-policy"]
            assert "default-src 'none'" in policy and "unsafe" not in policy


def test_roles_owners_and_tenants_limit_access(served: Cluster, http: httpx.Client) -> None:
    tenant = http.get("/v1/whoami").json()["tenant"]
    put(http, "s", owner="ann")
    assert publish(http, 1, key="k").json()["matches"] == [["s"]]
    with (
        tenant_client(served, tenant, ["publisher"]) as publisher,
        tenant_client(served, tenant, ["subscriber"], "bob") as bob,
        tenant_client(served) as outsider,
    ):
        for response in (
            put(publisher, "t"),
            publisher.get("/metrics"),
            publisher.post("/v1/explain", json={"expr": "n = 1", "event": {}}),
            publish(bob, 1, key="k"),
            put(bob, "s"),
            bob.get("/v1/notifications?owner=ann"),
            bob.get("/v1/notifications?all=true"),
            outsider.post("/v1/resize", json={"shards": 2}),
            outsider.get("/v1/tune"),
        ):
            assert problem(response) == (403, "forbidden"), response.url
        assert publish(outsider, 1, key="k").json()["matches"] == [[]]
        assert outsider.get("/v1/subscriptions/s").status_code == 404
        metrics = outsider.get("/metrics").text
        assert "pubsub_cluster_subscriptions 0.0" in metrics and "_http_" not in metrics


def test_revocation_ends_requests_replays_and_streams(served: Cluster, http: httpx.Client) -> None:
    publish(http, 1, key="k")
    with listening(http, owner="ann") as events, served.client() as client:
        client.account_revoke(http.get("/v1/whoami").json()["account"])
        assert problem(publish(http, 1)) == problem(publish(http, 1, key="k")) == (401, "unauthenticated")
        assert list(events)[-1].data["code"] == "unauthenticated"


def test_quotas_are_enforced(served: Cluster, http: httpx.Client) -> None:
    with served.client() as client:
        client.quota(http.get("/v1/whoami").json()["tenant"], event_rate=1, subscriptions=1)
    assert [put(http, id).status_code for id in "aab"] == [201, 200, 403]
    publish(http, *range(1_000))
    refused = publish(http, 1)
    assert problem(refused) == (429, "quota")
    assert int(refused.headers["retry-after"]) > 1


def test_idempotency_key_prevents_duplicates(http: httpx.Client) -> None:
    put(http, "s")
    assert publish(http, 1, key="k").json() == publish(http, 1, key="k").json()
    assert publish(http, 2, key="k").status_code == 422
    assert http.get("/v1/stats/subscription?name=s").json()["items"][0]["matches"] == 1
    for _ in range(2):
        assert http.delete("/v1/subscriptions/s", headers={"Idempotency-Key": "d"}).status_code == 204


def test_live_streams_of_one_owner_get_the_same_events_and_resume_by_id(http: httpx.Client) -> None:
    put(http, "s", owner="ann")
    with listening(http, owner="ann") as one, listening(http, owner="ann") as other:
        publish(http, 1, 2)
        ready, first = islice(one, 2)
        assert list(islice(other, 2)) == [ready, first]
    publish(http, 3)
    for last_id, expected in ((ready.id, [1, 2, 3]), (first.id, [2, 3])):
        with listening(http, last_id, owner="ann") as events:
            assert [event.data["event"]["n"] for event in islice(events, 1, 1 + len(expected))] == expected


def test_one_stream_has_all_owners(http: httpx.Client) -> None:
    put(http, "a", "n = 1", owner="ann")
    put(http, "b", "n = 2", owner="*")
    with listening(http, all=True) as everyone, listening(http, owner="*") as star:
        publish(http, 1, 2)
        assert [event.data["owner"] for event in islice(everyone, 1, 3)] == ["ann", "*"]
        assert [event.data["ids"] for event in islice(star, 1, 2)] == [["b"]]


def test_durable_streams_acknowledge_only_returned_ids(http: httpx.Client) -> None:
    receiver = {"owner": "ann", "durable": "mailer"}

    def window_after(last_id: str | None) -> dict[int, str]:
        with listening(http, last_id, window=3, **receiver) as events:
            _, *messages, last = events
        assert last.kind == "reconnect"
        return {one.data["event"]["n"]: one.id for one in messages}

    put(http, "s", owner="ann")
    with listening(http, **receiver) as replaced:
        publish(http, *range(9))
        first = window_after(None)
        assert list(replaced)[-1].data["status"] == 409
    assert list(first) == list(window_after(None)) == [0, 1, 2]
    second = window_after(first[1])
    assert list(second) == [2, 3, 4]
    headers = {"Last-Event-ID": second[4]}
    for name, status in (("other", 422), ("mailer", 204)):
        response = http.post("/v1/notifications/ack", params=receiver | {"durable": name}, headers=headers)
        assert response.status_code == status
    assert list(window_after(None)) == [5, 6, 7]
    assert [http.delete("/v1/notifications", params=receiver).status_code for _ in range(2)] == [204, 404]


def test_displaced_reader_gets_a_long_reconnect_delay(http: httpx.Client) -> None:
    receiver = {"owner": "ann", "durable": "mailer"}
    with http.stream("GET", "/v1/notifications", params=receiver) as displaced, listening(http, **receiver):
        assert b"\n\nretry: 86400000\n\nevent: problem\n" in displaced.read()


def test_operator_routes_and_metrics_are_served(served: Cluster) -> None:
    def scrape() -> dict[tuple[str, ...], float]:
        return {
            (sample.name.removeprefix("pubsub_cluster_"), *sorted(sample.labels.values())): sample.value
            for family in text_string_to_metric_families(operator.get("/metrics").text)
            for sample in family.samples
        }

    with tenant_client(served, "default") as operator:
        before = scrape()
        operator.post("/v1/events", content="{}\nnot JSON")
        for _ in range(2):
            put(operator, "replaced")
        growth = {name: value - before.get(name, 0) for name, value in scrape().items()}
        assert growth["events_matched_total",] == growth["refusals_total", "bad_event", "events"] == 1
        assert (
            growth["publish_duration_seconds_count",] == growth["http_responses_total", "200", "publish"] == 1
        )
        assert growth["change_duration_seconds_bucket", "+Inf"] == 2
        assert not growth.get(("refusals_total", "changes", "duplicate_id"))
        assert growth.keys() >= {("queue_depth", "changes"), ("durable_waiting",), ("builds_failed_total",)}
        operator.post("/v1/tune", json={"action": "set", "name": "multicast_groups", "value": 7})
        assert operator.get("/v1/tune").json()["settings"]["multicast_groups"] == 7
        assert (
            operator.post("/v1/tune", json={"action": "set", "name": "multicast_groups"}).status_code == 422
        )
        assert len(operator.post("/v1/resize", json={"replicas": 2}).json()["workers"]) == 2


def test_retries_and_streams_work_after_a_gateway_restart(served: Cluster, http: httpx.Client) -> None:
    def load_and_publish() -> None:
        loaded = http.post("/v1/subscriptions", content="n = 1", headers={"Idempotency-Key": "load"})
        assert loaded.json()["loaded"] == publish(http, 1, key="k").json()["match_count"] == 1

    load_and_publish()
    with listening(http, owner="ann") as events:
        last_id = next(events).id
    with served.client() as client:
        os.kill(client.status()["http"]["pid"], signal.SIGKILL)
        wait_until(lambda: client.status()["http"]["restarts"] == 1, "the gateway restarts")
    load_and_publish()
    assert len(http.get("/v1/subscriptions").json()["items"]) == 1
    assert [one["matches"] for one in http.get("/v1/stats/subscription").json()["items"]] == [1]
    with listening(http, last_id, owner="ann") as events:
        assert next(events) == ("gap", None, {"missed": None})
