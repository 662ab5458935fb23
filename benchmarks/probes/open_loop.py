"""Publish batches on a fixed schedule, whether or not earlier ones have been answered."""

import itertools
import time
from collections import deque
from collections.abc import Callable
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.client import Client
from pubsub_cluster.papers.bench.cluster_level import START_S, punctual


def publish_on_schedule(
    client: Client,
    batches: list[Any],
    rate: float,
    keep_going: Callable[[], bool],
    check: Callable[[int, Any], None],
) -> I8:
    """Send `rate` batches a second while `keep_going`; return microseconds from each due time to its reply.

    The batches are sent in turn, and `check` gets each one's index and matches.
    """
    waiting: deque[tuple[int, Any]] = deque()
    took_us: list[float] = []

    def settle_first() -> None:
        number, pending = waiting.popleft()
        matches = pending.result()
        took_us.append((pending.answered_at_s - start - number / rate) * 1e6)
        check(number % len(batches), matches)

    with punctual():
        start = time.monotonic() + START_S
        # At least one batch: the garbage collection of `punctual` can outlast a short run.
        for number in itertools.takewhile(lambda sent: keep_going() or not sent, itertools.count()):
            while (left := start + number / rate - time.monotonic()) > 0:
                client.receive(left)
                while waiting and waiting[0][1].done:
                    settle_first()
            waiting.append((number, client.publish_soon(batches[number % len(batches)])))
        while waiting:
            settle_first()
    return np.array(took_us, np.int64)


def for_seconds(seconds: float) -> Callable[[], bool]:
    """Return a condition that holds for this long from now."""
    stop_s = time.monotonic() + seconds
    return lambda: time.monotonic() < stop_s
