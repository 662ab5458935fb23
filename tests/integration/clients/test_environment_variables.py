"""Who follows ``PUBSUB_CLUSTER_ENDPOINT`` and ``PUBSUB_CLUSTER_CREDENTIALS``, and who never does."""

import asyncio
import json
import os
import pickle
import subprocess
import sys
import urllib.request

import pytest

from pubsub_cluster import AsyncClient, AuthenticationError, CallerError, Client, Cluster, SharedIndex
from pubsub_cluster.pipeline.running_cluster import RunningCluster
from pubsub_cluster.protocol.paths import client_endpoint
from tests.support.clusters import wait_until
from tests.support.commands import run
from tests.support.operator_shell import ROOT
from tests.support.proxy import tcp_cluster
from tests.support.webhook_server import WebhookServer

pytestmark = pytest.mark.cluster

ENDPOINT, CREDENTIALS, DATA = (f"PUBSUB_CLUSTER_{name}" for name in ("ENDPOINT", "CREDENTIALS", "DATA"))
USERS_TEST = """
pytest_plugins = ["pubsub_cluster.testing"]

def test(pubsub_cluster, pubsub_client):
    pubsub_client.subscribe("price > 1")
    with pubsub_cluster.client() as client:
        assert list(client.subscriptions()) == []
"""


@pytest.fixture(scope="module")
def production():
    """A cluster with the rule `production`, and the variables that lead to it."""
    with tcp_cluster(workers=1, pin=False) as cluster, cluster.client() as client:
        client.subscribe("price > 1", id="production")
        yield cluster, {ENDPOINT: cluster.config.listen, CREDENTIALS: cluster.config.site_credentials}


@pytest.fixture(scope="module")
def local():
    with Cluster(workers=1, pin=False) as cluster, cluster.client() as client:
        client.subscribe("price > 1", id="local")
        yield cluster


@pytest.fixture(autouse=True)
def variables(production, local, monkeypatch):
    for name, value in (production[1] | {DATA: str(local.data_dir)}).items():
        monkeypatch.setenv(name, value)


def seen_by(client):
    with client:
        return client.whoami()["account"], [one.id for one in client.subscriptions()]


def listed(*options):
    result = run("list", *options)
    return [json.loads(line)["id"] for line in result.stdout.splitlines()] or result.stderr


def test_clients_and_commands_prefer_the_endpoint_to_the_directory():
    async def account():
        async with AsyncClient() as client:
            return (await client.whoami())["account"]

    assert seen_by(Client()) == ("site", ["production"])
    assert asyncio.run(account()) == "site"
    assert listed() == ["production"]


def test_an_argument_wins_and_does_not_get_the_key(local):
    endpoint = client_endpoint(local.data_dir)
    for client in Client(local.data_dir), Client(endpoint), Client(endpoint=endpoint), local.client():
        assert seen_by(client) == (None, ["local"])
    assert listed("--data", local.data_dir) == listed("--endpoint", endpoint) == ["local"]
    with pytest.raises(AuthenticationError, match="requires a key"):
        seen_by(Client(os.environ[ENDPOINT]))


def test_given_credentials_a_token_or_a_tenant_replace_the_variable(production, monkeypatch):
    with production[0].client() as client:
        ann = client.account_add("ann", tenant="acme", roles=["subscriber"])
    assert seen_by(Client(credentials=ann)) == ("ann", [])
    monkeypatch.setenv(ENDPOINT, client_endpoint(production[0].data_dir))
    assert seen_by(Client(token=ann["token"])) == ("ann", [])
    assert seen_by(Client(tenant="default")) == (None, ["production"])
    assert listed("--tenant", "default") == ["production"]


def test_without_the_endpoint_only_commands_read_the_credentials(production, monkeypatch):
    monkeypatch.setenv(ENDPOINT, "")
    assert seen_by(Client()) == (None, ["local"])
    assert listed("--endpoint", production[1][ENDPOINT]) == ["production"]
    monkeypatch.setenv(CREDENTIALS, "")
    assert listed() == ["local"]


@pytest.mark.parametrize("line", ["start", "login", "doctor", "account list", "quota acme"])
def test_a_command_that_needs_the_directory_asks_for_it(line):
    result = run(*line.split())
    assert result.exit_code == 1 and f"{ENDPOINT} names the cluster" in result.stdout + result.stderr


def test_the_directory_can_still_be_given(local):
    assert run("account", "list", "--json", "--data", local.data_dir).stdout == "[]\n"
    with pytest.raises(CallerError, match=ENDPOINT):
        SharedIndex()
    SharedIndex(local.data_dir).close()


def test_check_asks_the_endpoint(monkeypatch):
    monkeypatch.delenv(CREDENTIALS)
    assert "requires a key" in run("check", "price > 1").stderr


def test_stop_ends_the_cluster_at_the_endpoint(monkeypatch, local):
    cluster = Cluster(workers=1, pin=False)
    monkeypatch.setenv(ENDPOINT, client_endpoint(cluster.data_dir))
    monkeypatch.delenv(CREDENTIALS)
    with cluster:
        assert run("stop", "--timeout", 120).exit_code == 0
        assert "no cluster is running" in listed("--data", cluster.data_dir)
    assert listed("--data", local.data_dir) == ["local"]


def test_spark_sends_the_drivers_choice_to_its_executors(monkeypatch):
    sent = pickle.dumps(RunningCluster())
    monkeypatch.delenv(ENDPOINT)
    monkeypatch.delenv(CREDENTIALS)
    assert seen_by(pickle.loads(sent).client()) == ("site", ["production"])


@pytest.mark.real_start
def test_a_clusters_own_processes_stay_with_it():
    settings = {"workers": 1, "pin": False, "http": "127.0.0.1:0", "webhook_allow": ["127.0.0.1"]}
    with WebhookServer() as server, Cluster(**settings) as cluster, cluster.client() as client:
        client.subscribe_many([{"id": name, "expr": "price > 1"} for name in ("own", "other")])
        client.queue_put("hook", webhook={"url": server.url})
        request = urllib.request.Request(
            f"{cluster.started['http']['url']}/v1/subscriptions/own",
            headers={"authorization": f"Bearer {client.temporary_token()['token']}"},
        )
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60) as reply:
            assert json.load(reply)["id"] == "own"
        client.publish([{"price": 2}])
        assert server.take(1)[0].json["event"] == {"price": 2}
        assert client.verify()["in_store"] == 2


def test_the_job_board_follows_the_variables(tmp_path, monkeypatch):
    pytest.importorskip("django")
    monkeypatch.setenv("JOB_BOARD_DATA", str(tmp_path))
    manage = [sys.executable, ROOT / "examples/job_board/manage.py"]
    subprocess.run([*manage, "migrate", "-v0"], check=True, timeout=300)
    with Client() as client, subprocess.Popen([*manage, "relay"]) as relay:
        try:
            wait_until(lambda: len(client.queue_list()) == 3 or relay.poll(), "the relay makes its queues")
        finally:
            relay.kill()
        assert {one["name"] for one in client.queue_list()} == {"instant", "daily", "weekly"}


def run_pytest(folder, *arguments):
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", *arguments]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_fixtures_start_their_own_cluster(tmp_path):
    (tmp_path / "test_site.py").write_text(USERS_TEST)
    run_pytest(tmp_path)
    assert listed() == ["production"]


def test_this_suite_drops_the_variables():
    run_pytest(ROOT, "tests/protocol/test_paths.py::test_default_data_dir_follows_the_environment")
