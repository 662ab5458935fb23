"""Throughput and latency for each of the last seconds."""

from collections import deque
from typing import NamedTuple

HISTORY_S = 900
LATENCIES_SORTED_MAX = 2_000


class Point(NamedTuple):
    """One second with traffic. Latencies are per publish request, from its arrival until it is matched."""

    second: int
    events: int
    matches: int
    p50_ms: float
    p99_ms: float


class History:
    """Sums requests by the second in which they finish. Seconds must not decrease."""

    def __init__(self, first_second: int) -> None:
        self.first_second = self._second = first_second
        self._points: deque[Point] = deque(maxlen=HISTORY_S)
        self._events = self._matches = 0
        self._latencies_s: list[float] = []

    def add(self, second: int, events: int, matches: int, latencies_s: list[float]) -> None:
        """Count finished requests."""
        if second > self._second:
            self._advance(second)
        self._events += events
        self._matches += matches
        self._latencies_s += latencies_s

    def between(self, first: int, current: int) -> list[Point]:
        """Return the seconds with traffic from `first` on, without the unfinished `current` one."""
        if current > self._second:
            self._advance(current)
        return [point for point in self._points if point.second >= first]

    def _advance(self, second: int) -> None:
        if self._latencies_s:
            ordered = sorted(self._latencies_s[:: 1 + len(self._latencies_s) // LATENCIES_SORTED_MAX])
            p50, p99 = (round(1e3 * ordered[int(share * len(ordered))], 3) for share in (0.5, 0.99))
            self._points.append(Point(self._second, self._events, self._matches, p50, p99))
        self._second, self._events, self._matches, self._latencies_s = second, 0, 0, []
