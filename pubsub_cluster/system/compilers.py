"""Child processes that compile kernels into the cache, on cores that would otherwise be idle.

They only save time. Each process that needs a kernel compiles it if the cache lacks it, so whatever fails in
a child is repeated, and reported, there.
"""

import atexit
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
BACKGROUND_LOCK = "background"
"""In a cache; held by the one process that `compile_in_background` has started for it."""
log = logging.getLogger("pubsub_cluster.engine")


def free_cores(busy_count: int) -> int:
    """Return how many compilers are useful beside some busy processes, and fit the memory."""
    by_memory = usable_memory_bytes() // MEMORY_PER_PROCESS_BYTES
    return max(0, min(usable_cpu_count(), by_memory, PROCESSES_MAX) - busy_count)


class Compilers:
    """Up to `count` processes of `workers.precompile_process`. They end with this process at the latest."""

    def __init__(self, count: int, arguments: Sequence[str] = ()) -> None:
        self._children = list(filter(None, [_start(arguments, False) for _ in range(count)]))

    def running(self) -> list[int]:
        """Return the pids of the processes that have not ended."""
        return [child.pid for child in self._children if child.poll() is None]

    def close(self) -> None:
        """End the processes. The kernels that they have finished stay in the cache."""
        for child in self._children:
            with child:
                child.kill()


def compile_in_background(folder: str) -> subprocess.Popen[bytes] | None:
    """Start a process that fills a cache's folder even if this one ends; None if that is impossible.

    It exits at once if another one does this already, and as soon as the folder is removed or a write fails.
    """
    if usable_memory_bytes() < 2 * MEMORY_PER_PROCESS_BYTES:  # this process counts too, as in `free_cores`
        return None
    if (child := _start(["--background", folder], True)) is not None:
        atexit.register(setattr, child, "returncode", 0)  # or `Popen` would warn that it still runs
    return child


def _start(arguments: Sequence[str], is_detached: bool) -> subprocess.Popen[bytes] | None:
    # In an application that embeds Python, `sys.executable` may be that application.
    if not os.path.basename(sys.executable or "").startswith("python"):
        return None
    variables = dict.fromkeys(THREAD_COUNTS, "1") | {
        "PYTHONPATH": os.pathsep.join(map(os.path.abspath, sys.path)),
        "PYTHONOPTIMIZE": str(sys.flags.optimize or ""),  # it changes the kernels' digests
    }
    try:
        return subprocess.Popen(
            [sys.executable, "-P", "-m", COMPILER_MODULE, *arguments],
            env=os.environ | variables,
            stdin=subprocess.DEVNULL if is_detached else subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=is_detached,
        )
    except OSError as error:
        log.warning("cannot compile kernels in the background: %s", error)
        return None
