"""Lets the caller of a matcher interrupt slow work in Python.

Call `check_deadline` before each step whose cost depends on users' input. The tests that
`language.strings.match` compiles for MATCHES and LIKE already do. It does nothing outside a `Watch`.
"""

import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

RISK_S_MIN = 0.1
"""A worst case is rarely reached, so a step that cannot take longer than this always runs."""
CHECK_STEP = "ANY, ALL, IS, WITHIN, INSIDE or arithmetic"
"""The name of every step of a check but its patterns."""
DEADLINE_REMEDY = (
    "Simplify the subscription, publish fewer events or shorter texts and arrays, or raise batch_deadline_s."
)

_active: ContextVar[Watch | None] = ContextVar("watch", default=None)


def check_deadline(name: str, worst_s: float = 0.0) -> None:
    """Announce a step that may take `worst_s`; `name`, such as its pattern, identifies it to the user.

    May raise `OutOfTime`, so the caller's state must be consistent.
    """
    if (watch := _active.get()) is not None:
        watch.step(name, worst_s)


def matches_in_slice() -> int | None:
    """Return how many matches a kernel may write before `check_matches` is due; None for any number."""
    return None if (watch := _active.get()) is None else watch.matches_max


def check_matches(count: int) -> None:
    """Announce that a batch has more than `count` matches. May raise `LargeBatch`."""
    if (limit := matches_in_slice()) is not None and count >= limit:
        raise LargeBatch("a very large number of matches")


def extend_slice(more_s: float) -> None:
    """Make up for other work between the steps of a `TimeSlice`."""
    if isinstance(watch := _active.get(), TimeSlice):
        watch.extend(more_s)


def stop_extending_slice() -> None:
    """Let all further work use up a `TimeSlice`."""
    if isinstance(watch := _active.get(), TimeSlice):
        watch.may_extend = False


def outside_slice[T](work: Callable[..., T], *arguments: Any) -> T:
    """Call `work`, which has no steps, without using up a `TimeSlice`."""
    if _active.get() is None:
        return work(*arguments)
    started_s = time.thread_time()
    result = work(*arguments)
    extend_slice(time.thread_time() - started_s)
    return result


class OutOfTime(Exception):
    """A `TimeSlice` has ended; the argument is the name of the next step."""


class LargeBatch(OutOfTime):
    """A batch has too many matches for its `TimeSlice`."""


class Watch(ABC):
    """Sees the steps announced within its ``with`` block."""

    matches_max: int | None = None

    def __enter__(self) -> None:
        self._token = _active.set(self)

    def __exit__(self, *_: object) -> None:
        _active.reset(self._token)

    @abstractmethod
    def step(self, name: str, worst_s: float) -> None:
        """Take the arguments of `check_deadline`."""


class TimeLimit(Watch):
    """Raises `OutOfTime` at the first step after `deadline_s`, a time of the monotonic clock."""

    def __init__(self, deadline_s: float) -> None:
        self._deadline_s = deadline_s

    def step(self, name: str, worst_s: float) -> None:
        """Raise `OutOfTime` unless the step may run."""
        if time.monotonic() > self._deadline_s:
            raise OutOfTime(name)


class TimeSlice(Watch):
    """Raises `OutOfTime` after `slice_s` of CPU time from the first step, or before a longer step."""

    may_extend = True

    def __init__(self, slice_s: float, matches_max: int | None = None) -> None:
        self._slice_s, self.matches_max = slice_s, matches_max
        self._risk_s = max(slice_s, RISK_S_MIN)
        self._end_s = self._look_at_s = 0.0

    def extend(self, more_s: float) -> None:
        """End later, if the first step has begun."""
        if self._end_s and self.may_extend:
            self._end_s += more_s

    def step(self, name: str, worst_s: float) -> None:
        """Raise `OutOfTime` unless the step may run."""
        if worst_s > self._risk_s:
            raise OutOfTime(name)
        if (now_s := time.monotonic()) >= self._look_at_s:  # the CPU clock needs a system call
            used_s = time.thread_time()
            self._end_s = self._end_s or used_s + self._slice_s
            if used_s >= self._end_s:
                raise OutOfTime(name)
            self._look_at_s = now_s + self._end_s - used_s
