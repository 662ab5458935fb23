"""Follows the counters of losses and failures, so that the health verdict knows which have grown recently."""

import logging
from collections import deque
from collections.abc import Callable, Mapping

from pubsub_cluster.health.status import INCIDENTS, RECENT_S
from pubsub_cluster.system.log_setup import event

SAMPLE_INTERVAL_S = 1.0
LOG_INTERVAL_S = 10.0
log = logging.getLogger("pubsub_cluster.coordinator")


class Incidents:
    """Samples `counts()`, whose keys are those of `INCIDENTS`, and logs each increase with a rate limit."""

    def __init__(self, counts: Callable[[], Mapping[str, int]], now_s: float) -> None:
        self._counts = counts
        self._logged = counts()  # some totals are stored, and so include earlier runs
        self._samples = deque([(now_s, self._logged)])
        self._log_due_s = now_s

    def tick(self, now_s: float) -> None:
        """Take a sample if one is due."""
        if now_s < self._samples[-1][0] + SAMPLE_INTERVAL_S:
            return
        counts = self._counts()
        self._samples.append((now_s, counts))
        while self._samples[1][0] <= now_s - RECENT_S:
            self._samples.popleft()
        if counts != self._logged and now_s >= self._log_due_s:
            self._log_due_s = now_s + LOG_INTERVAL_S
            self.flush()

    def flush(self) -> None:
        """Log what has happened since the last lines."""
        counts = self._counts()
        for kind, count in _increases(self._logged, counts).items():
            log.warning("%s: %d", INCIDENTS[kind], count, extra=event("incident", kind=kind, count=count))
        self._logged = counts

    def status(self) -> dict[str, int]:
        """Return the counters that have grown in the last `RECENT_S`, with their increase."""
        return _increases(self._samples[0][1], self._counts())


def _increases(before: Mapping[str, int], after: Mapping[str, int]) -> dict[str, int]:
    return {kind: count - before[kind] for kind, count in after.items() if count > before[kind]}
