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

import contextlib
import subprocess
import tempfile
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

import psutil

from pubsub_cluster.papers.common.measuring import clock

UNLIMITED_S = 86_400.0
EXIT_WAIT_S = 60.0


class DriverError(RuntimeError):
    """A driver could not be built, or ended without answering."""


class Cost(NamedTuple):
    """The rules or events that a command handled, and the CPU time it took."""

    done: int
    cpu_s: float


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
        watch = self.stopwatch()
        return Cost(self.call(command, budget_s), watch.cpu_s())

    def stopwatch(self) -> clock.Stopwatch:
        """Start measuring the driver and its descendants."""
        return clock.Stopwatch(self._process.pid, tree=True)

    def answers(self) -> list[list[str]]:
        """Return the ids that each event of the last command matched."""
        self.call("write")
        return [line.split() for line in (self._folder / "answers").read_text().splitlines()]

    def wait_until_idle(self) -> None:
        """Let background work end: a JIT compiler, a garbage collector or an index build."""
        clock.wait_until_idle(self._process.pid)

    def memory_bytes(self) -> int:
        """Return resident memory after a garbage collection: the driver's RSS plus its descendants' PSS."""
        self.call("collect")
        driver, *descendants = map(psutil.Process, clock.tree_of(self._process.pid))
        total: int = driver.memory_info().rss
        for process in descendants:
            with contextlib.suppress(psutil.NoSuchProcess):
                total += process.memory_full_info().pss
        return total
