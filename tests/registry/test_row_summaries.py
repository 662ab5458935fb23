"""Batches and quotas read the change log once after a start, and not after edits or a cutover."""

import contextlib
import zlib
from types import SimpleNamespace
from unittest import mock

import numpy as np
import pytest

from pubsub_cluster.base.tenants import DEFAULT_SCOPE, Scope, qualified
from pubsub_cluster.coordinator import identities
from pubsub_cluster.coordinator.access.quotas import SubscriptionQuotas
from pubsub_cluster.coordinator.storage import summary_reader
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.registry import cutover
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.copy import copy_live_rows
from pubsub_cluster.shm.catalogue.cutover import Copy
from pubsub_cluster.shm.catalogue.store import CatalogueStore
from tests.support.kept_catalogue import change_at_random, new_registry, replayed, snapshot_of
from tests.support.steps import finished

QUOTAS = SimpleNamespace(quotas={"default": {"bytes": 10**9}, "shop": {"bytes": 10**9}})


class Restarted:
    """A registry from a snapshot, and all its changes. Later ones do not reach the log."""

    def __init__(self, folder):
        with contextlib.closing(ChangeLog(folder, "normal")) as self.store:
            self.store.start()
            change_at_random(first := new_registry(), self.store, 150, 1)
        snapshot_of(first, self.store, folder)
        self.registry, self.changes = replayed(folder, with_snapshot=True), list(self.store.replay())
        self.store.reading = mock.Mock(wraps=self.store.reading)
        self.commit = self.changes.extend
        self.catalogue = CatalogueReader.of(self.registry.catalogue)
        self.reader = summary_reader.SummaryReader(self.registry, self.store)
        self.rules = identities.SubscriptionIdentities(self.registry, self.reader, lambda: self.catalogue)

    def live(self):
        return [one for one in {one.handle: one for one in self.changes}.values() if one.expression]

    def check(self):
        live = self.live()
        rows = np.array(self.registry.rows_of([one.subscription_id for one in live]), np.int32)
        wanted = [
            one.handle << 32 | zlib.crc32(one.subscription_id.encode() + one.expression) for one in live
        ]
        assert self.rules.identities(self.catalogue, rows).tolist() == wanted
        assert self.registry.row_versions.versions_of(rows).tolist() == [one.version for one in live]
        sizes = [len(o.subscription_id + o.owner) + len(o.expression + (o.metadata or b"")) for o in live]
        usage = SubscriptionQuotas(QUOTAS, self.registry, self.store).usage("default")
        assert usage == {"subscriptions": len(live), "bytes": sum(sizes)}
        return rows, wanted


@pytest.mark.parametrize("is_needed_at_once", [False, True])
def test_the_log_is_read_once(tmp_path, monkeypatch, is_needed_at_once):
    monkeypatch.setattr(summary_reader, "SLICE_CHANGES", 40)
    monkeypatch.setattr(cutover, "SLICE_ROWS", 7)
    site = Restarted(tmp_path)
    registry, old_reader = site.registry, site.catalogue
    reading = site.reader.read_all(registry.version, bool)
    change_at_random(registry, site, 30, 2)
    if not is_needed_at_once:
        finished(reading)
    old_rows, old_identities = site.check()

    store, old = CatalogueStore.private(1_000), registry.catalogue
    made = copy_live_rows(old.columns, old.counts(), registry.version, store)
    move = registry.begin_move(Copy(store, *made, registry.version))
    for seed in range(25):
        known = np.count_nonzero(move.summaries.checksum)
        move.step()
        assert known >= made[0].rows or np.count_nonzero(move.summaries.checksum) <= known + 7
        change_at_random(registry, site, 6, seed)
    registry.finish_move(move)
    site.catalogue = CatalogueReader.of(registry.catalogue)
    change_at_random(registry, site, 30, 3)
    site.check()
    assert site.rules.identities(old_reader, old_rows).tolist() == old_identities
    assert site.store.reading.call_count == (1 if is_needed_at_once else 3)


def test_a_sweep_lists_the_handles_in_steps_while_they_change(tmp_path, monkeypatch):
    monkeypatch.setattr(identities, "SLICE_ROWS", 8)
    site = Restarted(tmp_path)
    live, step_count = {one.handle for one in site.live()}, 0
    wanted, steps = set(range(site.registry.next_handle)) - live, site.rules.removed()
    with pytest.raises(StopIteration) as end:
        for step_count in range(100):
            next(steps)
            change_at_random(site.registry, site, 90, step_count)
    assert set(np.flatnonzero(end.value.value(np.arange(1_000, dtype=np.uint32)))) == wanted
    assert step_count == (len(live) - 1) // 8


def test_a_tenant_s_usage_follows_its_changes_without_a_scan():
    registry = new_registry()
    quotas, names = SubscriptionQuotas(QUOTAS, registry, None), [qualified("shop", str(n)) for n in range(9)]
    registry.stage_subscribe({"id": "other", "expr": "a = 1"})
    quotas.usage("shop")
    registry.staging.guard = lambda change: quotas.charge("shop", change)
    with mock.patch.object(registry, "live_rows", None):
        for name in names:
            registry.stage_subscribe({"id": name, "owner": name, "expr": "a = 1"})
        registry.apply(5)
        for name in names[::2]:
            registry.stage_update({"id": name, "expr": "a = 100"})
        for name in names[::3]:
            registry.apply(4)
            registry.stage_unsubscribe(name)
        registry.apply(1)
        usage = quotas.usage("shop")
    assert usage == SubscriptionQuotas(QUOTAS, registry, None).usage("shop")
    assert usage["subscriptions"] == len(registry.live_rows(Scope("shop"))) == 6
    assert registry.live_count_of(DEFAULT_SCOPE.tenant) == 1 and len(quotas._ledgers["shop"].staged) == 1
