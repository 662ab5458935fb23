"""Measure raw disk sync latency, as the control for benchmarks of durable changes.

A virtual machine's disk can stall every writer for 100 ms. A separate process therefore overwrites and
syncs one page in the same folder, which is the minimum cost of a commit to the change log.
"""

import contextlib
import mmap
import os
import tempfile
from collections.abc import Iterator
from multiprocessing.connection import Connection

from pubsub_cluster.papers.common.measuring.child import Child, child_process
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.system.process import SHORT_SLICE_US, set_time_slice

PAGES = 1_024


class Disk(Child):
    """The probe process."""

    def took_s(self) -> list[float]:
        """Return the duration of each sync since the last call."""
        self.send()
        return list(self.receive())


def write(folder: str, every_s: float, pipe: Connection) -> None:
    """Sync a page every `every_s`; report the durations on request and exit when the pipe closes."""
    set_time_slice(SHORT_SLICE_US)
    took_s: list[float] = []
    with tempfile.TemporaryFile(dir=folder) as file:
        file.write(bytes(PAGES * mmap.PAGESIZE))
        file.flush()
        os.fsync(file.fileno())
        for number in range(1 << 62):
            if pipe.poll(every_s):
                pipe.recv()
                pipe.send(took_s)
                took_s = []
            watch = Stopwatch()
            os.pwrite(file.fileno(), os.urandom(mmap.PAGESIZE), number % PAGES * mmap.PAGESIZE)
            os.fdatasync(file.fileno())
            took_s.append(watch.wall_s())


@contextlib.contextmanager
def watching(folder: str, per_second: float) -> Iterator[Disk]:
    """Run the probe in a folder."""
    with child_process(write, folder, 1.0 / per_second) as child:
        disk = Disk(*child)
        disk.took_s()  # waits for its start
        yield disk
