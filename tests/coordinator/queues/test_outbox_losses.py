"""The outbox counts whatever it loses, and loses nothing to a reused batch id."""

import sqlite3
import subprocess
import sys
import zlib
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.tenants import qualified
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.queues.store import outbox_format
from pubsub_cluster.coordinator.queues.store.outbox_store import OUTBOX_FILE
from tests.support.outbox_driver import OutboxDriver
from tests.support.outbox_queries import execute

FORMAT_1 = """
PRAGMA journal_mode = WAL;
CREATE TABLE meta (key TEXT PRIMARY KEY, value TEXT NOT NULL) WITHOUT ROWID;
CREATE TABLE receivers (receiver INTEGER PRIMARY KEY AUTOINCREMENT, owner TEXT NOT NULL, name TEXT NOT NULL,
    acked INTEGER NOT NULL, head INTEGER NOT NULL, dropped INTEGER NOT NULL, UNIQUE (owner, name));
CREATE TABLE records (record INTEGER PRIMARY KEY, publisher TEXT NOT NULL, batch_id TEXT NOT NULL,
    crc INTEGER NOT NULL, shares BLOB NOT NULL, body BLOB NOT NULL);
INSERT INTO meta VALUES ('format', '1'), ('commit', 9);
INSERT INTO receivers VALUES (1, 'ann', 'mailer', 0, 1, 0), (5, 'gone', 'mailer', 0, 1, 0);
DELETE FROM receivers WHERE receiver = 5;
"""
KILLED_IN_MIGRATION = """
import os, pathlib, sys
from pubsub_cluster.coordinator.queues.store import outbox_format
from pubsub_cluster.coordinator.queues.store import outbox_migration
from pubsub_cluster.coordinator.queues.store import outbox_store
outbox_migration.MIGRATION_STEP_SIZE_BYTES = 1
name, calls = sys.argv[2], iter(range(int(sys.argv[3])))
original = getattr(outbox_format, name)
setattr(outbox_format, name, lambda *given: os._exit(9) if next(calls, None) is None else original(*given))
outbox_store.OutboxStore(pathlib.Path(sys.argv[1]), "full")
"""


def three_batches(data_dir: Path) -> None:
    with OutboxDriver(data_dir) as outbox:
        outbox.create("ann")
        for number in (1, 2, 3):
            outbox.publish(f"b{number}", [number, number])


def three_batches_in_format_1(data_dir: Path) -> None:
    execute(data_dir, FORMAT_1)
    with closing(sqlite3.connect(data_dir / OUTBOX_FILE)) as connection, connection:
        for number in (1, 2, 3):
            body = msgspec.msgpack.encode([[(0, b"%d" % number)], {"ann": [(0, [7], ["s7"])]}])
            shares = msgspec.msgpack.encode([(1, number, [0], 33)])
            row = (number, "p", f"b{number}", zlib.crc32(body), shares, body)
            connection.execute("INSERT INTO records VALUES (?, ?, ?, ?, ?, ?)", row)


def test_a_retry_after_a_restart_is_skipped_and_other_content_is_queued(tmp_path: Path) -> None:
    with OutboxDriver(tmp_path) as outbox:
        outbox.create("ann")
        outbox.publish("key", ["a", "b"], fingerprint=1)
    with OutboxDriver(tmp_path) as outbox:
        outbox.publish("key", ["a", "c"], fingerprint=2**64 - 1)
        outbox.publish("key", ["a", "b"], fingerprint=1)
        assert [event for *_, event in outbox.receive("ann")] == ["a", "b", "a", "c"]


