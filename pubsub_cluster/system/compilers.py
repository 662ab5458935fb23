"""Child processes that compile kernels into the cache, on cores that would otherwise be idle.

They only save time. Each process that needs a kernel compiles it if the cache lacks it, so whatever fails in
a child is repeated, and reported, there.
"""

from __future__ import annotations

import logging
import os
import subprocess
import sys
from collections.abc import Sequence

from pubsub_cluster.system.child_process import THREAD_COUNTS
from pubsub_cluster.system.cpus import usable_cpu_count
from pubsub_cluster.system.entry_points import COMPILER_MODULE
from pubsub_cluster.system.memory_limit import usable_memory_bytes

PROCESSES_MAX = 5
"""The largest part that one process compiles is more than a fifth of the work."""
MEMORY_PER_PROCESS_BYTES = 768 << 20
log = logging.getLogger("pubsub_cluster.engine")


def free_cores(busy_count: int) -> int:
    """Return how many compilers are useful beside some busy processes, and fit the memory."""
    by_memory = usable_memory_bytes() // MEMORY_PER_PROCESS_BYTES
    return max(0, min(usable_cpu_count(), by_memory, PROCESSES_MAX) - busy_count)


class Compilers:
    """Up to `count` processes of `workers.precompile_process`. They end with this process at the latest."""

    def __init__(self, count: int, arguments: Sequence[str] = ()) -> None:
        self._children: list[subprocess.Popen[bytes]] = []
        # In an application that embeds Python, `sys.executable` may be that application.
        if not os.path.basename(sys.executable or "").startswith("python"):
            return
        try:
            for _ in range(count):
                self._children.append(_start(arguments))
        except OSError as error:
            log.warning("cannot compile kernels in the background: %s", error)

    def running(self) -> list[int]:
        """Return the pids of the processes that have not ended."""
        return [child.pid for child in self._children if child.poll() is None]

    def close(self) -> None:
        """End the processes. The kernels that they have finished stay in the cache."""
        for child in self._children:
            with child:
                child.kill()


def _start(arguments: Sequence[str]) -> subprocess.Popen[bytes]:
    import_path = os.pathsep.join(map(os.path.abspath, sys.path))
    return subprocess.Popen(
        [sys.executable, "-P", "-m", COMPILER_MODULE, *arguments],
        env={**os.environ, **dict.fromkeys(THREAD_COUNTS, "1"), "PYTHONPATH": import_path},
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    )
