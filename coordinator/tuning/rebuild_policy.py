"""Adds to `tuner.policy` what only a cluster has: a clock, and a process that can build ahead of the events.

Without waiting for matching to pay, a build is due when the delta is large, when a sizeable series of changes
ends, when a tenth of the layout's rows are dead or have expired, and to compact the catalogue. Builds for
statistics are `retune_interval_s` apart. Events that have become expensive (`EventDrift`) get theirs sooner.

Under high churn the delta regrows during a build, so a costly delta waits several times longer. It is still
built eventually, because recurring constants then enter the layout.

A bulk load gets a build at each doubling even if no event comes. Otherwise the first event would wait while
its worker or `SharedIndex` indexes a much larger delta.
"""

import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from pubsub_cluster.tuner.dead_bytes import DeadBytes, is_worth_reclaiming
from pubsub_cluster.tuner.policy import BuildPolicy

DELTA_COST_SHARE_MAX = 0.10
DELTA_ROWS_MIN = 256  # fewer changes get a build only for what they cost
TASK_US = 100
"""A task this short is mostly overhead, which neither statistics nor indexing a few rows would save."""
SAVED_SHARE = 0.25
"""What pays for statistics, of the rest. As wall time, that includes waiting for a core and first uses."""
SMALL_DELTA_S = 0.5
SMALL_DELTA_TASK_US_MAX = 100_000
"""What a few rows must waste, and how much one task counts: its wall time may include a stalled worker."""
DELTA_ROWS_LARGE_MIN = 16_384
DELTA_ROWS_LARGE_SHARE = 1.0
"""Relative to the layout's rows. With doubling, all builds of a load cost twice the last one."""
LEFT_SHARE_MAX = 0.5
"""A build is useful if at most this fraction of the delta would regrow during it."""
CHURN_TOLERANCE_FACTOR = 8.0  # multiple of the build cost to tolerate under high churn
LOOK_INTERVAL_S = 1.0
MOMENT_S, MOMENTS_MAX = 0.25, 256  # about a minute of row-count history
QUIET_S = 0.5
QUIET_SHARE = 0.01
PAUSE_FACTOR, PAUSE_BUILDS_MAX = 2.0, 8.0
"""A loading client pauses to make its next page. So changes have ended only after a multiple of
their longest pause, or of a build's time if that is less. A costly delta does not wait for this."""
PAUSE_HALF_LIFE_S = 60.0
DEAD_SHARE_MAX = 0.10
BUILD_TIME_FACTOR = 20.0  # refreshing statistics takes at most a twentieth of the tuner's time
DRIFT_BUILD_TIME_FACTOR = 4.0  # the same when events have become expensive, or rows have expired
CAN_WAIT = frozenset(("asked for", "delta at rest", "better statistics", "new statistics"))
"""Non-urgent reasons; these builds may run more slowly to protect batch latency."""
SMOOTHING = 0.2
# Compact when a third of the rows are dead, or fewer if changes have paused.
RECLAIM_ROWS_MIN = 4_096
RECLAIM_SHARE = 1 / 3
RECLAIM_REST_S = 2.0
RECLAIM_REST_SHARE = 0.02
DRIFT_FACTOR = 2.0
REPORTS = 3  # in a row; each covers only a few events
REPORT_INTERVAL_S = 0.5  # so that many workers cannot confirm one short burst


class EventDrift:
    """Notices when events cost much more than the layout was built for.

    It follows a drift from its detection, through a new event sample, to the build that answers it. It uses
    the work that workers count, not their time, so a busy machine does not look like drift.
    """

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


