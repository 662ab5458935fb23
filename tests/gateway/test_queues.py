"""Queues over HTTP, with their metrics and the console's requests."""

import asyncio
import json
from types import SimpleNamespace
from typing import Any

import httpx
import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.client.queue_items import QueueItems
from pubsub_cluster.gateway.api import long_polls
from pubsub_cluster.gateway.http.draining import Drain
from pubsub_cluster.gateway.http.slots import Slots
from pubsub_cluster.protocol.queues import Receive
from tests.support.clusters import wait_until
from tests.support.gateways import raw_response, tenant_client, waiting_receive

pytestmark = [pytest.mark.quick, pytest.mark.cluster, pytest.mark.xdist_group("gateway")]
BIG = 2**63 - 1
QUEUE = "/v1/queues/q"
HOOK = "http://127.0.0.1:9/hook"  # never called: these queues get no notification


def prepare(http: httpx.Client, *owners: str, **settings: Any) -> None:
    """Create the queue, and for each owner a subscription that matches every event with `n`."""
    assert http.put(QUEUE, json=settings).status_code == 201
    items = [{"id": owner, "owner": owner, "expr": "n >= 0", "metadata": {"n": BIG}} for owner in owners]
    assert http.post("/v1/subscriptions", json=items).json()["loaded"] == len(owners)


def publish(http: httpx.Client, *numbers: int) -> None:
    http.post("/v1/events", json=[{"n": n} for n in numbers]).raise_for_status()


def post(http: httpx.Client, action: str, **body: Any) -> Any:
    return http.post(f"{QUEUE}/{action}", json=body).raise_for_status().json()


def receipts(http: httpx.Client, **options: Any) -> list[str]:
    return [item["receipt"] for item in post(http, "receive", **options)["items"]]


def test_a_queue_is_created_replaced_listed_and_deleted(http: httpx.Client) -> None:
    created = http.put(QUEUE)
    assert (created.status_code, created.json()["on_full"]) == (201, "refuse")
    assert http.put(QUEUE, json={"owners": ["ann"], "digest_s": None}).status_code == 200
    found, [listed] = http.get(QUEUE).json(), http.get("/v1/queues").json()["items"]
    assert (found["owners"], listed["owner_count"]) == (["ann"], 1)
    schemas = http.get("/v1/openapi.json").json()["components"]["schemas"]
    assert set(found) == set(schemas["Queue"]["properties"])
    assert set(listed) == set(schemas["ListedQueue"]["properties"])
    assert http.delete(QUEUE).status_code == 204
    for response in (http.delete(QUEUE), http.get(QUEUE), http.post(f"{QUEUE}/receive")):
        assert (response.status_code, response.json()["code"]) == (404, "unknown_queue")


def test_put_keeps_omitted_settings_and_resets_null_ones(http: httpx.Client) -> None:
    http.put(QUEUE, json={"owners": ["ann"], "key": "id", "webhook": {"url": HOOK, "batch_max": 5}})
    stored = http.put(QUEUE, json={"key": None, "webhook": {"timeout_s": 3}}).json()
    assert (stored["owners"], stored["key"], stored["on_full"]) == (["ann"], None, "refuse")
    assert [stored["webhook"][name] for name in ("url", "batch_max", "timeout_s")] == [HOOK[:-5], 5, 3]
    assert http.put(QUEUE, json={"owner": None}).status_code == 422
    http.put("/v1/sets/s", json={"rules": [{"expr": "a = 1"}], "queues": {"q": {}}}).raise_for_status()
    assert [http.get(QUEUE).json()[name] for name in ("owners", "webhook")] == [None, None]


def test_a_receive_acknowledges_first(http: httpx.Client) -> None:
    prepare(http, "ann")
    publish(http, 1, 2)
    first = receipts(http, max=1)
    assert http.post(f"{QUEUE}/receive", json={"ack": [*first, "wrong"]}).status_code == 422
    second = receipts(http, ack=first)
    last = post(http, "receive", ack=first + second, wait_s=0.01)
    assert last == {"items": [], "acknowledged": {"settled": 1, "late": 1}}
    assert post(http, "receive") == post(http, "receive", ack=None) == {"items": []}