@pytest.mark.parametrize("number", [1, 2, 3])
@pytest.mark.parametrize(
    "damage", ["DELETE FROM records", "UPDATE records SET value = x'ff'", "UPDATE records SET body = 7"]
)
def test_a_lost_record_is_counted_once_and_its_sequences_are_not_reused(
    tmp_path: Path, number: int, damage: str, caplog: pytest.LogCaptureFixture
) -> None:
    three_batches(tmp_path)
    execute(tmp_path, f"{damage} WHERE number = {number}")
    left = [sequence for sequence in range(1, 7) if (sequence + 1) // 2 != number]
    with OutboxDriver(tmp_path) as outbox:
        assert [sequence for sequence, *_ in outbox.receive("ann")] == left
        assert (outbox.status()["dropped"], outbox.status()["damaged_records"]) == (2, 1)
        assert "1 damaged or missing records" in caplog.text
    with OutboxDriver(tmp_path) as outbox:
        outbox.publish("b4", [4])
        assert [sequence for sequence, *_ in outbox.receive("ann")] == [*left, 7]
        outbox.acknowledge("ann", 7)
        assert outbox.status()["dropped"] == 2
    with OutboxDriver(tmp_path) as outbox:
        assert [outbox.status()[key] for key in ("waiting", "dropped", "damaged_records")] == [0, 2, 0]


def test_a_lost_record_that_overflows_is_not_counted_again(tmp_path: Path) -> None:
    three_batches(tmp_path)
    with OutboxDriver(tmp_path) as outbox:
        outbox.create("ann", is_bound=True)
    execute(tmp_path, "DELETE FROM records WHERE number = 2")
    with OutboxDriver(tmp_path, OutboxQuotas(notifications_max=1)) as outbox:
        assert (outbox.status()["waiting"], outbox.status()["dropped"]) == (1, 5)


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        ("DELETE FROM receivers", "1 of 1 queues are damaged or missing"),
        ("UPDATE receivers SET value = replace(value, 'ann', 'anj')", "1 of 1 queues"),
        ("UPDATE meta SET value = replace(value, '3', '2') WHERE key = 'state'", "state record is damaged"),
    ],
)
def test_damaged_receiver_or_count_fails_the_start(tmp_path: Path, damage: str, message: str) -> None:
    three_batches(tmp_path)
    execute(tmp_path, damage)
    with pytest.raises(StoreError, match=message) as refused:
        OutboxDriver(tmp_path)
    assert "The file is damaged" in str(refused.value.remedy)


def test_dropped_count_never_decreases(tmp_path: Path) -> None:
    owners = ("ann", qualified("acme", "bob"))

    def totals(outbox: OutboxDriver) -> list[int]:
        return [outbox.status(tenant)["dropped"] for tenant in (None, "default", "acme", "other")]

    with OutboxDriver(tmp_path, OutboxQuotas(notifications_max=1)) as outbox:
        for owner in owners:
            outbox.create(owner, is_bound=True)
        outbox.publish("b1", [1, 2, 3], owners)
        outbox.publish("b2", [4], owners[1:])
        outbox.forget(owners[1])
        assert totals(outbox) == [5, 2, 3, 0]
    with OutboxDriver(tmp_path) as outbox:
        assert totals(outbox) == [5, 2, 3, 0]


@pytest.mark.long
@pytest.mark.parametrize("killed_at", [None, ("insert_queue", "0"), ("insert_records", "2")])
def test_format_1_is_migrated_even_after_a_crash(tmp_path: Path, killed_at: tuple[str, str] | None) -> None:
    three_batches_in_format_1(tmp_path)
    if killed_at is not None:
        command = [sys.executable, "-c", KILLED_IN_MIGRATION, str(tmp_path), *killed_at]
        assert subprocess.run(command, timeout=100, check=False).returncode == 9
    with OutboxDriver(tmp_path) as outbox:
        assert outbox.receive("ann") == [(1, "b1", 1), (2, "b2", 2), (3, "b3", 3)]
        assert outbox.store.state == outbox_format.OutboxState(
            outbox.store.state.commit, 5, 1, 3, alerts=outbox.store.state.alerts
        )
        assert outbox.store.state.commit >= 9 and not outbox.status()["damaged_records"]


@pytest.mark.parametrize("column", ["shares", "body"])
def test_a_migration_does_not_hide_damage(tmp_path: Path, column: str) -> None:
    three_batches_in_format_1(tmp_path)
    execute(tmp_path, f"UPDATE records SET {column} = x'c1' WHERE record = 2")
    with OutboxDriver(tmp_path) as outbox:
        assert outbox.receive("ann") == [(1, "b1", 1), (3, "b3", 3)]
        assert (outbox.status()["dropped"], outbox.status()["damaged_records"]) == (1, 1)
