"""The memory floor: the cost of the kernel's memory accesses without any computation.

It times prefetched, independent reads of random cache lines in a buffer as large as the index. Each event
reads two lines per table probe (entry and blob), one per slot cluster and one per 16 candidates. The counts
come from the kernel's own first stages.
"""

from typing import Any

import numpy as np

from pubsub_cluster.papers.common.measuring.passes import Answer
from pubsub_cluster.workers.kernels._jit import kernel
from pubsub_cluster.workers.kernels.matching.observe import CANDIDATES, PLACES, PROBES
from pubsub_cluster.workers.kernels.prefetch import prefetch
from pubsub_cluster.workers.matching.layout_index import Observation

LINES_AHEAD = 256  # the most lines of one event that are prefetched together


@kernel
def read_lines(memory: Any, lines: Any, per_event: Any) -> Any:
    """Read `lines` (positions of 8-byte words), `per_event` at a time: prefetch them, then read them."""
    total = 0
    for first in range(0, lines.shape[0] - per_event + 1, per_event):
        for at in range(first, first + per_event):
            prefetch(memory, lines[at])
        for at in range(first, first + per_event):
            total += memory[lines[at]]
    return total


def work_per_event(observed: Observation) -> dict[str, float]:
    """Return probed keys, table places, slot clusters and candidates per event."""
    work = observed.work / max(observed.event_count, 1)
    return {
        "probes": float(work[:-1, PROBES].sum()),
        "places": float(work[:-1, PLACES].sum()),
        "slot_clusters": float(work[-1, PLACES]),
        "candidates": float(work[:, CANDIDATES].sum()),
    }


def lines_per_event(work: dict[str, float]) -> float:
    """Return the cache lines that the floor reads per event."""
    return 2 * work["probes"] + work["slot_clusters"] + work["candidates"] / 16


class Floor:
    """A run that reads as much as the kernel must.

    Parameters
    ----------
    index_bytes : int
    lines : float
        Per event.
    event_count : int
        Events per pass.
    """

    def __init__(self, index_bytes: int, lines: float, event_count: int) -> None:
        rng = np.random.Generator(np.random.PCG64(1))
        word_count = max(index_bytes // 8, 64)
        self._memory = np.ones(word_count, np.int64)
        per_event = max(1, min(round(lines), LINES_AHEAD))
        total = max(per_event, round(lines * event_count))
        total -= total % per_event
        line = rng.integers(0, max(word_count // 8, 1), total)
        self._lines = line * 8
        self._per_event = per_event
        self._counts = np.zeros(event_count, np.int64)
        self._expected = total

    def run(self) -> Answer:
        """Read all lines, and return zeros as the checksums."""
        assert read_lines(self._memory, self._lines, self._per_event) == self._expected
        return lambda: self._counts