def test_notifications_are_leased_and_settled(http: httpx.Client) -> None:
    prepare(http, "ann", include=["metadata"])
    publish(http, BIG)
    [item] = http.post(f"{QUEUE}/receive").json()["items"]
    assert (item["owner"], item["ids"], item["attempt"]) == ("ann", ["ann"], 1) and item["matched_at"] > 0
    assert item["event"] == item["metadata"][0] == {"n": BIG}
    assert receipts(http) == []
    assert post(http, "extend", receipts=[item["receipt"]], lease_s=60) == {"settled": 1, "late": 0}
    post(http, "release", receipts=[item["receipt"]])
    assert post(http, "nack", receipts=receipts(http, wait_s=20))["settled"] == 1
    [item] = post(http, "receive", wait_s=20)["items"]
    assert item["attempt"] == 2
    assert post(http, "ack", receipts=[item["receipt"]]) == {"settled": 1, "late": 0}
    assert http.get(QUEUE).json()["backlog"] == 0


def test_waiting_notifications_are_paged_skipped_and_discarded(http: httpx.Client) -> None:
    def waiting(**query: Any) -> list[dict[str, Any]]:
        page = http.get(f"{QUEUE}/waiting", params={"limit": 2, **query}).json()
        return page["items"] and page["items"] + waiting(**query | {"after": page["next"]})

    prepare(http, "ann", "bob/é", "eva", digest_s=86_400)
    publish(http, 1, 2, BIG)
    own = waiting(owner="bob/é")
    assert [(one["event"]["n"], one["attempt"]) for one in own] == [(1, 0), (2, 0), (BIG, 0)]
    for body in (
        {},
        {"owner": None},
        {"owner": ""},
        {"owner": "ann", "all_owners": True},
        {"owners": ["ann"]},
    ):
        assert http.post(f"{QUEUE}/discard", json=body).status_code == 422
    assert http.post(f"{QUEUE}/skip").status_code == 422
    assert (
        http.post(f"{QUEUE}/discard", json={"all_owners": True}, headers={"If-Match": '"x"'}).status_code
        == 412
    )
    assert len(waiting()) == 9
    assert post(http, "skip", sequences=[own[0]["sequence"], -1, BIG]) == {"count": 1}
    for _ in range(2):
        sent = http.post(f"{QUEUE}/discard", json={"owner": "bob/é"}, headers={"Idempotency-Key": "k"})
        assert sent.json() == {"count": 2}
    assert post(http, "discard", all_owners=True) == {"count": 6}
    assert {"backlog": 0, "dead_letters": 1, "dropped": 0}.items() <= http.get(QUEUE).json().items()
    http.delete(QUEUE)


def test_dead_letters_are_paged_replayed_and_purged(http: httpx.Client) -> None:
    prepare(http, "ann", "bob", "eva", attempts_max=1)
    publish(http, BIG)
    post(http, "nack", receipts=receipts(http), error="mailbox full")
    letters, after = [], 0
    while after is not None:
        page = http.get(f"{QUEUE}/dead", params={"after": after, "limit": 2}).json()
        letters, after = letters + page["items"], page["next"]
    assert [one["error"] for one in letters] == ["mailbox full"] * 3
    shown = http.get("/console/queue?name=q").json()
    assert json.loads(shown["dead_letters"][0]["event"]) == {"n": BIG} and shown["next"] is None
    tenant, metrics = http.get("/v1/whoami").json()["tenant"], http.get("/metrics").text.splitlines()
    assert f'pubsub_cluster_queue_dead_letters{{queue="q",tenant="{tenant}"}} 3.0' in metrics

    assert http.post(f"{QUEUE}/purge", json={"sequence": 1}).status_code == 422
    assert post(http, "purge", sequences=[]) == {"count": 0}
    assert post(http, "replay", sequences=[letters[1]["sequence"]]) == {"count": 1}
    assert post(http, "purge") == {"count": 2}
    assert [one["owner"] for one in post(http, "receive")["items"]] == [letters[1]["owner"]]
    assert "pubsub_cluster_queues_leased 1.0" in http.get("/metrics").text
    http.delete(QUEUE)
    assert "pubsub_cluster_queues_failed_total 3.0" in http.get("/metrics").text


def test_a_wait_ends_with_a_notification(http: httpx.Client) -> None:
    prepare(http, "ann")
    with waiting_receive(http, "q") as connection:
        publish(http, 1)
        assert [item["event"] for item in json.load(raw_response(connection))["items"]] == [{"n": 1}]


def test_lease_for_a_disconnected_client_is_released(http: httpx.Client) -> None:
    prepare(http, "ann")
    waiting_receive(http, "q").close()
    publish(http, 1)
    assert [item["attempt"] for item in post(http, "receive", wait_s=20)["items"]] == [1]


