"""Notices when events cost much more than the layout was built for; no I/O.

It uses the work that workers count, not their time, so a busy machine does not look like drift.
"""

from collections import deque

DRIFT_FACTOR = 2.0
REPORTS = 3  # in a row; each covers only a few events
REPORT_INTERVAL_S = 0.5  # so that many workers cannot confirm one short burst


class EventDrift:
    """Tracks a drift from its detection, through a new event sample, to the build that answers it."""

    def __init__(self) -> None:
        self._ratios: deque[float] = deque(maxlen=REPORTS)
        self._next_report_s = 0.0
        self.calibrated_at_s = 0.0  # just after the first build, or the last one that answered a drift
        # The cost model's error, which no build removes; None while it is being measured.
        self._usual_ratio: float | None = None
        self._stale_count: int | None = None  # sampled events from before the drift

    @property
    def needs_samples(self) -> bool:
        """Whether the sample still has events from before a drift."""
        return bool(self._stale_count)

    @property
    def needs_build(self) -> bool:
        """Whether events have drifted and the sample reflects it."""
        return self._stale_count == 0

    def observed(self, ratio: float, sample_count: int, now_s: float) -> None:
        """Record the active layout's observed cost divided by its expected cost."""
        if now_s < self._next_report_s:
            return
        self._next_report_s = now_s + REPORT_INTERVAL_S
        self._ratios.append(ratio)
        if len(self._ratios) < REPORTS:
            return
        least, most = min(self._ratios), max(self._ratios)
        if self._usual_ratio is None:
            self.calibrated_at_s = now_s
        if self._usual_ratio is None or most < self._usual_ratio / DRIFT_FACTOR:
            self._usual_ratio = max(most, 1.0)
        if most <= DRIFT_FACTOR * self._usual_ratio:
            self._stale_count = None
        elif least > DRIFT_FACTOR * self._usual_ratio and self._stale_count is None:
            self._stale_count = sample_count

    def sampled(self, event_count: int) -> None:
        """Record that new events entered the sample."""
        if self._stale_count:
            self._stale_count = max(self._stale_count - event_count, 0)

    def build_started(self) -> None:
        """Record that a build has begun; report nothing more until its layout is active."""
        if self.needs_build:
            self._stale_count = self._usual_ratio = None
            self._ratios.clear()
