"""What `backup` and `restore` do to queues and say about it. `tests/faults/` restores on a new directory."""

import pytest
from click.testing import CliRunner

from pubsub_cluster import CallerError, Cluster, ForbiddenError
from pubsub_cluster.cli.main import cli
from tests.support.clusters import WAIT_S_MAX


def run(cluster: Cluster, *words: object) -> str:
    result = CliRunner().invoke(cli, [*map(str, words), "--data", str(cluster.data_dir)])
    assert result.exit_code == 0, result.output
    return result.output


@pytest.mark.cluster
def test_restore_adds_missing_queues_keeps_others_and_names_what_is_left_out(tmp_path):
    path = tmp_path / "backup"
    with Cluster(pin=False) as cluster, cluster.client() as owner:
        account = owner.account_add("shop", tenant="acme", roles=["publisher", "subscriber", "operator"])
        with cluster.client(token=account["token"], timeout_s=WAIT_S_MAX) as shop:
            shop.apply("rules", [{"expr": "n > 0"}], queues={"kept": {}, "deleted": {}})
            shop.publish([{"n": 1}])
            with pytest.raises(ForbiddenError):
                shop.backup(path, full=False)
            assert owner.backup(path, full=False)["accounts"] == 1
            said = run(cluster, "backup", path, "--rules-only", "--no-credentials")
            assert "2 queues and 0 accounts" in said and "Not in the backup: accounts" in said
            shop.queue_delete("deleted")
            said = run(cluster, "restore", path, "--yes")
            assert "Added 1 queue and 0 accounts; kept 1 queue" in said and "waiting notifications" in said
            shop.publish([{"n": 2}])
            assert [one.event["n"] for one in shop.queue_receive("kept")] == [1, 2]
            assert [one.event["n"] for one in shop.queue_receive("deleted")] == [2]
            assert shop.sets() == {"rules": 1} and owner.queue_list() == []


@pytest.mark.cluster
def test_a_webhook_restored_without_credentials_resumes_only_with_new_ones(tmp_path):
    plain = {"url": "https://shop.invalid"}  # without a path, so the backup has it whole
    webhooks = {"plain": plain, "headers": plain | {"headers": {"Authorization": "hush"}}, "put": plain}
    with Cluster(pin=False) as cluster, cluster.client(timeout_s=WAIT_S_MAX) as client:
        for name, webhook in webhooks.items():
            client.queue_put(name, webhook=webhook)
        client.backup(tmp_path / "backup", full=False, credentials=False)
        for name in webhooks:
            client.queue_delete(name)
        assert client.restore(tmp_path / "backup")["queues_suspended"] == 3
        with pytest.raises(CallerError, match="without its secret"):
            client.queue_resume("plain")
        assert client.queue_rotate_secret("plain") != client.queue_rotate_secret("headers")
        assert client.queue_resume("plain")["suspended"] is None
        with pytest.raises(CallerError, match="without its header values"):
            client.queue_resume("headers")
        assert "secret" not in client.queue_put("headers", webhook=webhooks["headers"])
        assert client.queue_put("put", webhook=plain)["secret"]
        assert not any(queue["suspended"] for queue in client.queue_list())
