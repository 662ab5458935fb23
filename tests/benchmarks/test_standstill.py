"""The stall monitor, which is the control for latency benchmarks."""

import multiprocessing
import os
import signal
import time

from benchmarks.probes.standstill import watching

STOPPED_S = 0.06
SEEN_S_MAX = 60.0


def test_stall_monitor_reports_a_suspended_probe_and_leaves_no_process() -> None:
    before = multiprocessing.active_children()
    with watching() as machine:
        machine.longest_s()
        watchers = [child for child in multiprocessing.active_children() if child not in before]
        assert len(watchers) == len(os.sched_getaffinity(0))
        stopped = watchers[0].pid
        assert stopped is not None
        os.kill(stopped, signal.SIGSTOP)
        time.sleep(STOPPED_S)
        os.kill(stopped, signal.SIGCONT)
        deadline = time.monotonic() + SEEN_S_MAX
        while machine.longest_s() <= STOPPED_S / 2:  # reported once the probe has run again
            assert time.monotonic() < deadline
    assert multiprocessing.active_children() == before
