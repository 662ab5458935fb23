"""Requests that read the whole catalogue do so in slices."""

from collections import Counter
from random import Random

import numpy as np
import pytest

from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.base.tenants import DEFAULT_SCOPE
from pubsub_cluster.coordinator import runner
from pubsub_cluster.coordinator.handlers import describe
from pubsub_cluster.coordinator.handlers.stats import stats
from pubsub_cluster.coordinator.listeners.delivery_counters import DeliveryCounters
from pubsub_cluster.coordinator.listeners.match_counters import MatchCounters
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueWriter

SIZE, PAGE = 200, 10


@pytest.fixture(autouse=True)
def short_slices(monkeypatch):
    monkeypatch.setattr(runner, "WORK_S", -1)
    monkeypatch.setattr(describe, "ROWS_PER_PAGE_MAX", PAGE)


@pytest.mark.parametrize("top", [1, 7, SIZE])
def test_counters_are_right_although_rules_are_edited_between_slices(top):
    rng, answers = Random(top), {}
    registry = Registry(CatalogueWriter.in_memory(1_000), EMPTY_SCHEMA, DEFAULT_LIMITS)
    for _ in range(SIZE):
        registry.subscribe_now({"expr": "n = 1"})
    matched, handles = MatchCounters(lambda: SIZE + 1), sorted(rng.choices(range(1, SIZE + 1), k=400))
    matched.add(np.array(handles, np.uint64), 1)
    running = runner.Runner()

    def scan(kind, names=None, top=1):
        answers[kind] = yield from stats(
            registry, matched, DeliveryCounters(), DEFAULT_SCOPE, kind, names, top
        )

    running.start(runner.TaskQueue("scan", "t"), scan(kind="subscription", top=top), 0)
    running.start(runner.TaskQueue("scan", "t"), scan(kind="owner", names=["default"]), 0)
    while running:
        registry.stage_update({"id": f"s{rng.randint(1, SIZE)}", "expr": "n = 2"})
        registry.apply(1)
        running.work()
    assert registry.version - SIZE >= 2 * SIZE // PAGE - 1
    assert [(one["handle"], one["matches"]) for one in answers["subscription"]] == Counter(
        handles
    ).most_common(top)
    assert [(one["subscriptions"], one["matches"]) for one in answers["owner"]] == [(SIZE, len(handles))]
