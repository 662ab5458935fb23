"""When the coordinator counts as the bottleneck."""

from types import SimpleNamespace

import pytest

from pubsub_cluster.cli.cluster.status_summary import bottleneck_note
from pubsub_cluster.coordinator.activity import load


@pytest.mark.parametrize(
    ("share", "events", "expected"), [(0.9, 10, True), (0.5, 10, False), (0.9, 0, False)]
)
def test_only_a_saturated_loop_that_matches_events_is_a_bottleneck(monkeypatch, share, events, expected):
    state = SimpleNamespace(cpu_s=0.0, events=0)
    monkeypatch.setattr(load, "time", SimpleNamespace(thread_time=lambda: state.cpu_s))
    meter = load.LoadMeter(lambda: state.events)
    assert meter.status() == {"busy_share": 0.0, "is_bottleneck": False}
    for second in range(20):
        if second >= 10:  # the idle start must not dilute it
            state.cpu_s, state.events = state.cpu_s + share, state.events + events
        meter.tick(second)
    assert meter.status() == {"busy_share": share, "is_bottleneck": expected}
    assert ("90%" in "".join(bottleneck_note({"coordinator_load": meter.status()}))) == expected
