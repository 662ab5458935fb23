"""Runs work that takes more than one turn of the poll loop: large deliveries, and scans of the catalogue.

Each tenant has a *line*, which is served in order, because a publication's notifications are numbered after
those of the one before. The lines take turns, so a tenant waits only for its own storms.
"""

from __future__ import annotations

import math
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.coordinator.steps import Condition, Steps
from pubsub_cluster.coordinator.throttle import Throttle

WORK_S = 0.0025  # per turn; a step that has begun is finished
SHARE = 2 / 3  # of the loop's time, while others publish
WAITING_SIZE_BYTES_MAX = 32 << 20  # behind the first of a line
ENTRY_SIZE_BYTES = 4 << 10
RETRY_AFTER_S = 0.05


def check_waiting_size(size_bytes: int) -> None:
    """Raise `BusyError` if a tenant that has so much waiting may add no more."""
    if size_bytes > WAITING_SIZE_BYTES_MAX:
        raise BusyError(
            "too many bytes of this tenant's earlier requests are waiting",
            seen=size_bytes,
            limit=WAITING_SIZE_BYTES_MAX,
            remedy="Retry after `retry_after_s`.",
            retry_after_s=RETRY_AFTER_S,
        )


@dataclass(slots=True)
class _Line:
    entries: deque[tuple[Steps[None], int]] = field(default_factory=deque)
    size_bytes: int = 0
    waits_for: Condition | None = None


class TenantLines:
    """The lines that are not empty. `is_in_use` says whether other publications are being served."""

    def __init__(self, is_in_use: Callable[[float], bool]) -> None:
        self._lines: dict[str, _Line] = {}  # the next to be served first
        self._throttle = Throttle(SHARE, SHARE, is_in_use)

    def __bool__(self) -> bool:
        return bool(self._lines)

    def __contains__(self, tenant: object) -> bool:
        """Return whether a tenant's next publication has to wait."""
        return tenant in self._lines

    def check_room(self, tenant: str) -> None:
        """Raise `BusyError` if a tenant's line is full."""
        line = self._lines.get(tenant)
        if line is not None:
            check_waiting_size(line.size_bytes - line.entries[0][1])

    def add(self, tenant: str, steps: Steps[None], size_bytes: int) -> None:
        """Append work, which must not raise, and which holds so much memory while it waits."""
        line = self._lines.setdefault(tenant, _Line())
        line.entries.append((steps, size_bytes + ENTRY_SIZE_BYTES))
        line.size_bytes += size_bytes + ENTRY_SIZE_BYTES

    def start(self, tenant: str, steps: Steps[None], size_bytes: int) -> None:
        """Like `add`, but take the first step at once if the line is empty."""
        is_first = tenant not in self._lines
        self.add(tenant, steps, size_bytes)
        if is_first:
            self._step(tenant)

    def wait_s(self, now_s: float) -> float:
        """Return the seconds until the next slice is due."""
        return math.inf if self._next() is None else self._throttle.rest_s(now_s)

    def work(self) -> None:
        """Run one slice, if it is due."""
        if not self._lines or self.wait_s(begin_s := time.monotonic()):
            return
        self._throttle.begin()
        while (tenant := self._next()) is not None:
            self._step(tenant)
            if time.monotonic() - begin_s >= WORK_S:
                break
        self._throttle.end()

    def _step(self, tenant: str) -> None:
        line = self._lines[tenant] = self._lines.pop(tenant)
        try:
            line.waits_for = next(line.entries[0][0])
        except StopIteration:
            line.size_bytes -= line.entries.popleft()[1]
            line.waits_for = None
            if not line.entries:
                del self._lines[tenant]

    def _next(self) -> str | None:
        for tenant, line in self._lines.items():
            if line.waits_for is None or line.waits_for():
                return tenant
        return None
