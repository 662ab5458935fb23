"""The clock of all benchmarks.

CPU time is the user and system time of all threads of a process. That of a process tree adds its
descendants, including those that have exited and been waited for. Wall time is for latency, and for the
throughput of processes that run in parallel.
"""

import contextlib
import ctypes
import os
import time
from collections.abc import Callable, Iterable
from typing import NamedTuple

import psutil

ACCOUNTING_WAIT_S = 0.003  # another process's CPU clock is exact only once its threads have blocked
IDLE_WINDOW_S, IDLE_SHARE, IDLE_WAIT_S_MAX = 0.2, 0.05, 120.0
_LIBC = ctypes.CDLL(None)


class Usage(NamedTuple):
    """CPU seconds of a process so far, and of the children that it has waited for."""

    own_s: float
    children_s: float


def usage_of(pids: Iterable[int]) -> dict[int, Usage]:
    """Read the CPU clocks of those processes that still exist; /proc alone counts in steps of 10 ms."""
    usage, clock = {}, ctypes.c_int()
    for pid in pids:
        with contextlib.suppress(psutil.Error, OSError):
            if _LIBC.clock_getcpuclockid(pid, ctypes.byref(clock)) == 0:
                times = psutil.Process(pid).cpu_times()
                usage[pid] = Usage(
                    time.clock_gettime(clock.value), times.children_user + times.children_system
                )
    return usage


def spent_s(before: dict[int, Usage], after: dict[int, Usage]) -> float:
    """Return the CPU time between two readings, during which processes may have started or exited."""
    own_s = children_s = 0.0
    for pid, now in after.items():
        then = before.get(pid, Usage(0.0, 0.0))
        own_s += now.own_s - then.own_s
        children_s += now.children_s - then.children_s
    # An exited process adds its whole lifetime to its parent, or nothing if the parent does not wait for it.
    earlier_s = sum(sum(then) for pid, then in before.items() if pid not in after)
    return own_s + max(0.0, children_s - earlier_s)


def tree_of(pid: int) -> list[int]:
    """Return a process and its descendants."""
    return [pid, *(child.pid for child in psutil.Process(pid).children(recursive=True))]


class Stopwatch:
    """Measures from its creation: this process, or those in `pids`, and with `tree` their descendants."""

    def __init__(self, *pids: int, tree: bool = False) -> None:
        self._pids, self._tree = pids or ((os.getpid(),) if tree else ()), tree
        self._usage = self._read() if self._pids else {}
        self._cpu_s = time.process_time()
        self._wall_s = time.perf_counter()

    def wall_s(self) -> float:
        """Return the elapsed seconds. Read this first, because reading other processes takes time."""
        return time.perf_counter() - self._wall_s

    def cpu_s(self) -> float:
        """Return the CPU seconds."""
        return spent_s(self._usage, self._read()) if self._pids else time.process_time() - self._cpu_s

    def _read(self) -> dict[int, Usage]:
        time.sleep(ACCOUNTING_WAIT_S)
        if self._tree:
            return usage_of(pid for root in self._pids for pid in tree_of(root))
        return {pid: Usage(usage.own_s, 0.0) for pid, usage in usage_of(self._pids).items()}


class Timed[T](NamedTuple):
    """The result of a call and the time that it took."""

    result: T
    wall_s: float
    cpu_s: float


def timed[T](call: Callable[[], T], *pids: int, tree: bool = False) -> Timed[T]:
    """Time one call; the other arguments are those of `Stopwatch`."""
    watch = Stopwatch(*pids, tree=tree)
    return Timed(call(), watch.wall_s(), watch.cpu_s())


def wait_until_idle(pid: int, window_s: float = IDLE_WINDOW_S) -> None:
    """Wait for the end of a process tree's background work, such as compilation or an index build.

    After `IDLE_WAIT_S_MAX` the work is taken to be permanent, and so part of what is measured.
    """
    watch = Stopwatch()
    while timed(lambda: time.sleep(window_s), pid, tree=True).cpu_s > IDLE_SHARE * window_s:
        if watch.wall_s() > IDLE_WAIT_S_MAX:
            return
