"""Progress of the long steps of a start: lines for the log, and signs of life for the waiting process."""

import contextlib
import logging
import time
from collections.abc import Callable, Iterable, Iterator

PREFIX = "progress: "
SIGN_S, LINE_S = 0.25, 5.0
"""The least time between two signs of life, and between two lines. A quicker step gives neither."""
log = logging.getLogger("pubsub_cluster.coordinator")

_listeners: list[Callable[[], None]] = []


@contextlib.contextmanager
def signs_of_life_to(listener: Callable[[], None]) -> Iterator[None]:
    """Have `listener` called whenever a step in this process has advanced."""
    _listeners.append(listener)
    try:
        yield
    finally:
        _listeners.remove(listener)


def show_life() -> None:
    """Tell the listeners that a step has advanced, for one that writes its own lines."""
    for listener in _listeners:
        listener()


class Progress:
    """One step. `what` begins its lines, and `total` is the number of its items, if that is known."""

    def __init__(self, what: str, total: int | None = None) -> None:
        self._what, self._total, self.done = what, total, 0
        now_s = time.monotonic()
        self._sign_due_s, self._line_due_s = now_s + SIGN_S, now_s + LINE_S

    def advance(self, count: int = 1) -> None:
        """Count items as done."""
        self.done += count
        if (now_s := time.monotonic()) < self._sign_due_s:
            return
        self._sign_due_s = now_s + SIGN_S
        show_life()
        if now_s >= self._line_due_s:
            self._line_due_s = now_s + LINE_S
            of = "" if self._total is None else f" of {self._total:,}"
            # A warning, because `Cluster` shows nothing less.
            log.warning("%s%s: %s%s", PREFIX, self._what, f"{self.done:,}", of)

    def over[T](self, items: Iterable[T]) -> Iterator[T]:
        """Yield items, and count each when the next is asked for."""
        for item in items:
            yield item
            self.advance()
