"""Turns a listing into DataFrames, read by Spark.

Usually there is one. Files whose schemas Spark cannot merge, or that are partitioned differently, get a
DataFrame each, so no value is cast to another file's type.
"""

import json
import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping
from functools import reduce
from typing import NamedTuple

from pyspark.errors import AnalysisException
from pyspark.sql import DataFrame, DataFrameReader, SparkSession
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.pipeline.io.bad_files import BadFile, cause_of, is_damage
from pubsub_cluster.pipeline.io.listing import TABLE_FORMATS, Listing
from pubsub_cluster.pipeline.io.paths import escape_glob
from pubsub_cluster.pipeline.io.positions import HELPER_PREFIX, column_named, with_positions
from pubsub_cluster.readers.partitions import Partition, partition_of, partition_types

LINE = HELPER_PREFIX + "line"
"""The bytes of one line of an NDJSON or CSV file."""

_PARTITION_TYPES = {
    "string": T.StringType(), "long": T.LongType(), "double": T.DoubleType(), "boolean": T.BooleanType(),
    "date": T.DateType(), "timestamp": T.TimestampType(),
}  # fmt: skip
_CONFLICT = re.compile(r"CANNOT_MERGE|Failed (to )?merg|COLUMN_ALREADY_EXISTS")
_UNSUPPORTED = re.compile(r"(Illegal Parquet type|Parquet type not (yet )?supported): [^.\n]*")


class Frames(NamedTuple):
    """The DataFrames of an input, and its listing with any damaged files that were found."""

    frames: list[DataFrame]
    listing: Listing


def read_frames(
    spark: SparkSession,
    listing: Listing,
    schema: Schema = EMPTY_SCHEMA,
    options: Mapping[str, str] | None = None,
) -> Frames:
    """Return the rows of a listing, with partition columns and, for files, `positions` columns.

    Text formats are not parsed here: they give the column `LINE`. `schema` settles the types of partition
    columns, and `options` are for Spark's reader. Raises `CallerError` if a table or its connector is
    missing, or Spark does not support a column's type.
    """
    reader = _Reader(spark, listing, options or {})
    if listing.format in TABLE_FORMATS:
        return Frames([reader.table(path) for path in listing.paths], listing)
    types = partition_types(listing.files.values(), schema)
    groups: dict[tuple[str, ...], list[str]] = {}
    for file, partition in listing.files.items():
        groups.setdefault((partition.base, *_as_spark_reads(file, partition)), []).append(file)
    frames = []
    for (base, *spark_names), files in groups.items():
        names = dict(zip(listing.files[files[0]].values, spark_names, strict=True))
        by_schema: dict[T.StructType, list[str]] = {}
        for columns, some in reader.schemas(files):
            by_schema.setdefault(columns, []).extend(some)
        for columns, some in by_schema.items():
            fields = [field for field in columns.fields if field.name not in names]
            fields += [T.StructField(names[name], _PARTITION_TYPES[types[name]]) for name in names]
            frame = reader.files(some, T.StructType(fields), base)
            frames.append(_with_utf8_partitions(frame, {file: listing.files[file] for file in some}, names))
    return Frames(frames, listing.without(reader.bad))


def union_of(frames: Iterable[DataFrame]) -> DataFrame:
    """Concatenate one or more DataFrames by column name."""
    return reduce(lambda left, right: left.unionByName(right, allowMissingColumns=True), frames)


def _as_spark_reads(file: str, partition: Partition) -> dict[str, str | None]:
    """Return a file's partition values with one character per ``%XX``, though other writers encode UTF-8."""
    if "%" not in file or not partition.values:
        return partition.values
    return partition_of(posixpath.dirname(file), partition.base.rstrip("/"), "latin-1").values


def _with_utf8_partitions(frame: DataFrame, files: dict[str, Partition], names: dict[str, str]) -> DataFrame:
    """Correct the partition columns that Spark misreads; `names` maps their names to Spark's."""
    for name, spark_name in names.items():
        if name != spark_name:
            frame = frame.withColumnRenamed(spark_name, name)
        pairs = ((_as_spark_reads(file, one)[spark_name], one.values[name]) for file, one in files.items())
        if corrections := {read: meant for read, meant in pairs if read != meant}:
            table = F.from_json(F.lit(json.dumps(corrections)), "map<string, string>")
            column = column_named(name)
            frame = frame.withColumn(name, F.coalesce(F.try_element_at(table, column), column))
    return frame


class _Reader:
    """Makes Spark readers for one listing, and collects files with a damaged footer."""

    def __init__(self, spark: SparkSession, listing: Listing, options: Mapping[str, str]) -> None:
        self.bad: list[BadFile] = []
        self._spark, self._listing, self._options = spark, listing, options
        self._format = "text" if listing.format in ("ndjson", "csv") else listing.format

    def table(self, name: str) -> DataFrame:
        reader = self._spark.read.options(**self._options)
        try:
            frame = reader.table(name) if self._format == "table" else reader.load(name, self._format)
            _ = frame.schema  # Spark Connect defers analysis
        except Exception as error:
            if "DATA_SOURCE_NOT_FOUND" in str(error):
                raise CallerError(
                    f"the input is a table in {self._format} format, and Spark has no connector for it",
                    seen=name,
                    remedy=f"Add the {self._format} package and its SQL extension to Spark's settings.",
                ) from None
            if isinstance(error, AnalysisException):
                raise CallerError(f"the table {name!r} cannot be read", seen=cause_of(error)) from None
            raise
        return frame

    def schemas(self, files: list[str]) -> Iterator[tuple[T.StructType, list[str]]]:
        """Yield merged schemas with their files, halving the list until Spark can merge each part."""
        if self._format == "text":
            yield T.StructType([T.StructField(LINE, T.StringType())]), files
            return
        try:
            reader = self._reader().options(mergeSchema=True, recursiveFileLookup=True)
            merged = reader.load(self._paths(files, "")).schema
        except Exception as error:
            if unsupported := _UNSUPPORTED.search(str(error)):
                raise CallerError(
                    "Spark does not support the type of a column",
                    seen=unsupported[0],
                    remedy="Rewrite the column; for timestamps, in microseconds.",
                ) from None
            if not is_damage(error) and not _CONFLICT.search(str(error)):
                raise
            cause = cause_of(error)
        else:
            yield merged, files
            return
        if len(files) == 1:
            self.bad.append(BadFile(files[0], cause))
        else:
            yield from self.schemas(files[: len(files) // 2])
            yield from self.schemas(files[len(files) // 2 :])

    def files(self, files: list[str], columns: T.StructType, base: str) -> DataFrame:
        reader = self._reader().schema(columns)
        reader = reader.option("basePath", base) if base else reader.option("recursiveFileLookup", True)
        frame = with_positions(reader.load(self._paths(files, base)), self._format)
        return frame.withColumn(LINE, F.col(LINE).cast("binary")) if self._format == "text" else frame

    def _reader(self) -> DataFrameReader:
        reader = self._spark.read.format(self._format).options(**self._options)
        return reader.options(ignoreCorruptFiles=False, ignoreMissingFiles=False, lineSep="\n")

    def _paths(self, files: list[str], base: str) -> list[str]:
        """Return the given path if it means just these files: one listing is cheaper than a look-up each."""
        _, paths, listed, ignored, bad = self._listing
        is_whole = len(paths) == 1 and len(files) == len(listed) and not ignored and not bad
        return list(paths) if is_whole and f"{paths[0]}/".startswith(base) else list(map(escape_glob, files))
