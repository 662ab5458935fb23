"""The maintenance process beside a running coordinator, and the tasks that it refuses."""

import sqlite3
from pathlib import Path

import orjson
import pytest

from pubsub_cluster import _verification as verification
from pubsub_cluster import attr, point, search
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.coordinator.maintenance import jobs, process
from pubsub_cluster.coordinator.maintenance.backup import prepare_restore, write_backup
from pubsub_cluster.coordinator.storage.change_log import STORE_FILE, ChangeLog
from pubsub_cluster.coordinator.storage.log_compaction import LiveChanges, live_changes
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.registry.snapshots import RESTORE_FILE
from pubsub_cluster.registry.staging import Compiled
from pubsub_cluster.shm.catalogue import CatalogueWriter
from pubsub_cluster.shm.segments.owner import current_owner
from tests.support.kept_catalogue import change_at_random, contents, new_registry, replayed, table, task_for

CHANGES = 1_500


@pytest.mark.long
@pytest.mark.parametrize("kind", ["snapshot", "verify"])
def test_maintenance_task_completes_on_a_replaced_catalogue(
    kind: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Reading the log is slow, and the live rows may have moved meanwhile."""
    writer = CatalogueWriter.create(current_owner("4d2a5c11"), Limits(subscriptions_max=1 << 14))
    registry, store = Registry(writer, EMPTY_SCHEMA, DEFAULT_LIMITS), ChangeLog(tmp_path, "normal")
    store.start()
    change_at_random(registry, store, CHANGES, 1)
    store.close()
    task = task_for(
        tmp_path, registry, tmp_path, kind=kind, catalogue=writer.name, counts=tuple(writer.counts())
    )
    expected = contents(registry)

    def moved(connection: sqlite3.Connection, path: Path, until: int) -> LiveChanges:
        writer.unlink()
        return live_changes(connection, path, until)

    monkeypatch.setattr(process if kind == "snapshot" else verification, "live_changes", moved)
    done = process.do(task) if kind == "snapshot" else verification.verify(task)
    writer.close()
    if kind == "snapshot":
        assert done["subscriptions"] == len(expected)
        assert contents(replayed(tmp_path, with_snapshot=True)) == expected
    else:
        assert done["in_catalogue"] == len(expected) and not done["differences"]


def test_a_catalogue_may_be_replaced_while_the_process_starts(tmp_path: Path) -> None:
    writer = CatalogueWriter.create(current_owner("4d2a5c13"), Limits(subscriptions_max=1 << 14))
    registry, store = Registry(writer, EMPTY_SCHEMA, DEFAULT_LIMITS), ChangeLog(tmp_path, "normal")
    store.start()
    change_at_random(registry, store, 50, 1)
    store.close()
    task = task_for(
        tmp_path, registry, tmp_path, kind="snapshot", catalogue=writer.name, counts=tuple(writer.counts())
    )
    with jobs._spawned(task, task.kind) as child:
        writer.unlink()
        assert orjson.loads(child.communicate(timeout=100)[0])["ok"]
    assert contents(replayed(tmp_path, with_snapshot=True)) == contents(registry)
    writer.close()


@pytest.mark.parametrize(("held", "is_intact"), [("red bike", True), ("red", False)])
def test_verify_compares_the_catalogue_with_the_stored_rule(
    held: str, is_intact: bool, tmp_path: Path
) -> None:
    circle = point("lat", "lon").within(meters=500, lat=1, lon=2) & attr("c").is_null()
    form = normalise((search(held, ["a", "b"]) & circle).expression)
    written = orjson.dumps((search("red bike", ["a", "b"]) & circle).written)
    writer = CatalogueWriter.create(current_owner("4d2a5c12"), Limits(subscriptions_max=1 << 14))
    registry, store = Registry(writer, EMPTY_SCHEMA, DEFAULT_LIMITS), ChangeLog(tmp_path, "normal")
    store.start()
    store.commit([registry.staging.subscribe({"id": "old"}, Compiled(form, written))[0]])
    store.close()
    registry.apply(1)
    task = task_for(
        tmp_path,
        registry,
        tmp_path,
        kind="verify",
        sample=1,
        catalogue=writer.name,
        counts=tuple(writer.counts()),
    )
    done = verification.verify(task)
    writer.unlink()
    writer.close()
    assert done["in_store"] == 1 and (done["differences"] == 0) == is_intact


def test_a_backup_that_does_not_fit_into_shared_memory_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The current catalogue's memory counts as free."""
    registry, store = new_registry(), ChangeLog(tmp_path, "normal")
    store.start()
    change_at_random(registry, store, CHANGES, 1)
    store.close()
    path, present = tmp_path / "backup", tmp_path / "catalogue"
    with table(tmp_path) as connection:
        found = live_changes(connection, tmp_path / STORE_FILE, registry.version)
        write_backup(connection, task_for(tmp_path, registry, path), found)
    monkeypatch.setattr("pubsub_cluster.coordinator.maintenance.backup.SHM_DIRECTORY", str(tmp_path))
    free_bytes: list[int | None] = [4_096]
    monkeypatch.setattr(
        "pubsub_cluster.coordinator.maintenance.backup.free_shared_bytes", lambda: free_bytes[0]
    )
    with pytest.raises(StoreError, match="not enough space in /dev/shm"):
        prepare_restore(task_for(tmp_path, registry, path, catalogue=present.name))
    assert not (tmp_path / RESTORE_FILE).exists()
    free_bytes[0] = None
    assert prepare_restore(task_for(tmp_path, registry, path, catalogue=present.name)), "it has no bounds"
    free_bytes[0] = 4_096
    present.write_bytes(bytes(1 << 20))
    assert prepare_restore(task_for(tmp_path, registry, path, catalogue=present.name))["subscriptions"]
