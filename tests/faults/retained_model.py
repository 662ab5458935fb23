"""A model of retained events as clients see them, which checks the results of new subscriptions.

Every returned event must have been published as retained and must match. The result must include all events
that were acknowledged before the subscription was sent and are still valid, unless the retainer or the
coordinator died in between. Then they are lost, and the loss must be reported.
"""

import os
import threading
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
from catalogue_model import CatalogueModel

from pubsub_cluster.coordinator.events.retained import QUERY_SILENCE_S_MAX

MARGIN_US = 2_000_000  # an event that expires this soon may be returned or not
SETTLE_S = 4.0  # a death is counted by then
REMEMBERED = 20_000


class _Batch(NamedTuple):
    events: npt.NDArray[np.int64]
    valid_until: int
    deaths: int


class Moment(NamedTuple):
    """Deaths until now, the wall clock in microseconds, and how many batches were answered."""

    deaths: int
    now_us: int
    answered: list[_Batch]


class _Shortfall(NamedTuple):
    at_s: float
    deaths: int
    text: str


@dataclass
class RetainedModel:
    """Events that were published with an end of validity.

    Parameters
    ----------
    model : CatalogueModel
        Provides the expected matches and records violations.
    count : callable
        Counts things by their names.
    deaths : callable
        The number of deaths so far that lose retained events.
    """

    model: CatalogueModel
    count: Callable[..., None]
    deaths: Callable[[], int]
    _published: dict[tuple[str, str], _Batch] = field(default_factory=dict)
    _answered: deque[_Batch] = field(default_factory=deque)
    _shortfalls: deque[_Shortfall] = field(default_factory=deque)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def about_to_publish(
        self, publisher: str, batch_id: str, events: npt.NDArray[np.int64], valid_until: int | None
    ) -> int | None:
        """Remember a batch that is retained; return its end of validity."""
        if valid_until is not None:
            with self._lock:
                self._published[publisher, batch_id] = _Batch(events, valid_until, self.deaths())
                if len(self._published) > REMEMBERED:
                    del self._published[next(iter(self._published))]
        return valid_until

    def answered(self, publisher: str, batch_id: str) -> None:
        """From now on new subscriptions must get this batch, unless a process has died since it was sent.

        The answer may have been waiting to be read when the retainer died.
        """
        with self._lock:
            batch = self._published[publisher, batch_id]
            if batch.deaths == self.deaths():
                self._answered.append(batch)

    def moment(self) -> Moment:
        """Return the state that determines what a subscription sent now must get."""
        now_us = time.time_ns() // 1_000
        with self._lock:
            while self._answered and self._answered[0].valid_until < now_us:
                self._answered.popleft()
            deaths = self.deaths()
            return Moment(deaths, now_us, [batch for batch in self._answered if batch.deaths == deaths])

    def judge(self, expression: int, result: dict[str, Any] | None, asked: Moment) -> None:
        """Check the retained events that a new subscription got."""
        matching = self.model.truth[expression]
        if result is not None and "error" in result:
            if "busy retainer" in str(result["error"]) and _was_starved(asked):
                self.count("retained searches timed out")
                return
            self.count("retained events lost, said")
            self._later(asked.deaths, f"no retained events for a subscription: {result['error']}")
            return
        found = result or {"count": 0, "events": []}
        self.count("retained events found", found["count"])
        for one in found["events"]:
            with self._lock:
                batch = self._published.get((one["publisher"], one["batch_id"]))
            if batch is None or not matching[batch.events[one["event_index"]]]:
                self.model.violation(f"expression {expression} does not match, or was never retained: {one}")
        until_us = time.time_ns() // 1_000 + MARGIN_US
        least = sum(int(matching[one.events].sum()) for one in asked.answered if one.valid_until > until_us)
        if found["count"] < least:
            self._later(asked.deaths, f"{found['count']} retained events of at least {least} were returned")

    def _later(self, deaths: int, text: str) -> None:
        with self._lock:
            self._shortfalls.append(_Shortfall(time.monotonic(), deaths, text))

    def settle(self, after_s: float = SETTLE_S) -> None:
        """Recheck old shortfalls, since a death that explains them may have been counted by now."""
        with self._lock:
            while self._shortfalls and self._shortfalls[0].at_s <= time.monotonic() - after_s:
                one = self._shortfalls.popleft()
                if self.deaths() == one.deaths:
                    self.model.violation(one.text)


def _was_starved(asked: Moment) -> bool:
    """These searches take milliseconds, so only an overloaded host excuses one that passes its deadline."""
    is_late = time.time() - asked.now_us / 1e6 >= QUERY_SILENCE_S_MAX
    return is_late and os.getloadavg()[0] > 3 * len(os.sched_getaffinity(0))
