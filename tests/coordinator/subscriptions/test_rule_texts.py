"""Where the texts for queues with `include` come from."""

from types import SimpleNamespace

import numpy as np

from pubsub_cluster.coordinator.subscriptions.rule_texts import RuleTextCache
from pubsub_cluster.shm.catalogue import CatalogueReader
from tests.support.registries import new_registry


def test_metadata_is_read_from_the_log_only_for_rows_that_were_replaced_since_the_match():
    registry, asked = new_registry(), []
    items = [{"id": name, "expr": "a = 1", "metadata": None if name == "c" else {name: 1}} for name in "abcd"]
    log = [registry.stage_subscribe(item)[0] for item in items]
    registry.stage_update({"id": "b", "expr": "a = 1", "metadata": {"b": 2}})
    registry.stage_unsubscribe("d")
    registry.apply(6)
    reader = CatalogueReader.of(registry.catalogue)
    store = SimpleNamespace(changes_near=lambda versions: asked.extend(versions) or log)
    cache = RuleTextCache(SimpleNamespace(catalogue_reader=reader), registry, store)
    found = [metadata for metadata, _ in cache.of(reader, np.array([0, 1, 2, 3, 4, 0], np.int32), False)]
    assert found == [b'{"a":1}', b'{"b":1}', None, b'{"d":1}', b'{"b":2}', b'{"a":1}']
    assert asked == [2, 4]


def test_the_log_is_read_in_steps_which_outlast_a_compaction():
    registry, read = new_registry(), [0]
    log = [registry.stage_subscribe({"id": f"s{n}", "expr": f"a = {n}"})[0] for n in range(600)]
    registry.apply(len(log))

    def changes_near(versions):
        read[-1] += len(versions)
        return [log[version - 1] for version in versions]

    resources = SimpleNamespace(catalogue_reader=(reader := CatalogueReader.of(registry.catalogue)))
    cache, found = RuleTextCache(resources, registry, SimpleNamespace(changes_near=changes_near)), []
    for rows in np.arange(len(log), dtype=np.int32).reshape(2, -1):
        for texts in cache.of(reader, rows):
            resources.catalogue_reader = registry.row_versions = None
            read.append(0)
            found += [texts[1]] if texts else []
    assert found == [change.expression for change in log] and max(read) < 150


def test_the_texts_of_a_rule_that_is_refreshed_do_not_pile_up():
    registry, asked = new_registry(), []
    log = [registry.stage_subscribe({"id": name, "expr": "a = 1"})[0] for name in ("kept", "list")]
    registry.apply(2)
    store = SimpleNamespace(
        changes_near=lambda versions: asked.extend(versions) or [log[at - 1] for at in versions]
    )
    reader = CatalogueReader.of(registry.catalogue)
    cache = RuleTextCache(SimpleNamespace(catalogue_reader=reader), registry, store)
    list(cache.of(reader, np.array([0], np.int32)))
    for row in range(2, 100):
        log.append(registry.stage_update({"id": "list", "expr": f"a = '{row}{'x' * 50_000}'"})[0])
        registry.apply(1)
        assert list(cache.of(reader, np.array([row], np.int32))) == [(None, log[-1].expression)]
    list(cache.of(reader, np.array([0], np.int32)))
    assert cache._size_bytes < 2 << 20 and asked.count(1) == 1
