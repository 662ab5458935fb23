"""Stored files: other versions, lost write-ahead logs, concurrent writers and unrelated neighbours."""

import os
import select
import shutil
import sqlite3
from contextlib import closing
from dataclasses import asdict

import pytest

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.coordinator.maintenance import backup, process
from pubsub_cluster.coordinator.queues.backlog.stored import StoredQueue
from pubsub_cluster.coordinator.queues.store.outbox_store import OUTBOX_FILE, AddQueue, OutboxStore
from pubsub_cluster.coordinator.storage import log_compaction, sqlite_file
from pubsub_cluster.coordinator.storage.change_log import STORE_FILE, ChangeLog
from pubsub_cluster.coordinator.storage.settings_file import read_settings, write_settings
from pubsub_cluster.coordinator.storage.statistics_file import remove_statistics
from pubsub_cluster.registry.snapshots import remove_foreign
from pubsub_cluster.shm.catalogue import store as catalogue_store
from pubsub_cluster.storage import packed_file
from pubsub_cluster.storage.packed_file import PackedWriter, opened
from pubsub_cluster.storage.watermarks import Watermarks
from tests.support.kept_catalogue import change_at_random, new_registry, table, task_for

RECEIVER = StoredQueue(1, "ann", "mailer", 0, 0, 0)


@pytest.fixture
def crashed(tmp_path, tmp_data_dir):
    """A data directory as a crash leaves it, with one receiver in the outbox's WAL."""
    with closing(OutboxStore(tmp_data_dir, "full")) as store:
        store.start()
        store.put(AddQueue(RECEIVER))
        assert select.select([store.wake_fd], [], [], 30)[0]
        return shutil.copytree(tmp_data_dir, tmp_path / "crashed")


@pytest.fixture
def registry(tmp_path):
    registry = new_registry()
    with closing(ChangeLog(tmp_path, "normal")) as store:
        store.start()
        change_at_random(registry, store, 60, seed=1)
    return registry


def receivers(data_dir, durability="full", after_crash=False):
    with closing(OutboxStore(data_dir, durability, after_crash)) as store:
        return [queue for queue, _ in store.queues()]


def test_a_lost_outbox_wal_is_refused_until_it_is_put_back(crashed):
    wal = crashed / f"{OUTBOX_FILE}-wal"
    aside = wal.rename(crashed / "aside")
    for _ in range(2):
        with pytest.raises(StoreError, match="ends before its last commit"):
            receivers(crashed)
    aside.rename(wal)
    assert receivers(crashed) == [RECEIVER]


def test_a_tolerated_loss_is_logged_once(crashed, caplog):
    (crashed / f"{OUTBOX_FILE}-wal").unlink()
    assert receivers(crashed, "normal") == receivers(crashed) == []
    assert len(caplog.records) == 1


@pytest.mark.parametrize("durability", ["full", "normal"])
def test_a_missing_outbox_is_refused_until_its_loss_is_accepted(crashed, durability):
    for path in crashed.glob(f"{OUTBOX_FILE}*"):
        path.unlink()
    for _ in range(2):
        with pytest.raises(StoreError, match=r"is missing.*remove .*marks"):
            receivers(crashed, durability)
    (crashed / "marks").unlink()
    assert receivers(crashed, durability) == []


def test_a_lost_wal_without_a_watermark_gets_a_warning(crashed, caplog):
    Watermarks(crashed).outbox_committed(0)
    (crashed / f"{OUTBOX_FILE}-wal").unlink()
    receivers(crashed, after_crash=True)
    assert "outbox.sqlite-wal is missing" in caplog.text


@pytest.mark.parametrize("durability", ["full", "normal"])
def test_a_missing_change_log_is_refused_and_not_created(tmp_path, registry, durability):
    (tmp_path / STORE_FILE).unlink()
    with pytest.raises(StoreError, match="ends before"):
        ChangeLog(tmp_path, durability)
    assert not (tmp_path / STORE_FILE).exists()


@pytest.mark.parametrize(("name", "store"), [(STORE_FILE, ChangeLog), (OUTBOX_FILE, OutboxStore)])
def test_a_newer_database_is_left_untouched(name, store, tmp_path):
    with closing(sqlite3.connect(tmp_path / name)) as connection:
        connection.executescript("CREATE TABLE meta (key, value); INSERT INTO meta VALUES ('format', '99')")
    before = (tmp_path / name).read_bytes()
    with pytest.raises(StoreError, match="unsupported format"):
        store(tmp_path, "full")
    assert (tmp_path / name).read_bytes() == before


