"""Limits background work to a fraction of the coordinator's time.

Work runs in slices, each followed by a pause proportional to its duration. A burst pauses even when the
coordinator is otherwise idle, leaving CPU for workers and clients. Sustained work pauses only while other
requests are waiting.
"""

import math
import time
from collections.abc import Callable

REST_S_MAX = 0.01  # longest pause between slices
RECENT_S = 1.0


class Throttle:
    """Throttles one kind of background work.

    The allowed CPU fraction starts at `first_share` and grows with usage over the last second. Once it
    reaches `share`, the work pauses only when other requests are waiting.

    Parameters
    ----------
    first_share, share : float
        Initial and sustained fractions of one CPU.
    is_in_use : callable
        Reports whether publishers are active; otherwise there is no throttling.
    """

    def __init__(self, first_share: float, share: float, is_in_use: Callable[[float], bool]) -> None:
        self._first_share, self._share, self._is_in_use = first_share, share, is_in_use
        self._recent_s = 0.0  # exponentially decayed CPU time
        self._ended_s = self._rests_until_s = 0.0
        self._begin_s = 0.0
        self._is_burst = True

    def rest_s(self, now_s: float, others_wait: bool = True) -> float:
        """Return the remaining pause at the monotonic time `now_s`; 0 when work is due.

        Parameters
        ----------
        now_s : float
        others_wait : bool
            There is something else to do.
        """
        rests = (others_wait or self._is_burst) and self._is_in_use(now_s)
        return max(self._rests_until_s - now_s, 0.0) if rests else 0.0

    def begin(self) -> None:
        """Mark the start of a slice."""
        self._begin_s = time.thread_time()

    def end(self) -> float:
        """Mark the end of a slice and start the pause; return the slice's CPU seconds."""
        took_s = time.thread_time() - self._begin_s
        now_s = time.monotonic()
        self._recent_s = took_s + self._recent_s * math.exp((self._ended_s - now_s) / RECENT_S)
        share = self._first_share + self._recent_s / RECENT_S
        self._is_burst = share < self._share
        share = min(share, self._share)
        self._rests_until_s = now_s + min(took_s * (1 - share) / share, REST_S_MAX)
        self._ended_s = now_s
        return took_s
