"""A cluster that starts on a full backup has all that was acknowledged before it."""

import json
import os
import shutil
import stat
from unittest import mock

import pytest
from click.testing import CliRunner

from pubsub_cluster.base.errors import ProtocolError, StartError, StoreError
from pubsub_cluster.cli.main import cli
from pubsub_cluster.coordinator.maintenance import jobs
from pubsub_cluster.coordinator.maintenance.full_backup import writing
from pubsub_cluster.coordinator.maintenance.full_backup.progress import write_progress
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain

LISTINGS = [{"id": n, "town": n % 10, "price": 500} for n in range(50)]
DOORS = {"key": "door", "owners": ["duty"], "notify_cleared": True}


def simulated(data_dir=None):
    return SimulatedCluster(data_dir, has_tuner=False, workers=1)


@pytest.fixture
def backup(tmp_data_dir):
    return tmp_data_dir / "backup"


@pytest.fixture
def cluster(tmp_data_dir):
    with simulated(tmp_data_dir / "data") as cluster:
        cluster.client().subscribe("a = 1")
        yield cluster


def run(cluster, *arguments):
    with mock.patch("pubsub_cluster.cli.common.connect_client", lambda *_, **__: cluster.client()):
        return CliRunner().invoke(cli, list(map(str, arguments)))


@pytest.mark.long
def test_the_host_is_lost_a_moment_after_a_backup(backup, caplog):
    with simulated() as old:
        client = old.client()
        client.subscribe_many({"owner": f"user{n}", "expr": f"town = {n % 10}"} for n in range(100))
        client.subscribe("open = true", owner="duty")
        client.queue_put("instant", key="id", owner_prefix="user")
        client.queue_put("daily", key="id", owner_prefix="user", digest_s=86_400)
        client.queue_put("doors", hold_s=0, **DOORS)
        client.publish(LISTINGS + [{"door": n, "open": True} for n in range(20)])
        client.queue_skip("instant", client.queue_waiting("instant", max=10))
        drain(client, "doors")
        client.queue_put("doors", hold_s=3_600, **DOORS)
        client.publish([{"door": n, "open": True} for n in range(20, 40)])
        drain(client, "instant")
        summary = client.backup(backup)
        assert (summary["subscriptions"], summary["queues"], summary["warnings"]) == (101, 3, [])
    with simulated(backup) as new:
        assert "starting from a backup of" in caplog.text
        client = new.client()
        client.queue_resume_all()
        assert len(client.queue_dead_letters("instant")) == 10
        client.publish(LISTINGS)
        assert not drain(client, "instant")
        client.publish([{"door": n, "open": False} for n in range(20)])
        assert [one.state for one in drain(client, "doors")] == ["cleared"] * 20
        new.advance(86_401)
        assert [one.state for one in drain(client, "doors")] == ["matched"] * 20
        assert len(drain(client, "daily")) == 500
        assert client.verify()["differences"] == 0


def test_it_waits_for_the_acknowledgements_to_be_stored(backup, monkeypatch):
    monkeypatch.setattr("pubsub_cluster.coordinator.queues.service.CHECKPOINT_S", 30.0)
    with simulated() as old:
        client = old.client()
        client.subscribe("a = 1")
        client.queue_put("mail")
        client.publish([{"a": 1}] * 3)
        old.advance(1)
        client.queue_ack("mail", client.queue_receive("mail", max=2))
        client.backup(backup)
    with simulated(backup) as new:
        new.client().queue_resume_all()
        assert len(drain(new.client(), "mail")) == 1


def test_it_has_the_other_files_and_is_private(backup):
    with SimulatedCluster(has_tuner=False, workers=1, snapshot_after=1) as old:
        client = old.client()
        client.subscribe("a = 1", owner="ann")
        client.account_add("shop", roles=["publisher"])
        client.tune_freeze()
        client.erase_owner("bob")
        assert old.run_until(lambda: old.parts.maintenance.snapshot_version)
        umask = os.umask(0)
        try:
            assert client.backup(backup)["accounts"] == 1
        finally:
            os.umask(umask)
        [snapshot] = [one.relative_to(old.data_dir) for one in old.data_dir.glob("snapshots/*")]
        for name in "accounts.json", "server.key", "settings.json", "erased", snapshot:
            assert (backup / name).read_bytes() == (old.data_dir / name).read_bytes()
        assert (backup / "erased").stat().st_mtime == (old.data_dir / "erased").stat().st_mtime
    for path in backup, *backup.rglob("*"):
        assert stat.S_IMODE(path.stat().st_mode) == (0o700 if path.is_dir() else 0o600), path