@pytest.mark.parametrize("limit", ["WAITS_MAX", "WAITING_CALLERS_MAX"])
def test_waits_are_limited(monkeypatch: pytest.MonkeyPatch, limit: str) -> None:
    monkeypatch.setattr(long_polls, limit, 1)

    class Caller:
        def __init__(self, *ready: str) -> None:
            self.identity = {"tenant": "default", "owner": None}
            self.listening_client = SimpleNamespace(
                queue_receive=lambda *_, **__: asyncio.sleep(0, QueueItems(ready))
            )

    async def run() -> None:
        drain, request = Drain(), SimpleNamespace(is_disconnected=lambda: asyncio.sleep(0, False))
        polls, options = long_polls.LongPolls(drain, Slots(2, "full", "")), Receive(wait_s=60)
        first = asyncio.create_task(polls.receive(request, Caller(), "q", options))
        await asyncio.sleep(0)
        with pytest.raises(BusyError, match="are waiting for notifications"):
            await polls.receive(request, Caller(), "q", options)
        assert await polls.receive(request, Caller("ready"), "q", options) == ["ready"]
        drain.start()
        assert await first == []
        assert await polls.receive(request, Caller(), "q", options) == []

    asyncio.run(asyncio.wait_for(run(), 20))


def test_a_full_queue_refuses_a_publication_without_retries(http: httpx.Client) -> None:
    prepare(http, "ann", backlog_max=1)
    publish(http, 1)
    response = http.post("/v1/events", json={"n": 2})
    assert (response.status_code, response.json()["limit_name"]) == (429, "backlog_max")
    assert int(response.headers["retry-after"]) >= 1 and http.get(QUEUE).json()["refused"] == 1
    post(http, "ack", receipts=receipts(http))
    wait_until(lambda: http.post("/v1/events", json={"n": 2}).is_success, "the queue has room")


def test_a_secret_is_returned_once_and_headers_never(http: httpx.Client) -> None:
    settings = {"webhook": {"url": HOOK, "headers": {"X-Key": "hunter2"}}}
    secret = http.put(QUEUE, json=settings).json()["secret"]
    rotated = post(http, "rotate-secret")["secret"]
    assert secret.startswith("whsec_") and rotated.startswith("whsec_") and secret != rotated
    responses = [http.put(QUEUE, json=settings), http.post(f"{QUEUE}/resume")]
    responses += map(http.get, (QUEUE, "/v1/queues", "/v1/status", "/metrics", "/console/queues"))
    for response in responses:
        assert response.is_success and "whsec_" not in response.text and "hunter2" not in response.text


@pytest.mark.parametrize(
    "headers",
    [
        '{"X-Key": ["hunter2"]}',
        '"X-Key: hunter2"',
        '{"X-Key": hunter2}',
        '{"X-Key": "hunter2\\n"}',
        '{"X-Key: hunter2": ""}',
    ],
)
def test_errors_do_not_quote_headers(http: httpx.Client, headers: str) -> None:
    response = http.put(QUEUE, content=f'{{"webhook": {{"url": "{HOOK}", "headers": {headers}}}}}')
    assert response.status_code in (400, 422) and "hunter2" not in response.text


def test_invalid_requests_name_the_mistake(http: httpx.Client) -> None:
    http.put(QUEUE)
    for method, path, body, status, text in (
        ("PUT", "/v1/queues/a%20b", "{}", 422, "invalid queue name"),
        ("PUT", QUEUE, '{"name": "other"}', 422, "`name`"),
        ("PUT", QUEUE, '{"name": null}', 422, "`name`"),
        ("PUT", QUEUE, "[]", 422, "object"),
        ("PUT", QUEUE, "{", 400, "not JSON"),
        ("POST", f"{QUEUE}/receive", '{"wait_s": 61}', 422, "at most 60 s"),
        ("POST", f"{QUEUE}/receive", '{"wait": 1}', 422, "wait_s"),
        ("POST", f"{QUEUE}/receive?wait_s=1", "", 422, "query parameters"),
        ("POST", f"{QUEUE}/ack", "", 422, "`receipts`"),
        ("POST", f"{QUEUE}/ack", '{"receipts": ["nonsense"]}', 422, "receipt"),
        ("POST", f"{QUEUE}/rotate-secret", "", 422, "webhook"),
    ):
        response = http.request(method, path, content=body)
        assert response.status_code == status and text in response.json()["detail"], (path, body)


def test_roles_owners_and_tenants_limit_access(served: Cluster, http: httpx.Client) -> None:
    prepare(http, "ann", "bob")
    tenant = http.get("/v1/whoami").json()["tenant"]
    with (
        tenant_client(served, tenant, ["operator"]) as operator,
        tenant_client(served, tenant, ["subscriber"], "bob") as bob,
        tenant_client(served) as outsider,
    ):
        assert operator.get(QUEUE).is_success and post(operator, "replay") == post(operator, "purge")
        assert operator.post(f"{QUEUE}/receive").status_code == operator.put(QUEUE).status_code == 403
        assert outsider.post(f"{QUEUE}/receive").status_code == 404
        assert "queue_backlog" not in outsider.get("/metrics").text
        assert bob.post(f"{QUEUE}/receive").status_code in (403, 404)
        assert "cannot choose `owner_prefix`" in bob.put("/v1/queues/bob", json={"owner_prefix": "b"}).text
        assert bob.put("/v1/queues/bob", json={"owners": ["bob"]}).status_code == 201
        assert [one["name"] for one in bob.get("/v1/queues").json()["items"]] == ["bob"]


