"""Kills child processes that are frozen or overdue. Their deaths are then handled like any other."""

import contextlib
import logging
import math
import os
import signal
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from pubsub_cluster.system.liveness import CHECK_INTERVAL_S, LivenessCheck, children_of
from pubsub_cluster.system.log_setup import event

SUSPECT_AFTER_S = 2.5  # idle children wake up every second
log = logging.getLogger("pubsub_cluster.coordinator")


class Watched(NamedTuple):
    """A child process.

    Attributes
    ----------
    may_sleep : bool
        It has no work and no timer, so inactivity is normal.
    is_overdue : bool
        It runs, but has missed the deadline for a heartbeat or a result.
    frozen_s_max : float
        A limit of its own, if that is below the watchdog's.
    """

    name: str
    pid: int | None
    may_sleep: bool = False
    is_overdue: bool = False
    frozen_s_max: float = math.inf


class Watchdog:
    """Checks `children()`, and the processes that they have started, once a second."""

    def __init__(self, children: Callable[[], Iterable[Watched]], frozen_s_max: float) -> None:
        self._children = children
        self._frozen_s_max = frozen_s_max
        self._checks: dict[int, LivenessCheck] = {}
        self._killed: set[int] = set()
        self._due_s = 0.0
        self._suspects: list[str] = []
        self.kill_count = 0

    def tick(self, now_s: float) -> None:
        """Check the children if it is time."""
        if now_s < self._due_s:
            return
        self._due_s = now_s + CHECK_INTERVAL_S
        watched = {child.pid: child for child in self._children() if child.pid is not None}
        for pid, child in list(watched.items()):
            for helper in children_of(pid):
                watched[helper] = Watched(f"helper of {child.name}", helper, may_sleep=True)
        self._checks = {pid: self._checks.get(pid) or LivenessCheck(pid) for pid in watched}
        self._killed &= watched.keys()
        self._suspects = []
        for pid, child in watched.items():
            frozen_s = self._checks[pid].frozen_s(now_s, child.may_sleep)
            if frozen_s >= SUSPECT_AFTER_S:
                self._suspects.append(child.name)
            if child.is_overdue or frozen_s >= min(self._frozen_s_max, child.frozen_s_max):
                self.kill(child.name, pid)

    def kill(self, name: str, pid: int | None) -> None:
        """Kill an unresponsive child, and count it once."""
        if pid is None or pid in self._killed:
            return
        self._killed.add(pid)
        self.kill_count += 1
        extra = event("unresponsive", child=name, child_pid=pid)
        log.warning("%s (pid %d) is unresponsive; killing it", name, pid, extra=extra)
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)

    def status(self) -> dict[str, Any]:
        """Return the children that are frozen now, and how many were killed."""
        return {"frozen": self._suspects, "killed": self.kill_count}
