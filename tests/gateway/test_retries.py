"""A retry with the same `Idempotency-Key` repeats nothing, and only its own sender's."""

import httpx
import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.coordinator.transport.reply_cache import REPLIES_MAX
from tests.support.clusters import wait_until
from tests.support.gateways import http_client, tenant_client

pytestmark = [pytest.mark.cluster, pytest.mark.xdist_group("gateway_retries")]
NAME = "n" * 1_000  # so that few rows fill a batch
ROW_COUNT, HITS = 10_000, range(0, 10_000, 100)
TABLE = f"n,{NAME}\n" + "".join(f"{n},x\n" for n in range(ROW_COUNT))


def login(cluster: Cluster) -> httpx.Client:
    with cluster.client() as client:
        return http_client(cluster.started["http"]["url"], client.temporary_token()["token"])


def post(http: httpx.Client, key: str, table: str = TABLE) -> httpx.Response:
    return http.post(
        "/v1/events", content=table, headers={"content-type": "text/csv", "idempotency-key": key}
    )


def taken(http: httpx.Client) -> list[int]:
    items = http.post("/v1/queues/q/receive", json={"max": 1_000}).raise_for_status().json()["items"]
    if items:
        http.post("/v1/queues/q/ack", json={"receipts": [one["receipt"] for one in items]}).raise_for_status()
    return [one["event"]["n"] for one in items]


def prepare(http: httpx.Client, **settings: int) -> None:
    http.delete("/v1/queues/q")
    http.put("/v1/queues/q", json=settings).raise_for_status()
    http.put("/v1/subscriptions/s", json={"expr": f"n IN {tuple(HITS)}", "owner": "ann"}).raise_for_status()


def evict_replies(cluster: Cluster) -> None:
    with cluster.client() as client:
        for number in range(REPLIES_MAX + 1):
            client.publish_soon({"other": 1}, batch_id=str(number))
        client.flush()


@pytest.mark.parametrize("meanwhile", ["login", "traffic"])
def test_a_table_goes_on_at_the_batch_that_was_refused(served: Cluster, meanwhile: str) -> None:
    with login(served) as first, login(served) as second:
        prepare(first, backlog_max=30)
        http, found, counts = first, [], set()

        def is_published() -> bool:
            nonlocal http
            if (response := post(http, meanwhile)).status_code == 429:
                counts.add(response.json()["published_count"])
            found.extend(taken(http))
            assert len(found) == len(set(found))
            if meanwhile == "login":
                http = second
            elif not response.is_success:
                evict_replies(served)
            return response.is_success

        wait_until(is_published, "the table is published")
        assert found == list(HITS) and len(counts) == 2
        replayed = post(http, meanwhile)
        assert replayed.headers["idempotent-replayed"] == "true" and not taken(http)
        assert [at for at, ids in enumerate(replayed.json()["matches"]) if ids] == found


def test_the_key_of_a_table_that_is_published_in_part_fits_no_other(http: httpx.Client) -> None:
    prepare(http, backlog_max=30)
    assert post(http, "k").json()["published_count"]
    assert post(http, "k", TABLE + "0,x\n").status_code == 422


def test_login_tokens_share_their_keys_and_accounts_do_not(served: Cluster) -> None:
    with served.client() as client:
        token = client.account_add("login", roles=["publisher", "subscriber", "operator"])["token"]
    with (
        login(served) as first,
        login(served) as second,
        http_client(served.started["http"]["url"], token) as account,
        tenant_client(served) as stranger,
    ):
        prepare(first)
        prepare(stranger)
        for http, expected in (first, [0]), (second, []), (account, [0]), (stranger, [0]):
            post(http, "shared", "n\n0\n").raise_for_status()
            assert taken(http) == expected
