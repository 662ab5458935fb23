"""When an engine rebuilds its index: a pure rule over counts and measured times.

A build takes CPU time from the callers, so it has to pay for itself. It is due after many changes, or once a
stale index has wasted more time than a build takes. What the first sample of events would gain is unknown,
and often nothing, so that build waits until matching has taken as long as a build. So does a build that only
leaves out expired subscriptions.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from statistics import median

CHANGES_MIN = 1_024
CHANGED_SHARE = 0.25
INFORMED_EVENTS = 1_000
"""Sampled events from which more do not give a better index."""
BUILD_S_MIN = 0.05
WASTED_BUILDS = 2.0
MATCHED_BUILDS = 50.0
"""Any change is indexed after matching for this many build times."""
WINDOW_CALLS = 7
NOISE_FACTOR = 1.5
DRIFT_BACKOFF = 4.0


class RebuildPolicy:
    """Decides when to build; `version` counts changes and `sampled` counts the events ever sampled."""

    def __init__(self) -> None:
        self._drift_builds = WASTED_BUILDS * DRIFT_BACKOFF
        self._expiry_builds = 1.0
        self.built(0, 0, 0, 0.0)

    def built(self, version: int, sampled: int, rows: int, build_s: float) -> None:
        """Start again with a new index of `rows` subscriptions."""
        self._version, self._sampled = version, sampled
        self._changes_max = max(CHANGES_MIN, CHANGED_SHARE * rows)
        self.build_s = max(build_s, BUILD_S_MIN)
        self._matched_s = self._wasted_s = 0.0
        self._count_expired_at_s = self._expiry_builds * self.build_s
        # By order of magnitude of the batch size, on which the time per event depends.
        self._windows: dict[int, list[tuple[float, float, int]]] = defaultdict(list)
        self._best_s: dict[int, float] = {}

    def measured(self, event_count: int, total_s: float, delta_s: float, calls: int = 1) -> None:
        """Record a call that stands for `calls` similar ones; `delta_s` went to unindexed subscriptions."""
        if not event_count:
            return
        size = event_count.bit_length()
        window = self._windows[size]
        window.append((total_s / event_count, delta_s / event_count, event_count * calls))
        if len(window) < WINDOW_CALLS:
            return
        # Medians, because one call may have loaded a kernel or collected garbage.
        totals, deltas, counts = zip(*self._windows.pop(size), strict=True)
        typical_s = median(totals)
        best_s = self._best_s[size] = min(typical_s, self._best_s.get(size, typical_s))
        self._matched_s += sum(counts) * typical_s
        self._wasted_s += sum(counts) * max(median(deltas), typical_s - NOISE_FACTOR * best_s)

    def looked_back(self) -> None:
        """Record that expired subscriptions were needed again; they are then left out ever more rarely."""
        self._expiry_builds *= DRIFT_BACKOFF

    def asks_to_drop_expired(self, expired_share: Callable[[], float]) -> bool:
        """Return whether to build now, because that share of the indexed subscriptions has expired."""
        if self._matched_s < self._count_expired_at_s:
            return False
        self._count_expired_at_s = self._matched_s + BUILD_S_MIN
        return expired_share() >= CHANGED_SHARE

    def asks_for_build(self, version: int, sampled: int) -> bool:
        """Return whether to build now."""
        if self._sampled < INFORMED_EVENTS <= sampled and self._matched_s >= self.build_s:
            return True
        if version != self._version:
            return (
                version - self._version >= self._changes_max
                or self._wasted_s >= WASTED_BUILDS * self.build_s
                or self._matched_s >= MATCHED_BUILDS * self.build_s
            )
        if sampled - self._sampled < INFORMED_EVENTS or self._wasted_s < self._drift_builds * self.build_s:
            return False
        # The events may have become slower for a reason that no index cures, so try ever more rarely.
        self._drift_builds *= DRIFT_BACKOFF
        return True
