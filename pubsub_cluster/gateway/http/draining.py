"""Gives the open requests a short time to finish when the gateway stops.

All requests share one deadline, so a slow request cannot delay the stop. A request that misses it gets an
error which says that it may have been applied, and how to retry safely.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator

from pubsub_cluster.base.errors import ClusterError

DRAIN_S_MAX = 1.5
SHUTDOWN_S_MAX = 2
"""After this, the server stops waiting for readers that have not taken their response."""


class Drain:
    """Gives all requests one deadline, from the moment of `start`."""

    def __init__(self) -> None:
        self._deadline_s: float | None = None
        self._open: set[asyncio.Timeout] = set()

    @property
    def has_started(self) -> bool:
        """Whether the gateway is stopping."""
        return self._deadline_s is not None

    def start(self) -> None:
        """Let open requests run for another `DRAIN_S_MAX`."""
        self._deadline_s = asyncio.get_running_loop().time() + DRAIN_S_MAX
        for timeout in self._open:
            timeout.reschedule(self._deadline_s)

    @contextlib.asynccontextmanager
    async def bounded(self) -> AsyncIterator[None]:
        """Interrupt the block with `ClusterError` at the deadline."""
        timeout = asyncio.timeout_at(self._deadline_s)
        try:
            async with timeout:
                self._open.add(timeout)
                yield
        except TimeoutError:
            if not timeout.expired():
                raise
            raise ClusterError(
                "the gateway is stopping, and the request did not finish in time",
                limit=f"{DRAIN_S_MAX:g} s",
                remedy="Send it again later. It may have been applied, so use the same Idempotency-Key.",
            ) from None
        finally:
            self._open.discard(timeout)
