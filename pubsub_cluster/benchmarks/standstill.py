"""Detect stalls of the machine itself, as the control for latency benchmarks.

A hypervisor can deschedule a virtual CPU for tens of milliseconds. One probe process per CPU wakes every 2
ms and records how late it is. Probes use real-time priority if permitted, otherwise short time slices like
the cluster's.
"""

from __future__ import annotations

import contextlib
import itertools
import multiprocessing
import os
import time
from collections.abc import Iterator
from multiprocessing.connection import Connection

from pubsub_cluster.system.process import SHORT_SLICE_US, pin_to, set_time_slice

WAKES_EVERY_S = 0.002
WAKES_PER_LOOK = 32  # at the pipe, which takes longer than to wake: it would be missing where it is measured
JOIN_S = 10.0


class StallMonitor:
    """Controls one probe process per CPU through `pipes`."""

    def __init__(self, pipes: list[Connection]) -> None:
        self._pipes = pipes

    def longest_s(self) -> float:
        """Return the longest that any processor stood still since this was asked last."""
        for pipe in self._pipes:
            pipe.send(True)
        return max(float(pipe.recv()) for pipe in self._pipes)


def watch(cpu: int, pipe: Connection) -> None:
    """Wake periodically and report the longest delay on request, until stopped or the pipe closes."""
    pin_to(cpu)
    try:
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
    except PermissionError:
        set_time_slice(SHORT_SLICE_US)
    longest_s, woke_s = 0.0, time.monotonic()
    with contextlib.suppress(EOFError, BrokenPipeError):
        for wakes in itertools.count():
            time.sleep(WAKES_EVERY_S)
            now_s = time.monotonic()  # compared with the last time, so that no moment is left out
            longest_s, woke_s = max(longest_s, now_s - woke_s - WAKES_EVERY_S), now_s
            if wakes % WAKES_PER_LOOK == 0 and pipe.poll():
                if not pipe.recv():
                    return
                pipe.send(longest_s)
                longest_s = 0.0


@contextlib.contextmanager
def watching() -> Iterator[StallMonitor]:
    """Have every processor watched."""
    context = multiprocessing.get_context("spawn")
    pipes, processes = [], []
    try:
        for cpu in sorted(os.sched_getaffinity(0)):
            mine, theirs = context.Pipe()
            process = context.Process(target=watch, args=(cpu, theirs), daemon=True)
            process.start()
            theirs.close()
            pipes.append(mine)
            processes.append(process)
        yield StallMonitor(pipes)
    finally:
        for pipe in pipes:
            pipe.close()  # its end is the end of the process
        for process in processes:
            process.join(JOIN_S)
            if process.is_alive():
                process.terminate()
                process.join()
