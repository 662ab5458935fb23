"""Selects live events to verify by brute force, and records the results.

The tuner runs the comparison (`tuner.self_check`) at low priority, on batches that it samples anyway.
"""

from __future__ import annotations

import logging
import random
from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from pubsub_cluster.tuner.messages import Check, SampleTaken

if TYPE_CHECKING:
    from pubsub_cluster.coordinator.events.open_batch import OpenBatch

INTERVAL_S = 1.0
CPU_SHARE, CPU_SHARE_ROWS = 0.01, 250
"""Checks are spaced to use this share of one CPU, and proportionally more for more rows."""
KEPT_DIFFERENCES = 16
MATCHES_MAX = 100_000
"""Events with more matches are not checked, to bound the message size."""

log = logging.getLogger("pubsub_cluster.coordinator")


@dataclass(slots=True)
class SelfCheck:
    """State of the self-check.

    Attributes
    ----------
    row_count : int
        Subscriptions that a checked event is compared with; 0: none. May be set at any time.
    checks, rows, differences : int
        Totals since start-up.
    """

    row_count: int
    checks: int = 0
    rows: int = 0
    differences: int = 0
    _at_s: float = 0.0
    _interval_s: float = INTERVAL_S
    _kept: deque[dict[str, Any]] = field(default_factory=lambda: deque(maxlen=KEPT_DIFFERENCES))

    def pick(self, batch: OpenBatch, now_s: float) -> Check | None:
        """Return the answer to an event of a batch, if it is time to check one."""
        if not self.row_count or not batch.result or now_s - self._at_s < self._interval_s:
            return None
        if not batch.event_count:
            return None
        event_idx = random.randrange(batch.event_count)
        if event_idx in batch.refused:
            return None
        self._at_s = now_s
        found = batch.runs_between(0, batch.event_count).rows_of(event_idx, batch.catalogue.columns.handle)
        if len(found) > MATCHES_MAX:
            return None
        rows: list[int] = found.tolist()
        counts = batch.counts
        moment = (counts.rows, counts.windows, batch.version, batch.now_us)
        return Check(event_idx, rows, *moment, self.row_count, batch.catalogue.name)

    def on_sample(self, message: SampleTaken) -> None:
        """Count a check; a difference is an alarm."""
        if message.check_cpu_s:
            share = CPU_SHARE * max(1.0, self.row_count / CPU_SHARE_ROWS)
            self._interval_s = max(INTERVAL_S, message.check_cpu_s / share)
        if not message.checked_rows:
            return
        self.checks += 1
        self.rows += message.checked_rows
        self.differences += len(message.differences)
        for found in message.differences:
            shown = {
                "subscription": found.subscription_id,
                "handle": found.handle,
                "should_match": found.expected,
                "event": found.event,
            }
            self._kept.append(shown)
            log.error("ALARM: the self-check found a wrong answer: %s", shown)

    def status(self) -> dict[str, Any]:
        """Return the self-check status."""
        return {
            "rows_per_event": self.row_count,
            "events": self.checks,
            "rows": self.rows,
            "differences": self.differences,
            "wrong": list(self._kept),
        }
