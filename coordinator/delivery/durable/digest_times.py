"""When a digest is due."""

from __future__ import annotations

import functools
import time
from datetime import date, datetime, timedelta
from datetime import time as TimeOfDay
from zoneinfo import ZoneInfo

from pubsub_cluster.protocol.queues import QueueSettings


def digest_due_s(settings: QueueSettings, since_s: float) -> float:
    """Return when a digest is due whose first notification came at `since_s`; both on the monotonic clock."""
    if settings.digest_at is None:
        return since_s + settings.digest_s
    offset_s = time.time() - time.monotonic()
    return next_local_time(settings.digest_at, settings.time_zone, int(since_s + offset_s)) - offset_s


@functools.lru_cache(4_096)
def next_local_time(time_of_day: str, zone_name: str, after_s: int) -> float:
    """Return the first instant after `after_s`, in seconds since the epoch, at which a zone has this time.

    It comes once a day. If the clocks show it twice, the first counts. If they skip 02:00 to 03:00, then
    02:30 comes at 03:30.
    """
    zone, clock = ZoneInfo(zone_name), TimeOfDay.fromisoformat(time_of_day)
    today: date = datetime.fromtimestamp(after_s, zone).date()
    instants = (datetime.combine(today + timedelta(days), clock, zone).timestamp() for days in range(-1, 3))
    return next(instant for instant in instants if instant > after_s)
