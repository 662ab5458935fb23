"""A slow batch is spared the patterns of rows that were indexed before they became visible."""

from types import SimpleNamespace

import numpy as np
import pytest

from pubsub_cluster.workers.strings import search
from pubsub_cluster.workers.strings.relevance import skipped
from pubsub_cluster.workers.tasks import TaskMatcher
from tests.support.tenant_rules import Rules


def test_a_fork_skips_the_patterns_of_a_held_set(monkeypatch):
    monkeypatch.setattr(search, "compile_encoded", lambda one, **_: pytest.fail(f"{one} is tested"))
    held = [("shop", r"t MATCHES '(a|b)+\\b.*[0-9]{2}$'")] * 20
    rules = Rules([("logs", "t CONTAINS 'a'"), *held], 0)
    rules.counts = rules.counts_after[0]
    worker = SimpleNamespace(
        engine=rules.engine,
        _has_layouts=True,
        catalogues=SimpleNamespace(of=lambda _: SimpleNamespace(reader=rules.engine._catalogue)),
        own_rows=lambda _: np.ones(1, np.bool_),
    )
    task = SimpleNamespace(generation=0, counts=rules.counts)
    token = skipped.set(TaskMatcher.patterns(worker, task).unused())
    try:
        assert rules.match(["logs"] * 2, [{"t": "ab 12"}] * 2, "columns") == [[0], [0]]
    finally:
        skipped.reset(token)
