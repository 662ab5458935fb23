"""Runs the stages of a build and carries files from one to the next.

A task works in a local folder and yields reports, each naming a ``file`` that it wrote. Names are random, so
Spark can safely run a task twice. `SharedWorkspace` is one folder that all hosts mount. In `RemoteWorkspace`
each task has its own, and files travel as table rows, which Spark stores with its own credentials.
"""

import contextlib
import itertools
import os
import uuid
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import orjson
import pyarrow as pa
from pyspark import TaskContext
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.base.errors import PubSubError, StoreError, error_from_dict
from pubsub_cluster.pipeline.outputs import SHARE_REMEDY
from pubsub_cluster.pipeline.storage.files import read_own, scratch_folder
from pubsub_cluster.pipeline.storage.remote import RemotePath

CHUNK_BYTES = 4 << 10
"""Bytes of a file per row. Spark sizes its batches by rows: 10,000 by default."""
CHUNKS_PER_BATCH = 1_024
COLLECT_BYTES = 32 << 20
"""How much of the finished files the driver holds in memory at a time."""
SLOTS_PER_TASK = 4
"""Tasks are hashed to partitions; spare ones make it rare that two wait for the same core."""
_ROWS = "task long, position long, report string, file string, chunk binary"
_SCHEMA = pa.schema(
    {
        "task": pa.int64(),
        "position": pa.int64(),
        "report": pa.string(),
        "file": pa.string(),
        "chunk": pa.binary(),
    }
)
"""A row is either a task's report, or the chunk of a file at a position."""

Report = dict[str, Any]
Batches = Iterator[pa.RecordBatch]
PartitionWork = Callable[[Path, Batches], Iterable[Report]]


class Task(NamedTuple):
    """Work on the files of earlier stages, which `run` finds in the folder that it is given."""

    run: Callable[[Path], Iterable[Report]]
    needs: list[str]


class SharedWorkspace:
    """A folder that the driver and all executors see at the same path."""

    def __init__(self, spark: SparkSession, folder: Path) -> None:
        self._spark, self._folder = spark, folder

    def map_partitions(self, rows: DataFrame, work: PartitionWork) -> list[Report]:
        """Run `work` on each partition; return the reports in partition order."""
        return _reports(rows.mapInArrow(partial(_run_partition, work=work, shared=self._folder), _ROWS))

    def run_tasks(self, tasks: Sequence[Task]) -> list[Report]:
        """Run tasks; return their reports in order."""
        numbers = self._spark.range(0, len(tasks), 1, len(tasks))
        return _reports(numbers.mapInArrow(partial(_run_numbered, tasks=tasks, shared=self._folder), _ROWS))

    def collect(self, reports: Sequence[Report]) -> None:
        """Do nothing: the driver sees the reported files already."""


class RemoteWorkspace:
    """Like `SharedWorkspace`, by Parquet tables below `tables`. Only the driver sees `folder`."""

    def __init__(self, spark: SparkSession, folder: Path, tables: RemotePath) -> None:
        self._spark, self._folder, self._tables = spark, folder, tables
        self._stored: list[RemotePath] = []

    def map_partitions(self, rows: DataFrame, work: PartitionWork) -> list[Report]:
        """Run `work` on each partition; return the reports in partition order."""
        return self._store(rows.mapInArrow(partial(_run_partition, work=work, shared=None), _ROWS))

    def run_tasks(self, tasks: Sequence[Task]) -> list[Report]:
        """Run tasks; return their reports in order."""
        needs = [(number, file) for number, task in enumerate(tasks) for file in task.needs]
        wanted = F.broadcast(self._spark.createDataFrame(needs, "task long, file string"))
        starts = self._spark.range(0, len(tasks), 1, 1).toDF("task")  # a task may need no file
        chunks = self._chunks().join(wanted, "file").unionByName(starts, allowMissingColumns=True)
        by_task = chunks.repartition(SLOTS_PER_TASK * len(tasks), "task")
        return self._store(by_task.mapInArrow(partial(_run_received, tasks=tasks), _ROWS))

    def collect(self, reports: Sequence[Report]) -> None:
        """Bring the reported files into the driver's folder."""
        chunks = self._chunks().where(F.col("file").isin([report["file"] for report in reports]))
        pieces = 1 + sum(report["file_bytes"] for report in reports) // COLLECT_BYTES
        _write_chunks(self._folder, chunks.repartition(pieces, "file", "position").toLocalIterator())
        for report in reports:
            path = self._folder / report["file"]
            if not path.exists() or path.stat().st_size != report["file_bytes"]:
                raise StoreError("the build's work files were changed while it ran", seen=str(self._tables))

    def _store(self, rows: DataFrame) -> list[Report]:
        table = self._tables / uuid.uuid4().hex
        rows.write.option("parquet.block.size", COLLECT_BYTES).parquet(str(table))
        self._stored.append(table)
        return _reports(read_own(self._spark, _ROWS, table))

    def _chunks(self) -> DataFrame:
        return read_own(self._spark, _ROWS, *self._stored).select("file", "position", "chunk")


