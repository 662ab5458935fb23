"""Reads paths of rules as DataFrames. Executors read tables and lines, and the driver all other files."""

import warnings
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import PurePath
from typing import Any

import pyarrow as pa
from py4j.protocol import Py4JError
from pyspark.errors import PySparkException
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.pipeline.io.bad_files import LEAVE_OUT, bad_file
from pubsub_cluster.pipeline.io.frames import union_of
from pubsub_cluster.pipeline.io.paths import absolute, escape_existing
from pubsub_cluster.pipeline.reading.files import RuleFiles, read_as_applied, read_documents
from pubsub_cluster.pipeline.reading.kinds import (
    COMPRESSED_ENDINGS,
    LINE_ENDINGS,
    Kind,
    has_documents,
    is_line_file,
    kind_of,
)
from pubsub_cluster.pipeline.reading.rows import COLUMNS, Row, row_of_line
from pubsub_cluster.pipeline.reading.tables import (
    lookalike_notes,
    marked_as_own,
    read_columns,
    spark_schema,
    standard_table,
    with_owners,
    with_standard_names,
)
from pubsub_cluster.pipeline.spark.features import require_connector
from pubsub_cluster.readers.blocks import Note, OnNote
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.readers.rules.parameters import Parameters

_LINE_COLUMNS = {name: kind for name, kind in COLUMNS.items() if name != "handle"}


def read_subscriptions(
    spark: SparkSession,
    paths: Sequence[str],
    owner: str | None = None,
    dialect: str | None = None,
    on_note: OnNote | None = None,
    parameters: Mapping[str, Any] | None = None,
    *,
    name: str | None = None,
    owner_from_id: bool = False,
    encoding: str | None = None,
) -> DataFrame:
    """Read subscriptions, adding the source file of each.

    Parameters
    ----------
    paths : sequence of str
        Read as text if the name ends in one of `LINE_ENDINGS` (optionally compressed), as YAML if it
        says so, and otherwise as a table. A local rule folder, rule file of another kind or backup is read
        on the driver, as by ``apply``.
    owner, dialect : str, optional
        For subscriptions that name none.
    on_note : callable, optional
        As for `Reader`; it is told of exported rules that are left out.
    parameters : mapping, optional
        For templates, as for `ReadOptions`.
    name, owner_from_id : optional
        As for `RuleFiles`. With either, all files but tables are read on the driver.
    encoding : str, optional
        As for `ReadOptions`; it has the same effect on where files are read.

    Raises
    ------
    CallerError
        There is no such file, or it cannot be read.
    """
    if not paths:
        raise CallerError("no subscription file was given", remedy="Pass at least one path.")
    values, options = Parameters(parameters), ReadOptions(encoding=encoding)

    def read(path: str) -> DataFrame:
        kind = kind_of(path, spark, as_applied=bool(name or owner_from_id or encoding))
        if kind is Kind.APPLIED:
            found = read_as_applied(RuleFiles(path, name, owner_from_id, dialect), spark, values, options)
        elif kind is not Kind.TEXT:
            return _table(read_table(spark, path, kind), dialect)
        elif has_documents(spark, path):
            found = read_documents([escape_existing(path)], spark, values, options, dialect)
        else:
            return _lines(spark, path, dialect)
        _report(found.notes, on_note)
        rows = found.rules().rows
        if kind is Kind.APPLIED and found.saved is None and not rows:  # an empty generation would go live
            raise CallerError("no rules were found", seen=path, remedy="Give a path with rules.")
        has_handles = found.saved is not None and len(paths) == 1  # the other files have none
        return frame_of(spark, rows, COLUMNS if has_handles else _LINE_COLUMNS)

    frames = []
    for path in map(absolute, paths):
        with _reading_errors(path):
            frames.append(read(path))
            _ = frames[-1].schema  # force analysis, which Spark Connect defers
    _report(values.unused_notes(), on_note)
    return with_owners(marked_as_own(union_of(frames)), owner, owner_from_id)


def read_table(spark: SparkSession, path: str, kind: Kind) -> DataFrame:
    """Return a table of subscriptions with all its columns."""
    if kind is Kind.DELTA:
        require_connector(spark, "delta", "the delta-spark package for Spark {version}")
        return with_standard_names(spark.read.load(path, "delta"))
    # By default Spark takes the columns from one file, and would ignore a window that only the others have.
    with _reading_errors(path):
        return with_standard_names(spark.read.option("mergeSchema", "true").parquet(escape_existing(path)))


def frame_of(spark: SparkSession, rows: Iterable[Row], columns: dict[str, pa.DataType]) -> DataFrame:
    """Return rows of the driver as a DataFrame."""
    return spark.createDataFrame([tuple(map(row.get, columns)) for row in rows], spark_schema(columns))


@contextmanager
def _reading_errors(path: str) -> Iterator[None]:
    """Turn Spark's errors for a path of subscriptions into `CallerError`."""
    try:
        yield
    except (PySparkException, Py4JError) as error:
        bad = bad_file(error)
        raise CallerError(
            "the subscriptions cannot be read",
            seen=str(error).partition("\n")[0] if bad is None else f"{bad.file}: {bad.cause}",
            remedy=_remedy(path, bad is not None),
            path=path,
        ) from None


def _remedy(path: str, has_bad_file: bool) -> str:
    """Return the remedy for an unreadable path; unknown extensions were read as Parquet."""
    if not is_line_file(path) and PurePath(path).suffix not in ("", ".parquet"):
        lines, compressed = (", ".join(endings) for endings in (LINE_ENDINGS, COMPRESSED_ENDINGS))
        return f"Text files must end in {lines} (optionally {compressed}); others are read as Parquet."
    return LEAVE_OUT if has_bad_file else ""


def _report(notes: Iterable[Note], on_note: OnNote | None) -> None:
    for note in notes:
        if on_note is None:
            warnings.warn(str(note), stacklevel=3)
        else:
            on_note(note)


def _table(stored: DataFrame, dialect: str | None) -> DataFrame:
    for text in lookalike_notes(stored.columns):
        warn(text, PubSubWarning)
    return standard_table(read_columns(stored).withColumn("file", F.col("_metadata.file_path")), dialect)


def _lines(spark: SparkSession, path: str, dialect: str | None) -> DataFrame:
    lines = spark.read.text(escape_existing(path)).select(
        F.col("value").cast("binary"), F.col("_metadata.file_path")
    )

    def rows(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        return (rows_of_lines(batch, dialect) for batch in batches)

    return lines.mapInArrow(rows, spark_schema(_LINE_COLUMNS))


def rows_of_lines(batch: pa.RecordBatch, dialect: str | None = None) -> pa.RecordBatch:
    """Return lines (bytes, and the file of each) as rows without handles; empty ones are left out."""
    lines, files = batch.column(0).to_pylist(), batch.column(1).to_pylist()
    found = [
        row for line, file in zip(lines, files, strict=True) if (row := row_of_line(line, file, dialect))
    ]
    return pa.RecordBatch.from_pylist(found, pa.schema(_LINE_COLUMNS))
