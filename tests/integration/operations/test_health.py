"""Each kind of failure changes the verdict, writes a log line and moves a metric."""

import contextlib
import functools
import re
import subprocess
import threading
import time
from pathlib import Path

import psutil
import pytest
import yaml
from click.testing import CliRunner
from prometheus_client.parser import text_string_to_metric_families

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import ClusterError, StoreError
from pubsub_cluster.cli.main import cli
from pubsub_cluster.gateway.prometheus import exposition
from pubsub_cluster.health.status import health
from tests.support.clusters import wait_until
from tests.support.gateways import raw_request, raw_response, tenant_client

pytestmark = pytest.mark.cluster
DOCS = Path(__file__).parents[3] / "docs" / "operations"
LARGE = f"a IN ({','.join(map(str, range(8_000)))})"


@pytest.fixture
def log(tmp_path):
    return tmp_path / "cluster.log"


@pytest.fixture
def cluster(log, monkeypatch):
    settings = {"http": "127.0.0.1:0", "worker_silence_s": 5.0, "durable_notifications_max": 5}
    with log.open("wb") as file:
        monkeypatch.setattr(subprocess, "Popen", functools.partial(subprocess.Popen, stderr=file))
        with Cluster(pin=False, **settings) as cluster:
            monkeypatch.undo()
            yield cluster


@pytest.fixture
def client(cluster):
    with cluster.client() as client:
        yield client


def metric(client, name):
    families = text_string_to_metric_families(exposition(client.status()))
    return sum(
        one.value for family in families for one in family.samples if one.name == f"pubsub_cluster_{name}"
    )


def problems(client):
    return " | ".join(health(client.status()).problems)


def logged(log, text):
    wait_until(lambda: text in log.read_text(), f"the log has {text!r}")


def child(cluster, module):
    for process in psutil.Process(cluster.started["pid"]).children():
        with contextlib.suppress(psutil.Error):
            if module in " ".join(process.cmdline()):
                return process


def test_every_kind_of_frozen_child_is_reported_and_replaced(cluster, client, log):
    client.subscribe(LARGE)
    client.publish([{"x": 1}], valid_until=int(time.time() + 600) * 10**6)
    assert client.subscribe("x = 1").retained.count == 1
    modules = ("gateway.process", "compiler_process", "retained.process", "tuner.process", "workers.process")
    frozen = [child(cluster, module) for module in modules]
    for process in frozen:
        process.suspend()
    wait_until(lambda: "frozen, and about to be replaced" in problems(client), "the verdict changes")
    wait_until(lambda: not any(process.is_running() for process in frozen), "all are gone")
    assert metric(client, "unresponsive_children_total") == 5 and metric(client, "retained_lost_total") == 1
    assert "unresponsive processes killed in the last minute: 5" in problems(client)
    logged(log, f"gateway (pid {frozen[0].pid}) is unresponsive")
    client.subscribe(LARGE)
    with tenant_client(cluster) as http:
        assert http.post("/v1/events", json={"x": 1}).status_code == 200


def test_requests_that_need_a_frozen_child_fail_clearly(tmp_data_dir):
    with Cluster(tmp_data_dir, pin=False, worker_silence_s=600.0) as cluster, cluster.client() as client:
        client.subscribe(LARGE)
        client.publish([{"x": 1}], valid_until=int(time.time() + 600) * 10**6)
        client.subscribe("x = 1")
        retainer = child(cluster, "retained.process")
        retainer.suspend()
        assert "frozen or busy retainer" in str(client.subscribe("x = 1").retained.error)
        retainer.resume()
        assert client.subscribe("x = 1").retained.count == 1
        child(cluster, "compiler_process").suspend()
        with pytest.raises(ClusterError, match="ended or froze"):
            client.subscribe(LARGE)
        assert client.subscribe(LARGE).handle


def test_frozen_maintenance_process_is_replaced_and_its_job_completes(cluster, client, tmp_path):
    def freeze():
        while (process := child(cluster, "maintenance.process")) is None:
            time.sleep(0.001)
        process.suspend()

    thread = threading.Thread(target=freeze, daemon=True)
    thread.start()
    client.backup(tmp_path / "backup", full=False)
    assert (tmp_path / "backup").exists() and metric(client, "unresponsive_children_total") == 1


