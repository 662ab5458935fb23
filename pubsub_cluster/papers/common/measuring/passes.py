"""Timed passes over a fixed list of events, with the matches of every pass verified."""

import gc
import statistics
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import NamedTuple, Protocol

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.record import range_of
from pubsub_cluster.papers.common.measuring.runner import (
    alternate,
    ratios,
)
from pubsub_cluster.system.memory import release_memory

Answer = Callable[[], I8]
"""Returns a pass's checksum for each event. Deferred, so that computing it is not timed."""
_STATUS, _CLEAR_REFS = Path("/proc/self/status"), Path("/proc/self/clear_refs")


class PeakMemory:
    """Measures the peak increase in resident memory during a block.

    It reads the operating system's high-water mark, so there is no sampling overhead. Freed memory is
    released first, because reusing it would hide allocations.

    Attributes
    ----------
    taken_bytes : int or None
        After the block; None where the kernel does not let a process reset its mark.
    """

    taken_bytes: int | None = None

    def __enter__(self) -> PeakMemory:
        release_memory()
        try:
            _CLEAR_REFS.write_text("5")
            self._before_bytes = _status_bytes("VmRSS")
        except OSError:
            self._before_bytes = -1
        return self

    def __exit__(self, *_: object) -> None:
        if self._before_bytes >= 0:
            self.taken_bytes = _status_bytes("VmHWM") - self._before_bytes


def _status_bytes(name: str) -> int:
    """Return a memory size of this process, as reported by Linux."""
    found = dict(line.split(":", 1) for line in _STATUS.read_text().splitlines())
    return int(found[name].split()[0]) << 10


class Run(Protocol):
    """Something that matches a fixed list of events."""

    def run(self) -> Answer:
        """Match all events."""


class Timing(NamedTuple):
    """Passes of one run.

    Attributes
    ----------
    us_per_event : tuple of float
        One per pass.
    events : int
        Events per pass.
    matches : int
        Matches per pass.
    """

    us_per_event: tuple[float, ...]
    events: int
    matches: int

    @property
    def median(self) -> float:
        """Microseconds per event of the median pass."""
        return statistics.median(self.us_per_event)

    @property
    def rate_spread(self) -> str:
        """Events per second of the slowest and fastest pass."""
        return range_of([1e6 / us for us in self.us_per_event])

    @property
    def spread(self) -> str:
        """Fastest and slowest pass."""
        return f"{min(self.us_per_event):.3g} to {max(self.us_per_event):.3g}"


def time_passes(
    runs: Mapping[str, Run],
    expected: Mapping[str, I8],
    passes: int,
    clock: Callable[[Stopwatch], float] = Stopwatch.wall_s,
) -> dict[str, Timing]:
    """Alternate runs after one warm-up pass; raise `WrongAnswer` unless each pass gives its `expected`."""

    def one_pass(name: str) -> float:
        gc.collect()
        watch = Stopwatch()
        answer = runs[name].run()
        seconds = clock(watch)
        checksums.compare(name, answer(), expected[name])
        return 1e6 * seconds / len(expected[name])

    times = alternate({name: partial(one_pass, name) for name in runs}, passes, warm_up=1)
    return {
        name: Timing(tuple(us), len(expected[name]), int(checksums.match_counts(expected[name]).sum()))
        for name, us in times.items()
    }


def ratio(base: Timing, other: Timing) -> tuple[float, float, float]:
    """Return how many times slower `other` is: the median, minimum and maximum over the rounds."""
    rounds = ratios(other.us_per_event, base.us_per_event)
    return statistics.median(rounds), min(rounds), max(rounds)
