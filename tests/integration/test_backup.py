"""A backup restores a working service on a new data directory."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from pubsub_cluster import AuthenticationError, Client, Cluster, ForbiddenError
from pubsub_cluster.cli.main import cli
from pubsub_cluster.gateway.webhooks.signing import Signer
from tests.external.servers import free_ports
from tests.support.clusters import WAIT_S_MAX
from tests.support.webhook_server import WebhookServer


def run(cluster: Cluster, *words: object) -> str:
    result = CliRunner().invoke(cli, [*map(str, words), "--data", str(cluster.data_dir)])
    assert result.exit_code == 0, result.output
    return result.output


@pytest.mark.cluster
@pytest.mark.long
@pytest.mark.timeout(240)
def test_clients_and_webhook_targets_need_no_change_after_a_restore(tmp_path):
    endpoint, path = f"tcp://127.0.0.1:{free_ports(1)[0]}", tmp_path / "backup"
    settings = {"listen": endpoint, "webhook_allow": ["127.0.0.1"], "pin": False}
    with WebhookServer() as target:
        with Cluster(**settings) as cluster, cluster.client() as owner:
            account = owner.account_add("shop", tenant="acme", roles=["publisher", "subscriber", "operator"])
            with Client(endpoint=endpoint, credentials=account, timeout_s=WAIT_S_MAX) as shop:
                queues = {"hook": {"webhook": {"url": target.url, "headers": {"X-Key": "k"}}}}
                secret = shop.apply("rules", [{"expr": "n > 0"}], queues=queues).queues[0]["secret"]
                shop.publish([{"n": 1}])
                with pytest.raises(ForbiddenError):
                    shop.backup(path)
            [before] = target.take(1)
            said = run(cluster, "backup", path, "--no-credentials")
            assert "1 queue and 0 accounts" in said and "Not in the backup: accounts" in said
            assert "1 queue and 1 account" in run(cluster, "backup", path)
        with Cluster(**settings) as cluster:
            said = run(cluster, "restore", path, "--yes")
            assert "Added 1 queue and 1 account" in said and "Not in the backup: waiting" in said
            with Client(endpoint=endpoint) as anonymous, pytest.raises(AuthenticationError):
                anonymous.ping()
            with Client(endpoint=endpoint, credentials=account, timeout_s=WAIT_S_MAX) as shop:
                assert shop.sets() == {"rules": 1}
                shop.publish([{"n": 2}])
            while (after := target.take(1)[0]).json["event"] != {"n": 2}:  # the first may be repeated
                pass
    identifier, timestamp_s = after.headers["webhook-id"], int(after.headers["webhook-timestamp"])
    assert Signer([secret], 0).headers(identifier, timestamp_s, after.body).items() <= after.headers.items()
    assert identifier != before.headers["webhook-id"] and after.headers["x-key"] == "k"
