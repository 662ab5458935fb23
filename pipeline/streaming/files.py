"""Streams the paths of arriving Parquet files, for workers to read.

Spark's own reader would end the stream at an unreadable file; workers report it instead. The checkpoint
records the files of each micro-batch, so a replay gets the same ones.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

import pyarrow as pa
from pyspark.sql import DataFrame, SparkSession

from pubsub_cluster.pipeline.io.parquet_files import FILE_ERRORS, SUFFIX, open_file

_FILE = "path string, modificationTime timestamp, length long, content binary"
_FOUND = pa.schema([("path", pa.string()), ("size", pa.int64()), ("events", pa.int64())])
_FOUND_TYPE = "path string, size long, events long"
_LOCAL = re.compile(r"file:/+")


def stream_files(session: SparkSession, folder: str, files_max: int | None = None) -> DataFrame:
    """Stream the paths and sizes of ``*.parquet`` files arriving below a folder.

    Parameters
    ----------
    session : SparkSession
    folder : str
    files_max : int, optional
        Maximum files per micro-batch.
    """
    reader = session.readStream.format("binaryFile").schema(_FILE)
    reader = reader.option("pathGlobFilter", f"*{SUFFIX}").option("recursiveFileLookup", "true")
    reader = reader.option("ignoreMissingFiles", "true")
    if files_max is not None:
        reader = reader.option("maxFilesPerTrigger", files_max)
    return reader.load(folder).select("path", "length")


def arrived_files(files: DataFrame) -> tuple[dict[str, int], int]:
    """Return a micro-batch's file sizes by path, and its event count from the Parquet footers."""
    found = files.mapInArrow(_count_events, _FOUND_TYPE).collect()
    return {row["path"]: row["size"] for row in found}, sum(row["events"] for row in found)


def _count_events(batches: Iterator[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    for batch in batches:
        paths = [_LOCAL.sub("/", path, count=1) for path in batch.column("path").to_pylist()]
        counts = pa.array(map(_events_of, paths), pa.int64())
        yield pa.RecordBatch.from_arrays([pa.array(paths), batch.column("length"), counts], schema=_FOUND)


def _events_of(path: str) -> int:
    try:
        with open_file(path) as file:
            return int(file.metadata.num_rows)
    except FILE_ERRORS:
        return 0  # matching reports the file
