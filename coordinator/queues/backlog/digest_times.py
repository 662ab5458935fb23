"""When a digest is due."""

import functools
import time
from bisect import bisect_left, bisect_right
from datetime import date, datetime, timedelta
from datetime import time as TimeOfDay
from zoneinfo import ZoneInfo

from pubsub_cluster.protocol.queues import WEEKDAYS, QueueSettings

STEP_S_MIN = 1.0
STEPS_KEPT, INJECTED_KEPT = 1_000, 100_000
_DATES_S = range(-(10**10), 10**11)  # within what `datetime` can hold


class DigestClock:
    """Converts between the monotonic clock, which queues use, and the time of day, which may be stepped."""

    def __init__(self) -> None:
        self._offsets_s = [time.time() - time.monotonic()]  # before each step, and now
        self._steps_s: list[float] = []
        self._looked_s = time.monotonic()
        self._has_stepped = False
        self._injected: list[tuple[float, int]] = []  # each time of an injected clock, and when it came

    def inject(self, at_us: int) -> bool:
        """Take a batch's injected time before it is queued; return whether that outdates `due_s`."""
        if at_us // 10**6 not in _DATES_S or (self._injected and at_us <= self._injected[-1][1]):
            return False
        self._injected.append((time.monotonic(), at_us))
        if len(self._injected) > 2 * INJECTED_KEPT:
            del self._injected[:INJECTED_KEPT]
        return True

    def _is_due_as_injected(self, settings: QueueSettings, since_s: float) -> bool:
        """What came before the first known time, as before a restart, counts from that."""
        at = max(bisect_right(self._injected, since_s, key=lambda one: one[0]) - 1, 0)
        since_us, now_us = self._injected[at][1], self._injected[-1][1]
        if settings.digest_at is None:
            return now_us - since_us >= settings.digest_s * 1e6
        return now_us >= next_local_time(settings.digest_at, settings.time_zone, since_us // 10**6) * 1e6

    def follow(self) -> float:
        """Return the present offset of the clocks. Call it whenever something has been queued."""
        now_s = time.monotonic()
        offset_s = time.time() - now_s
        if abs(offset_s - self._offsets_s[-1]) >= STEP_S_MIN:
            self._steps_s.append(self._looked_s)
            self._offsets_s.append(offset_s)
            del self._steps_s[:-STEPS_KEPT], self._offsets_s[: -STEPS_KEPT - 1]
            self._has_stepped = True
        self._looked_s = now_s
        return offset_s

    def take_step(self) -> bool:
        """Return, once, whether the time of day has been stepped, which outdates the results of `due_s`."""
        self.follow()
        has_stepped, self._has_stepped = self._has_stepped, False
        return has_stepped

    def due_s(self, settings: QueueSettings, since_s: float) -> float:
        """Return when a digest is due whose first notification came at `since_s`; both are monotonic."""
        if self._injected and self._is_due_as_injected(settings, since_s):
            return since_s
        if settings.digest_at is None:
            return since_s + settings.digest_s
        offset_s = self.follow()
        # Either the old or the new time may be the wrong one. The earlier never makes a digest late.
        queued_at = since_s + min(offset_s, self._offsets_s[bisect_left(self._steps_s, since_s)])
        return next_local_time(settings.digest_at, settings.time_zone, int(queued_at)) - offset_s


@functools.lru_cache(4_096)
def next_local_time(digest_at: str, zone_name: str, after_s: int) -> float:
    """Return the first instant after `after_s`, in seconds since the epoch, at which a zone has this time.

    It comes once a day, week or month. If the clocks show it twice, the first counts. If they skip 02:00 to
    03:00, then 02:30 comes at 03:30.
    """
    on, _, time_of_day = digest_at.rpartition(" ")
    zone, clock = ZoneInfo(zone_name), TimeOfDay.fromisoformat(time_of_day)
    today: date = datetime.fromtimestamp(after_s, zone).date()
    days = (today + timedelta(count) for count in range(-1, 33))
    chosen = (day for day in days if on in ("", WEEKDAYS[day.weekday()], str(day.day)))
    instants = (datetime.combine(day, clock, zone).timestamp() for day in chosen)
    return next(instant for instant in instants if instant > after_s)
