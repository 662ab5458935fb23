"""Standalone engines matching the same batches in parallel: the baseline for Spark jobs."""

import contextlib
from pathlib import Path
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.papers.bench.workloads import Workload
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.measuring.child import child_process
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.protocol.batch import payload_from_columns
from pubsub_cluster.storage.layout_folder import map_part, open_folder
from pubsub_cluster.workers.matching.engine import MatchEngine

BATCH = 16_384
GENERATION = 1
SEND_CHECKSUMS = "checksums"


class BareEngines:
    """`count` processes that map a layout folder of one part, and each match all events on request.

    The events are drawn and encoded before anything is timed.
    """

    def __init__(
        self, stack: contextlib.ExitStack, folder: Path, workload: Workload, event_count: int, count: int
    ) -> None:
        self._events = event_count * count
        self._children = [
            stack.enter_context(child_process(_serve, folder, workload, event_count)) for _ in range(count)
        ]
        for child in self._children:
            child.receive()

    def events_per_second(self, expected: I8) -> float:
        """Return their combined rate, after comparing each one's checksums with `expected`."""
        watch = Stopwatch()
        for child in self._children:
            child.send(None)
        for child in self._children:
            child.receive()
        seconds = watch.wall_s()
        for child in self._children:
            child.send(SEND_CHECKSUMS)
            checksums.compare("a bare engine", child.receive(), expected)
        return self._events / seconds


def _serve(folder: Path, workload: Workload, event_count: int, pipe: Any) -> None:
    part = map_part(open_folder(folder).paths[0])
    assert part.layout is not None
    engine = MatchEngine(part.catalogue)
    engine.warm_up()
    engine.attach_layout(GENERATION, part.layout)
    counts = part.layout.counts
    batches = [
        payload_from_columns(workload.events(min(BATCH, event_count - first), first).columns())
        for first in range(0, event_count, BATCH)
    ]
    while True:
        found = [
            engine.match_batch(engine.read(header, buffers, counts), GENERATION, counts)
            for header, buffers, _ in batches
        ]
        pipe.send(None)
        while pipe.recv() == SEND_CHECKSUMS:
            pipe.send(np.concatenate([checksums.of_rows(one.event_offsets, one.rows) for one in found]))
