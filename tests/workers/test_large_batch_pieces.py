"""The time that the index and a large batch's matches take is not charged to a batch's patterns."""

from contextlib import nullcontext
from types import SimpleNamespace

import numpy as np
import pytest

from pubsub_cluster.base import deadline
from pubsub_cluster.protocol.batch.payload import payload_from_documents
from pubsub_cluster.workers.matching import layout_index
from pubsub_cluster.workers.matching.engine import MatchResult
from pubsub_cluster.workers.matching.visible import BatchRun
from tests.support.tenant_rules import Rules


@pytest.mark.parametrize("pattern_s", [0.0, 0.01])
def test_only_slow_patterns_end_the_slice(monkeypatch, pattern_s):
    clock = SimpleNamespace(now_s=1.0, monotonic=lambda: clock.now_s, thread_time=lambda: clock.now_s)

    def match_batch(events, *_):
        deadline.check_deadline("a pattern")
        offsets = 10_000 * np.arange(events.event_count + 1)
        clock.now_s += events.event_count * pattern_s + offsets[-1] * 1e-7
        return MatchResult(offsets, np.zeros(offsets[-1], np.int32))

    rules, payload = Rules([], 0), payload_from_documents("json", [b"{}"] * 200)
    monkeypatch.setattr(deadline, "time", clock)
    monkeypatch.setattr(rules.engine, "match_batch", match_batch)
    run = BatchRun(rules.engine, rules.visibility, payload, 0, rules.counts, 0, 0)
    with pytest.raises(deadline.OutOfTime) if pattern_s else nullcontext(), deadline.TimeSlice(0.1):
        run.match_in_pieces(200, None, 200)


@pytest.mark.parametrize("pattern_s", [0.0, 0.2])
def test_the_index_does_not_use_up_the_slice(monkeypatch, pattern_s):
    clock = SimpleNamespace(now_s=1.0, monotonic=lambda: clock.now_s, thread_time=lambda: clock.now_s)
    rules = Rules([("default", "a = 1 AND ALL b (@ > 0)")], 1)
    match_events = layout_index._match_events

    def slowly(*arguments):
        clock.now_s += 5.0
        return match_events(*arguments)

    monkeypatch.setattr(deadline, "time", clock)
    monkeypatch.setattr(layout_index, "_match_events", slowly)
    with pytest.raises(deadline.OutOfTime) if pattern_s else nullcontext(), deadline.TimeSlice(0.1):
        deadline.check_deadline("a pattern")
        clock.now_s += pattern_s
        assert rules.match(["default"] * 2, [{"a": 1, "b": [1]}, {"a": 1, "b": [0]}]) == [[0], []]
        deadline.check_deadline("another pattern")
    assert clock.now_s > 5.0


def test_the_index_uses_up_the_slice_of_a_batch_that_overflowed(monkeypatch):
    """Its matches may all be invisible, and then nothing else limits them."""
    clock = SimpleNamespace(now_s=1.0, monotonic=lambda: clock.now_s, thread_time=lambda: clock.now_s)
    rules, payload = Rules([("default", "a = 1")], 1), payload_from_documents("json", [b'{"a": 1}'] * 200)
    match_events = layout_index._match_events

    def slowly(*arguments):
        clock.now_s += 0.2
        return match_events(*arguments)

    monkeypatch.setattr(deadline, "time", clock)
    monkeypatch.setattr(layout_index, "_match_events", slowly)
    run = BatchRun(rules.engine, rules.visibility, payload, 1, rules.counts, 0, 0)
    with pytest.raises(deadline.OutOfTime), deadline.TimeSlice(0.5):
        run.match_in_pieces(200, None, 8)
    assert clock.now_s < 2.0
