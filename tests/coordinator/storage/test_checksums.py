"""Checksums and gapless versions in the change log, the watermarks and the JSON files."""

import json
import sqlite3
import struct
import zlib
from contextlib import closing
from pathlib import Path

import pytest

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.maintenance import process
from pubsub_cluster.coordinator.maintenance.damage import find_damage
from pubsub_cluster.coordinator.migrations.checksums import add_checksums
from pubsub_cluster.coordinator.storage import change_log_format, log_compaction
from pubsub_cluster.coordinator.storage.change_log import STORE_FILE, ChangeLog
from pubsub_cluster.coordinator.storage.settings_file import read_settings
from pubsub_cluster.storage.change_groups import SUBSCRIBE, UNSUBSCRIBE, Change, encode_changes
from pubsub_cluster.storage.watermarks import MARKS_FILE, Marks, Watermarks, read_marks
from tests.support.kept_catalogue import table

FORMAT_3 = """
CREATE TABLE meta (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE changes (first_version INTEGER PRIMARY KEY, last_version INTEGER NOT NULL, body BLOB NOT NULL,
    crc INTEGER, request TEXT, first_item INTEGER, refused BLOB);
INSERT INTO meta VALUES ('format', '3'), ('lineage', 'abc'), ('schema', '{}'),
    ('version', '9'), ('handle', '8');
"""


def change(version: int, operation: int = SUBSCRIBE, handle: int = 0) -> Change:
    return Change(
        version, operation, handle or version, f"s{handle or version}", "me", b'"x = 1"', None, None
    )


def write(data_dir: Path, groups: list[list[Change]]) -> None:
    with closing(ChangeLog(data_dir, "normal")) as log:
        log.start()
        for group in groups:
            log.commit(group)


def write_format_3(data_dir: Path) -> None:
    """Write a log in which compaction has left gaps."""
    with table(data_dir) as connection, connection:
        connection.executescript(FORMAT_3)
        for version in (2, 5):
            body = encode_changes([change(version)])
            row = (version, version, body, zlib.crc32(body))
            connection.execute("INSERT INTO changes VALUES (?, ?, ?, ?, NULL, NULL, NULL)", row)


def replay(data_dir: Path, after: int = 0) -> list[int]:
    with closing(ChangeLog(data_dir, "full")) as log:
        return [one.version for one in log.replay(after)]


@pytest.mark.parametrize("version", [1, 3, 5])
@pytest.mark.parametrize(
    "damage",
    ["DELETE FROM changes"]
    + [f"UPDATE changes SET {column} = 0" for column in ("first_version", "last_version", "request", "body")],
)
def test_any_damaged_or_missing_row_is_refused_and_found(tmp_path: Path, damage: str, version: int) -> None:
    write(tmp_path, [[change(number)] for number in range(1, 6)])
    with table(tmp_path) as connection, connection:
        connection.execute(f"{damage} WHERE first_version = {version}")
    with pytest.raises(StoreError, match=r"wrong checksum|are missing|ends before"):
        replay(tmp_path)
    assert find_damage(tmp_path).change_log


