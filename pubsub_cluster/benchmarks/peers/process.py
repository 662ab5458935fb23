"""A matcher in its own process, timed from outside so that every system is read by the same clock.

A driver reads ``COMMAND BUDGET_NS`` lines and answers each with the number of rules or events it handled.
Data passes through files in its working directory: ``rules`` (id, space, rule), ``events`` and ``answers``.

new            start with an empty matcher
load           add the rules
read           read the events into memory
batch, single  match them in batches, or one per call
change         for each rule: add it, then match one event
write          write the ids, one line per event, and drop the events
collect        collect garbage
fallbacks      (cluster only) count the events decoded in Python
"""

from __future__ import annotations

import contextlib
import ctypes
import subprocess
import tempfile
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

import psutil

UNLIMITED_S = 86_400.0
EXIT_WAIT_S = 60.0
ACCOUNTING_WAIT_S = 0.003  # another process's CPU clock is exact only once its threads have blocked
IDLE_WINDOW_S, IDLE_SHARE, IDLE_WAIT_S = 0.2, 0.05, 120.0
_LIBC = ctypes.CDLL(None)


class DriverError(RuntimeError):
    """A driver could not be built, or ended without answering."""


class Cost(NamedTuple):
    """The rules or events that a command handled, and the CPU time it took."""

    done: int
    cpu_s: float


def _cpu_s(process: psutil.Process) -> float:
    """Return the CPU time of all threads and of finished children; /proc alone counts in steps of 10 ms."""
    clock = ctypes.c_int()
    with contextlib.suppress(psutil.NoSuchProcess, OSError):
        if _LIBC.clock_getcpuclockid(process.pid, ctypes.byref(clock)) == 0:
            times = process.cpu_times()
            return float(time.clock_gettime(clock.value) + times.children_user + times.children_system)
    return 0.0


class DriverProcess:
    """A running driver with its working directory."""

    def __init__(self, name: str, command: Sequence[str]) -> None:
        self._name = name
        self._temporary = tempfile.TemporaryDirectory(prefix="psc-peers-")
        self._folder = Path(self._temporary.name)
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=self._folder, bufsize=0
        )

    def close(self) -> None:
        """End the driver and remove its files; a second call does nothing."""
        if self._process.returncode is None:
            try:
                self._process.communicate(timeout=EXIT_WAIT_S)
            except subprocess.TimeoutExpired:
                self._process.kill()
                self._process.wait()
        self._temporary.cleanup()

    def put(self, name: str, lines: Iterable[bytes]) -> None:
        """Write an input file."""
        (self._folder / name).write_bytes(b"\n".join(lines))

    def call(self, command: str, budget_s: float = UNLIMITED_S) -> int:
        """Run a command and return its count."""
        assert self._process.stdin and self._process.stdout
        with contextlib.suppress(BrokenPipeError):
            self._process.stdin.write(f"{command} {int(budget_s * 1e9)}\n".encode())
        reply = self._process.stdout.readline()
        if not reply:
            raise DriverError(f"the {self._name} driver ended during '{command}'; see its message above")
        return int(reply)

    def timed(self, command: str, budget_s: float = UNLIMITED_S) -> Cost:
        """Run a command and return what it cost."""
        before_s = self.cpu_s()
        done = self.call(command, budget_s)
        return Cost(done, self.cpu_s() - before_s)

    def answers(self) -> list[list[str]]:
        """Return the ids that each event of the last command matched."""
        self.call("write")
        return [line.split() for line in (self._folder / "answers").read_text().splitlines()]

    def cpu_s(self) -> float:
        """Return the CPU time of the driver and all its descendants so far."""
        time.sleep(ACCOUNTING_WAIT_S)
        return sum(map(_cpu_s, self._family()))

    def wait_until_idle(self) -> None:
        """Let background work end: a JIT compiler, a garbage collector or an index build."""
        deadline = time.monotonic() + IDLE_WAIT_S
        while time.monotonic() < deadline:
            before_s = self.cpu_s()
            time.sleep(IDLE_WINDOW_S)
            if self.cpu_s() - before_s < IDLE_SHARE * IDLE_WINDOW_S:
                return

    def memory_bytes(self) -> int:
        """Return resident memory after a garbage collection: the driver's RSS plus its descendants' PSS."""
        self.call("collect")
        driver, *descendants = self._family()
        total: int = driver.memory_info().rss
        for process in descendants:
            with contextlib.suppress(psutil.NoSuchProcess):
                total += process.memory_full_info().pss
        return total

    def _family(self) -> list[psutil.Process]:
        driver = psutil.Process(self._process.pid)
        return [driver, *driver.children(recursive=True)]
