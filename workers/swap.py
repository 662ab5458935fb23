"""Performs a generation swap in short slices between batches, to keep latency low.

A new generation is reported as attached only when its delta has caught up, so its first batch is not slow.
The old one is unmapped when the worker is idle, because batches queue up right after a swap.
"""

import time
from collections.abc import Callable, Iterator

from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.matching.engine import MatchEngine

SLICE_ROWS = 2_048
SLICE_S = 0.000_3  # of unmapping


class SwapWork:
    """Tracks the generations that are catching up or waiting to be unmapped."""

    def __init__(self) -> None:
        self._waiting: list[tuple[wire.LayoutAttached, MatchEngine, tuple[int, int], str]] = []
        self._newest: tuple[str, CatalogueCounts, int] | None = None
        self._unneeded: list[int] = []
        self._forgetting: Iterator[None] | None = None

    @property
    def is_pending(self) -> bool:
        """Whether there is something to do."""
        return bool(self._waiting or self._unneeded)

    def note_batch(self, catalogue: str, counts: CatalogueCounts, version: int) -> None:
        """Record the newest catalogue state seen. Only generations of the same segment catch up to it."""
        newest = self._newest
        if newest is None or newest[0] != catalogue or counts.rows >= newest[1].rows:
            self._newest = catalogue, counts, version

    def add(
        self, attached: wire.LayoutAttached, engine: MatchEngine, shard: tuple[int, int], catalogue: str
    ) -> None:
        """Queue a mapped generation to catch up, after which `work` returns `attached`.

        `shard` is (index, count), and `catalogue` is the generation's catalogue segment.
        """
        self._waiting.append((attached, engine, shard, catalogue))

    def retire(self, generation: int) -> list[int]:
        """Queue a generation for unmapping; return the previously queued one, to be unmapped now.

        A worker that is never idle thus holds at most one retired generation.
        """
        before, self._unneeded, self._forgetting = self._unneeded, [generation], None
        return before

    def idle(self, forget: Callable[[int], Iterator[None]]) -> list[int]:
        """Release a slice of the retired generation's pages; return the generation once it can be unmapped.

        `forget` removes a generation's pages from the page tables, yielding after each step.
        """
        if not self._unneeded:
            return []
        self._forgetting = self._forgetting or forget(self._unneeded[0])
        stop_s = time.monotonic() + SLICE_S
        for _ in self._forgetting:
            if time.monotonic() >= stop_s:
                return []
        before, self._unneeded, self._forgetting = self._unneeded, [], None
        return before

    def work(self) -> list[wire.LayoutAttached]:
        """Index one slice of delta rows; return the messages to send."""
        if not self._waiting:
            return []
        attached, engine, shard, catalogue = self._waiting[0]
        if self._newest is not None and self._newest[0] == catalogue:
            _, counts, version = self._newest
            if not engine.prepare(attached.generation, counts, *shard, version, SLICE_ROWS):
                return []
        del self._waiting[0]
        return [attached]