def test_compaction_leaves_no_gap_around_rows_that_it_skips(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(log_compaction, "DEAD_MIN", 1)
    monkeypatch.setattr(log_compaction, "GROUP_CHANGES", 4)
    dead = [[change(first), change(first + 1, UNSUBSCRIBE, first)] for first in (1, 5)]
    write(tmp_path, [dead[0], [change(3), change(4)], dead[1]])
    with table(tmp_path) as connection:
        found = log_compaction.live_changes(connection, tmp_path, 6)
        assert log_compaction.compact(connection, tmp_path, found) == 4
    write(tmp_path, [[change(7)]])
    assert replay(tmp_path) == [3, 4, 7] and not find_damage(tmp_path).total


def test_compaction_reports_a_full_disk_as_such(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(log_compaction, "DEAD_MIN", 1)
    monkeypatch.setattr(log_compaction, "encode_changes", lambda _: bytes(100_000))
    write(tmp_path, [[change(1), change(2), change(3, UNSUBSCRIBE, 1)]])
    with (
        pytest.raises(StoreError, match="is full") as refused,
        process.table(tmp_path / STORE_FILE) as connection,
    ):
        connection.execute("PRAGMA max_page_count = 1")
        log_compaction.compact(connection, tmp_path, log_compaction.live_changes(connection, tmp_path, 3))
    assert str(refused.value.remedy).startswith("Free some disk space")
    assert replay(tmp_path) == [1, 2, 3]


def test_a_lost_schema_change_is_refused(tmp_path: Path) -> None:
    ChangeLog(tmp_path, "full").close()
    before = (tmp_path / STORE_FILE).read_bytes()
    with closing(ChangeLog(tmp_path, "full")) as log:
        log.keep_schema("{}")
    (tmp_path / STORE_FILE).write_bytes(before)
    with pytest.raises(StoreError, match="schema change 0"):
        ChangeLog(tmp_path, "full")


def test_a_migration_is_atomic_and_closes_gaps(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def full(*_: object) -> None:
        raise sqlite3.OperationalError("database or disk is full")

    write_format_3(tmp_path)
    with monkeypatch.context() as patch, pytest.raises(StoreError, match="full"):
        patch.setattr(change_log_format, "insert_rows", full)  # its last step
        ChangeLog(tmp_path, "full")
    with table(tmp_path) as connection:
        assert connection.execute("SELECT first_version, crc > 0 FROM changes").fetchall() == [(2, 1), (5, 1)]
    with closing(ChangeLog(tmp_path, "full")) as log:
        assert (log.lineage, log.stored_schema(), log.end) == ("abc", "{}", (9, 8))
    assert [replay(tmp_path, after) for after in (0, 3, 9)] == [[2, 5], [5], []]
    assert not find_damage(tmp_path).total


def test_a_migration_does_not_hide_a_damaged_body(tmp_path: Path) -> None:
    write_format_3(tmp_path)
    with table(tmp_path) as connection, connection:
        connection.execute("UPDATE changes SET body = x'90' WHERE first_version = 2")
    with pytest.raises(StoreError, match="wrong checksum"):
        replay(tmp_path)


def test_watermarks_are_converted_and_survive_any_flipped_bit(tmp_path: Path) -> None:
    path = tmp_path / MARKS_FILE
    path.write_bytes(struct.pack("<8s8x6q", b"PSCMARK\x01", 70, 70, 6, 5, 3, 3).ljust(4_096, b"\0"))
    Watermarks(tmp_path)
    page = path.read_bytes()
    for bit in range(64, 160 * 8):
        damaged = bytearray(page)
        damaged[bit // 8] ^= 1 << bit % 8
        path.write_bytes(damaged)
        assert read_marks(tmp_path) == Marks(70, 5, 3, 0)
    for damaged in (b"", page[:100], page[:48] + bytes(32) + page[80:]):
        path.write_bytes(damaged)
        with pytest.raises(StoreError, match="damaged"):
            read_marks(tmp_path)


def test_json_files_without_a_checksum_are_accepted_and_gain_one(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    accounts, settings = tmp_path / "accounts.json", tmp_path / "settings.json"
    stored = {"format": 1, "requires_keys": False, "accounts": {}, "quotas": {"acme": {"event_rate": 77777}}}
    accounts.write_text(json.dumps(stored))
    settings.write_text('{"values": {"rp_min": 77777}}')
    add_checksums(tmp_path)
    for path in (accounts, settings):  # spacing and order do not matter
        path.write_text(json.dumps(json.loads(path.read_text()), indent=4, sort_keys=True))
    assert Accounts(tmp_path).quotas == stored["quotas"] and read_settings(tmp_path).values == {
        "rp_min": 77777
    }
    for path in (accounts, settings):
        path.write_text(path.read_text().replace("77777", "77776"))
    add_checksums(tmp_path)
    assert find_damage(tmp_path).other_files == 2
    assert read_settings(tmp_path).values == {} and "its checksum" in caplog.text
    with pytest.raises(StoreError, match="its checksum"):
        Accounts(tmp_path)
