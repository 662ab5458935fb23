"""The processes below this one, and their CPU time."""

import contextlib
import os
import time
from typing import NamedTuple


def children(pid="self"):
    """Return the pids of a process's children, without reading the whole of /proc."""
    pids = []
    with contextlib.suppress(OSError):  # the process has ended, or there is no /proc
        for thread in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError), open(f"/proc/{pid}/task/{thread}/children", "rb", 0) as file:
                pids += map(int, file.read().split())
    return pids


class Usage(NamedTuple):
    """The CPU time of a process, of the children that it has reaped, and of those that run, by pid."""

    own_s: float = 0.0
    reaped_s: float = 0.0
    running: dict[int, Usage] = {}  # noqa: RUF012 - never changed

    def since(self, earlier):
        """Return the CPU time that this tree of processes has used since an earlier reading."""
        ended = [one for pid, one in earlier.running.items() if pid not in self.running]
        counted_s = sum(one.since(Usage()) for one in ended)
        reaped_s = max(0.0, self.reaped_s - earlier.reaped_s - counted_s)  # Spark's daemon reaps nothing
        running_s = sum(one.since(earlier.running.get(pid, Usage())) for pid, one in self.running.items())
        return max(0.0, self.own_s - earlier.own_s) + reaped_s + running_s


def usage():
    """Read the CPU time of this process and of its descendants."""
    times = os.times()
    return Usage(time.process_time(), times.children_user + times.children_system, _usage_below("self"))


def _usage_below(parent):
    found, per_s = {}, os.sysconf("SC_CLK_TCK")
    for pid in children(parent):
        with contextlib.suppress(OSError), open(f"/proc/{pid}/stat", "rb", 0) as file:
            ticks = list(map(int, file.read().rpartition(b")")[2].split()[11:15]))
            found[pid] = Usage(sum(ticks[:2]) / per_s, sum(ticks[2:]) / per_s, _usage_below(pid))
    return found
