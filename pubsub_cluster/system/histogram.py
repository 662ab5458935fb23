"""A latency histogram that is cheap enough to update for every request."""

import math
from bisect import bisect_left, bisect_right
from typing import Any

LATENCY_BOUNDS_S = (
    0.0001,
    0.00025,
    0.0005,
    0.001,
    0.0025,
    0.005,
    0.01,
    0.025,
    0.05,
    0.1,
    0.25,
    0.5,
    1,
    2.5,
    10,
)


class LatencyHistogram:
    """Counts durations by the first bound that they do not exceed."""

    def __init__(self) -> None:
        self._counts = [0] * (len(LATENCY_BOUNDS_S) + 1)
        self._sum_s = 0.0

    def add(self, duration_s: float) -> None:
        """Count one duration."""
        self._counts[bisect_left(LATENCY_BOUNDS_S, duration_s)] += 1
        self._sum_s += duration_s

    def add_all(self, durations_s: list[float]) -> None:
        """Count many durations; sorts the list."""
        durations_s.sort()
        first = 0
        for place, bound_s in enumerate((*LATENCY_BOUNDS_S, math.inf)):
            stop = bisect_right(durations_s, bound_s, first)
            self._counts[place] += stop - first
            first = stop
        self._sum_s += sum(durations_s)

    def to_json(self) -> dict[str, Any]:
        """Return the histogram. ``counts`` is not cumulative, and its last item is beyond all bounds."""
        return {"bounds_s": list(LATENCY_BOUNDS_S), "counts": list(self._counts), "sum_s": self._sum_s}
