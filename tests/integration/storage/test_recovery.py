"""A start from a backup needs a whole copy, and gives out no number of the lost host."""

import os
import shutil
import sqlite3
import time
from contextlib import closing
from unittest import mock

import httpx
import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import PreconditionError, StoreError
from pubsub_cluster.coordinator.maintenance.full_backup.marker import DATABASES, read_marker
from pubsub_cluster.coordinator.queues.store.renumbering import first_unused
from pubsub_cluster.coordinator.storage.change_log import STORE_FILE
from pubsub_cluster.storage.checked_json import encode_checked
from tests.simulation.cluster import SimulatedCluster
from tests.support.gateways import listening
from tests.support.queue_items import drain
from tests.support.recovery import put_copy_in_place, recover

CACHES = ("snapshots", "index.packed", "requests.jsonl")


@pytest.fixture
def backup(tmp_data_dir):
    return tmp_data_dir / "backup"


@pytest.fixture
def cluster(request):
    with SimulatedCluster(has_tuner=False, workers=1, **getattr(request, "param", {})) as cluster:
        yield cluster


@pytest.fixture
def client(cluster):
    client = cluster.client()
    client.subscribe("n >= 0", owner="ann", id="all")
    client.queue_put("mail")
    return client


def events(*numbers):
    return [{"n": n} for n in range(*numbers)]


def numbers_of(items):
    return [one.event["n"] for one in items]


def as_of_0_5_0(backup):
    marker = read_marker(backup)
    fields = {"taken_at": marker.taken_at, "files": marker.files, "format": 1}
    (backup / "backup.json").write_bytes(encode_checked(fields))
    for name in DATABASES:
        with closing(sqlite3.connect(backup / name)) as connection, connection:
            connection.execute("DELETE FROM meta WHERE key = 'backup'")


def without_marker(backup):
    (backup / "backup.json").unlink()


@pytest.mark.parametrize("change", [os.listdir, as_of_0_5_0, without_marker])
def test_old_receipts_settle_only_what_they_were_for(cluster, client, backup, change):
    client.publish(events(3))
    client.backup(backup, full=True)
    change(backup)
    for first in 100, 200:  # the same backup is started twice
        client.publish(events(10, 15))
        leased = client.queue_receive("mail", max=100)
        recover(cluster, backup)
        client.publish(events(first, first + 20))
        assert [one.sequence for one in client.queue_waiting("mail", max=3)] == [1, 2, 3]
        client.queue_ack("mail", leased)
        assert client.queue_skip("mail", leased[3:]) == 0
        waiting = client.queue_waiting("mail", max=100)
        assert numbers_of(waiting)[-20:] == list(range(first, first + 20))
        assert leased[-1].sequence < waiting[-20].sequence < 2**48
    cluster.crash()
    cluster.start()
    client.publish(events(1))
    assert drain(client, "mail")[-1].sequence == waiting[-1].sequence + 1  # a restart is no recovery
    assert client.queue_get("mail")["dropped"] == client.verify()["differences"] == 0


