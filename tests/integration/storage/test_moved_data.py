"""A cluster starts on data that Kubernetes has opened to the pod's group."""

import stat

import pytest

from pubsub_cluster import Cluster


@pytest.mark.cluster
def test_a_cluster_starts_on_files_that_its_group_can_write(tmp_data_dir):
    with Cluster(tmp_data_dir, workers=1, pin=False) as cluster, cluster.client() as client:
        client.subscribe("price > 1", id="kept")
        client.queue_put("mail")
        client.account_add("site", roles=["publisher"])
        client.publish([{"price": 2}])
    for path in tmp_data_dir, *tmp_data_dir.rglob("*"):
        path.chmod(path.stat().st_mode | (0o2770 if path.is_dir() else 0o660))  # as `fsGroup` does
    with Cluster(tmp_data_dir, workers=1, pin=False) as cluster, cluster.client() as client:
        assert [one.id for one in client.subscriptions()] == ["kept"]
        assert [one["name"] for one in client.account_list()] == ["site"]
        assert [one["backlog"] for one in client.queue_list()] == [1]
    assert stat.S_IMODE(tmp_data_dir.stat().st_mode) == 0o700
