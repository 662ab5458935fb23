"""Decides when to try a notification again, and when to pause a target that is down.

Retry delays apply to each owner separately, so they alone would not protect a target with many owners.
`Breaker` therefore pauses the whole target when it is unavailable or asks for a pause.
"""

from datetime import UTC
from email.utils import parsedate_to_datetime

from pubsub_cluster.client.retry_delays import DELAYS_S as DELAYS_S
from pubsub_cluster.client.retry_delays import retry_delay_s as retry_delay_s
from pubsub_cluster.client.retry_delays import with_jitter

RETRY_AFTER_S_MAX = 3_600.0
FAILURES_BEFORE_PAUSE = 8
PROBES_GROWTH, PROBES_MAX = 4, 1_024
PAUSE_S_MIN, PAUSE_S_MAX = 1.0, 30.0
UNAVAILABLE = (None, 429, 502, 503, 504)
"""The statuses of a target that is down; None is no response. Any other rejects only what was sent."""


def retry_after_s(header: str, now_s: float) -> float:
    """Return the wait that a ``Retry-After`` header asks for, within bounds; 0 if it is invalid."""
    header = header.strip()
    try:
        if header.isascii() and header.isdigit():
            wait_s = float(header)
        else:
            date = parsedate_to_datetime(header)
            wait_s = date.replace(tzinfo=date.tzinfo or UTC).timestamp() - now_s
    except ValueError, OverflowError:
        return 0.0
    return min(max(wait_s, 0.0), RETRY_AFTER_S_MAX)


class Breaker:
    """Pauses a target that is down, or that asks for a pause.

    Retry delays apply per owner, so they alone would not protect a target with many owners.

    A target that times out or answers 503 may do so only for some owners, such as those of one failed server
    behind it. Only trying the others can tell, so each pause is followed by more tries than the last.

    Attributes
    ----------
    paused_until_s : float
    is_probing : bool
        The target seems to be down, so it gets few notifications at a time.
    failures_left : int
        First attempts that may still fail before the next pause.
    """

    def __init__(self) -> None:
        self.paused_until_s = 0.0
        self.reset()

    def reset(self) -> None:
        """Forget the failures. A pause that has begun still applies."""
        self._pause_s, self.is_probing = PAUSE_S_MIN, False
        self.failures_left = self._failures_max = FAILURES_BEFORE_PAUSE

    def failed(
        self,
        now_s: float,
        status: int | None,
        asked_s: float = 0.0,
        is_retry: bool = False,
        may_widen: bool = False,
    ) -> None:
        """Count a failed request; `asked_s` is its ``Retry-After``.

        A rejection shows that the target is up. Retries start no pause: a few notifications on which the
        target always times out would otherwise pause it each time that they come due together.

        `may_widen` says that trying more owners is worthwhile. Without it, the next pause is followed by a
        single try.
        """
        if status not in UNAVAILABLE:
            self.reset()
            return
        if not (self.is_probing and now_s < self.paused_until_s):  # it was open when the pause began
            self.failures_left -= not is_retry
            if self.failures_left <= 0 or (self.is_probing and not may_widen):
                self.is_probing = True
                self.paused_until_s = max(self.paused_until_s, now_s + with_jitter(self._pause_s))
                self._pause_s = min(2 * self._pause_s, PAUSE_S_MAX)
                widened = min(PROBES_GROWTH * self._failures_max, PROBES_MAX)
                self.failures_left = self._failures_max = widened if may_widen else 1
        self.paused_until_s = max(self.paused_until_s, now_s + asked_s)