@pytest.mark.parametrize("is_in_backup", [True, False])
def test_a_running_receiver_gets_all_that_is_new(cluster, client, backup, is_in_backup):
    def listen():
        return cluster.client().listen("ann", durable="pager", timeout_s=5)

    inbox = listen() if is_in_backup else None
    client.publish(events(3))
    client.backup(backup, full=True)
    inbox = inbox or listen()
    client.publish(events(10, 20))
    assert numbers_of(inbox)[-1] == 19
    for first in 100, 200:
        recover(cluster, backup)
        if not is_in_backup:
            listen().close()
        client.publish(events(first, first + first // 5))
        heard = list(inbox)
        assert numbers_of(heard) == list(range(first, first + first // 5))
        assert not any(one.dropped for one in heard)


def test_a_receiver_that_the_backup_lacks_gets_the_replay_of_what_it_had_buffered(cluster, client, backup):
    client.backup(backup, full=True)
    client.queue_put("other")  # so that the receiver gets another number later
    pager = cluster.client()
    inbox = pager.listen("ann", durable="pager", timeout_s=5)
    client.publish(events(3), batch_id="b")
    assert next(inbox).event["n"] == 0
    inbox.acknowledge()
    recover(cluster, backup)
    for _ in range(10):
        pager.status()
        cluster.advance(0.5)
    client.publish(events(3), batch_id="b")
    assert numbers_of(inbox) == [1, 2]


def test_a_digest_is_updated_across_the_gap(cluster, client, backup):
    client.queue_put("daily", key="id", digest_s=100)
    client.publish([{"id": id, "n": 0} for id in range(3)])
    client.backup(backup, full=True)
    recover(cluster, backup)
    client.publish([{"id": 0, "n": 1}, {"id": 1, "n": -1}, {"id": 3, "n": 1}])
    client.publish([{"id": 0, "n": 2}, {"id": 3, "n": -1}])
    cluster.advance(100)
    assert [one.event for one in drain(client, "daily")] == [{"id": 2, "n": 0}, {"id": 0, "n": 2}]


@pytest.mark.parametrize("fails_at", [None, "OutboxStore.renumber", "end_recovery"])
def test_handles_and_revisions_do_not_come_again(cluster, client, backup, fails_at):
    client.backup(backup, full=True)
    edited, lost = client.update("all", "n >= 1"), client.subscribe("a = 1")
    put_copy_in_place(cluster, backup)
    if fails_at:
        failure = mock.patch(
            f"pubsub_cluster.coordinator.components.{fails_at}", side_effect=StoreError("full")
        )
        with failure, pytest.raises(StoreError, match="full"):
            cluster.start()
    cluster.start()
    assert cluster.parts.durable.outbox.first_sequence <= first_unused(1, time.time() - 1, time.time())
    cluster.crash()
    cluster.start()
    with (
        mock.patch(
            "pubsub_cluster.coordinator.storage.change_log._write", side_effect=sqlite3.OperationalError
        ),
        pytest.raises(StoreError),
    ):
        client.subscribe("refused = 1")
    assert lost.revision < client.update("all", "n >= 2").revision < 2**53
    assert client.subscribe("n = 5", id="new").handle > lost.handle + 1_000_000
    with pytest.raises(PreconditionError):
        client.unsubscribe("all", if_revision=edited.revision)
    client.publish(events(7))
    assert {one["id"]: one["matches"] for one in client.stats("subscription")} == {
        "all": 5,
        "new": 1,
    }


@pytest.mark.parametrize("now", [0, 1.7e9, 1.8e9, 9e9])
def test_a_wrong_clock_keeps_sequences_apart(now):
    highest = first_unused(1, 1.79e9, 1.795e9)
    found = {first_unused(highest, 1.8e9, now) for _ in range(5)}
    assert len(found) == 5 and highest + 10**11 < min(found) <= max(found) < 2**48


def remove(path):
    shutil.rmtree(path) if path.is_dir() else path.unlink()


def cut(path):
    for file in path.iterdir() if path.is_dir() else [path]:
        os.truncate(file, file.stat().st_size // 2)


@pytest.mark.parametrize("cluster", [{"snapshot_after": 1}], indirect=True)
@pytest.mark.parametrize(("change", "harm"), [(os.listdir, remove), (as_of_0_5_0, remove), (os.listdir, cut)])
def test_a_copy_without_its_caches_starts_and_logs_them(cluster, client, backup, caplog, change, harm):
    client.account_add("site", roles=["publisher"])
    client.publish(events(3))
    cluster.advance(60)
    (cluster.data_dir / "index.packed").write_bytes(b"a stand-in: only large catalogues have one")
    client.backup(backup, full=True)
    change(backup)
    put_copy_in_place(cluster, backup)
    for name in CACHES:
        harm(cluster.data_dir / name)
    cluster.start()
    [logged] = [text for text in caplog.messages if "backup's caches" in text]
    assert all(name in logged for name in CACHES)
    client.queue_resume_all()
    client.publish(events(3, 4))
    assert numbers_of(drain(client, "mail")) == [0, 1, 2, 3]


@pytest.mark.parametrize("change", [os.listdir, as_of_0_5_0, without_marker])
def test_a_copy_that_lacks_any_other_file_is_refused_at_every_start(cluster, client, backup, change):
    client.account_add("site", roles=["publisher"])
    client.backup(backup, full=True)
    names = [name for name in read_marker(backup).files if not name.startswith(CACHES)]
    change(backup)
    assert {"outbox.sqlite", "accounts.json", "server.key", "marks"} < set(names)
    for name in names:
        put_copy_in_place(cluster, backup)
        (cluster.data_dir / name).unlink()
        for _ in range(2):
            with pytest.raises(StoreError, match=name):
                cluster.start()


@pytest.mark.parametrize("name", ["outbox.sqlite", STORE_FILE])
def test_the_first_remedy_for_a_missing_database_works(cluster, client, backup, name):
    client.subscribe("a = 1")
    client.backup(backup)
    put_copy_in_place(cluster, backup)
    (cluster.data_dir / name).unlink()
    with pytest.raises(
        StoreError, match=r"remove them and .*/marks, and create the empty file .*/recovering"
    ):
        cluster.start()
    (cluster.data_dir / "marks").unlink()
    (cluster.data_dir / "recovering").touch()
    cluster.start()


def test_a_cut_copy_starts_only_on_request(cluster, client, backup):
    client.backup(backup, full=True)
    put_copy_in_place(cluster, backup)
    os.truncate(cluster.data_dir / "outbox.sqlite", 4_096)
    with pytest.raises(
        StoreError, match=r"outbox.sqlite has 4,096 of .* create the empty file .*/recovering"
    ):
        cluster.start()
    (cluster.data_dir / "outbox.sqlite").unlink()
    (cluster.data_dir / "marks").unlink()
    (cluster.data_dir / "recovering").touch()
    cluster.start()
    assert client.queue_list() == [] and client.subscribe("a = 1").handle > 1_000_000


@pytest.mark.parametrize("change", [os.listdir, as_of_0_5_0])
def test_only_another_clusters_backup_is_kept(cluster, client, backup, tmp_path, change):
    client.backup(backup, full=True)
    change(backup)
    recover(cluster, backup)
    client.backup(tmp_path / "rules.packed", full=False)
    client.restore(tmp_path / "rules.packed")
    assert client.backup(backup, full=True)["warnings"] == [] and os.listdir(backup.parent) == ["backup"]
    change(backup)
    (empty := tmp_path / "empty").mkdir(0o700)
    recover(cluster, empty)
    [warning] = client.backup(backup, full=True)["warnings"]
    assert client.backup(backup, full=True)["warnings"] == []
    [kept] = backup.parent.glob("backup-20*Z")
    assert str(kept) in warning
    recover(cluster, kept)
    assert client.status()["subscriptions"] == 1


@pytest.mark.cluster
def test_a_durable_http_stream_hears_of_the_recovery_and_misses_nothing_new(tmp_data_dir, backup):
    last_id = None
    for folder, expected in (tmp_data_dir / "data", ["ready"]), (backup, ["gap", "ready"]):
        with Cluster(folder, pin=False, http="127.0.0.1:0") as cluster, cluster.client() as client:
            if last_id is None:
                token = client.account_add("app", roles=["subscriber"])["token"]
                client.subscribe("n >= 0", owner="ann")
                client.listen("ann", durable="app").close()
                client.backup(backup, full=True)
            client.publish({"n": len(expected)})
            options = {"headers": {"Authorization": f"Bearer {token}"}, "trust_env": False, "timeout": 60}
            with (
                httpx.Client(base_url=client.status()["http"]["url"], **options) as http,
                listening(http, last_id, owner="ann", durable="app") as stream,
            ):
                *signs, heard = [next(stream) for _ in range(len(expected) + 1)]
            assert [one.kind for one in signs] == expected and heard.data["event"]["n"] == len(expected)
            last_id = heard.id
