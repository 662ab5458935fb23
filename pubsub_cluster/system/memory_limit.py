"""How much memory this process may use."""

import contextlib

import psutil

from pubsub_cluster.system.cpus import control_groups


def usable_memory_bytes() -> int:
    """Return the host's memory, or the limit of this process's container if that is lower."""
    limits = [int(psutil.virtual_memory().total)]
    for group in control_groups("memory"):
        for name in ("memory.max", "memory.limit_in_bytes"):
            with contextlib.suppress(OSError, ValueError):  # the other cgroup version, or "max"
                limits.append(int((group / name).read_text()))
    return min(limits)
