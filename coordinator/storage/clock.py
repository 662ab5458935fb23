"""The non-decreasing clock used to evaluate validity windows."""

from __future__ import annotations

import logging
import time
from typing import Any

from pubsub_cluster.coordinator.storage.watermarks import Watermarks
from pubsub_cluster.language.errors import ProtocolError
from pubsub_cluster.language.limits import INT64_MAX, INT64_MIN

AHEAD_US_MAX = 1_000_000
"""From here on an operator is told that the machine's clock is behind."""

log = logging.getLogger("pubsub_cluster.coordinator")


class Clock:
    """Microseconds since the epoch that never run backwards; taken from the batch where that is allowed.

    Parameters
    ----------
    injected : bool
        The time is taken from the batches, anew in each life.
    marks : Watermarks, optional
        Keeps the clock's latest reading for the next life.

    Attributes
    ----------
    last_us : int
        The latest that it has told.
    """

    def __init__(self, injected: bool, marks: Watermarks | None = None) -> None:
        self._injected = injected
        self._marks = marks
        self.last_us = INT64_MIN if injected else 0 if marks is None else marks.clock_us
        ahead_us = self.last_us - _now_us()
        if marks is not None and ahead_us > AHEAD_US_MAX:
            log.warning(
                "the system clock is %.1f s behind the cluster's stored time; using the stored time (to use "
                "the system clock, stop the cluster and remove %s)",
                ahead_us / 1e6,
                marks.path,
            )

    def at(self, given: int | None) -> int:
        """Return the time of acceptance of a batch whose checked `at` field is `given`."""
        if given is None:
            given = self.last_us if self._injected else time.time_ns() // 1_000
        if given > self.last_us:
            self.last_us = given
        if self._marks is not None and not self._injected:
            self._marks.clock_us = self.last_us
        return self.last_us

    def check(self, given: Any) -> None:
        """Raise `ProtocolError` unless `given` may stand in a batch's `at` field."""
        if given is not None and not self._injected:
            raise ProtocolError(
                "`at` is not allowed: this cluster uses its own clock",
                seen=given,
                remedy="Omit `at`, or start the cluster with an injected clock.",
            )
        if given is not None:
            check_timestamp("at", given)


def check_timestamp(name: str, given: Any) -> None:
    """Raise `ProtocolError` unless `given` may stand in a batch's field that is an instant."""
    if type(given) is not int or not INT64_MIN <= given < INT64_MAX:
        raise ProtocolError(f"`{name}` must be a 64-bit integer", seen=given)


def _now_us() -> int:
    return time.time_ns() // 1_000
