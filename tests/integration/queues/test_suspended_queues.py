"""A start on a backup, or with `--suspend-queues`, holds all queues and their timers."""

import os
import signal
from unittest import mock

import psutil
import pytest
from click.testing import CliRunner

from pubsub_cluster import Client, PubSubWarning
from pubsub_cluster.base.tenants import Scope
from pubsub_cluster.cli.main import cli
from pubsub_cluster.client import blocking
from pubsub_cluster.health.status import health
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.protocol.queues import QueueAction
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain
from tests.support.recovery import put_copy_in_place, start_once_with
from tests.support.webhook_server import WebhookServer


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    client = cluster.client()
    client.subscribe("open = true", id="open")
    return client


def restart(cluster, **settings):
    cluster.stop()
    start_once_with(cluster, **settings)


def doors(client, name):
    return [(one.event["door"], one.state) for one in drain(client, name)]


def run(*arguments):
    return CliRunner().invoke(cli, list(map(str, arguments)))


@pytest.mark.parametrize(("given", "count"), [(None, 2), (False, 0)])
def test_the_first_start_on_a_backup_suspends_every_tenants_queues(cluster, client, tmp_path, given, count):
    client.queue_put("mail")
    cluster.client(tenant="shop").queue_put("mail")
    client.publish({"door": 1, "open": True})
    client.backup(tmp_path / "backup")
    put_copy_in_place(cluster, tmp_path / "backup")
    start_once_with(cluster, suspend_queues=given)
    restart(cluster)
    assert bool(doors(client, "mail")) == (given is False)
    assert client.queue_resume_all()["count"] == count
    restart(cluster)
    assert bool(doors(client, "mail")) == (given is None)


def test_no_timer_fires_until_the_queue_is_resumed(cluster, client):
    settings = {"key": "door", "hold_s": 40, "notify_cleared": True}
    client.queue_put("doors", **settings)
    client.queue_put("plain")
    client.publish([{"door": n, "open": True} for n in range(3)])
    restart(cluster, suspend_queues=True)
    cluster.advance(60)
    restart(cluster)
    client.queue_put("doors", **settings)
    client.queue_put("later")
    client.publish([{"door": 0, "open": False}, {"door": 1, "open": True}])
    client.publish({"door": 1, "open": False})
    assert doors(client, "doors") == doors(client, "plain") == [] != doors(client, "later")
    assert "2 queues are suspended" in health(client.status()).problems[0]
    assert client.queue_resume("doors")["suspended"] is None
    cluster.advance(1)
    assert doors(client, "doors") == [(2, "matched")] and doors(client, "plain") == []
    assert client.queue_resume_all() == {"count": 1, "still_suspended": 0}
    restart(cluster)
    assert len(doors(client, "plain")) == 4 and health(client.status()).verdict == "healthy"


def test_each_queue_counts_silence_only_while_it_is_not_suspended(cluster, client):
    for name in "first", "second":
        client.queue_put(name, key="door", silence_s=10, notify_cleared=True)
    client.publish({"door": 0, "open": True})
    cluster.advance(4)
    restart(cluster, suspend_queues=True)
    client.update("open", enabled=False)  # a pause within the suspension must not count twice
    cluster.advance(5)
    client.update("open", enabled=True)
    client.publish({"door": 1, "open": True})
    cluster.advance(20)
    restart(cluster)
    for name in "first", "second":
        client.queue_resume(name)
        for seconds, expected in (5, []), (2, [(0, "matched")]), (2, []), (2, [(1, "matched")]):
            cluster.advance(seconds)
            assert doors(client, name) == expected


