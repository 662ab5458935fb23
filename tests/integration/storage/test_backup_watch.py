"""The status shows how backups go, and one that hangs is given up."""

import io
import os
from unittest import mock

import pytest

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.cli.cluster.status_summary import summary
from pubsub_cluster.coordinator.maintenance import jobs
from pubsub_cluster.coordinator.maintenance.full_backup.live_database import LiveDatabase
from pubsub_cluster.coordinator.storage.reserve import Reserve
from pubsub_cluster.gateway.prometheus import exposition
from pubsub_cluster.health.status import health
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain

NO_PID = 2**22 + 1


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        yield cluster


def hanging_backup(cluster, path):
    """Return a job whose process holds its read, and does not end even when it is killed."""
    reading = LiveDatabase(cluster.data_dir / "outbox.sqlite")
    process = mock.Mock(pid=NO_PID, stdout=io.BytesIO(), poll=lambda: None, kill=reading.close)
    with mock.patch.object(jobs, "_spawned", return_value=process):
        job = cluster.parts.maintenance.submit("backup", "digest", str(path), is_full=True)
        assert cluster.run_until(lambda: job.state == "running")
    return job


def test_a_failure_shows_until_a_backup_succeeds(cluster, tmp_data_dir):
    client = cluster.client()
    assert "backup_age_seconds" not in exposition(client.status())
    client.backup(tmp_data_dir / "full", full=True)
    cluster.advance(7_200)
    with pytest.raises(StoreError):
        client.backup(tmp_data_dir / "unmounted" / "full", full=True)
    cluster.crash()
    cluster.start()
    client.backup(tmp_data_dir / "rules.packed", full=False)
    status = client.status()
    assert "the last full backup failed" in health(status).problems[0] and "began 2" in summary(status)
    assert "backup_age_seconds 720" in exposition(status) and "last_backup_failed 1" in exposition(status)
    client.backup(tmp_data_dir / "full", full=True)
    assert health(status := client.status()).verdict == "healthy" and status["durable"]["backup_age_s"] < 5


def test_a_backup_without_progress_makes_way_for_the_next(cluster, tmp_data_dir):
    job = hanging_backup(cluster, tmp_data_dir / "full")
    cluster.advance(590)
    assert job.state == "running"
    cluster.advance(20)
    assert "made no progress" in health(cluster.client().status()).problems[0]
    assert cluster.client().backup(tmp_data_dir / "full", full=True)["full"]


def test_a_backup_that_hangs_is_given_up_before_the_volume_is_full(cluster, tmp_data_dir):
    def free_bytes(_):
        return (20 << 20) - sum(path.stat().st_size for path in cluster.data_dir.iterdir())

    client = cluster.client()
    client.subscribe("n >= 0")
    client.queue_put("mail")
    cluster.patch.setattr(Reserve, "free_bytes", free_bytes)
    job = hanging_backup(cluster, tmp_data_dir / "full")
    for n in range(40):
        client.publish([{"n": n, "text": os.urandom(10_000).hex()} for _ in range(30)], answer="none")
        drain(client, "mail")
        cluster.advance(0.2)
    assert "nearly full" in job.error["condition"]
