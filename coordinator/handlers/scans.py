"""Runs requests that read much of the catalogue in slices, so that other clients are served in between."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Generator
from typing import TypeAlias, TypeVar

from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.protocol.messages import Message

SLICE_S = 0.002
SCANS_PER_TENANT_MAX = 64
T = TypeVar("T")
Steps: TypeAlias = Generator[None, None, T]
"""Work that yields wherever it may be interrupted, and returns its result."""


class Scans:
    """The unfinished requests. They take turns, and `answer` gets each one's reply or exception."""

    def __init__(self, answer: Callable[[bytes, Message, Reply | Exception], None]) -> None:
        self._answer = answer
        self._waiting: deque[tuple[str, bytes, Message, Steps[Reply]]] = deque()

    @property
    def busy(self) -> bool:
        """Whether `work` has something to do."""
        return bool(self._waiting)

    def start(self, tenant: str, identity: bytes, message: Message, steps: Steps[Reply]) -> None:
        """Run a request's first slice, which is usually its last; raises `BusyError`."""
        if sum(one[0] == tenant for one in self._waiting) >= SCANS_PER_TENANT_MAX:
            raise BusyError(
                "too many requests are reading the catalogue",
                limit=SCANS_PER_TENANT_MAX,
                remedy="Retry after `retry_after_s`, with fewer requests in flight.",
                retry_after_s=0.1,
            )
        self._waiting.appendleft((tenant, identity, message, steps))
        self.work()

    def work(self) -> str:
        """Run a slice of the next request; return the request's name."""
        _, identity, message, steps = scan = self._waiting.popleft()
        until_s = time.monotonic() + SLICE_S
        try:
            next(steps)
            while time.monotonic() < until_s:
                next(steps)
        except StopIteration as done:
            self._answer(identity, message, done.value)
        except Exception as error:
            self._answer(identity, message, error)
        else:
            self._waiting.append(scan)
        return message.op
