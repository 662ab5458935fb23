"""Measure the startup and first task of a Spark Python worker, in a fresh process.

    python -m benchmarks.spark.first_task LAYOUT FILE

Imports what a worker imports, maps the layout, takes the kernels from the cache and matches a small file.
"""

import importlib
import subprocess
import sys
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq

from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.pipeline.matching.plan import FileSlice
from pubsub_cluster.pipeline.matching.result_rows import ResultRows
from pubsub_cluster.pipeline.matching.slices import SliceReader, pack_tasks
from pubsub_cluster.pipeline.matching.task import MatchOptions, match_batches
from pubsub_cluster.pipeline.storage.shipping import Selection
from pubsub_cluster.storage.layout_folder import open_folder

TIMEOUT_S = 120


def first_task_s(layout: Path, file: Path) -> float:
    """Return the seconds from starting such a process to its end."""
    command = [sys.executable, "-m", "benchmarks.spark.first_task", str(layout), str(file)]
    watch = Stopwatch()
    subprocess.run(command, check=True, timeout=TIMEOUT_S)
    return watch.wall_s()


def main() -> int:
    """Be the worker."""
    layout, file = sys.argv[1:]
    importlib.import_module("pyspark.worker")
    selection = Selection(layout, open_folder(Path(layout)).generation, 0, (0,))
    read = SliceReader(
        pack_tasks([[FileSlice(file, 0, 0, 1, 1)]]), frozenset(pq.read_schema(file).names), "event_id"
    )
    numbers = iter([pa.record_batch({"id": pa.array([0])})])
    rows = ResultRows(pa.schema({"event_id": "int64", "handle": "int64", "reject": "string"}))
    for _ in match_batches(numbers, read, selection, MatchOptions(0, rows)):
        pass
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
