"""The change log: group commit, replay, and failures that leave no gap."""

import contextlib
import select
import sqlite3
from pathlib import Path

import msgspec
import pytest

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.storage.change_log import STORE_FILE, ChangeLog, Committed
from pubsub_cluster.coordinator.storage.change_log_format import Row, insert_rows
from pubsub_cluster.storage.change_groups import SUBSCRIBE, Change
from pubsub_cluster.storage.watermarks import MARKS_FILE


def change(version: int) -> Change:
    return Change(version, SUBSCRIBE, version, f"s{version}", "me", b'{"and":[]}', None, 5)


def wait_for(store: ChangeLog, count: int) -> list[Committed]:
    found: list[Committed] = []
    while len(found) < count:
        readable, _, _ = select.select([store.wake_fd], [], [], 10.0)
        assert readable, "no report in time"
        found += store.poll()
    return found


@pytest.mark.parametrize("durability", ["full", "normal"])
def test_committed_changes_are_replayed_in_order(tmp_path: Path, durability: str) -> None:
    store = ChangeLog(tmp_path, durability)
    store.start()
    groups = [store.commit([change(1), change(2)]), store.commit([change(3)])]
    assert wait_for(store, 2) == [Committed(group_id, None) for group_id in groups]
    store.close()
    again = ChangeLog(tmp_path, durability)
    assert list(again.replay()) == [change(1), change(2), change(3)]
    again.close()


def test_closing_commits_queued_changes(tmp_path: Path) -> None:
    store = ChangeLog(tmp_path, "full")
    store.start()
    for version in range(1, 101):
        store.commit([change(version)])
    store.close()
    again = ChangeLog(tmp_path, "full")
    assert [found.version for found in again.replay()] == list(range(1, 101))
    again.close()


def test_commits_after_a_failure_fail_until_resumed(tmp_path: Path) -> None:
    store = ChangeLog(tmp_path, "full")
    store.start()
    store.commit([change(1)])
    wait_for(store, 1)
    # A repeated version violates the primary key, which simulates a failing disk.
    store.commit([change(1)])
    (report,) = wait_for(store, 1)
    assert isinstance(report.error, StoreError)
    assert report.error.remedy is not None
    store.commit([change(2)])
    (behind,) = wait_for(store, 1)
    assert behind.error is not None, "a change behind a failed one must not be kept"
    store.resume()
    store.commit([change(2)])
    (good,) = wait_for(store, 1)
    assert good.error is None
    store.close()
    again = ChangeLog(tmp_path, "full")
    assert [found.version for found in again.replay()] == [1, 2]
    again.close()


def test_a_full_disk_is_an_error_and_loses_nothing(tmp_path: Path) -> None:
    store = ChangeLog(tmp_path, "full")
    store.start()
    store.commit([change(1)])
    wait_for(store, 1)
    store.close()
    limited = ChangeLog(tmp_path, "full")
    pages = sqlite3.connect(tmp_path / STORE_FILE).execute("PRAGMA page_count").fetchone()[0]
    connect = limited._connect

    def connect_to_small_disk() -> sqlite3.Connection:
        connection = connect()
        connection.execute(f"PRAGMA max_page_count = {pages}")
        return connection

    limited._connect = connect_to_small_disk  # type: ignore[method-assign]
    limited.start()
    limited.commit(
        [msgspec.structs.replace(change(version), expression=b"x" * 4_000) for version in range(2, 50)]
    )
    (report,) = wait_for(limited, 1)
    assert report.error is not None
    assert "full" in str(report.error)
    limited.close()
    again = ChangeLog(tmp_path, "full")
    assert [found.version for found in again.replay()] == [1]
    again.close()


def test_damaged_file_is_reported_on_open(tmp_path: Path) -> None:
    (tmp_path / STORE_FILE).write_bytes(b"this is no database at all" * 100)
    with pytest.raises(StoreError, match="could not be opened"):
        ChangeLog(tmp_path, "full")


