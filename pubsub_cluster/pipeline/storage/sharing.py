"""Checks that the executors see an output folder, before a job writes a table to it.

Given a path on the driver's own disk, each executor writes to its own disk instead. Spark then commits a
table without rows and reports success.
"""

from __future__ import annotations

import os
import uuid
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.pipeline.spark.features import is_connect, is_local
from pubsub_cluster.pipeline.storage.files import locate_table

if TYPE_CHECKING:
    import pyarrow as pa
    from pyspark.sql import SparkSession

SHARE_REMEDY = "Mount the folder at this path on every host, or give the output as a URI."
PROBE_TASKS_MAX = 64
CONNECT_PROBE_TASKS = 4
"""Spark Connect does not say how many cores there are."""


def check_shared(output: str | Path, spark: SparkSession) -> None:
    """Raise `StoreError` if executors do not see the folder that this process sees at `output`.

    Runs no job for a local master or a URI. Spark chooses where the tasks run, so one host among many may
    escape the check.
    """
    if is_local(spark) or not isinstance(folder := locate_table(output, spark), Path):
        return
    task_count = CONNECT_PROBE_TASKS if is_connect(spark) else spark.sparkContext.defaultParallelism
    task_count = min(task_count, PROBE_TASKS_MAX)
    existing = next(path for path in (folder, *folder.parents) if path.is_dir())
    # If this process is killed, the next job takes a folder of this name for part of an earlier result.
    marker = existing / f".spark-staging-{uuid.uuid4()}"
    with ExitStack() as cleanup:
        try:
            marker.mkdir()
        except OSError as error:
            raise StoreError(
                "the output folder cannot be written",
                seen=f"{existing}: {error.strerror}",
                remedy="Nothing was written. Give a folder that this user may write to, or a URI.",
            ) from None
        cleanup.callback(marker.rmdir)
        tasks = spark.range(0, task_count, 1, task_count)
        blind = tasks.mapInArrow(partial(_blind_tasks, str(marker)), tasks.schema).collect()
    if blind:
        raise StoreError(
            "an executor cannot see the output folder",
            seen=str(folder),
            remedy=f"Nothing was written. {SHARE_REMEDY}",
        )


def _blind_tasks(marker: str, numbers: Iterator[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    """Yield the task's number if its host does not have the marker."""
    return (batch for batch in numbers if not os.path.isdir(marker))