@pytest.mark.parametrize("kind", packed_file.CONTENT_VERSIONS)
def test_packed_contents_open_unless_they_are_newer(kind, tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setitem(packed_file.CONTENT_VERSIONS, kind, 98)
        with PackedWriter(tmp_path / "file", kind) as file:
            file.finish({"a": 1})
        patch.setitem(packed_file.CONTENT_VERSIONS, kind, 99)
        with opened(tmp_path / "file", kind) as file:
            assert file.facts == {"a": 1}
    with pytest.raises(StoreError, match="newer version"), opened(tmp_path / "file", kind):
        pass


def test_unversioned_settings_are_upgraded_and_a_newer_format_is_refused(tmp_path):
    path = tmp_path / "settings.json"
    path.write_text('{"is_frozen": true}')
    write_settings(tmp_path, read_settings(tmp_path))
    assert read_settings(tmp_path).is_frozen
    path.write_text(path.read_text().replace('"format": 1', '"format": 2'))
    with pytest.raises(StoreError, match="unsupported format"):
        read_settings(tmp_path)


def test_newer_watermarks_are_refused(tmp_path):
    (tmp_path / "marks").write_bytes(b"PSCMARK\x03".ljust(4_096, b"\0"))
    with pytest.raises(StoreError, match="another version"):
        Watermarks(tmp_path)


def test_every_writer_of_the_change_log_takes_the_lock(tmp_path, registry, monkeypatch):
    monkeypatch.setattr(sqlite_file, "BUSY_TIMEOUT_S", 0.0)
    monkeypatch.setattr(log_compaction, "DEAD_MIN", 1)
    store = ChangeLog(tmp_path, "normal")
    with sqlite_file.write_lock(store.path), table(tmp_path) as connection:
        found = log_compaction.live_changes(connection, store.path, registry.version)
        for write in (
            lambda: log_compaction.compact(connection, store.path, found),
            lambda: store.keep_schema("{}"),
            lambda: backup.replace_changes(tmp_path, [], 0),
        ):
            with pytest.raises((StoreError, sqlite3.Error), match="locked"):
                write()
        store.start()
        change_at_random(registry, store, 3, seed=2)
        store.close()
    assert "locked" in str(store.poll()[0].error)


def test_unrelated_files_survive_backups_and_clean_up(tmp_path, registry):
    (tmp_path / "snapshots").mkdir()
    names = ["copy.part", "snapshots/before-upgrade.packed", "restore.packed.old", "statistics-2025.csv"]
    for name in names:
        (tmp_path / name).write_text(name)
    process.do(task_for(tmp_path, registry, tmp_path / "copy"))
    remove_foreign(tmp_path, "lineage")
    remove_statistics(tmp_path, None)
    assert [(tmp_path / name).read_text() for name in names] == names


def test_layout_parts_follow_the_umask_and_backups_stay_private(tmp_path, registry):
    umask = os.umask(0o027)
    try:
        process.do(task_for(tmp_path, registry, tmp_path / "copy"))
        with PackedWriter(tmp_path / "part", "layout") as file:
            file.finish({})
    finally:
        os.umask(umask)
    assert [(tmp_path / name).stat().st_mode & 0o777 for name in ("part", "copy")] == [0o640, 0o600]


def test_a_refused_restore_reveals_nothing_of_the_file(tmp_path, registry):
    errors = []
    for text in ("one secret", "a longer secret" * 10):
        (tmp_path / "text").write_text(text)
        with pytest.raises(StoreError) as caught:
            backup.prepare_restore(task_for(tmp_path, registry, tmp_path / "text"))
        errors.append(caught.value.to_dict())
    assert errors[0] == errors[1]


@pytest.mark.parametrize("attempts", [1, 2])
def test_a_restore_is_sized_by_the_backup_and_grows(attempts, tmp_path, registry, monkeypatch):
    task = task_for(tmp_path, registry, tmp_path / "copy", limits=asdict(DEFAULT_LIMITS))
    process.do(task)
    sizes, capacity_for = [], catalogue_store.capacity_for

    def capacity(rows):
        sizes.append(rows)
        return capacity_for(rows)._replace(literals=1) if len(sizes) < attempts else capacity_for(rows)

    monkeypatch.setattr(catalogue_store, "capacity_for", capacity)
    assert backup.prepare_restore(task)["subscriptions"] == registry.live_count
    assert len(set(sizes)) == attempts and max(sizes) < 20_000