def test_another_format_is_refused(tmp_path: Path) -> None:
    ChangeLog(tmp_path, "full").close()
    with sqlite3.connect(tmp_path / STORE_FILE) as connection:
        connection.execute("UPDATE meta SET value = '99' WHERE key = 'format'")
    connection.close()
    with pytest.raises(StoreError, match="unsupported format"):
        ChangeLog(tmp_path, "full")


@pytest.mark.parametrize(("version", "field_count"), [("4", 9), ("5", 11)])
def test_an_older_log_opens_with_the_defaults_of_later_fields(
    tmp_path: Path, version: str, field_count: int
) -> None:
    ChangeLog(tmp_path, "full").close()
    with contextlib.closing(sqlite3.connect(tmp_path / STORE_FILE)) as connection:
        with connection:
            connection.execute("UPDATE meta SET value = ? WHERE key = 'format'", (version,))
            insert_rows(
                connection,
                [Row(1, 1, msgspec.msgpack.encode([msgspec.structs.astuple(change(1))[:field_count]]))],
            )
        with contextlib.closing(ChangeLog(tmp_path, "full")) as store:
            assert list(store.replay()) == [change(1)]
        assert connection.execute("SELECT value FROM meta WHERE key = 'format'").fetchone() == ("8",)


def test_log_in_the_previous_format_is_migrated(tmp_path: Path) -> None:
    before_metadata = msgspec.msgpack.encode([msgspec.structs.astuple(change(1))[:8]])
    with contextlib.closing(sqlite3.connect(tmp_path / STORE_FILE)) as connection, connection:
        connection.execute("CREATE TABLE meta (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID")
        connection.execute(
            "CREATE TABLE changes (first_version INTEGER PRIMARY KEY, last_version INTEGER NOT NULL,"
            " body BLOB NOT NULL)"
        )
        connection.execute("INSERT INTO meta VALUES ('format', '1')")
        connection.execute("INSERT INTO changes VALUES (1, 1, ?)", (before_metadata,))
    store = ChangeLog(tmp_path, "full")
    store.start()
    store.commit([change(2)])
    wait_for(store, 1)
    store.close()
    again = ChangeLog(tmp_path, "full")
    assert list(again.replay()) == [change(1), change(2)]
    assert list(again.replay(after=1)) == [change(2)]
    again.close()


def written(tmp_path: Path, count: int) -> None:
    store = ChangeLog(tmp_path, "full")
    store.start()
    for version in range(1, count + 1):
        store.commit([msgspec.structs.replace(change(version), expression=b"x" * 2_000)])
    wait_for(store, count)
    store.close()


def test_log_with_a_lost_tail_is_refused_until_the_loss_is_accepted(tmp_path: Path) -> None:
    written(tmp_path, 5)
    with contextlib.closing(sqlite3.connect(tmp_path / STORE_FILE)) as connection, connection:
        connection.execute("DELETE FROM changes WHERE first_version > 3")
    with pytest.raises(StoreError, match="ends before the last acknowledged change") as caught:
        ChangeLog(tmp_path, "full")
    assert "version 5" in str(caught.value)
    (tmp_path / MARKS_FILE).unlink()
    store = ChangeLog(tmp_path, "full")
    assert store.end.version == 3
    store.close()


@pytest.mark.parametrize("where", [0.3, 0.6, 0.9])
def test_truncated_or_damaged_log_is_refused(tmp_path: Path, where: float) -> None:
    written(tmp_path, 50)
    path = tmp_path / STORE_FILE
    whole = path.read_bytes()
    path.write_bytes(whole[: int(len(whole) * where)])
    with pytest.raises(StoreError, match=r"malformed|wrong checksum|ends before"):
        list(ChangeLog(tmp_path, "full").replay())
    at = whole.index(b"x" * 64, int(len(whole) * where))  # not in a page's unused space
    path.write_bytes(whole[:at] + bytes(64) + whole[at + 64 :])
    with pytest.raises(StoreError, match=r"malformed|wrong checksum|ends before"):
        list(ChangeLog(tmp_path, "full").replay())
