"""Importing a layout folder into the change log: atomic, and only into an empty log."""

from pathlib import Path
from typing import Any

import pytest

from pubsub_cluster.base.errors import PubSubError, StartError, StoreError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.maintenance import layout_import
from pubsub_cluster.coordinator.maintenance.layout_import import open_store
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.language.schema import Attribute, Schema
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.registry.snapshots import newest_snapshot
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.storage import layout_folder
from pubsub_cluster.storage.change_groups import SUBSCRIBE, Change

pytest.importorskip("pyarrow", reason="the extra `spark` is not installed")
from tests.support.layout_folders import build_folder

SCHEMA = Schema((Attribute("a", "integer"),))


def rows(count: int = 7) -> list[dict[str, Any]]:
    metadata = {2: '{"n":2}'}
    return [{"id": f"s{n}", "expr": f"a = {n % 3}", "metadata": metadata.get(n)} for n in range(count)]


def config_of(data_dir: Path, layout: Path | None, **settings: Any) -> ClusterConfig:
    return ClusterConfig(data_dir, layout=layout, **settings)


def recovered(store: ChangeLog, data_dir: Path) -> Registry:
    """Recover from the stored files, as the maintenance service does."""
    writer = CatalogueWriter.in_memory(1 << 10)
    registry = Registry(writer, SCHEMA, DEFAULT_LIMITS)
    with newest_snapshot(data_dir, store.lineage, store.stored_schema() or "", store.end.version) as snapshot:
        assert snapshot is not None
        registry.take_over(snapshot)
    registry.replay(lambda: store.replay(registry.version))
    return registry


@pytest.mark.parametrize(("parts", "size"), [(1, 100), (1, 2), (3, 2)])
def test_import_writes_a_log_and_snapshot_equal_to_the_folder(tmp_path: Path, parts: int, size: int) -> None:
    made = build_folder(tmp_path / "layout", rows(), SCHEMA, parts, size)
    assert len(made.parts) == parts
    store = open_store(config_of(tmp_path, tmp_path / "layout"), tmp_path)
    changes = list(store.replay())
    assert [(c.version, c.operation, c.handle, c.subscription_id, c.expression) for c in changes] == [
        (n + 1, SUBSCRIBE, n + 1, f"s{n}", b'"a = %d"' % (n % 3)) for n in range(7)
    ]
    registry = recovered(store, tmp_path)
    assert (registry.live_count, registry.version, registry.next_handle) == (7, 7, 8)
    for n in range(7):
        _, row, live = registry.live(f"s{n}")
        assert (live.handle, live.owner, live.metadata) == (n + 1, "default", b'{"n":2}' if n == 2 else None)
        assert registry.row_versions.version_of(row) == n + 1
        form = CatalogueReader.of(registry.catalogue).normal_form(row)
        assert form == registry.staging.expressions.normalised(f"a = {n % 3}")
    store.close()


def test_import_keeps_subscriptions_paused(tmp_path: Path) -> None:
    build_folder(
        tmp_path / "layout", [one | {"enabled": one["id"] != "s5"} for one in rows()], SCHEMA, size=2
    )
    store = open_store(config_of(tmp_path, tmp_path / "layout"), tmp_path)
    registry = recovered(store, tmp_path)
    assert set(registry.details.paused) == {"s5"}
    assert CatalogueReader.of(registry.catalogue).normal_form(registry.live("s5")[1]).clauses == ()
    store.close()


def test_import_keeps_explicit_handles(tmp_path: Path) -> None:
    given = [{"id": f"s{n}", "expr": f"a = {n}", "handle": handle} for n, handle in enumerate((30, 10, 20))]
    build_folder(tmp_path / "layout", given, SCHEMA, size=2, has_handles=True)
    store = open_store(config_of(tmp_path, tmp_path / "layout"), tmp_path)
    registry = recovered(store, tmp_path)
    assert registry.next_handle == 31 and store.end.handle == 30
    for n in range(3):
        _, row, live = registry.live(f"s{n}")
        assert live.handle == given[n]["handle"]
        assert store.expressions([registry.row_versions.version_of(row)]) == {n + 1: b'"a = %d"' % n}
    store.close()


def test_import_into_a_change_log_with_subscriptions_is_refused(tmp_path: Path) -> None:
    store = ChangeLog(tmp_path, "full")
    store.start()
    store.commit([Change(1, SUBSCRIBE, 1, "mine", "me", b'"a = 1"', None, None)])
    store.close()
    build_folder(tmp_path / "layout", rows())
    with pytest.raises(StartError, match="already contains subscriptions"):
        open_store(config_of(tmp_path, tmp_path / "layout"), tmp_path)
    again = ChangeLog(tmp_path, "full")
    assert [change.subscription_id for change in again.replay()] == ["mine"]
    again.close()


def test_restart_accepts_the_same_folder_and_refuses_another(tmp_path: Path) -> None:
    for name, count in (("layout", 7), ("other", 3)):
        build_folder(tmp_path / name, rows(count))
    open_store(config_of(tmp_path, tmp_path / "layout"), tmp_path).close()
    build_folder(tmp_path / "layout", rows(5))  # the folder may change or be deleted
    store = open_store(config_of(tmp_path, tmp_path / "layout"), tmp_path)
    assert store.end.version == 7
    assert store.wake_fd >= 0, "it is open"
    store.start()
    store.commit([Change(8, SUBSCRIBE, 8, "more", "me", b'"a = 1"', None, None)])
    store.close()
    assert [found.error for found in store.poll()] == [None]
    with pytest.raises(StartError, match="already contains subscriptions"):
        open_store(config_of(tmp_path, tmp_path / "other"), tmp_path)


def test_failed_import_leaves_an_empty_log(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    layout = tmp_path / "layout"
    made = build_folder(layout, rows(), SCHEMA)

    def refused(match: str, **settings: Any) -> None:
        with pytest.raises(PubSubError, match=match) as found:
            open_store(config_of(tmp_path, layout, **settings), tmp_path)
        assert isinstance(found.value, StartError | StoreError)
        store = ChangeLog(tmp_path, "full")
        assert store.is_empty() and store.stored_schema() is None
        store.close()

    refused("different schema", schema=Schema((Attribute("a", "string"),)))
    refused("subscription limit", limits=Limits(subscriptions_max=3))
    for file, match in ((made.changes[0].file, "damaged"), (made.parts[0].file, "damaged")):
        path = made.folder / file
        data = path.read_bytes()
        path.write_bytes(data[:80] + bytes([data[80] ^ 1]) + data[81:])
        refused(match)
        path.write_bytes(data)
    with monkeypatch.context() as patch:
        patch.setattr(layout_import, "replace_changes", _killed)
        with pytest.raises(KeyboardInterrupt):
            open_store(config_of(tmp_path, layout), tmp_path)
    monkeypatch.setattr(layout_folder, "part_versions", lambda: [0, 0])  # another format is upgraded
    store = open_store(config_of(tmp_path, layout, schema=SCHEMA), tmp_path)
    assert store.end.version == 7
    store.close()


def _killed(*_: Any, **__: Any) -> None:
    raise KeyboardInterrupt


def test_folder_without_change_files_cannot_be_imported(tmp_path: Path) -> None:
    made = build_folder(tmp_path / "layout", rows())
    layout_folder.publish_generation(tmp_path / "layout", made._replace(changes=()))
    with pytest.raises(StoreError, match="matching only"):
        open_store(config_of(tmp_path, tmp_path / "layout"), tmp_path)
