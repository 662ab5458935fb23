"""The queues, webhooks and sets of a release continue where they were."""

import json
from pathlib import Path

import pytest
from record_alerts import VERSIONS
from record_queues import ALARM_TENANT, EVENTS, FREEZER, RULES, TENANT, start
from record_release import unpack
from standardwebhooks import Webhook

from pubsub_cluster.protocol.queues import Webhook as Settings
from tests.support.webhook_server import WebhookServer

WITH_ALARMS = ["0.3.0", *VERSIONS]
pytestmark = pytest.mark.parametrize("version", ["c594799", "0.2.0", *WITH_ALARMS])
SETTINGS = ("owners", "include", "attempts_max", "on_full", "digest_s", "key", "key_ttl_s")


@pytest.fixture
def stored(version: str, tmp_data_dir: Path) -> Path:
    unpack(version, tmp_data_dir)
    (tmp_data_dir / "queues").chmod(0o700)
    return tmp_data_dir


def assert_defined(client, recorded, names):
    for name, queue in recorded.items():
        now = client.queue_get(name)
        if queue.get("key_ttl_s") == 30 * 86_400:  # the default, which is now shown as unset
            queue = queue | {"key_ttl_s": None}
        if queue["webhook"]:  # it dropped by default, and its whole URL was shown
            origin = Settings(queue["webhook"]["url"]).origin
            queue = queue | {"on_full": "refuse", "webhook": queue["webhook"] | {"url": origin}}
        assert all(now[one] == queue[one] for one in names if one in queue), (now, queue)
        assert (queue["webhook"] or {}).items() <= (now["webhook"] or {}).items()
    assert client.set_members("offers") == ["cheap", "paused"]
    plan = client.apply("offers", RULES)
    assert not (plan.added or plan.changed or plan.removed)


def drain(client, name):
    received = []
    while client.queue_get(name)["backlog"]:
        items = client.queue_receive(name, wait_s=60)
        assert items
        client.queue_ack(name, items)
        received += items
    return received


def alarms_after(cluster, *readings):
    with cluster.client(tenant=ALARM_TENANT) as client:
        client.publish([FREEZER | {"celsius": one} for one in readings])
        return [(item.state, item.event["celsius"]) for item in drain(client, "alarms")]


@pytest.mark.cluster
def test_released_queues_deliver_what_was_waiting(stored, version):
    recorded = json.loads((stored / "queues.json").read_text())
    with (
        WebhookServer() as target,
        start(stored / "queues") as cluster,
        cluster.client(tenant=TENANT) as client,
    ):
        assert_defined(client, recorded["queues"], (*SETTINGS, "backlog", "dead_letters", "suspended"))
        assert client.queue_replay("plain") == 1
        for name in recorded["queues"].keys() - {"hook"}:
            items = drain(client, name)
            assert sorted((item.event for item in items), key=str) == EVENTS, name
            assert {item.ids for item in items} == {("cheap",)}
            assert name != "plain" or items[0].metadata == [RULES[0]["metadata"]]

        client.queue_put("hook", webhook={"url": target.url, "body": "event", "headers": None})
        client.queue_resume("hook")
        signed = [Webhook(recorded["secret"]).verify(one.body, one.headers) for one in target.take(3)]
        assert sorted(signed, key=str) == EVENTS

        if "keyed" in recorded["queues"]:
            new = {"id": 4, "price": 4}
            client.publish([*EVENTS, new])
            assert [item.event for item in drain(client, "keyed")] == [new]
        if version in WITH_ALARMS:
            assert alarms_after(cluster, 7, 10, 5) == [("matched", 9), ("cleared", 5)]


@pytest.mark.cluster
def test_released_backup_restores_sets_and_queues(stored, version):
    recorded = json.loads((stored / "queues.json").read_text())["queues"]
    with start(stored / "new") as cluster:
        with cluster.client() as owner:
            owner.restore(stored / "queues.backup")
        with cluster.client(tenant=TENANT) as client:
            assert_defined(client, {} if version == "c594799" else recorded, SETTINGS)  # it saved no queues
        if version in WITH_ALARMS:
            assert alarms_after(cluster, 10, 7, 5) == [("matched", 10), ("cleared", 5)]
