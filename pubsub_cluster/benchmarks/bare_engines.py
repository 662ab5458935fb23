"""Standalone engines matching the same batches in parallel: the baseline for Spark jobs."""

from __future__ import annotations

import multiprocessing
import time
from pathlib import Path
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.benchmarks import checksums
from pubsub_cluster.benchmarks.workloads import Workload
from pubsub_cluster.protocol.batch import payload_from_columns
from pubsub_cluster.shm.files.layout_folder import map_part, open_folder
from pubsub_cluster.workers.matching.engine import MatchEngine

BATCH = 16_384
GENERATION = 1
SEND_CHECKSUMS = "checksums"


class BareEngines:
    """A pool of processes that each match all batches on request.

    Parameters
    ----------
    folder : Path
        A layout folder of one part, which all map.
    workload : Workload
        Events are drawn from it, and encoded before anything is timed.
    event_count : int
    count : int
        Processes.
    """

    def __init__(self, folder: Path, workload: Workload, event_count: int, count: int) -> None:
        self._events = event_count * count
        fresh = multiprocessing.get_context("spawn")
        self._pipes = []
        self._processes = []
        for _ in range(count):
            mine, other = fresh.Pipe()
            process = fresh.Process(target=_serve, args=(folder, workload, event_count, other), daemon=True)
            process.start()
            self._processes.append(process)
            self._pipes.append(mine)
        for pipe in self._pipes:
            pipe.recv()

    def events_per_second(self, expected: I8) -> float:
        """Return the rate of all together, after comparing each one's checksums with `expected`."""
        begin_s = time.perf_counter()
        for pipe in self._pipes:
            pipe.send(None)
        for pipe in self._pipes:
            pipe.recv()
        seconds = time.perf_counter() - begin_s
        for pipe in self._pipes:
            pipe.send(SEND_CHECKSUMS)
            checksums.compare("a bare engine", pipe.recv(), expected)
        return self._events / seconds

    def close(self) -> None:
        """End the processes."""
        for process in self._processes:
            process.terminate()
            process.join()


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
            engine.match_batch(engine.read(header, buffers), GENERATION, counts)
            for header, buffers, _ in batches
        ]
        pipe.send(None)
        while pipe.recv() == SEND_CHECKSUMS:
            pipe.send(np.concatenate([checksums.of_rows(one.event_offsets, one.rows) for one in found]))