@dataclass(slots=True)
class RebuildPolicy(BuildPolicy):
    """Decides when the tuner is asked for a new generation.

    Attributes
    ----------
    retune_interval_s : float
        Minimum time between builds triggered only by statistics; those for costly events count separately.
    samples_count : bool
        Whether tables are chosen from the sample, so that a new sample justifies a build.
    pause_s : float
        The longest pause between changes, fading to half within `PAUSE_HALF_LIFE_S`.
    moments : deque of (float, int)
        History of (time, row count).
    look_at_s : float
        Earliest time to reassess an expensive delta.
    expired_share : float
        Of the layout's rows, those that have expired since it was built.
    build_s : float
        Wall time of the last build, which runs at low priority.
    """

    retune_interval_s: float
    base_us: float = 0.0
    delta_us: float = 0.0
    rows: int = 0
    changed_at_s: float = 0.0
    pause_s: float = 0.0
    built_at_s: float = 0.0
    sampled_since_build: int = 0
    build_s: float = 0.0
    removed_since_build: int = 0
    dead_rows: int = 0
    dead_bytes: DeadBytes = field(default_factory=DeadBytes)
    free_bytes: float = math.inf  # of shared memory
    expired_share: float = 0.0
    has_rows_starting: bool = False  # soon, and the layout lacks them
    reclaim_from_s: float = 0.0
    asked: bool = False
    samples_count: bool = True
    moments: deque[tuple[float, int]] = field(default_factory=lambda: deque(maxlen=MOMENTS_MAX))
    look_at_s: float = 0.0
    drift: EventDrift = field(default_factory=EventDrift)

    def measured(self, base_us: int, delta_us: int) -> None:
        """Record one task's layout and delta times."""
        self.base_us += SMOOTHING * (base_us - self.base_us)
        self.delta_us += SMOOTHING * (delta_us - self.delta_us)
        is_small = self.rows - self.base_rows < DELTA_ROWS_MIN
        wasted_us = min(max(delta_us - TASK_US, 0), SMALL_DELTA_TASK_US_MAX) if is_small else delta_us
        self.spent(SAVED_SHARE * max(base_us + delta_us - TASK_US, 0) / 1e6, wasted_us / 1e6)

    def changed(self, rows: int, now_s: float, removed: int = 0, dead_rows: int = 0) -> None:
        """Record the total and dead row counts, and the rows newly `removed` from the layout."""
        if rows < self.rows:  # compaction renumbered the rows
            self.moments.clear()
        if not self.moments or now_s - self.moments[-1][0] >= MOMENT_S:
            self.moments.append((now_s, rows))
        self.rows, self.dead_rows = rows, dead_rows
        self.removed_since_build += removed
        if (pause_s := now_s - self.changed_at_s) < PAUSE_HALF_LIFE_S:
            self.pause_s = max(pause_s, self.pause_s * 0.5 ** (pause_s / PAUSE_HALF_LIFE_S))
        else:
            self.pause_s = 0.0
        self.changed_at_s = now_s

    def started(self) -> None:
        """A build has begun."""
        self.asked = False
        self.drift.build_started()
        self.dead_bytes.copy_started()
        self.built_sample_count = self.sample_count
        self.sampled_since_build = 0
        self.removed_since_build = 0
        self.expired_share = 0.0

    def published(self, base_rows: int, now_s: float) -> None:
        """A generation that covers `base_rows` is active."""
        self.built(self.built_sample_count, base_rows, self.build_cpu_s)
        self.built_at_s, self.delta_us = now_s, 0.0

    def reclaims(self, now_s: float) -> bool:
        """Return whether the next build should also compact the catalogue."""
        if now_s < self.reclaim_from_s:
            return False
        if self.asked:
            return self.dead_rows > 0
        if is_worth_reclaiming(self.dead_bytes.estimate, self.dead_bytes.size_bytes, self.free_bytes):
            return True
        is_at_rest = now_s - self.changed_at_s >= RECLAIM_REST_S
        share = RECLAIM_REST_SHARE if is_at_rest else RECLAIM_SHARE
        return self.dead_rows >= max(RECLAIM_ROWS_MIN, share * self.rows)

    def reason(self, now_s: float, live_from: Callable[[int], int]) -> str | None:
        """Return why a generation should be built now, or None.

        Parameters
        ----------
        now_s : float
        live_from : callable
            Given a row, estimates how many from it on are not removed.
        """
        if self.asked:
            return "asked for"
        if self.has_rows_starting:
            return "rows starting"
        if self.reclaims(now_s):
            return "dead rows to reclaim"
        delta_rows = self.rows - self.base_rows
        if delta_rows >= max(DELTA_ROWS_LARGE_MIN, DELTA_ROWS_LARGE_SHARE * self.base_rows):
            return "large delta"
        if self._is_costly(delta_rows) and now_s >= self.look_at_s:
            if self._is_of_use(now_s, live_from):
                return "costly delta"
            self.look_at_s = now_s + LOOK_INTERVAL_S
        if delta_rows >= DELTA_ROWS_MIN:
            quiet_s = max(QUIET_S, min(PAUSE_FACTOR * self.pause_s, PAUSE_BUILDS_MAX * self.build_cpu_s))
            if now_s - self.changed_at_s >= quiet_s and delta_rows >= QUIET_SHARE * self.base_rows:
                return "delta at rest"
        if self.removed_since_build >= max(DELTA_ROWS_MIN, DEAD_SHARE_MAX * self.base_rows):
            return "dead rows"
        has_rested = now_s - self.built_at_s >= DRIFT_BUILD_TIME_FACTOR * self.build_cpu_s
        if self.expired_share >= DEAD_SHARE_MAX and has_rested:
            return "expired rows"
        return self._statistics_reason(now_s) if self.samples_count and self.base_rows else None

    def _statistics_reason(self, now_s: float) -> str | None:
        pause_s = max(self.retune_interval_s, DRIFT_BUILD_TIME_FACTOR * self.build_cpu_s)
        if self.drift.needs_build and now_s - self.drift.calibrated_at_s >= pause_s and self.has_paid():
            return "costly events"
        age_s = now_s - self.built_at_s
        if age_s < self.retune_interval_s:
            return None
        if self.has_better_statistics():
            return "better statistics"
        is_new = self.sampled_since_build >= max(1, self.sample_count)  # the whole sample
        if is_new and self.has_paid() and age_s >= BUILD_TIME_FACTOR * self.build_s:
            return "new statistics"
        return None

    def _is_costly(self, delta_rows: int) -> bool:
        if delta_rows <= 0 or (delta_rows < DELTA_ROWS_MIN and self.wasted_s < SMALL_DELTA_S):
            return False
        return self.delta_us > DELTA_COST_SHARE_MAX * self.base_us and self.has_wasted()

    def _is_of_use(self, now_s: float, live_from: Callable[[int], int]) -> bool:
        """Return whether a build would shrink the delta substantially, or is overdue."""
        if self.has_wasted(CHURN_TOLERANCE_FACTOR):
            return True
        begun_s = now_s - self.build_s
        rows = next((rows for at_s, rows in reversed(self.moments) if at_s <= begun_s), self.base_rows)
        left = live_from(max(rows, self.base_rows))
        return left < LEFT_SHARE_MAX * live_from(self.base_rows)
