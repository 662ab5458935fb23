"""Process set-up: time slices, priorities, signals and exit."""

import ctypes
import json
import os
import platform
import signal
import subprocess
import sys
import threading
import time
from pathlib import Path

import pytest

from pubsub_cluster.system import low_priority, process
from pubsub_cluster.system.child_process import child_environment
from pubsub_cluster.system.process_facts import process_start_ticks
from tests.support.systems import needs_linux


def turn_us_now() -> int:
    """Return this thread's time slice, or 0 if the kernel has no custom slices."""
    attributes = ctypes.create_string_buffer(process._SCHED_ATTR.size)
    number = process._SCHED_SETATTR[platform.machine()] + 1
    assert ctypes.CDLL(None).syscall(number, 0, attributes, len(attributes), 0) == 0
    return int(process._SCHED_ATTR.unpack(attributes.raw)[5]) // 1_000


@pytest.mark.skipif(platform.machine() not in process._SCHED_SETATTR, reason="an unknown machine")
@needs_linux("time slices")
def test_short_time_slice_affects_only_the_thread_and_its_children() -> None:
    """Other threads of this process keep theirs."""
    seen: dict[str, int] = {}

    def inner() -> None:
        seen["inner"] = turn_us_now()
        process.set_time_slice(process.DEFAULT_SLICE_US)
        seen["again"] = turn_us_now()

    def outer() -> None:
        nice = os.getpriority(os.PRIO_PROCESS, 0)
        seen["taken"] = process.set_time_slice(process.SHORT_SLICE_US)
        thread = threading.Thread(target=inner)
        thread.start()
        thread.join()
        assert os.getpriority(os.PRIO_PROCESS, 0) == nice
        assert os.sched_getscheduler(0) == os.SCHED_OTHER

    before = turn_us_now()
    thread = threading.Thread(target=outer)
    thread.start()
    thread.join()
    assert turn_us_now() == seen["again"] == before
    if seen["taken"] and before:  # Linux before 6.12 always reports 0
        assert seen["inner"] == process.SHORT_SLICE_US


@needs_linux("priorities of threads")
def test_only_the_given_work_runs_at_low_priority() -> None:
    before = os.getpriority(os.PRIO_PROCESS, 0)
    found = process.run_at_low_priority(
        lambda: (os.getpriority(os.PRIO_PROCESS, 0), threading.current_thread())
    )
    assert found[0] == max(before, process.BACKGROUND_NICENESS)
    assert found[1] is not threading.current_thread()
    assert os.getpriority(os.PRIO_PROCESS, 0) == before
    with pytest.raises(ZeroDivisionError):
        process.run_at_low_priority(lambda: 1 // 0)


PRIORITY_MODULE = """
import json, os, sys, threading

def facts():
    return [os.getpriority(os.PRIO_PROCESS, 0), threading.current_thread() is threading.main_thread()]

imported = facts()
import numpy

def main():
    print(json.dumps([sys.argv, imported, facts(), numpy.__name__]), flush=True)  # a child ends by os._exit
    return 7
"""


def start_at_low_priority(folder: Path, module: str, nice: int = 0) -> subprocess.CompletedProcess[str]:
    environment = child_environment()
    environment["PYTHONPATH"] += f"{os.pathsep}{folder}"
    command = [sys.executable, "-S", low_priority.__file__, "12", str(os.getpid()), module, "--parent", "7"]
    return subprocess.run(
        ["nice", f"-n{nice}", *command],
        env=environment,
        capture_output=True,
        text=True,
        timeout=60.0,
    )


@pytest.mark.long
@pytest.mark.parametrize("nice", [0, 15])
@needs_linux("priorities of threads")
def test_low_priority_start_restores_priority_after_importing(tmp_path: Path, nice: int) -> None:
    (tmp_path / "tells.py").write_text(PRIORITY_MODULE)
    done = start_at_low_priority(tmp_path, "tells", nice)
    assert done.returncode == 7 and not done.stderr, done.stderr
    mine = min(os.getpriority(os.PRIO_PROCESS, 0) + nice, 19)
    arguments, imported, ran, _ = json.loads(done.stdout)
    assert arguments == ["tells", "--parent", "7"]
    assert imported == [max(mine, 12), False] and ran == [mine, True]


@needs_linux("priorities of threads")
def test_low_priority_start_ends_with_its_parent_during_import(tmp_path: Path) -> None:
    (tmp_path / "slow.py").write_text("import os, time\nprint(os.getpid(), flush=True)\ntime.sleep(60.0)")
    environment = child_environment()
    environment["PYTHONPATH"] += f"{os.pathsep}{tmp_path}"
    script = (
        "import os, subprocess, sys\n"
        "command = [sys.executable, '-S', sys.argv[1], '12', str(os.getpid()), 'slow']\n"
        "with subprocess.Popen(command, stdout=subprocess.PIPE) as child:\n"
        "    os.write(1, child.stdout.readline())\n"
        "    os.kill(os.getpid(), 9)\n"
    )
    command = [sys.executable, "-c", script, low_priority.__file__]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60.0)
    assert done.returncode == -signal.SIGKILL
    pid, stop_s = int(done.stdout), time.monotonic() + 20.0
    while process_start_ticks(pid) is not None:
        assert time.monotonic() < stop_s, "it keeps importing without its parent"
        time.sleep(0.01)


