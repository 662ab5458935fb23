"""When the coordinator collects reference cycles.

Most objects are long-lived, so Python's own full collections would pause the poll loop often and free little.
A cycle that has survived a young collection stays until the hourly full one, so frequent work must make none.
The usual cause is a caught error that a frame of its own traceback refers to: see `PubSubError.detached`.
"""

from __future__ import annotations

import gc

THRESHOLDS = (250, 0, 1 << 30)  # young collections stay small: 2,000 objects take 0.7 ms
FULL_INTERVAL_S = 3_600.0


class Collector:
    """Turns off the automatic full collections of this process, and schedules its own."""

    def __init__(self, now_s: float) -> None:
        gc.set_threshold(*THRESHOLDS)
        self._full_due_s = now_s + FULL_INTERVAL_S

    def collect(self, now_s: float) -> None:
        """Collect the young objects, or all if that is due."""
        if now_s < self._full_due_s:
            # The threshold counts new objects less freed ones, so replacing rules would never reach it.
            gc.collect(1)
        else:
            self._full_due_s = now_s + FULL_INTERVAL_S
            gc.collect()