def test_dropped_notifications_degrade_the_verdict(cluster, client, log):
    client.subscribe("n >= 0", owner="ann")
    client.queue_put("mail", backlog_max=5, on_full="drop_oldest")
    assert health(client.status()) == ("healthy", []) and metric(client, "health") == 0
    for n in range(8):
        client.publish([{"n": n}])
    assert "durable notifications dropped in the last minute: 3" in problems(client)
    client.queue_delete("mail")
    assert metric(client, "durable_dropped_total") == 3 and metric(client, "health") == 1
    logged(log, "durable notifications dropped: ")
    with cluster.client(notified_by="unicast") as slow:
        slow.listen("ann")
        while not metric(client, "notifications_dropped_total"):
            for pending in [client.publish_soon([{"n": 0, "pad": "x" * 500}]) for _ in range(500)]:
                pending.result()
    assert "notifications dropped for slow listeners" in problems(client)


def test_stopped_delivery_of_any_tenant_degrades_the_verdict_and_leaves_the_cluster_ready(cluster, client):
    client.quota("acme", durable_backlog=5)
    token = client.account_add("watcher", roles=["operator"])["token"]
    with cluster.client(tenant="acme") as acme, cluster.client(token=token) as watcher:
        acme.subscribe("n >= 0", owner="ann")
        acme.queue_put("daily", digest_s=86_400)
        acme.publish([{"n": 0}])
        assert metric(watcher, "queues_backlog") == 1 and metric(watcher, "queues_overdue_seconds") == 0
        assert problems(watcher) == "" and "daily" not in str(watcher.status())
        acme.queue_put("mail", attempts_max=1)
        acme.publish([{"n": 1}])
        wait_until(lambda: metric(watcher, "queues_overdue_seconds") > 0, "a notification is late")
        acme.queue_nack("mail", acme.queue_receive("mail", wait_s=10))
        assert problems(watcher) == "new dead letters in the last minute: 1"
        acme.publish([{"n": 2}])
        assert "1 tenant cannot publish" in problems(watcher) and metric(watcher, "tenants_blocked") == 1
        with tenant_client(cluster) as http:
            assert http.get("/readyz").status_code == 200
        acme.queue_delete("daily")
        assert metric(watcher, "tenants_blocked") == 0


def test_failing_writes_make_the_cluster_unhealthy_until_they_succeed_again(cluster, client, log):
    coordinator = psutil.Process(cluster.started["pid"])
    limits = coordinator.rlimit(psutil.RLIMIT_FSIZE)
    coordinator.rlimit(psutil.RLIMIT_FSIZE, (2_048, limits[1]))
    with pytest.raises(StoreError):
        client.subscribe("x = 1")
    assert health(client.status()).verdict == "unhealthy" and "writes to the change log fail" in problems(
        client
    )
    assert metric(client, "writes_failing") == 1 and metric(client, "write_failures_total") >= 1
    check = ["status", "--check", "--data", str(cluster.data_dir)]
    assert [CliRunner().invoke(cli, one).exit_code for one in (check, [check[0], *check[2:]])] == [1, 0]
    coordinator.rlimit(psutil.RLIMIT_FSIZE, limits)
    wait_until(lambda: not metric(client, "writes_failing"), "writes succeed")
    assert health(client.status()).verdict == "degraded"
    assert CliRunner().invoke(cli, check).exit_code == 0
    logged(log, "failed writes: ")


def test_the_alert_rules_name_documented_metrics_that_a_cluster_serves(cluster, client, tmp_path):
    client.backup(tmp_path / "backup", full=True)  # without one, there is no age to serve
    (group,) = yaml.safe_load((DOCS / "alerts.yml").read_text())["groups"]
    named = {name for rule in group["rules"] for name in re.findall(r"pubsub_cluster_(\w+)", rule["expr"])}
    with tenant_client(cluster, "default") as http:
        served = set(re.findall(r"^pubsub_cluster_(\w+)", http.get("/metrics").text, re.MULTILINE))
    assert len(named) > 10 and named - served == set()
    assert {name for name in named if name not in (DOCS / "monitor.md").read_text()} == set()


def test_an_open_http_request_is_answered_when_the_cluster_stops(cluster, client):
    with tenant_client(cluster) as http:
        assert http.post("/v1/events", json={"x": 1}).status_code == 200
        with raw_request(http, "POST", "/v1/events", "Expect: 100-continue", length=7) as connection:
            assert b" 100 " in connection.recv(100)
            client.stop_cluster()
            connection.sendall(b'{"x":1}')
            assert raw_response(connection).status == 200
