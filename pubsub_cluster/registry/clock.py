"""The non-decreasing clock used to evaluate validity windows."""

import logging
import time
from collections.abc import Callable
from typing import Any

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.storage.watermarks import Watermarks

AHEAD_US_MAX = 1_000_000
"""Warn when the system clock is this far behind the stored time."""

log = logging.getLogger("pubsub_cluster.coordinator")


class Clock:
    """A non-decreasing clock in microseconds since the Unix epoch.

    Parameters
    ----------
    injected : bool
        Take the time from batches; it resets on restart.
    marks : Watermarks, optional
        Persists the latest reading across restarts.

    Attributes
    ----------
    last_us : int
        The latest reading.
    on_injected : callable or None
        Called when a batch has advanced an injected clock.
    """

    def __init__(self, injected: bool, marks: Watermarks | None = None) -> None:
        self.is_injected = injected
        self._marks = marks
        self.on_injected: Callable[[], None] | None = None
        self.last_us = INT64_MIN if injected else 0 if marks is None else marks.clock_us
        self._is_ahead = False
        self.warn_if_ahead()

    def peek_us(self) -> int:
        """Return the time that a batch without `at` would get now."""
        return self.last_us if self.is_injected else max(self.last_us, _now_us())

    def certain_us(self) -> int:
        """Return the time by which to delete expired rules. After a wrong jump, `peek_us` stays ahead."""
        return self.last_us if self.is_injected else _now_us()

    def ahead_us(self) -> int:
        """Return how long this clock will stand still, because the system clock has stepped back."""
        ahead_us = 0 if self.is_injected else self.last_us - _now_us()
        return ahead_us if ahead_us > AHEAD_US_MAX else 0

    def warn_if_ahead(self) -> None:
        """Log once for each time that a stored clock gets ahead of the system's."""
        ahead_us = self.ahead_us()
        if ahead_us and not self._is_ahead and self._marks is not None:
            log.warning(
                "the system clock is %.1f s behind the cluster's stored time; using the stored time (to use "
                "the system clock, stop the cluster and remove %s)",
                ahead_us / 1e6,
                self._marks.path,
            )
        self._is_ahead = ahead_us > 0

    def at(self, given: int | None) -> int:
        """Return the time of acceptance of a batch whose checked `at` field is `given`."""
        if given is None:
            given = self.last_us if self.is_injected else time.time_ns() // 1_000
        if given > self.last_us:
            self.last_us = given
            if self.is_injected and self.on_injected is not None:
                self.on_injected()
        if self._marks is not None and not self.is_injected:
            self._marks.clock_us = self.last_us
        return self.last_us

    def check(self, given: Any) -> None:
        """Raise `ProtocolError` unless `given` is a valid `at` field."""
        if given is not None and not self.is_injected:
            raise ProtocolError(
                "`at` is not allowed: this cluster uses its own clock",
                seen=given,
                remedy="Omit `at`, or start the cluster with an injected clock.",
            )
        if given is not None:
            check_timestamp("at", given)


def check_timestamp(name: str, given: Any) -> None:
    """Raise `ProtocolError` unless `given` is a valid timestamp."""
    if type(given) is not int or not INT64_MIN <= given < INT64_MAX:
        raise ProtocolError(f"`{name}` must be a 64-bit integer", seen=given)


def _now_us() -> int:
    return time.time_ns() // 1_000
