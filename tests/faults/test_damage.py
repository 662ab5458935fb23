"""Damaged files give intact data or a reported error. `tests.faults.damage` runs the same at scale."""

import sqlite3
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.queues.store.state import reading
from tests.faults import damage
from tests.support.clusters import wait_until


def execute(path: Path, statement: str) -> None:
    with closing(sqlite3.connect(path)) as connection, connection:
        assert connection.execute(statement).rowcount


def test_no_damage_goes_unnoticed(tmp_path: Path) -> None:
    outcomes, failures = damage.run(tmp_path, 110, seed=1)
    assert not failures
    assert {outcome for _, outcome in outcomes} == set(damage.GOOD)
    assert len({name for name, _ in outcomes}) == 14, "every kind of file"


def test_a_lack_of_memory_is_damage_if_a_row_claims_gigabytes(tmp_path, monkeypatch):
    """Which damaged sizes SQLite tries to allocate depends on its version, so the test supplies the error."""
    path = damage.build(tmp_path)[1] / "outbox.sqlite"
    monkeypatch.setattr(reading, "check", Mock(side_effect=MemoryError))
    with pytest.raises(MemoryError):
        damage.find_damage(path.parent)
    with closing(sqlite3.connect(path)) as connection:
        [[page]] = connection.execute("SELECT rootpage FROM sqlite_master WHERE name = 'alert_keys'")
    data, start = bytearray(path.read_bytes()), (page - 1) * damage.PAGE_SIZE_BYTES
    while data[start] == 2:  # an inner page of an index, which names its last child
        start = (int.from_bytes(data[start + 8 : start + 12]) - 1) * damage.PAGE_SIZE_BYTES
    row = start + int.from_bytes(data[start + 10 : start + 12])  # the second, which begins with its size
    data[row : row + 5] = b"\x87\xff\xff\xff\x7f"
    path.write_bytes(data)
    report = damage.find_damage(path.parent)
    assert report.outbox and report.alert_repair


@pytest.mark.cluster
def test_no_damage_goes_unnoticed_by_a_cluster(tmp_data_dir: Path) -> None:
    assert not damage.run(tmp_data_dir, 3, seed=2, read=damage.open_cluster)[1]


@pytest.mark.cluster
def test_verify_and_the_status_count_damage_that_a_start_does_not_read(tmp_data_dir: Path) -> None:
    _, data_dir = damage.build(tmp_data_dir)
    execute(data_dir / "catalogue.sqlite", "UPDATE changes SET first_item = 1 WHERE first_version = 3")
    execute(data_dir / "outbox.sqlite", "UPDATE records SET body = x'00' WHERE number = 20")
    with Cluster(data_dir, pin=False) as cluster, cluster.client(timeout_s=120) as client:
        dropped = client.status()["durable_receivers"]["dropped"]
        found = client.verify(0)
        assert found["damaged_records"] == 2 and found["differences"] >= 2
        assert "catalogue.sqlite" in found["examples"][0] and "outbox.sqlite" in found["examples"][1]
        wait_until(lambda: client.status()["durable"]["damaged_records"], "the check has run")
        with pytest.raises(StoreError, match="wrong checksum"):
            client.backup(tmp_data_dir / "backup", full=False)
        wait_until(lambda: not client.status()["durable"]["working_on"], "the next check has run")
        status = client.status()
        assert status["durable"]["damaged"] and status["durable"]["damaged_records"] == 1
        assert status["durable_receivers"]["damaged_records"] == 1
        assert status["durable_receivers"]["dropped"] == dropped + 2
