"""Both stores on a volume that fills and empties. The volume is simulated, so this needs no mount."""

import os
import select
import sqlite3
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest

from pubsub_cluster.coordinator.queues.store import outbox_store
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.coordinator.storage.reserve import RESERVE_FILE, Reserve
from pubsub_cluster.storage.change_groups import SUBSCRIBE, Change
from tests.support.clusters import wait_until
from tests.support.outbox_driver import OutboxDriver

VOLUME_SIZE_BYTES = 4 << 20
RESERVE_SIZE_BYTES = VOLUME_SIZE_BYTES // 8
EVENT = "x" * 50_000


@pytest.fixture
def volume(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A directory that reports the free space of a small volume."""

    def statvfs(_: Path) -> SimpleNamespace:
        used = sum(path.stat().st_size for path in tmp_path.iterdir())
        return SimpleNamespace(
            f_frsize=1, f_blocks=VOLUME_SIZE_BYTES, f_bavail=max(0, VOLUME_SIZE_BYTES - used)
        )

    monkeypatch.setattr(os, "statvfs", statvfs)
    return tmp_path


def fill_outbox(outbox: OutboxDriver) -> int:
    outbox.create("ann")
    return next(count for count in range(200) if outbox.publish(f"b{count}", [EVENT]))


@pytest.mark.parametrize("way", ["acknowledge", "forget"])
def test_a_full_outbox_is_freed_from_the_reserve(
    volume: Path, way: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    write = outbox_store._write

    def write_only_into_the_reserve(*given):
        if (volume / RESERVE_FILE).stat().st_size:
            raise sqlite3.OperationalError("database or disk is full")
        return write(*given)

    with OutboxDriver(volume) as outbox:
        count = fill_outbox(outbox)
        status = outbox.status()
        assert status["write_error"] == "the outbox of queues and durable receivers could not be written"
        assert status["write_failures"] == 1 and status["waiting"] == count > 40
        monkeypatch.setattr(outbox_store, "_write", write_only_into_the_reserve)
        outbox.acknowledge("ann", count) if way == "acknowledge" else outbox.forget("ann")
        outbox.until(lambda: outbox.status()["write_error"] is None)
        assert outbox.status()["write_failures"] == 1
        assert os.statvfs(volume).f_bavail > VOLUME_SIZE_BYTES // 2
        assert (volume / RESERVE_FILE).stat().st_size == RESERVE_SIZE_BYTES
    assert [record.fields["event"] for record in caplog.records] == ["writes_failing", "writes_recovered"]


def test_the_change_log_recovers_without_traffic(volume: Path, caplog: pytest.LogCaptureFixture) -> None:
    with closing(ChangeLog(volume, "full")) as log:
        log.start()
        (volume / "filler").write_bytes(bytes(VOLUME_SIZE_BYTES))
        for _ in range(3):
            log.commit([Change(1, SUBSCRIBE, 1, "s", "me", b'"x = 1"', None, None)])
            assert select.select([log.wake_fd], [], [], 60)[0]
            wait_until(lambda: any("disk is full" in str(one.error) for one in log.poll()), "it is refused")
            log.resume()
        assert log.health.status()["write_error"] == "the change log could not be written"
        (volume / "filler").unlink()
        wait_until(lambda: log.health.status()["write_error"] is None, "the error clears")
        assert log.health.write_failures == 3 and list(log.replay()) == []
    assert [record.fields["event"] for record in caplog.records] == ["writes_failing", "writes_recovered"]


def test_start_on_a_full_volume_frees_the_reserve_and_restores_what_fits(volume: Path) -> None:
    reserve = Reserve(volume)
    assert reserve.lacking_bytes(0) == 0
    reserve.release_if_needed()
    assert reserve.path.stat().st_size == RESERVE_SIZE_BYTES
    (volume / "filler").write_bytes(bytes(VOLUME_SIZE_BYTES - RESERVE_SIZE_BYTES))
    reserve.release_if_needed()
    assert os.statvfs(volume).f_bavail == RESERVE_SIZE_BYTES
    with OutboxDriver(volume) as outbox:
        assert outbox.status()["write_error"] and outbox.status()["write_failures"] == 0
        assert 0 < reserve.path.stat().st_size < RESERVE_SIZE_BYTES
