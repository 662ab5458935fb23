"""A `queue_put` changes only what it names, and never shows or moves a webhook's credentials."""

import pytest

from pubsub_cluster import CallerError, Cluster
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain
from tests.support.webhook_server import WebhookServer

ORIGIN = "https://shop.invalid:8443"
HOOK = {"url": f"{ORIGIN}/services/HIDDEN?key=HIDDEN", "headers": {"Authorization": "HIDDEN"}}


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    return cluster.client()


def account(cluster, name, **settings):
    token = cluster.client().account_add(name, **{"roles": ["subscriber"]} | settings)["token"]
    return cluster.client(token=token)


def stored_webhook(cluster):
    return cluster.parts.durable.outbox.queues.named("default", "q").defined.settings.webhook


def test_raising_a_limit_keeps_the_owners_and_the_deduplication(cluster, client):
    client.queue_put("q", owner_prefix="daily/", key="id", notify_once=True)
    for owner in "daily/ann", "bob":
        client.subscribe("price < 100", owner=owner)
    client.publish({"id": 7, "price": 80})
    assert len(drain(client, "q")) == 1
    client.queue_put("q", backlog_max=40_000_000)
    cluster.stop()
    cluster.start()
    client.publish([{"id": 7, "price": 70}, {"id": 8, "price": 70}])
    assert [(item.owner, item.event["id"]) for item in drain(client, "q")] == [("daily/ann", 8)]


def test_none_resets_a_setting_and_a_conflict_with_a_kept_one_is_explained(client):
    client.queue_put("q", key="id", notify_once=True, cooldown_s=5)
    assert client.queue_put("q", cooldown_s=None)["cooldown_s"] == 0
    with pytest.raises(CallerError, match=r"`notify_once` needs a `key`.*keeps its other settings"):
        client.queue_put("q", key=None)
    assert client.queue_put("q", key=None, notify_once=None)["key"] is None


def test_a_setting_replaces_its_alternative(client):
    client.queue_put("q", owner_prefix="a", digest_at="08:00", time_zone="Europe/Berlin")
    assert client.queue_put("q", digest_at="09:00")["time_zone"] == "Europe/Berlin"
    stored = client.queue_put("q", owners=["bob"], digest_s=5)
    assert [stored[name] for name in ("owner_prefix", "digest_at", "time_zone")] == [None, None, "UTC"]
    stored = client.queue_put("q", owner_prefix="", digest_at="08:00")
    assert (stored["owners"], stored["digest_s"]) == (None, 0)


def test_apply_resets_what_its_files_omit(cluster, client):
    client.queue_put("q", owners=["bob"], webhook=HOOK | {"batch_max": 5})
    rules, queues = [{"expr": "n = 1"}], {"q": {"webhook": {"url": HOOK["url"]}}}
    assert client.apply("set", rules, queues=queues).queues == [{"name": "q", "change": "changed"}]
    assert client.queue_get("q")["owners"] is None
    assert (stored_webhook(cluster).batch_max, stored_webhook(cluster).headers) == (1, {})
    assert not client.apply("set", rules, queues=queues)


def test_nothing_shows_the_path_of_a_url(cluster, client):
    operator = account(cluster, "prometheus", roles=["operator"])
    shown = [client.queue_put("q", webhook=HOOK), client.status(), operator.status(), operator.queue_list()]
    assert "HIDDEN" not in str(shown) and operator.queue_get("q")["webhook"]["url"] == ORIGIN


def test_a_listed_url_cannot_be_put_back(cluster, client):
    client.queue_put("q", webhook=HOOK)
    with pytest.raises(CallerError, match="lacks its path"):
        client.queue_put("q", webhook={"url": ORIGIN, "timeout_s": 3})
    client.queue_put("q", webhook={"timeout_s": 3})
    assert (stored_webhook(cluster).url, stored_webhook(cluster).headers) == (HOOK["url"], HOOK["headers"])