@needs_linux("priorities of threads")
def test_failed_low_priority_start_reports_the_error_and_exits(tmp_path: Path) -> None:
    done = start_at_low_priority(tmp_path, "is_not_there")
    assert done.returncode == 1
    assert done.stderr.splitlines()[-1].startswith("ModuleNotFoundError: No module named 'is_not_there'")
    assert done.stderr.count("Traceback") == 1


STOPPED_BY = """
import os, signal, sys
from pubsub_cluster.system.process import on_stop
number = int(sys.argv[1])
signal.signal(signal.SIGHUP, signal.SIG_IGN if "outlives" in sys.argv else signal.SIG_DFL)
stops = []
on_stop(lambda: stops.append(number))
os.kill(os.getpid(), number)
print(len(stops))
"""


@pytest.mark.parametrize(
    ("number", "how", "stop_count"),
    [
        (signal.SIGINT, "", 1),
        (signal.SIGTERM, "outlives", 1),
        (signal.SIGHUP, "", 1),  # a terminal was closed
        (signal.SIGHUP, "outlives", 0),  # nohup
    ],
)
def test_termination_signals_stop_the_process_cleanly(number: int, how: str, stop_count: int) -> None:
    command = [sys.executable, "-c", STOPPED_BY, str(int(number)), how]
    ended = subprocess.run(
        command, capture_output=True, text=True, timeout=30, env=child_environment(), check=True
    )
    assert int(ended.stdout) == stop_count


@needs_linux("priorities of threads")
def test_exit_lowers_the_priority_of_all_threads() -> None:
    script = """
import os, threading
from pubsub_cluster.system import process
threading.Thread(target=threading.Event().wait, daemon=True).start()
def tell(exit_code):
    nices = [os.getpriority(os.PRIO_PROCESS, int(thread)) for thread in os.listdir("/proc/self/task")]
    os.write(1, repr(nices).encode())
    end(exit_code)
end, os._exit = os._exit, tell
process.leave(3)
"""
    command = [sys.executable, "-c", script]
    done = subprocess.run(command, env=child_environment(), capture_output=True, text=True, timeout=60.0)
    nice = max(os.getpriority(os.PRIO_PROCESS, 0), process.BACKGROUND_NICENESS)
    assert (done.returncode, done.stdout) == (3, f"[{nice}, {nice}]"), done.stderr


@needs_linux("a list of threads in /proc")
def test_child_uses_one_linear_algebra_thread() -> None:
    """A BLAS helper thread would not follow the caller's priority, and would spin while it waits."""
    script = """
import os
import numpy as np
square = np.ones((1_000, 1_000))
square @ square
print(len(os.listdir("/proc/self/task")))
"""
    command = [sys.executable, "-c", script]
    done = subprocess.run(command, env=child_environment(), capture_output=True, text=True, timeout=60.0)
    assert done.stdout == "1\n", done.stderr
