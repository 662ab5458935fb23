"""Decides how much of the coordinator's time changes may take without delaying events; no I/O.

A change also costs time in the commit thread, the workers' delta and the tuner, so no fixed share suits every
machine. The share follows the latency of publications instead: it halves after a window with a late one and
grows slowly otherwise. Late is relative to the usual latency, which depends on the publishers' batches.
"""

import math
from collections.abc import Callable

WINDOW_S = 0.1
LATE_FACTOR = 2.5  # of the usual latency
LATE_S_MIN = 0.01  # a publication may have to wait for two slices
SHARE_MIN = 0.05
REST_S_MAX = 0.08
SHARE_GROWTH_PER_S = 0.1
QUIET_SHARE = 0.02  # changes that take less are not the cause of a delay
SMOOTHING = 0.1
RELEARN_FACTOR = 1.01
RELEASE_S = 1.0  # without a publication for this long, changes run freely


class Backpressure:
    """Limits changes by additive increase and multiplicative decrease.

    Parameters
    ----------
    has_backlog : callable
        Whether many changes are waiting. On a starved machine, their CPU time alone does not show it.

    Attributes
    ----------
    usual_s : float
        Typical latency of a window's slowest publication when changes do not interfere.
    """

    def __init__(self, has_backlog: Callable[[], bool] = lambda: False) -> None:
        self._has_backlog = has_backlog
        self.usual_s = LATE_S_MIN / LATE_FACTOR
        self._share = 1.0
        self._window_from_s = self._answered_s = self._rests_until_s = -math.inf
        self._slowest_s = self._worked_s = 0.0

    def share(self, now_s: float) -> float:
        """Return the fraction of the coordinator's time that changes may take."""
        return self._share if now_s - self._answered_s < RELEASE_S else 1.0

    def worked(self, took_s: float, now_s: float) -> None:
        """Record the CPU time of a slice of changes, and start the pause after it."""
        self._worked_s += took_s
        self._rests_until_s = now_s + min(took_s * (1 / self.share(now_s) - 1), REST_S_MAX)

    def rest_s(self, now_s: float) -> float:
        """Return the remaining pause."""
        return max(self._rests_until_s - now_s, 0.0)

    def answered(self, latency_s: float, now_s: float) -> None:
        """Record a publication's time from arrival to reply."""
        if now_s - latency_s - self._answered_s >= RELEASE_S:  # publishing resumes
            self._share = 1.0
            self._open_window(now_s)
        self._answered_s = now_s
        self._slowest_s = max(self._slowest_s, latency_s)
        if now_s - self._window_from_s >= WINDOW_S:
            self._adjust(now_s - self._window_from_s)
            self._open_window(now_s)

    def _open_window(self, now_s: float) -> None:
        self._window_from_s, self._slowest_s, self._worked_s = now_s, 0.0, 0.0

    def _adjust(self, window_s: float) -> None:
        used_share = self._worked_s / window_s
        late_s = max(LATE_S_MIN, LATE_FACTOR * self.usual_s)
        is_quiet = used_share < QUIET_SHARE and not self._has_backlog()
        if is_quiet or self._slowest_s < self.usual_s / LATE_FACTOR:
            self.usual_s += SMOOTHING * (min(self._slowest_s, late_s) - self.usual_s)
        if is_quiet or self._slowest_s <= late_s:
            self._share = min(self._share + SHARE_GROWTH_PER_S * window_s, 1.0)
        elif self._share > SHARE_MIN:
            self._share = max(min(self._share, used_share) / 2, SHARE_MIN)
        else:  # holding changes back does not help, so the publishers' load may have grown
            self.usual_s *= RELEARN_FACTOR
