"""Detect stalls of the machine itself, as the control for latency benchmarks.

A hypervisor can deschedule a virtual CPU for tens of milliseconds. One probe process per CPU wakes every 2
ms and records how late it is. Probes use real-time priority if permitted, otherwise short time slices like
the cluster's.
"""

import contextlib
import itertools
import os
import time
from collections.abc import Iterator
from multiprocessing.connection import Connection

from pubsub_cluster.papers.common.measuring.child import Child, child_process
from pubsub_cluster.system.process import SHORT_SLICE_US, pin_to, set_time_slice

WAKES_EVERY_S = 0.002
WAKES_PER_POLL = 32  # polling the pipe takes longer than waking


class StallMonitor:
    """Controls one probe process per CPU."""

    def __init__(self, probes: list[Child]) -> None:
        self._probes = probes

    def longest_s(self) -> float:
        """Return the longest stall of any CPU since the last call."""
        for probe in self._probes:
            probe.send()
        return max(float(probe.receive()) for probe in self._probes)


def watch(cpu: int, pipe: Connection) -> None:
    """Wake periodically and report the longest delay on request, until the pipe closes."""
    pin_to(cpu)
    try:
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    except PermissionError:
        set_time_slice(SHORT_SLICE_US)
    longest_s, woke_s = 0.0, time.monotonic()
    for wakes in itertools.count():
        time.sleep(WAKES_EVERY_S)
        now_s = time.monotonic()
        longest_s, woke_s = max(longest_s, now_s - woke_s - WAKES_EVERY_S), now_s
        if wakes % WAKES_PER_POLL == 0 and pipe.poll():
            pipe.recv()
            pipe.send(longest_s)
            longest_s = 0.0


@contextlib.contextmanager
def watching() -> Iterator[StallMonitor]:
    """Run a probe on every CPU."""
    with contextlib.ExitStack() as stack:
        yield StallMonitor(
            [stack.enter_context(child_process(watch, cpu)) for cpu in os.sched_getaffinity(0)]
        )
