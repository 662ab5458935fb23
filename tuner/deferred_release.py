"""Keeps unlinked segments open in the tuner until the workers have closed them.

The last process to close a segment frees its pages, which is slow for large ones. The tuner does it at low
priority so that a worker does not stall between batches.
"""

import contextlib
import os
import time

from pubsub_cluster.shm.segments.owner import SHM_DIRECTORY

HELD_S = 2.0  # workers close segments when idle


class HeldSegments:
    """Open file descriptors by segment name."""

    def __init__(self) -> None:
        self._held: dict[str, int] = {}
        self._dropped: list[tuple[float, str]] = []

    def hold(self, name: str) -> None:
        """Keep a segment open until `HELD_S` after `drop`; a missing segment is ignored."""
        if name not in self._held:
            with contextlib.suppress(OSError):
                self._held[name] = os.open(os.path.join(SHM_DIRECTORY, name), os.O_RDONLY | os.O_CLOEXEC)

    def drop(self, name: str) -> None:
        """Schedule a segment for release."""
        self._dropped.append((time.monotonic() + HELD_S, name))

    def over(self, now_s: float) -> list[str]:
        """Remove and return the names that are due for release."""
        over = [name for due_s, name in self._dropped if due_s <= now_s]
        self._dropped = [one for one in self._dropped if one[0] > now_s]
        return over

    def release(self, name: str) -> None:
        """Close a segment, if it is held."""
        if (descriptor := self._held.pop(name, None)) is not None:
            os.close(descriptor)
