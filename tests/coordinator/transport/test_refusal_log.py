"""Refusals are summarised, and none goes uncounted."""

import pytest

from pubsub_cluster.coordinator.transport.refusal_log import INTERVAL_S, RefusalLog


def test_a_flood_takes_one_line_per_interval(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO", "pubsub_cluster")
    refusals = RefusalLog()
    for number in range(1_500):
        refusals.add("events", "bad_event", f"reason {number}")
        refusals.tick(number * INTERVAL_S / 1_000)
    refusals.flush()
    assert caplog.messages == [
        f"refused events: {count} with bad_event, the last: reason {last}"
        for count, last in ((1, 0), (1_000, 1_000), (499, 1_499))
    ]
