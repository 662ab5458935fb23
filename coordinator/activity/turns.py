"""Times the turns of the coordinator's loop. Every client waits while one runs."""

import time
from collections import deque
from typing import Any, NamedTuple

from pubsub_cluster.health.status import RECENT_S

LONG_S = 2.0  # a fifth of the clients' default timeout


class _Turn(NamedTuple):
    ended_s: float
    took_s: float
    cause: str


class TurnTimer:
    """Keeps the longest turn of the last `RECENT_S`. A turn's cause is its longest step.

    Attributes
    ----------
    long_count : int
        Turns of at least `LONG_S` since the start.
    """

    def __init__(self) -> None:
        self.long_count = 0
        self._turns: deque[_Turn] = deque()  # each is longer than all later ones
        self.begin(0.0)

    def begin(self, now_s: float) -> None:
        """Start a turn."""
        self._begun_s = self._stepped_s = now_s
        self._step_s, self._cause = 0.0, ""

    def did(self, step: str) -> None:
        """Name what was done since the last step."""
        now_s = time.monotonic()
        if now_s - self._stepped_s > self._step_s:
            self._step_s, self._cause = now_s - self._stepped_s, step
        self._stepped_s = now_s

    def end(self) -> None:
        """End the turn with its last step."""
        turns, now_s = self._turns, self._stepped_s
        took_s = now_s - self._begun_s
        self.long_count += took_s >= LONG_S
        if turns and took_s <= turns[-1].took_s and now_s - turns[-1].ended_s < 1:
            return  # one a second is exact enough, and most turns then cost nothing more
        while turns and turns[-1].took_s <= took_s:
            turns.pop()
        turns.append(_Turn(now_s, took_s, self._cause))
        while turns[0].ended_s < now_s - RECENT_S:
            turns.popleft()

    def status(self) -> dict[str, Any]:
        """Return the longest recent turn."""
        _, took_s, cause = self._turns[0] if self._turns else (0.0, 0.0, "timers")
        return {"seconds": round(took_s, 6), "cause": cause, "long_count": self.long_count}
