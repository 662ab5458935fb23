"""Frozen processes are distinguished from working and idle ones."""

import subprocess
import sys
import time
from unittest.mock import Mock

import psutil
import pytest

from pubsub_cluster.coordinator.watchdog import Watchdog, Watched
from pubsub_cluster.system.liveness import LivenessCheck, children_of
from tests.support.clusters import wait_until
from tests.support.systems import needs_linux

BLOCKED = "import sys; sys.stdin.read()"
SPINNING_THREAD = "import threading; threading.Thread(target=exec, args=['while True: pass']).start()"
PARENT = f"import subprocess, sys; subprocess.run([sys.executable, '-c', {BLOCKED!r}]); {BLOCKED}"


@pytest.fixture
def start():
    started = []

    def start(code):
        command = [sys.executable, "-uc", f"print(); {code}"]
        started.append(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        started[-1].stdout.readline()
        return started[-1]

    yield start
    for process in started:
        process.kill()
        process.communicate()


def frozen_for(pid, may_sleep=False):
    """Return the result of the last of several checks, a simulated second apart."""
    check = LivenessCheck(pid)
    for now_s in range(5):
        time.sleep(0.02)
        frozen_s = check.frozen_s(now_s, may_sleep)
    return frozen_s


@needs_linux("telling a sleeping process from a running one")
def test_a_blocked_process_is_frozen_unless_it_may_sleep(start):
    pid = start(BLOCKED).pid
    wait_until(lambda: frozen_for(pid) == 4, "it counts as frozen")
    assert frozen_for(pid, may_sleep=True) == 0
    psutil.Process(pid).suspend()
    wait_until(lambda: frozen_for(pid, may_sleep=True) == 4, "a stopped process counts as frozen")


def test_a_process_that_waits_for_its_working_thread_is_not_frozen(start):
    assert frozen_for(start(SPINNING_THREAD).pid) == 0


@needs_linux("telling a sleeping process from a running one")
def test_without_context_switch_counts_only_a_stopped_process_is_frozen(start, monkeypatch):
    pid = start(BLOCKED).pid
    wait_until(lambda: frozen_for(pid) == 4, "it is blocked")
    monkeypatch.setattr(psutil.Process, "num_ctx_switches", Mock(side_effect=NotImplementedError))
    assert frozen_for(pid) == 0
    psutil.Process(pid).suspend()
    wait_until(lambda: frozen_for(pid) == 4, "it counts as frozen")


@needs_linux("telling a sleeping process from a running one")
def test_time_without_checks_is_not_counted(start):
    pid = start(BLOCKED).pid
    wait_until(lambda: frozen_for(pid) == 4, "it is blocked")
    check = LivenessCheck(pid)
    assert [check.frozen_s(0.0), check.frozen_s(3_600.0)] == [0, 2]


def test_the_watchdog_kills_an_overdue_child_once(start):
    process = start(SPINNING_THREAD)
    watchdog = Watchdog(lambda: [Watched("gateway", process.pid, is_overdue=True)], 10.0)
    for now_s in range(3):
        watchdog.tick(now_s)
    assert process.wait(60) == -9 and watchdog.status()["killed"] == 1


@needs_linux("a list of children in /proc")
def test_the_watchdog_reports_and_kills_a_stopped_grandchild(start):
    parent = start(PARENT)
    wait_until(lambda: bool(children_of(parent.pid)), "it has started its child")
    child = psutil.Process(children_of(parent.pid)[0])
    wait_until(lambda: BLOCKED in child.cmdline(), "the child runs its own program")
    child.suspend()
    wait_until(lambda: child.status() == psutil.STATUS_STOPPED, "it has stopped")
    watchdog = Watchdog(lambda: [Watched("worker 0", parent.pid, may_sleep=True)], 10.0)
    for now_s in range(6):
        watchdog.tick(now_s)
    assert watchdog.status() == {"frozen": ["helper of worker 0"], "killed": 0}
    for now_s in range(6, 14):
        watchdog.tick(now_s)
    wait_until(lambda: not child.is_running(), "it is gone")
    assert parent.poll() is None and watchdog.kill_count == 1