def test_a_copy_of_it_that_lacks_the_log_does_not_start(cluster, backup):
    cluster.client().backup(backup)
    cluster.stop()
    shutil.rmtree(cluster.data_dir)
    shutil.copytree(backup, cluster.data_dir, ignore=lambda *_: ["catalogue.sqlite"])
    with pytest.raises(StoreError, match=r"incomplete: catalogue\.sqlite is missing"):
        cluster.start()


def test_an_incomplete_one_does_not_start(cluster):
    cluster.stop()
    (cluster.data_dir / "incomplete").touch()
    (cluster.data_dir / "outbox.sqlite").write_bytes(b"half a copy")
    with pytest.raises(StartError, match="incomplete backup"):
        cluster.start()


def test_one_on_which_a_cluster_has_run_is_not_replaced(backup):
    with simulated() as old:
        old.client().backup(backup)
    with simulated(backup):
        pass
    with simulated() as other, pytest.raises(StoreError, match="has run on it"):
        other.client().backup(backup)


def test_a_failed_checkpoint_is_a_warning(cluster, backup):
    cluster.parts.maintenance.after_checkpoint = lambda done: done(StoreError("the disk is full"))
    [warning] = cluster.client().backup(backup)["warnings"]
    assert "will repeat: the disk is full" in warning


def test_progress_reaches_the_client(cluster, backup):
    spawn, seen = jobs._spawned, []

    def spawned(task, kind):
        write_progress(task.progress_fd, "copying", 1, 2)
        job = spawn(task, kind)
        job.poll = lambda: job.returncode if seen and seen[-1]["stage"] == "checking" else None
        return job

    cluster.patch.setattr(jobs, "_spawned", spawned)
    size_bytes = cluster.client().backup(backup, on_progress=seen.append)["size_bytes"]
    assert seen[-1] == {"stage": "checking", "done_bytes": size_bytes, "total_bytes": size_bytes}


def test_a_request_that_is_resent_after_a_restart_is_not_carried_out_again(cluster, backup):
    def submit():
        job = cluster.parts.maintenance.submit("backup", "digest", str(backup), is_full=True)
        assert cluster.run_until(lambda: job.state == "done")
        return job.answer

    first = submit()
    cluster.crash()
    cluster.start()
    with mock.patch.object(writing, "checked_target", side_effect=AssertionError):
        assert submit() == first


def test_wrong_options_are_refused(cluster, backup):
    client = cluster.client()
    with pytest.raises(ProtocolError, match="cannot leave out the credentials"):
        client.backup(backup, credentials=False)
    with pytest.raises(ProtocolError, match="needs true or false"):
        client.backup(backup, full="no")
    assert run(cluster, "backup", "--no-credentials", backup).exit_code == 2
    assert not backup.exists()


def test_the_commands(cluster, backup):
    hints = run(cluster, "backup", backup).stderr
    assert f"start --data {backup}" in hints and "keep a copy" in hints
    again = run(cluster, "backup", backup, "--full", "--json")
    assert json.loads(again.stdout)["directory"] == str(backup) and not again.stderr
    assert "omit --rules-only" in run(cluster, "backup", backup, "--rules-only").stderr
    assert run(cluster, "backup", file := backup.with_name("file"), "--rules-only").exit_code == 0
    assert "give --rules-only" in run(cluster, "backup", file).stderr and file.is_file()
    refused = run(cluster, "restore", backup)
    assert refused.exit_code == 1 and "a full backup is started, not restored" in refused.stderr
    assert run(cluster, "restore", backup.parent).exit_code == 2