def test_the_console_lists_problems_first_and_totals_all(http: httpx.Client) -> None:
    prepare(http, "ann", "bob")
    http.put("/v1/queues/small", json={"owners": ["ann"], "backlog_max": 1})
    publish(http, 1)

    def names(**params: str) -> list[str]:
        found = http.get("/console/queues", params=params).json()
        assert (found["totals"]["count"], found["totals"]["backlog"]) == (2, 3)
        return [one["name"] for one in found["items"]]

    assert http.get("/console/queue?name=q").json()["queue"]["state"] == "no_consumer"
    assert (names(), names(order="backlog"), names(query="MAL")) == (
        ["small", "q"],
        ["q", "small"],
        ["small"],
    )
    post(http, "nack", receipts=receipts(http), delay_s=60)
    assert [one["state"] for one in http.get("/console/queues").json()["items"]] == ["full", "failing"]


@pytest.mark.parametrize("key", ["id", "host,disk", ["host", '`a", "ü`']])
def test_a_key_is_shown_as_it_was_put(served: Cluster, key: str | list[str]) -> None:
    with tenant_client(served) as http:
        first = http.put(QUEUE, json={"key": key})
        second = http.put(QUEUE, json={"key": first.json()["key"]})
        assert first.json()["key"] == second.json()["key"] == key
        assert first.headers["etag"] == second.headers["etag"]


def test_a_listing_that_is_sold_between_two_attempts_leaves_the_retry(http: httpx.Client) -> None:
    prepare(http, "ann", key="id", digest_s=0.01)
    http.post("/v1/events", json=[{"id": 1, "n": 1}, {"id": 2, "n": 2}])
    leased = receipts(http, wait_s=10)
    http.put("/v1/subscriptions/ann", json={"owner": "ann", "expr": "n >= 1"}).raise_for_status()
    http.post("/v1/events", json={"id": 1, "n": 3})  # reported anew during the attempt
    post(http, "nack", receipts=leased)
    http.post("/v1/events", json={"id": 1, "n": -1})
    assert [item["event"]["id"] for item in post(http, "receive", wait_s=10)["items"]] == [2]


def test_every_body_takes_integer_names(http: httpx.Client) -> None:
    assert http.put(QUEUE, json={"owners": [BIG]}).json()["owners"] == [str(BIG)]
    assert http.put(QUEUE, json={"owners": [True]}).status_code == 422
    body = {"rules": [{"id": 0, "owner": 7, "expr": "n >= 0"}], "queues": {"q": {"owners": [7]}}}
    assert http.put("/v1/sets/rules", json=body).json()["added"] == ["0"]
    assert http.post("/v1/explain", json={"id": 0, "event": {"n": 1}}).json()["id"] == "0"
    publish(http, 1)
    assert post(http, "discard", owner=7) == {"count": 1}


def test_rules_that_joined_a_set_are_unchanged_for_apply(http: httpx.Client) -> None:
    forms = [
        {"expr": "n > 1", "valid_from": "2020-01-01"},
        {"expr": {"n": [1]}, "dialect": "eventbridge"},
        {"expr": {"filter": {"n": [1]}, "dialect": "eventbridge"}},
    ]
    rules = [{"id": id, "owner": 7, **form} for id, form in enumerate(forms * 2)]
    for rule in rules[:3]:
        http.put(f"/v1/subscriptions/{rule['id']}?set=rules", json=rule).raise_for_status()
    http.put("/v1/subscriptions/3", json=rules[3]).raise_for_status()
    report = http.post("/v1/subscriptions?set=rules&replace=true", json=[*rules[3:], {"expr": "n >"}]).json()
    assert (report["loaded"], report["replaced"], report["refused"]) == (3, 1, 1)
    assert http.put("/v1/sets/rules", json={"rules": rules}).json()["unchanged_count"] == 6
    assert http.post("/v1/subscriptions?set=no name", json=["n > 1"]).status_code == 422
    http.post("/v1/subscriptions?set=rules", json=["n > 1"]).raise_for_status()
    assert len(http.get("/v1/sets/rules").json()["ids"]) == 7
