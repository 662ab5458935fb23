"""Check that a benchmark has the machine to itself.

The measure is the CPU time of all processes outside the benchmark's own tree. The load average would not
do, because the benchmark raises it. Other containers are invisible. Other virtual machines show only as steal
time: how long our cores had work while the hypervisor ran something else.
"""

import contextlib
import os
import time

import psutil

from pubsub_cluster.papers.common.measuring.clock import Stopwatch, Usage, spent_s, tree_of, usage_of

OTHER_CORES_MAX = 0.1
WINDOW_S, WINDOWS_MAX = 1.0, 10
INIT_PID = 1


class BusyMachine(RuntimeError):
    """Other processes used too much CPU time for results to be recorded."""


def _usage_of_others() -> dict[int, Usage]:
    own = set(tree_of(os.getpid()))
    # Kernel threads and zombies have no command line. The former do the benchmark's own I/O, and the latter
    # include its orphaned workers, whose whole lifetime would count until init has waited for them.
    others = [one.pid for one in psutil.process_iter(["cmdline"]) if one.info["cmdline"]]
    usage = usage_of(set(others) - own)
    if INIT_PID in usage:  # it inherits the workers of a coordinator that the benchmark kills
        usage[INIT_PID] = usage[INIT_PID]._replace(children_s=0.0)
    return usage


def _steal_s() -> float:
    return float(psutil.cpu_times().steal)


class OtherLoad:
    """Measures the CPU time of other processes from its creation."""

    def __init__(self) -> None:
        self._before, self._watch = _usage_of_others(), Stopwatch()
        self._steal_before_s = _steal_s()

    def check(self, when: str) -> float:
        """Return the cores that they used on average; raise `BusyMachine` above `OTHER_CORES_MAX`."""
        after, wall_s = _usage_of_others(), max(self._watch.wall_s(), WINDOW_S)
        if (stolen := (_steal_s() - self._steal_before_s) / wall_s) > OTHER_CORES_MAX:
            raise BusyMachine(
                f"the host of this virtual machine is busy: steal time was {stolen:.0%} of a core {when}, "
                f"and the limit for recording is {OTHER_CORES_MAX:.0%}. "
                "Use a quieter host, or pass --no-keep to only print the results."
            )
        cores = spent_s(self._before, after) / wall_s
        if cores <= OTHER_CORES_MAX:
            return cores
        pid = max(after, key=lambda pid: sum(after[pid]) - sum(self._before.get(pid, ())))
        busiest = f"process {pid}"
        with contextlib.suppress(psutil.Error):
            busiest += f" {psutil.Process(pid).name()!r}"
        raise BusyMachine(
            f"the machine is busy: other processes used {cores:.0%} of a core {when}, and the limit for "
            f"recording is {OTHER_CORES_MAX:.0%}. The busiest was {busiest} or its children. "
            "Stop them, or pass --no-keep to only print the results."
        )


def await_quiet() -> None:
    """Wait briefly for one quiet window; raise `BusyMachine` if there is none."""
    for left in reversed(range(WINDOWS_MAX)):
        load = OtherLoad()
        time.sleep(WINDOW_S)
        try:
            load.check("before the run")
            return
        except BusyMachine:
            if not left:
                raise