def test_stored_headers_follow_a_url_only_within_the_same_host_and_account(cluster):
    first, second = account(cluster, "first"), account(cluster, "second")
    first.queue_put("q", webhook=HOOK)
    first.queue_put("q", webhook={"url": f"{ORIGIN}/new"})
    assert stored_webhook(cluster).headers == HOOK["headers"]
    for who, url in (first, "https://other.invalid/new"), (second, f"{ORIGIN}/mine"):
        with pytest.raises(CallerError, match="stored headers are not sent"):
            who.queue_put("q", webhook={"url": url})
    assert second.queue_put("q", webhook={"url": f"{ORIGIN}/mine", "headers": None})["secret"]
    assert stored_webhook(cluster).headers == {}


def test_only_a_put_with_the_url_resumes_the_webhook_of_a_revoked_account(cluster, client):
    account(cluster, "leaver").queue_put("q", webhook=HOOK)
    client.account_revoke("leaver")
    assert "leaver" in client.queue_put("q", backlog_max=5, webhook={"timeout_s": 3})["suspended"]
    assert client.queue_put("q", webhook={"url": f"{ORIGIN}/ours"})["suspended"] is None


def test_resuming_a_webhook_does_not_hand_over_its_headers(cluster, client):
    account(cluster, "leaver").queue_put("q", webhook=HOOK)
    client.account_revoke("leaver")
    (other := account(cluster, "other")).queue_resume("q")
    other.queue_rotate_secret("q")
    with pytest.raises(CallerError, match="stored headers are not sent"):
        other.queue_put("q", webhook={"url": f"{ORIGIN}/mine"})


def test_a_personal_queue_stops_dropping_when_it_serves_others(cluster, client):
    assert account(cluster, "ann", owner="ann").queue_put("q")["on_full"] == "drop_oldest"
    assert client.queue_put("q", cooldown_s=5)["on_full"] == "drop_oldest"
    assert client.queue_put("q", owners=["ann", "bob"])["on_full"] == "refuse"


@pytest.mark.cluster
def test_a_new_url_gets_only_the_notifications_of_the_same_owner():
    with Cluster(pin=False, webhook_allow=["127.0.0.1"]) as cluster, cluster.client() as client:
        with WebhookServer() as target:
            client.queue_put("q", owners=["bob"], webhook={"url": f"{target.url}-old"})
            client.subscribe("kind = 'payslip'", owner="ann")
            client.subscribe("kind = 'order'", owner="bob")
            client.queue_put("q", webhook={"url": target.url})
            client.publish([{"kind": "payslip"}, {"kind": "order"}])
            [request] = target.take(1)
        assert (request.path, request.json["owner"]) == ("/hook?key=SECRET", "bob")
        assert client.queue_get("q")["queued"] == 1


@pytest.mark.cluster
def test_a_backup_without_credentials_lacks_the_path_and_asks_for_it(tmp_path):
    with Cluster(pin=False) as cluster, cluster.client() as client:
        client.queue_put("q", owners=["bob"], webhook=HOOK)
        client.backup(tmp_path / "backup", full=False, credentials=False)
        assert b"HIDDEN" not in (tmp_path / "backup").read_bytes()
        client.queue_delete("q")
        assert "whole URL" in client.restore(tmp_path / "backup")["warnings"][0]
        with pytest.raises(CallerError, match="without the path"):
            client.queue_resume("q")
        for webhook, problem in ({"url": HOOK["url"]}, "header values"), (HOOK | {"url": ORIGIN}, "its path"):
            with pytest.raises(CallerError, match=problem):
                client.queue_put("q", webhook=webhook)
        assert "secret" not in client.queue_put("q", attempts_max=3)
        stored = client.queue_put("q", webhook=HOOK)
        assert stored["secret"] and (stored["suspended"], stored["owners"]) == (None, ["bob"])