def test_a_tenant_resumes_only_its_own_queues(cluster, client, monkeypatch):
    monkeypatch.setattr("pubsub_cluster.coordinator.handlers.queues.RESUMED_TOGETHER", 2)
    for tenant in "default", "a", "b":
        for name in "xyz":
            cluster.client(tenant=tenant).queue_put(name)
    restart(cluster, suspend_queues=True)
    assert cluster.client(tenant="a").queue_resume_all()["count"] == 3
    with mock.patch("pubsub_cluster.cli.common.connect_client", lambda *_, **__: cluster.client()):
        assert run("queue", "resume").exit_code == run("queue", "resume", "x", "--all").exit_code == 2
        assert run("queue", "resume", "--all").stdout == "Resumed 6 queues.\n"
    assert health(client.status()).verdict == "healthy"


@pytest.mark.parametrize("tenant", ["default", "a", "typo"])
def test_resuming_all_warns_of_a_tenant_without_queues(cluster, tenant):
    cluster.client(tenant="a").queue_put("q")
    with mock.patch(
        "pubsub_cluster.cli.common.connect_client", lambda *_, **__: cluster.client(tenant=tenant)
    ):
        done = run("queue", "resume", "--all")
    assert (done.exit_code, done.stdout) == (0, "Resumed 0 queues.\n")
    assert ("the tenant typo has no queues" in done.stderr) == bool(done.stderr) == (tenant == "typo")


def test_an_owners_account_is_told_that_it_has_resumed_nothing(cluster, client):
    token = client.account_add("ann", roles=["subscriber"], owner="ann")["token"]
    client.queue_put("q", owners=["ann"])
    restart(cluster, suspend_queues=True)
    with pytest.warns(PubSubWarning, match="still suspended"):
        assert cluster.client(token=token).queue_resume("q")["suspended"]
    with mock.patch("pubsub_cluster.cli.common.connect_client", lambda *_, **__: cluster.client(token=token)):
        done = run("queue", "resume", "q")
    assert done.exit_code == 0 and "--owner cannot end that" in done.stdout


@pytest.mark.cluster
@pytest.mark.real_start
def test_a_supervised_recovery_posts_only_after_the_resume(tmp_data_dir):
    def start(folder, *options):
        usual = "--detach", "--no-pin", "--workers=1", "--webhook-allow=127.0.0.1"
        return run("start", "--data", folder, *usual, *options)

    earlier_children = set(psutil.Process().children())
    data, backup = tmp_data_dir / "data", tmp_data_dir / "backup"
    with WebhookServer() as server:
        try:
            start(data)
            with Client(data) as client:
                client.subscribe_many({"owner": owner, "expr": "n = 1"} for owner in ("ann", "bob"))
                client.queue_put("mail", webhook={"url": server.url})
                client.queue_put("gone", webhook={"url": server.url})
                blocking.run(
                    client._session.ask(Op.QUEUE, {"action": "suspend", "name": "gone", "error": "410"})
                )
                client.backup(backup, full=True)
            said = start(backup, "--supervise").stderr
            assert "starting from a backup of 20" in said and "2 queues are suspended" in said
            with Client(backup, timeout_s=60) as client:
                client.publish({"n": 1})
                client.erase_owner("ann")
                assert client.queue_resume_all() == {"count": 2, "still_suspended": 1}
                assert server.take(1)[0].json["owner"] == "bob"
                client.backup(tmp_data_dir / "rules.packed", full=False)
                client.restore(tmp_data_dir / "rules.packed")
                os.kill(client.status()["pid"], signal.SIGKILL)
                assert [one["suspended"] for one in client.queue_list()] == [None, "410"]
        finally:
            for folder in data, backup:
                run("stop", "--data", folder)
            psutil.wait_procs(set(psutil.Process().children()) - earlier_children, timeout=60)


def test_an_account_that_is_bound_to_an_owner_cannot_end_the_suspension(cluster, client):
    client.queue_put("q", owners=["ann"])
    restart(cluster, suspend_queues=True)
    held = cluster.parts.durable.outbox.queues.named("default", "q").defined
    for owner in "ann", None:
        after = cluster.parts.queue_handler._redefined(
            held, QueueAction("resume"), Scope("default", owner), ""
        )
        assert after.is_catching_up == (owner == "ann")
