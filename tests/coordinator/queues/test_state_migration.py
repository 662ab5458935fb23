"""The log of alerts of 0.3.0 moves into the tables whole, wherever the migration is interrupted."""

import itertools
import logging
import random
import sqlite3
import zlib
from contextlib import closing

import msgspec
import numpy as np
import pytest

from pubsub_cluster.alerts.columns import DTYPES, own_keys
from pubsub_cluster.alerts.packing import unpack
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.maintenance.damage import find_damage
from pubsub_cluster.coordinator.queues.store import alert_migration, outbox_migration
from pubsub_cluster.coordinator.queues.store.alert_migration import LOG_TABLE, Entry
from pubsub_cluster.coordinator.queues.store.outbox_format import LogRange, OutboxState
from pubsub_cluster.coordinator.queues.store.outbox_store import OUTBOX_FILE, OutboxStore
from pubsub_cluster.coordinator.queues.store.state import schema
from pubsub_cluster.coordinator.storage.sqlite_checks import read_state, write_meta, write_state
from tests.support.alert_rows import rows_of
from tests.support.keyed_site import Site

ENTRIES, FINISHED, UNFINISHED = 12, 77, 78
KEYLESS = own_keys(np.array([9], np.uint64), np.array([1], np.uint32)).item()


def write_log(folder, seed, lost=None, name="5"):
    """Return the alerts that replaying the log gives."""
    draw, model = random.Random(seed), {}
    with Site(folder) as site:
        site.driver.create_queue("q", key="k")
    with closing(sqlite3.connect(folder / OUTBOX_FILE)) as connection, connection:
        for table in (*schema.TABLES, "journal"):
            connection.execute(f"DROP TABLE {table}")
        connection.execute(LOG_TABLE)
        for number in range(1, ENTRIES + 1):
            names = [
                *draw.sample(list(itertools.product([3, 2**63, 2**64 - 1], range(5), [1, 2])), 9),
                (KEYLESS, 9, 1),
            ]
            rows = [(*name, draw.choice([0, number]), draw.choice([0, 0, number]), number) for name in names]
            columns = [
                np.array(*one).tobytes() for one in zip(zip(*rows, strict=True), DTYPES[:6], strict=True)
            ]
            ahead = {4: FINISHED, 5: FINISHED, 11: UNFINISHED}.get(number, 0)
            entry = Entry(columns, [] if ahead else [number], ahead=ahead, completes=FINISHED * (number == 6))
            value = msgspec.msgpack.encode(entry)
            checksum = zlib.crc32(value, zlib.crc32(b"%d" % number)) + (number == lost)
            connection.execute("INSERT INTO pair_log VALUES (?, ?, ?)", (number, checksum, value))
            model |= {row[:3]: row for row in rows if ahead != UNFINISHED}
            model = {} if number == lost else model
        write_state(
            connection,
            msgspec.structs.replace(read_state(connection, OutboxState), pairs=LogRange(1, ENTRIES)),
        )
        write_meta(connection, "format", name)
    return sorted(row for row in model.values() if row[2] == 1 and any(row[3:5]))  # queue 2 is deleted


def alerts_of(store):
    alerts = unpack(schema.read_rows(store._connection, "1", ()).packs)
    alerts.key[alerts.key != np.uint64(KEYLESS)] ^= np.uint64(store.state.alerts.mask_of("default"))
    return rows_of(alerts[:6])


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    monkeypatch.setattr(alert_migration, "STEP_ALERTS", 15)
    monkeypatch.setattr(alert_migration, "RANGE_ALERTS_MIN", 50)


@pytest.mark.parametrize("seed", range(3))
def test_every_alert_is_kept_although_each_start_fails_a_statement_later(tmp_path, monkeypatch, caplog, seed):
    expected, left, connect = write_log(tmp_path, seed), [0], sqlite3.connect
    caplog.set_level(logging.INFO, "pubsub_cluster")

    class Failing(sqlite3.Connection):
        def execute(self, statement, *parameters):
            if not statement.startswith(("SELECT", "PRAGMA")):
                left[0] -= 1
                if left[0] < 0:
                    raise sqlite3.OperationalError("database or disk is full")
            return super().execute(statement, *parameters)

    monkeypatch.setattr(sqlite3, "connect", lambda *given, **named: connect(*given, **named, factory=Failing))
    for failures in itertools.count():
        left[0] = failures % 17
        try:
            store = OutboxStore(tmp_path, "normal")
            break
        except StoreError as error:
            assert "Free disk space" in error.remedy and failures < 200
    with closing(store):
        assert failures > 10 and alerts_of(store) == expected and not store.health.damaged_records
        assert store.alerts()[:2] == ({1: len(expected)}, [1, 2, 3, 6, 7, 8, 9, 10, 12])
    monkeypatch.undo()
    assert "% done" in caplog.text and not find_damage(tmp_path).outbox


def test_what_precedes_a_damaged_entry_is_forgotten_with_a_warning(tmp_path, caplog):
    expected = write_log(tmp_path, 0, lost=8)
    assert find_damage(tmp_path).outbox == 1
    with closing(OutboxStore(tmp_path, "normal")) as store:
        assert alerts_of(store) == expected and store.alerts().counts == {1: len(expected)}
        assert store.health.damaged_records == 1 and "reported once more" in caplog.text


def test_format_4_is_kept_too_and_then_refused_by_earlier_releases(tmp_path, monkeypatch):
    expected = write_log(tmp_path, 0, name="4")
    with closing(OutboxStore(tmp_path, "normal")) as store:
        assert alerts_of(store) == expected
    monkeypatch.setattr(outbox_migration, "READABLE_FORMATS", tuple("12345"))
    with pytest.raises(StoreError, match="unsupported format"):
        OutboxStore(tmp_path, "normal")