def partition_id() -> int:
    """Return the number of the partition that this task works on."""
    context = TaskContext.get()
    return 0 if context is None else context.partitionId()


def _reports(rows: DataFrame) -> list[Report]:
    """Collect the reports in order; raise the first error among them."""
    found = sorted(rows.where(F.col("report").isNotNull()).select("task", "position", "report").collect())
    reports = [orjson.loads(row["report"]) for row in found]
    for report in reports:
        if "error" in report:
            raise error_from_dict(report["error"])
    return reports


def _run_partition(batches: Batches, work: PartitionWork, shared: Path | None) -> Batches:
    with scratch_folder() if shared is None else contextlib.nullcontext(_visible(shared)) as folder:
        yield from _task_rows(partition_id(), work(folder, batches), folder, with_files=shared is None)


def _run_numbered(batches: Batches, tasks: Sequence[Task], shared: Path) -> Batches:
    for batch in batches:
        for number in batch.column(0).to_pylist():
            yield from _task_rows(number, tasks[number].run(_visible(shared)), shared, with_files=False)


def _run_received(batches: Batches, tasks: Sequence[Task]) -> Batches:
    numbers: set[int] = set()
    with scratch_folder() as folder:
        for batch in batches:
            numbers.update(batch.column("task").unique().to_pylist())
            _write_chunks(folder, batch.drop_null().to_pylist())
        for number in numbers:
            yield from _task_rows(number, tasks[number].run(folder), folder, with_files=True)


def _visible(folder: Path) -> Path:
    if not folder.is_dir():
        raise StoreError("an executor cannot see the layout folder", seen=str(folder), remedy=SHARE_REMEDY)
    return folder


def _task_rows(task: int, reports: Iterable[Report], folder: Path, with_files: bool) -> Batches:
    """Yield a task's rows. An I/O error fails the task, so that Spark retries; other errors are reported."""

    def row(position: int, report: Report) -> pa.RecordBatch:
        text = orjson.dumps(report).decode()
        return pa.RecordBatch.from_pylist([{"task": task, "position": position, "report": text}], _SCHEMA)

    try:
        for position, report in enumerate(reports):
            path = folder / report["file"]
            yield row(position, {**report, "file_bytes": path.stat().st_size})
            if with_files:
                yield from _read_chunks(path)
                path.unlink()
    except StoreError:
        raise
    except PubSubError as error:
        yield row(-1, {"error": error.to_dict()})


def _read_chunks(path: Path) -> Iterator[pa.RecordBatch]:
    with path.open("rb") as file:
        chunks = enumerate(iter(partial(file.read, CHUNK_BYTES), b""))
        rows = ({"file": path.name, "position": n * CHUNK_BYTES, "chunk": chunk} for n, chunk in chunks)
        while batch := list(itertools.islice(rows, CHUNKS_PER_BATCH)):
            yield pa.RecordBatch.from_pylist(batch, _SCHEMA)


def _write_chunks(folder: Path, rows: Iterable[Any]) -> None:
    """Write chunks, which arrive in any order."""
    for name, chunks in itertools.groupby(rows, lambda row: row["file"]):
        with open(os.open(folder / name, os.O_WRONLY | os.O_CREAT, 0o666), "wb") as file:
            for row in chunks:
                file.seek(row["position"])
                file.write(row["chunk"])
