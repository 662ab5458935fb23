"""Decides when events are sampled and when the index is built. It has no clock and does no I/O.

A build is due once the matching time that it might have saved has reached the time that the build takes. That
is the ski-rental rule, so a catalogue that is hardly used is hardly ever indexed anew. The cost of new rows
is measured. The gain from a better sample, or from leaving out expired rows, is unknown, so for these reasons
all matching time counts.

`Engine`, ``match`` and Spark's tasks build in their own process, and ask `reason_in_process`. The coordinator
asks for workers and `SharedIndex` readers, and adds what needs a clock (`coordinator.tuning.rebuild_policy`).
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from statistics import median

from pubsub_cluster.base.limits import INT64_MAX

BUILD_S_MIN = 0.05
BUILD_S_PER_ROW = 2e-6
"""The assumed cost of a layout that was loaded, not built."""

SAMPLE_EVENTS_MIN = 64
"""Fewer sampled events are not worth a build."""
INFORMED_EVENTS = 1_000
"""Sampled events from which more do not give a better index."""
SAMPLE_GROWTH = 4.0
SAMPLE_INTERVAL = 61
"""Calls per sampled call, once there are enough events; prime, to avoid periodic patterns."""

CHANGES_MIN = 1_024
CHANGED_SHARE = 0.25
WASTED_BUILDS = 2.0
DOUBTFUL_BUILDS = 4.0
"""The price, in builds, of one that is unlikely to help much, or that another will soon replace."""
MATCHED_BUILDS = 50.0
"""Any change is indexed after matching for this many build times."""
BACKOFF = 4.0

LEAD_US = 3_600_000_000
"""Rows are indexed so long before their validity begins. A build takes those of twice that time."""

WINDOW_CALLS, WINDOW_CALLS_MIN = 7, 3
NOISE_FACTOR = 1.5


def calls_per_sample(sample_count: int) -> int:
    """Return how many calls share one that is sampled, given the events sampled so far."""
    return 1 if sample_count < INFORMED_EVENTS else SAMPLE_INTERVAL


@dataclass(slots=True, kw_only=True)
class BuildPolicy:
    """Sets what matching has cost since the last build against the price of the next.

    Attributes
    ----------
    build_cpu_s : float
        Of the last build.
    base_rows, built_sample_count : int
        The rows and the sampled events that it had.
    sample_count : int
        Sampled events now; the caller keeps it up to date.
    matched_s : float
        Matching time since the last build.
    wasted_s : float
        The part of it that went to rows outside the index, with their checks, or by which calls have slowed.
    """

    build_cpu_s: float = 0.0
    base_rows: int = 0
    built_sample_count: int = 0
    sample_count: int = 0
    matched_s: float = 0.0
    wasted_s: float = 0.0
    _drift_builds: float = WASTED_BUILDS * BACKOFF
    _expiry_builds: float = 1.0
    _lead_factor: int = 2
    _count_expired_at_s: float = 0.0
    # By order of magnitude of the batch size, on which the time per event depends.
    _windows: dict[int, list[tuple[float, float, int]]] = field(default_factory=dict)
    _best_s: dict[int, float] = field(default_factory=dict)

    @property
    def price_s(self) -> float:
        """The CPU time that the next build is expected to take."""
        return max(self.build_cpu_s, BUILD_S_MIN)

    def built(self, sample_count: int, rows: int, build_cpu_s: float) -> None:
        """Start again with a new index."""
        self.built_sample_count, self.base_rows, self.build_cpu_s = sample_count, rows, build_cpu_s
        self.matched_s = self.wasted_s = self._count_expired_at_s = 0.0
        self._windows, self._best_s = {}, {}

    def spent(self, matched_s: float, wasted_s: float) -> None:
        """Record matching time, and the part of it that a new index is known to save."""
        self.matched_s += matched_s
        self.wasted_s += wasted_s

    def timed(self, event_count: int, total_s: float, delta_s: float, calls: int = 1) -> None:
        """Record a call that stands for `calls` similar ones; `delta_s` went to rows outside the index.

        Only medians are `spent`, because in the caller's process a call may load a kernel or collect garbage.
        """
        if not event_count:
            return
        size = event_count.bit_length()
        window = self._windows.setdefault(size, [])
        window.append((total_s / event_count, min(delta_s, total_s) / event_count, event_count * calls))
        is_slow = total_s * WINDOW_CALLS >= self.price_s  # a full window would cost more than a build
        if len(window) < (WINDOW_CALLS_MIN if is_slow else WINDOW_CALLS):
            return
        totals, deltas, counts = zip(*self._windows.pop(size), strict=True)
        typical_s = median(totals)
        best_s = self._best_s[size] = min(typical_s, self._best_s.get(size, typical_s))
        wasted_s = max(median(deltas), typical_s - NOISE_FACTOR * best_s)
        self.spent(sum(counts) * typical_s, sum(counts) * wasted_s)

    def looked_back(self) -> None:
        """Record that expired rows were needed again; they are then left out ever more rarely."""
        self._expiry_builds *= BACKOFF

    def horizon_us(self, now_us: int) -> int:
        """Return from when on a build may leave out the rows that are not valid yet."""
        if now_us < 0:  # an injected clock before its first event; and a layout stores 0 for "never"
            return INT64_MAX
        return min(now_us + self._lead_factor * LEAD_US, INT64_MAX)

    def reached_horizon(self) -> None:
        """Record that left-out rows are due. If time runs faster than matching pays, builds look further."""
        self._lead_factor = (
            max(2, self._lead_factor // 2) if self.has_paid() else self._lead_factor * int(BACKOFF)
        )

    def has_paid(self, builds: float = 1.0) -> bool:
        """Return whether matching has taken as long as so many builds."""
        return self.matched_s >= builds * self.price_s

    def has_wasted(self, builds: float = 1.0) -> bool:
        """Return whether a new index would have saved the time of so many builds."""
        return self.wasted_s >= builds * self.price_s

    def has_better_statistics(self) -> bool:
        """Return whether the index was built from too few events, and a build from more is paid for."""
        if self.sample_count >= INFORMED_EVENTS:
            return self.built_sample_count < INFORMED_EVENTS and self.has_paid()
        has_grown = self.sample_count >= max(SAMPLE_EVENTS_MIN, SAMPLE_GROWTH * self.built_sample_count)
        return has_grown and self.has_paid(DOUBTFUL_BUILDS)

    def reason_in_process(self, change_count: int, expired_share: Callable[[], float]) -> str | None:
        """Return why to build before the next call, or None.

        Parameters
        ----------
        change_count : int
            Since the last build.
        expired_share : callable
            Returns the share of the indexed rows that have expired; it is rarely called.
        """
        if change_count >= max(CHANGES_MIN, CHANGED_SHARE * self.base_rows):
            return "large delta"
        if not self.has_paid():
            return None
        if self.has_better_statistics():
            return "better statistics"
        if change_count and (self.has_wasted(WASTED_BUILDS) or self.has_paid(MATCHED_BUILDS)):
            return "costly delta"
        is_sample_new = self.sample_count - self.built_sample_count >= INFORMED_EVENTS
        if is_sample_new and self.has_wasted(self._drift_builds):
            # The events may have become slower for a reason that no index cures, so try ever more rarely.
            self._drift_builds *= BACKOFF
            return "costly events"
        if self.matched_s >= self._count_expired_at_s and self.has_paid(self._expiry_builds):
            self._count_expired_at_s = self.matched_s + BUILD_S_MIN
            if expired_share() >= CHANGED_SHARE:
                return "expired rows"
        return None
