"""When the coordinator collects reference cycles.

A full collection scans every predicate of the catalogue, which holds up all clients, and it usually frees
nothing. So one runs only after the process has grown. A cycle that survives a young collection stays until
then, so frequent work must make none. The usual cause is a caught error that a frame of its own traceback
refers to: see `PubSubError.detached`.
"""

import contextlib
import gc
import sys

import psutil

from pubsub_cluster.system.memory import release_memory

THRESHOLDS = (250, 0, 1 << 30)  # young collections stay small: 2,000 objects take 0.7 ms
CHECK_INTERVAL_S = 3_600.0
GROWTH_MAX = 1.5


def _sizes() -> tuple[int, int]:
    """Return the number of objects, and the resident bytes.

    The number misses cycles that hold large buffers. The bytes do not fall when small objects are freed.
    """
    return sys.getallocatedblocks(), psutil.Process().memory_info().rss


class Collector:
    """Turns off the automatic full collections of this process, and schedules its own."""

    def __init__(self, now_s: float) -> None:
        gc.set_threshold(*THRESHOLDS)
        self._check_due_s = now_s + CHECK_INTERVAL_S
        self._collected_sizes = _sizes()

    def collect(self, now_s: float) -> None:
        """Collect the young objects, and all if that is due."""
        # The threshold counts new objects less freed ones, so replacing rules would never reach it.
        gc.collect(1)
        if now_s >= self._check_due_s:
            self._check_due_s = now_s + CHECK_INTERVAL_S
            with contextlib.suppress(OSError):  # no file descriptor is free; the next check will do
                self._collect_if_grown()

    def _collect_if_grown(self) -> None:
        if any(now > GROWTH_MAX * then for now, then in zip(_sizes(), self._collected_sizes, strict=True)):
            gc.collect()
            release_memory()
            self._collected_sizes = _sizes()
