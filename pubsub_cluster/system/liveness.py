"""Tells a frozen process from a slow one.

A process is frozen when it neither runs nor is ready to run: it was stopped by a signal, or is deadlocked.
One that waits for a CPU or a disk is only slow, so a busy host causes no false alarm.
"""

import contextlib
from pathlib import Path

import psutil

CHECK_INTERVAL_S = 1.0
_ACTIVE = (psutil.STATUS_RUNNING, psutil.STATUS_DISK_SLEEP)
_STOPPED = (psutil.STATUS_STOPPED, psutil.STATUS_TRACING_STOP)


class LivenessCheck:
    """Follows one process; call `frozen_s` about every `CHECK_INTERVAL_S`."""

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self._progress: object = None
        self._checked_s: float | None = None
        self._frozen_s = 0.0

    def frozen_s(self, now_s: float, may_sleep: bool = False) -> float:
        """Return for how long the process has been frozen; with `may_sleep`, only a stopped one is."""
        # Time in which the caller did not run either, as in a paused container, is no evidence.
        passed_s = 0.0 if self._checked_s is None else min(now_s - self._checked_s, 2 * CHECK_INTERVAL_S)
        self._checked_s = now_s
        try:
            is_frozen = self._is_frozen(psutil.Process(self.pid), may_sleep)
        except psutil.Error:  # it, or one of its threads, has just ended
            is_frozen = False
        self._frozen_s = self._frozen_s + passed_s if is_frozen else 0.0
        return self._frozen_s

    def _is_frozen(self, process: psutil.Process, may_sleep: bool) -> bool:
        with process.oneshot():
            status = process.status()
            wake_ups = _context_switches(process)
            before, self._progress = self._progress, (process.cpu_times()[:2], wake_ups)
        if before != self._progress or status == psutil.STATUS_ZOMBIE:
            return False
        if status in _STOPPED:
            return True
        if may_sleep or not wake_ups:  # CPU time alone is too coarse to show an idle process's heartbeat
            return False
        # The main thread may be waiting for another thread, or for a process of its own.
        helpers = [*(thread.id for thread in process.threads()), *children_of(self.pid)]
        return not any(psutil.Process(pid).status() in _ACTIVE for pid in helpers)


def _context_switches(process: psutil.Process) -> int:
    try:
        return sum(process.num_ctx_switches())
    except NotImplementedError:  # some sandboxed kernels do not count them
        return 0


def children_of(pid: int) -> list[int]:
    """Return the processes that a process's main thread has started, without scanning all of the host's."""
    with contextlib.suppress(OSError):
        return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
    return []
