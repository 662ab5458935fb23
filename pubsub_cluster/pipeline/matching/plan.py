"""Plans a matching job: which task matches which events against which catalogue parts.

If the whole layout fits in a host's memory, every worker maps all of it and each event is read once.
Otherwise parts are split into bundles that fit, and events are read or shuffled once per bundle. Each
subscription is in one part, so results are simply concatenated.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.pipeline.spark.memory import executor_memory_bytes
from pubsub_cluster.storage.layout_folder import LayoutGeneration

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

MEMORY_SHARE = 0.5
"""Fraction of host memory for mapped layouts; the rest is for events, results and Spark."""

TASK_BYTES_MIN, TASK_BYTES_MAX = 4 << 20, 128 << 20
"""Input bytes per task. A task's overhead is about that of reading a few megabytes."""


class MatchPlan(NamedTuple):
    """The division of catalogue parts into bundles.

    A bundle has the parts that a worker maps together; there is only one if all fit. `layout_bytes` is the
    size of all parts, and `room_bytes` a host's memory budget for them.
    """

    bundles: tuple[tuple[int, ...], ...]
    layout_bytes: int
    room_bytes: int

    def explain(self) -> str:
        """Describe the plan and the reason for it."""
        size, budget = _mib(self.layout_bytes), _mib(self.room_bytes)
        parts = sum(map(len, self.bundles))
        if len(self.bundles) == 1:
            return (
                f"whole catalogue in every worker: {parts} part(s), {size}, fit a host's {budget}; "
                "each event is read once"
            )
        return (
            f"bundles of parts x events: {parts} parts, {size}, do not fit a host's {budget}; "
            f"{len(self.bundles)} bundles, each event is read {len(self.bundles)} times"
        )


def choose_plan(
    generation: LayoutGeneration, room_bytes: int | None = None, spark: SparkSession | None = None
) -> MatchPlan:
    """Bundle the parts of a catalogue.

    By default, `room_bytes` is half of what an executor has beside its heap. Without `spark`, executors are
    taken to be like this machine. Raises `LimitError` if one part alone is larger.
    """
    budget = int(MEMORY_SHARE * executor_memory_bytes(spark)) if room_bytes is None else room_bytes
    bundles: list[list[int]] = []
    left = 0
    for idx, part in enumerate(generation.parts):
        if part.size_bytes > budget:
            raise LimitError(
                "a part of the layout does not fit a host's memory",
                seen=part.size_bytes,
                limit=budget,
                remedy="Build it in more parts (pipeline build --parts), or raise the memory budget.",
            )
        if not bundles or part.size_bytes > left:
            bundles.append([])
            left = budget
        bundles[-1].append(idx)
        left -= part.size_bytes
    return MatchPlan(tuple(map(tuple, bundles)), generation.size_bytes, budget)


class FileSlice(NamedTuple):
    """A fraction of a Parquet file: the row groups whose middle row falls within it.

    Of an NDJSON file, it is the lines that start within this fraction of its bytes. The fraction runs from
    ``start / size`` to ``stop / size``, so these are no file offsets. `file_idx` counts all files by path.
    """

    path: str
    file_idx: int
    start: int
    stop: int
    size: int

    def has_rows(self, first: int, count: int, total: int) -> bool:
        """Return whether a row group of `count` rows, of the file's `total`, belongs to the slice."""
        return self.start <= (2 * first + count) * self.size // (2 * total) < self.stop


def assign_files(sizes: dict[str, int], cores: int, tasks: int | None = None) -> list[list[FileSlice]]:
    """Split files among tasks so that each reads about the same number of bytes.

    `sizes` has the bytes by path. By default, the approximate number of `tasks` follows from their sum; for
    large inputs it is a multiple of `cores`, so that all finish together.
    """
    files = [(path, max(size, 1)) for path, size in sorted(sizes.items())]
    total = sum(size for _, size in files)
    if not files:
        return []
    if tasks is None:
        rounds = -(-total // (cores * TASK_BYTES_MAX))
        tasks = min(rounds * cores, -(-total // TASK_BYTES_MIN))
    ends = [(task + 1) * total // tasks for task in range(tasks)]
    assigned: list[list[FileSlice]] = [[] for _ in ends]
    task = before = 0
    for file_idx, (path, size) in enumerate(files):
        start = 0
        while start < size:
            stop = min(ends[task] - before, size)
            if start < stop:
                assigned[task].append(FileSlice(path, file_idx, start, stop, size))
                start = stop
            if start < size:
                task += 1
        before += size
    return [mine for mine in assigned if mine]


def _mib(size_bytes: int) -> str:
    return f"{size_bytes / (1 << 20):,.0f} MiB"
