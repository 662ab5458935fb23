"""Lets small publications wait a moment for those that are about to come, so that they share one commit.

Publishers that each wait for their reply would otherwise take turns, and every event would pay for a decision
and a record of its own. Only *eager* ones are waited for, which publish again right after a commit. So a
single publisher, paced ones, other tenants, and tenants without queues are never delayed.
"""

from __future__ import annotations

import math

LINGER_S, EAGER_S, RECENT_S = 0.003, 0.005, 0.02
PUBLISHERS_MAX = 16  # more form large groups without any wait


class Linger:
    """`until_s` is the monotonic time until which the waiting publications are held back."""

    def __init__(self) -> None:
        self.until_s = -math.inf
        self._tenant = ""
        self._committed_s: dict[str, float] = {}
        self._eager_s: dict[str, float] = {}  # of that tenant

    def committed(self, publisher: str, now_s: float) -> None:
        """Take note of a reply that has waited for a commit."""
        self._committed_s[publisher] = now_s
        if len(self._committed_s) > PUBLISHERS_MAX:
            del self._committed_s[next(iter(self._committed_s))]

    def added(self, publisher: str, tenant: str, waiting_count: int, now_s: float) -> None:
        """Take note of a small publication, with which so many are waiting."""
        if now_s - self._committed_s.pop(publisher, -math.inf) > EAGER_S:
            self.until_s = -math.inf
            return
        known = self._eager_s.items() if tenant == self._tenant else ()
        self._eager_s = {name: at_s for name, at_s in known if now_s - at_s < RECENT_S} | {publisher: now_s}
        self._tenant = tenant
        if waiting_count >= min(len(self._eager_s), PUBLISHERS_MAX):
            self.until_s = -math.inf
        elif waiting_count == 1:
            self.until_s = now_s + LINGER_S

    def wait_s(self, now_s: float) -> float:
        """Return the seconds until `is_over` changes by itself."""
        return math.inf if self.until_s == -math.inf else max(self.until_s - now_s, 0.0)

    def is_over(self, now_s: float) -> bool:
        """Return whether the waiting publications may go."""
        if now_s >= self.until_s:
            self.until_s = -math.inf
        return self.until_s == -math.inf
