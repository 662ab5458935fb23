"""The clock of `silence_s`. It stands while the cluster cannot hear anybody."""

from collections.abc import Callable
from dataclasses import dataclass

from pubsub_cluster.base.limits import INT64_MIN
from pubsub_cluster.coordinator.steps import Condition

STALLED_S = 1.0
STEP_US_MAX = 500_000
"""Every tick reads the clock. A longer step means that the process was frozen, or the system's clock set."""


@dataclass(slots=True)
class RunningClock:
    """Adds up the steps of the cluster's clock. An injected one may take steps of any length."""

    running_us: int
    is_injected: bool
    is_serving: Condition
    _last_us: int = INT64_MIN
    _stood_at_us: int = 0

    def read(self, now_us: int, at_us: int) -> int:
        """Return the running time of a recent moment, given the cluster's time now and then."""
        step_us = counted_us = now_us - self._last_us
        if self._last_us == INT64_MIN or step_us < 0:
            counted_us = 0
        elif not self.is_injected:
            counted_us = min(step_us, STEP_US_MAX) if self.is_serving() else 0
        if counted_us != step_us:
            self._stood_at_us = self.running_us
        self._last_us = now_us
        self.running_us += counted_us
        return max(self.running_us - (now_us - at_us), self._stood_at_us)


@dataclass(slots=True)
class Stall:
    """Notices that batches wait and none is stored, as when the disk or the workers hang."""

    accepted_are_answered: Callable[[], Condition]
    is_stalled: bool = False
    _are_answered: Condition | None = None
    _since_s: float = 0.0

    def note_progress(self) -> None:
        """Take note of a commit."""
        self.is_stalled, self._are_answered = False, None

    def tick(self, now_s: float) -> None:
        """Update `is_stalled`."""
        if self._are_answered is None or self._are_answered():
            self._are_answered, self._since_s = self.accepted_are_answered(), now_s
        self.is_stalled = now_s - self._since_s > STALLED_S
