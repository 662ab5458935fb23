"""Virtual time, the events that are due in it, and seeded sources of randomness."""

import contextlib
import heapq
import itertools
import math
import os
import random
import threading
import time

import numpy as np

START_S = 1_000.0
WALL_START_S = 1_800_000_000.0  # 08:00 UTC
IDLE_READING_S = 1e-8  # no two readings are equal


class VirtualClock:
    """Time passes when a caller waits, and when the coordinator reads the clock.

    Attributes
    ----------
    reading_s : float
        The mean cost of the coordinator's work between two readings. More makes its time slices shorter.
    is_in_turn : bool
        The running code is that of a coordinator's turn, and not of a client, child or commit thread.
    """

    def __init__(self, seed):
        self.random = random.Random(f"schedule {seed}")
        self.now_s = START_S
        self.cpu_s = 0.0
        self.wall_offset_s = WALL_START_S - START_S
        self.reading_s = 20e-6
        self.is_in_turn = False
        self.turn_began_s = START_S
        self._events = []
        self._numbers = itertools.count()

    def install(self, patch, sleep):
        """Replace the functions of `time`. Other threads, such as the test runner's, still really sleep."""
        for names, read in (
            (("monotonic", "perf_counter"), self._read),
            (("thread_time", "process_time"), self._read_cpu),
            (("time",), lambda: self._read() + self.wall_offset_s),
        ):
            for name in names:
                patch.setattr(time, name, read)
                patch.setattr(time, f"{name}_ns", lambda read=read: int(read() * 1e9))
        thread, really = threading.get_ident(), time.sleep
        patch.setattr(time, "sleep", lambda s: (sleep if threading.get_ident() == thread else really)(s))

    @property
    def wall_s(self):
        return self.now_s + self.wall_offset_s

    def step_wall(self, seconds):
        """Set the system's clock on, or back."""
        self.wall_offset_s += seconds

    def spend(self, seconds):
        self.now_s += seconds
        self.cpu_s += seconds

    def _read(self):
        self.spend(2 * self.reading_s * self.random.random() if self.is_in_turn else IDLE_READING_S)
        return self.now_s

    def _read_cpu(self):
        self._read()
        return self.cpu_s

    def about(self, seconds):
        return seconds * (0.5 + self.random.random())

    def chance(self, rate):
        return rate > 0 and self.random.random() < rate

    def at(self, at_s, call, *arguments):
        """Make a call between two turns of the coordinator. Those of one moment keep their order."""
        heapq.heappush(self._events, (at_s, next(self._numbers), call, arguments))

    def after(self, seconds, call, *arguments):
        self.at(self.now_s + seconds, call, *arguments)

    def cancel_all(self):
        self._events.clear()

    def run_due(self):
        while self._events and self._events[0][0] <= self.now_s:
            _, _, call, arguments = heapq.heappop(self._events)
            call(*arguments)

    def jump(self, until_s):
        """Go to the next event, but no further than `until_s`."""
        self.now_s = max(self.now_s, min(until_s, self._events[0][0] if self._events else math.inf))


@contextlib.contextmanager
def seeded_randomness(patch, seed):
    """Seed `random`, `secrets`, `uuid`, `os.urandom` and NumPy's new generators."""
    source, state, generator = random.Random(f"bytes {seed}"), random.getstate(), np.random.default_rng
    patch.setattr(os, "urandom", source.randbytes)
    patch.setattr(random, "_urandom", source.randbytes)
    patch.setattr(np.random, "default_rng", lambda seed=0: generator(seed))
    random.seed(seed)
    try:
        yield
    finally:
        random.setstate(state)
