"""Requests that read the whole catalogue do so in slices."""

from collections import Counter
from random import Random
from types import SimpleNamespace

import numpy as np
import pytest

from pubsub_cluster.base.errors import BusyError, ProtocolError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.base.tenants import DEFAULT_SCOPE
from pubsub_cluster.coordinator.handlers import describe, scans
from pubsub_cluster.coordinator.handlers.stats import stats
from pubsub_cluster.coordinator.notifications.delivery_counters import DeliveryCounters
from pubsub_cluster.coordinator.notifications.match_counters import MatchCounters
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueWriter

SIZE, PAGE = 200, 10
MESSAGE = SimpleNamespace(op="stats")


@pytest.fixture(autouse=True)
def short_slices(monkeypatch):
    monkeypatch.setattr(scans, "SLICE_S", -1)
    monkeypatch.setattr(describe, "ROWS_PER_PAGE_MAX", PAGE)


@pytest.mark.parametrize("top", [1, 7, SIZE])
def test_counters_are_right_although_rules_are_edited_between_slices(top):
    rng, answers = Random(top), {}
    registry = Registry(CatalogueWriter.in_memory(1_000), EMPTY_SCHEMA, DEFAULT_LIMITS)
    for _ in range(SIZE):
        registry.subscribe_now({"expr": "n = 1"})
    matched, handles = MatchCounters(lambda: SIZE + 1), sorted(rng.choices(range(1, SIZE + 1), k=400))
    matched.add(np.array(handles, np.uint64), 1)
    running = scans.Scans(lambda identity, _, outcome: answers.update({identity: outcome}))
    for header in (
        {"kind": "subscription", "top": top},
        {"kind": "owner", "names": ["default"]},
        {"kind": "?"},
    ):
        running.start(
            "t", header["kind"], MESSAGE, stats(registry, matched, DeliveryCounters(), header, DEFAULT_SCOPE)
        )
    while running.busy:
        registry.stage_update({"id": f"s{rng.randint(1, SIZE)}", "expr": "n = 2"})
        registry.apply(1)
        running.work()
    assert registry.version - SIZE >= 2 * SIZE // PAGE
    assert [(one["handle"], one["matches"]) for one in answers["subscription"]] == Counter(
        handles
    ).most_common(top)
    assert [(one["subscriptions"], one["matches"]) for one in answers["owner"]] == [(SIZE, len(handles))]
    assert isinstance(answers["?"], ProtocolError)


def test_a_tenant_with_too_many_scans_does_not_shut_others_out():
    answered = []
    running = scans.Scans(lambda identity, *_: answered.append(identity))
    for _ in range(scans.SCANS_PER_TENANT_MAX):
        running.start("busy", b"busy", MESSAGE, iter(range(9)))
    with pytest.raises(BusyError):
        running.start("busy", b"busy", MESSAGE, iter(()))
    running.start("quiet", b"quiet", MESSAGE, iter(()))
    assert answered == [b"quiet"]
