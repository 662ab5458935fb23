"""Tells whether the coordinator's single thread limits the cluster's throughput."""

import time
from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple

WINDOW_S = 5
SATURATED_SHARE = 0.8


class _Reading(NamedTuple):
    at_s: float
    cpu_s: float
    events: int


class LoadMeter:
    """Follows the CPU time of the loop's thread over the last seconds.

    Parameters
    ----------
    events_matched : callable
        Returns the total so far. Loading subscriptions keeps the thread busy too, but delays no publisher.
    """

    def __init__(self, events_matched: Callable[[], int]) -> None:
        self._events_matched = events_matched
        self._readings: deque[_Reading] = deque(maxlen=WINDOW_S + 1)

    def tick(self, now_s: float) -> None:
        """Take a reading once a second; call it from the loop's thread."""
        if not self._readings or now_s - self._readings[-1].at_s >= 1:
            self._readings.append(_Reading(now_s, time.thread_time(), self._events_matched()))

    def status(self) -> dict[str, Any]:
        """Return the share of a core that the loop used, and whether that limits publishing."""
        if len(self._readings) < 2:
            return {"busy_share": 0.0, "is_bottleneck": False}
        first, last = self._readings[0], self._readings[-1]
        share = (last.cpu_s - first.cpu_s) / (last.at_s - first.at_s)
        is_bottleneck = share >= SATURATED_SHARE and last.events > first.events
        return {"busy_share": round(share, 3), "is_bottleneck": is_bottleneck}
