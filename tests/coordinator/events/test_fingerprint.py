"""A batch's content is recognised across restarts."""

from pathlib import Path

import pytest

from pubsub_cluster import Cluster


@pytest.mark.cluster
def test_after_a_restart_only_a_true_retry_is_skipped(tmp_data_dir: Path) -> None:
    with Cluster(tmp_data_dir, pin=False) as cluster, cluster.client(publisher="job") as client:
        client.subscribe("n > 0", owner="ann")
        client.listen("ann", durable="mailer").close()
        for batch_id in ("retried", "reused"):
            client.publish([{"n": 1}], batch_id=batch_id)
        cluster.stop()
        cluster.start()
        client.publish([{"n": 1}], batch_id="retried")
        assert client.status()["durable_receivers"]["waiting"] == 2
        client.publish([{"n": 2}], batch_id="reused")
        assert client.status()["durable_receivers"]["waiting"] == 3
