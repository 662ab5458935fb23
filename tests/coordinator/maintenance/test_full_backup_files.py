"""What a full backup may replace, what a kill or a full disk leaves, and the log that grows meanwhile."""

import asyncio
import contextlib
import errno
import os
import shutil
import sqlite3
import subprocess
import sys
from types import SimpleNamespace

import pytest

from pubsub_cluster.base.errors import StartError, StoreError
from pubsub_cluster.cli.cluster.accounts_offline import OfflineAccounts
from pubsub_cluster.coordinator.maintenance.damage import find_damage
from pubsub_cluster.coordinator.maintenance.full_backup import live_database, target
from pubsub_cluster.coordinator.maintenance.full_backup.last_backup import LastBackup
from pubsub_cluster.coordinator.maintenance.full_backup.live_database import LiveDatabase
from pubsub_cluster.coordinator.maintenance.full_backup.marker import read_marker
from pubsub_cluster.coordinator.maintenance.full_backup.recovery import begin_recovery
from pubsub_cluster.coordinator.maintenance.full_backup.room import Room
from pubsub_cluster.coordinator.maintenance.full_backup.writing import write_full_backup
from pubsub_cluster.coordinator.queues.store.outbox_store import OutboxStore
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.system.file_lock import file_lock, try_lock
from tests.support.systems import replaced_syncs

MIB = 1 << 20


@pytest.fixture
def data_dir(tmp_data_dir):
    (folder := tmp_data_dir / "data").mkdir()
    ChangeLog(folder, "normal").close()
    OutboxStore(folder, "normal").close()
    return folder


@pytest.fixture
def path(tmp_data_dir):
    (tmp_data_dir / "backups").mkdir()
    return tmp_data_dir / "backups" / "full"


@pytest.fixture(autouse=True)
def no_syncs():
    with replaced_syncs(lambda _: None):
        yield


def back_up(data_dir, path):
    return write_full_backup(SimpleNamespace(data_dir=str(data_dir), path=str(path), progress_fd=None))


def contents(folder):
    return {str(one.relative_to(folder)): one.is_file() and one.read_bytes() for one in folder.rglob("*")}


def is_complete(folder):
    marker = read_marker(folder)
    return marker is not None and all((folder / name).exists() for name in marker.files)


def with_free_bytes(monkeypatch, free_bytes):
    volume = SimpleNamespace(f_bavail=free_bytes, f_frsize=1, f_blocks=1 << 30)
    monkeypatch.setattr(os, "statvfs", lambda _: volume)


@pytest.mark.long
@pytest.mark.parametrize("can_exchange", [True, False])
def test_a_kill_at_any_step_leaves_a_complete_backup(data_dir, path, monkeypatch, can_exchange):
    if not can_exchange:
        monkeypatch.setattr(target, "_exchanged", lambda *_: False)
    back_up(data_dir, path)
    moments = []

    def watched(call):
        def after_a_look(*arguments, **options):
            moments.append(shutil.copytree(path.parent, data_dir.with_name(f"moment{len(moments)}")))
            return call(*arguments, **options)

        return after_a_look

    with monkeypatch.context() as patch, replaced_syncs(watched(lambda _: None)):
        for name in "rename", "unlink", "rmdir":
            patch.setattr(os, name, watched(getattr(os, name)))
        back_up(data_dir, path)
    assert len(moments) > 20
    for moment in moments:
        assert is_complete(moment / "full") or (
            not can_exchange and is_complete(moment / "full.part-previous")
        )
        for folder in filter(os.path.isdir, moment.iterdir()):
            if os.listdir(folder) and not is_complete(folder):
                with pytest.raises(StartError, match="incomplete"):
                    begin_recovery(folder, LastBackup(folder))
        back_up(data_dir, moment / "full")
        assert os.listdir(moment) == ["full"] and is_complete(moment / "full")


@pytest.mark.parametrize(
    ("name", "condition"),
    [
        ("full/notes.txt", "does not belong to it"),
        ("full.part/notes.txt", "is not a full backup"),
        ("full.part-previous/notes.txt", "is not a full backup"),
    ],
)
def test_no_other_file_is_deleted(data_dir, path, name, condition):
    back_up(data_dir, path)
    (file := path.parent / name).parent.mkdir(exist_ok=True)
    file.write_text("mine")
    before = contents(path.parent)
    with pytest.raises(StoreError, match=condition):
        back_up(data_dir, path)
    assert contents(path.parent) == before


def test_other_paths_are_refused(data_dir, path, monkeypatch):
    path.write_text("a plain backup")
    monkeypatch.setattr(target, "LOCK_WAIT_S", 0)
    with file_lock(path.with_name("busy.part-lock"), 0):
        for given, condition in (
            (path, "is not a full backup"),
            (path.parent, "is not a full backup"),
            (data_dir, "inside the data directory"),
            (data_dir / "backup", "inside the data directory"),
            (path.with_name("full.part"), "names like this"),
            (path.with_name("busy"), "another backup"),
        ):
            with pytest.raises(StoreError, match=condition):
                back_up(data_dir, given)
    with pytest.raises(FileNotFoundError):
        back_up(data_dir, path.parent / "unmounted" / "full")
    monkeypatch.setattr(os.path, "ismount", lambda _: True)
    with pytest.raises(StoreError, match="mount point"):
        back_up(data_dir, path)


