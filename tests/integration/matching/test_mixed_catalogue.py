"""Deferred predicates, computed attributes, long lists and directories, through every way of matching."""

from pathlib import Path
from random import Random
from typing import Any

import pytest

from pubsub_cluster import Client, Cluster, Engine, SharedIndex
from pubsub_cluster.coordinator.handlers.publish import SHARED_SCAN_BYTES_MIN
from pubsub_cluster.embedded import saving
from tests.support.clusters import next_generation
from tests.support.mixed_catalogue import assert_has_every_method, mixed_events, mixed_rules, naive_matches

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")
EVENT_COUNT, SINGLE_COUNT = 40, 8


class Expected:
    """The rules of one tenant, some events, and the naive matcher's answers."""

    def __init__(self, seed: int) -> None:
        self._random = Random(seed)
        self.rules = mixed_rules(self._random)
        self.events = mixed_events(self._random, EVENT_COUNT)
        self.events[0]["padding"] = "x" * SHARED_SCAN_BYTES_MIN  # so that one shard scans for both
        self.answers = naive_matches(self.rules, self.events)
        assert len({name.partition("-")[0] for names in self.answers for name in names}) == 8

    def subscribe(self, target: Engine | Client) -> None:
        target.subscribe_many([{"id": name, "expr": text} for name, text in self.rules.items()])

    def change(self, target: Engine | Client) -> None:
        """Remove, update and add rules. The first of each kind goes: a computed attribute refers to it."""
        names, others = list(self.rules), list(mixed_rules(self._random).values())
        removed = [name for name in names if int(name.partition("-")[2]) % 20 < 4]
        updated = dict(zip(names[5::20], others[::-20], strict=False))
        updated = {name: text for name, text in updated.items() if name not in removed}
        added = {f"new-{at}": text for at, text in enumerate(others[::7])}
        target.unsubscribe_many(removed)
        target.update_many([{"id": name, "expr": text} for name, text in updated.items()])
        target.subscribe_many([{"id": name, "expr": text} for name, text in added.items()])
        self.rules = {name: self.rules[name] for name in names if name not in removed} | updated | added
        self.answers = naive_matches(self.rules, self.events)

    def check(self, match_many: Any) -> None:
        """Compare one batch, and then events one by one, which take another path."""
        matches = match_many(self.events, ids=True)
        assert [sorted(matches.ids_of(at)) for at in range(EVENT_COUNT)] == self.answers
        for event, answer in zip(self.events[-SINGLE_COUNT:], self.answers[-SINGLE_COUNT:], strict=True):
            assert sorted(match_many([event], ids=True).ids_of(0)) == answer

    def check_in_process(self, matcher: Engine | SharedIndex) -> None:
        self.check(matcher.publish if isinstance(matcher, Engine) else matcher.match_many)
        assert [sorted(matcher.match(event)) for event in self.events] == self.answers


@pytest.mark.long
def test_an_engine_agrees_after_changes_and_with_a_saved_index(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(saving, "UNCACHED_SUBSCRIPTIONS_MAX", 0)  # a small engine is saved without its index
    engine, expected = Engine(), Expected(1)
    expected.subscribe(engine)
    engine.rebuild()
    expected.check_in_process(engine)
    assert_has_every_method(engine._table.reader, engine._matcher._index._built.layout)
    expected.change(engine)
    expected.check_in_process(engine)
    engine.save(tmp_path / "saved")
    loaded = Engine.load(tmp_path / "saved")
    assert_has_every_method(loaded._table.reader, loaded._matcher.loaded_layout)
    expected.check_in_process(loaded)


@pytest.mark.cluster
def test_two_tenants_agree_after_changes_a_restart_and_a_restore(tmp_path: Path) -> None:
    tenants = {"default": Expected(2), "other": Expected(3)}

    def check(builds: bool) -> None:
        if builds:
            next_generation(clients["default"])
        for tenant, expected in tenants.items():
            expected.check(clients[tenant].publish)
            with SharedIndex(cluster.data_dir, tenant=tenant) as index:
                expected.check_in_process(index)
                view = index._follower._view
                layout = view._engine.layout(view.state.segments.layout)
                assert_has_every_method(view._engine._catalogue, layout)

    with (
        Cluster(shards=2, durability="normal", self_check_rows=0) as cluster,
        cluster.client() as first,
        cluster.client(tenant="other") as second,
    ):
        clients = {"default": first, "other": second}
        tenants["default"].subscribe(first)
        second.apply("set", [{"id": name, "expr": text} for name, text in tenants["other"].rules.items()])
        check(builds=True)
        for tenant, expected in tenants.items():
            expected.change(clients[tenant])
        check(builds=False)
        first.backup(tmp_path / "backup", full=False)
        cluster.kill()
        cluster.start()
        check(builds=True)  # this time without the removed rows, so all rows have other numbers
        second.unsubscribe_many(list(tenants["other"].rules))
        first.restore(tmp_path / "backup")
        check(builds=True)
