"""The CPU time of a call, with that of Spark's processes.

`clock.Stopwatch` relies on parents to collect the time of children that exit. Spark's Python daemon does not,
and a command's JVM outlives the command. So the processes are sampled instead.
"""

import os
import threading
import time
from collections.abc import Callable

from pubsub_cluster.papers.common.measuring.clock import tree_of, usage_of

SAMPLE_S = 0.05
"""A process that exits loses at most this much per thread."""
LINGER_S = 0.5
"""How long processes may go on after the call, to shut down or to clean up."""


def cpu_s(call: Callable[[], object], on_own: Callable[[float], object] = lambda _: None) -> float:
    """Return the CPU seconds of this process and its descendants during a call, without the sampling.

    `on_own` gets the share of this process.
    """
    before = {pid: usage.own_s for pid, usage in usage_of(tree_of(os.getpid())).items()}
    latest, is_done, sampling_s = dict(before), threading.Event(), 0.0

    def sample() -> None:
        nonlocal sampling_s
        while not is_done.wait(SAMPLE_S):
            for pid, usage in usage_of({*latest, *tree_of(os.getpid())}).items():
                latest[pid] = max(usage.own_s, latest.get(pid, 0.0))
            sampling_s = time.thread_time()

    sampler = threading.Thread(target=sample)
    began_s = time.process_time()
    sampler.start()
    try:
        call()
        time.sleep(LINGER_S)
    finally:
        is_done.set()
        sampler.join()
    on_own(time.process_time() - began_s - sampling_s)
    return sum(latest.values()) - sum(before.values()) - sampling_s