def test_a_link_to_an_empty_directory_stays_a_link(data_dir, path):
    path.mkdir(0o755)
    (link := path.with_name("link")).symlink_to(path)
    for _ in range(2):
        assert back_up(data_dir, link)["directory"] == str(path)
    assert link.is_symlink() and is_complete(path) and path.stat().st_mode & 0o777 == 0o700


def test_a_cluster_that_starts_on_the_previous_backup_meanwhile_keeps_it(data_dir, path, monkeypatch):
    back_up(data_dir, path)
    with (path / "owner.lock").open("wb") as lock:
        monkeypatch.setattr(Room, "check_during", lambda *_: try_lock(lock.fileno()))
        with pytest.raises(StoreError, match="has run on it"):
            back_up(data_dir, path)
    assert os.listdir(path.parent) == ["full"] and (path / "owner.lock").exists()


def test_a_look_at_the_accounts_of_a_backup_does_not_stop_the_next(data_dir, path):
    back_up(data_dir, path)
    assert asyncio.run(OfflineAccounts(path).account_list()) == []
    back_up(data_dir, path)
    assert is_complete(path) and not (path / "owner.lock").exists()


def test_without_room_the_previous_backup_stays(data_dir, path, monkeypatch):
    back_up(data_dir, path)
    before = contents(path.parent)

    def fail(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    with replaced_syncs(fail), pytest.raises(OSError, match="full"):
        back_up(data_dir, path)
    with_free_bytes(monkeypatch, 16 * MIB)  # enough, but for what the cluster needs on the same volume
    with pytest.raises(StoreError, match="not enough free space"):
        back_up(data_dir, path)
    assert contents(path.parent) == before


def test_it_gives_up_before_the_log_fills_the_volume(data_dir, path, monkeypatch):
    with_free_bytes(monkeypatch, 100 * MIB)
    monkeypatch.setattr(LiveDatabase, "wal_growth_bytes", 10 * MIB)
    back_up(data_dir, path)
    monkeypatch.setattr(LiveDatabase, "wal_growth_bytes", 50 * MIB)
    with pytest.raises(StoreError, match="nearly full"):
        back_up(data_dir, path)


@pytest.mark.parametrize("name", ["catalogue.sqlite", "outbox.sqlite"])
def test_damaged_data_does_not_replace_a_good_backup(data_dir, path, name):
    back_up(data_dir, path)
    with contextlib.closing(sqlite3.connect(data_dir / name)) as connection, connection:
        connection.execute("UPDATE meta SET value = '{}' WHERE key = 'state'")
    with pytest.raises(StoreError, match="might not start on its copy"):
        back_up(data_dir, path)
    assert not find_damage(path).total
    (data_dir / name).unlink()
    with pytest.raises(StoreError, match="could not be copied"):
        back_up(data_dir, path)


def test_damage_that_a_start_survives_is_a_warning(data_dir, path):
    (data_dir / "settings.json").write_text("{")
    assert "damaged records (1)" in back_up(data_dir, path)["warnings"][0]


def test_the_copy_is_of_one_moment_and_leaves_no_checkpoint_to_the_writer(tmp_path, monkeypatch):
    monkeypatch.setattr(live_database, "STEP_SIZE_BYTES", MIB // 4)
    monkeypatch.setattr(live_database, "FRAMES_LEFT_MAX", 10)
    file, insert = tmp_path / "live", f"INSERT INTO t VALUES (zeroblob({MIB}))"
    try_checkpoint = (
        "import sqlite3, sys\n"
        "sys.exit(sqlite3.connect(sys.argv[1]).execute('PRAGMA wal_checkpoint').fetchone()[0])"
    )
    with contextlib.closing(sqlite3.connect(file, isolation_level=None)) as writer:
        writer.executescript(
            f"PRAGMA journal_mode = WAL; PRAGMA synchronous = 0; CREATE TABLE t (b); {insert}"
        )
        with contextlib.closing(LiveDatabase(file)) as live:
            live.copy_to(tmp_path / "copy", lambda _: writer.execute(insert))
            assert file.stat().st_size < 2 * MIB < live.wal_growth_bytes
            live._hold_checkpoints()  # the writer is in this process, and so has released the lock
            assert subprocess.run([sys.executable, "-S", "-c", try_checkpoint, file]).returncode == 1
        assert file.stat().st_size > 5 * MIB
    with contextlib.closing(sqlite3.connect(tmp_path / "copy")) as copy:
        assert copy.execute("SELECT count(*) FROM t").fetchall() == [(1,)]
