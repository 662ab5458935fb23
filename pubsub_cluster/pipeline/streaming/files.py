"""Streams the paths of arriving files; each micro-batch then reads its files as a batch job would.

Spark's own streaming readers need the columns in advance and end the stream at a damaged file. The checkpoint
records the files of each micro-batch, so a replay gets the same ones.
"""

import contextlib
import itertools
import posixpath
from collections.abc import Iterator
from fnmatch import fnmatchcase
from typing import NamedTuple

import pyarrow as pa
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F
from pyspark.sql import types as T
from pyspark.sql.streaming.readwriter import DataStreamReader

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.pipeline.io.batches import by_file
from pubsub_cluster.pipeline.io.listing import (
    NO_FILES,
    Listing,
    list_input,
    listing_of,
    named_formats,
    skipping_bad_files,
)
from pubsub_cluster.pipeline.io.paths import escape_existing
from pubsub_cluster.pipeline.io.positions import FILE
from pubsub_cluster.pipeline.matching.documents import with_members
from pubsub_cluster.pipeline.matching.feeds import EventInput, listed_input
from pubsub_cluster.pipeline.matching.needs import Needs
from pubsub_cluster.pipeline.storage.files import Location, load_json, store_json
from pubsub_cluster.pipeline.streaming.records import RECORDS_DIR
from pubsub_cluster.readers.partitions import partition_types, partition_value

JSON_COLUMN = "_json"
FILES_SAMPLED = 16
"""Files that are looked at for the type of the event ids."""
_FILE = "path string, modificationTime timestamp, length long, content binary"
_TIME = "modified_us"
_HIVE = "[0-9]*_[0-9],[0-9]*_copy_*[0-9]"
FILE_NAMES = {
    "parquet": f"{{*.parquet,*.parq,*.pq,{_HIVE}}}",
    "orc": f"{{*.orc,{_HIVE}}}",
    "ndjson": "*",
    "csv": "*",
}
"""The files that a stream takes, by format."""


class WatchedFolder(NamedTuple):
    """A folder or glob pattern, the format of its files, and notes about those at the start."""

    path: str
    format: str
    notes: tuple[str, ...] = ()

    @property
    def pattern(self) -> str:
        """The path as Spark's readers take it."""
        return escape_existing(self.path)

    def existing(self, spark: SparkSession) -> Listing:
        """Return the stream's files so far; raises `CallerError` if the folder is missing."""
        try:
            listing = list_input(spark, [self.pattern], self.format)
        except CallerError as error:
            if error.condition != NO_FILES:
                raise
            return Listing(self.format, (), {})
        names = FILE_NAMES[self.format].strip("{}").split(",")
        files = {
            file: partition
            for file, partition in listing.files.items()
            if any(fnmatchcase(posixpath.basename(file), name) for name in names)
        }
        ignored = sorted({*listing.ignored, *listing.files} - files.keys())
        return listing._replace(files=files, ignored=tuple(ignored))

    def check_names(self, existing: Listing) -> tuple[str, ...]:
        """Name the files that the stream leaves out; raise `CallerError` if all have another format."""
        if FILE_NAMES[self.format] == "*":
            return ()
        if not existing.files and (others := named_formats(existing.ignored)):
            form, file = min(others.items())
            raise CallerError(
                f"the folder has no {self.format} files, but {form} files",
                seen=file,
                remedy="Name their format with --format.",
            )
        return tuple(existing.notes)

    def stream(self, spark: SparkSession, files_max: int | None) -> DataFrame:
        """Return a stream of the files' paths."""
        files = self._reader(spark, files_max).load(self.pattern, "binaryFile", _FILE)
        return files.select("path", "length", F.unix_micros("modificationTime").alias(_TIME))

    def documents(self, spark: SparkSession, files_max: int | None) -> DataFrame:
        """Return a stream of the JSON lines in `JSON_COLUMN`, with their partition columns as members."""
        lines = self._reader(spark, files_max).text(self.pattern)
        lines = lines.select(F.col("value").cast("binary"), F.col("_metadata.file_path").alias(FILE))
        documents = lines.mapInArrow(self._with_partitions, "value binary")
        return documents.select(F.col("value").cast("string").alias(JSON_COLUMN))

    def _with_partitions(self, batches: Iterator[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        for file, batch in by_file(batches):
            (partition,) = listing_of([str(file)], self.format, self.pattern).files.values()
            types = partition_types([partition], EMPTY_SCHEMA)
            members = {name: partition_value(text, types[name]) for name, text in partition.values.items()}
            lines = [line for line in batch.column("value").to_pylist() if line.strip()]
            yield pa.RecordBatch.from_pydict({"value": pa.array(with_members(lines, members), pa.binary())})

    def _reader(self, spark: SparkSession, files_max: int | None) -> DataStreamReader:
        # By default, Spark silently skips a file that was last modified a week before the newest one.
        reader = spark.readStream.options(
            pathGlobFilter=FILE_NAMES[self.format], recursiveFileLookup=True, maxFileAge="36500d"
        )
        if files_max is not None:
            reader = reader.option("maxFilesPerTrigger", files_max)
        return reader

    def arrived(self, batch: DataFrame) -> Listing:
        """Return the files of a micro-batch."""
        return listing_of([row["path"] for row in batch.collect()], self.format, self.pattern)

    def one_by_one(self, batch: DataFrame) -> list[Listing]:
        """Return each file of a micro-batch, by modification time and then by path."""
        rows = sorted(batch.select(*{_TIME}.intersection(batch.columns), "path").collect())
        return [listing_of([row["path"]], self.format, self.pattern) for row in rows]

    def id_kind(self, spark: SparkSession, batch: Listing, needs: Needs, checkpoint: Location) -> str:
        """Return the type of the stream's ids. The first micro-batch fixes it, so that all form one table."""
        path = checkpoint / RECORDS_DIR / "ids.json"
        with contextlib.suppress(FileNotFoundError):
            return str(load_json(path)["kind"])
        kind = _id_kind(spark, batch, needs)
        if kind is None and (existing := self.existing(spark)).files:
            kind = _id_kind(spark, existing, needs)
        kind = kind or "string"  # text can hold whatever comes later
        store_json(path, {"kind": kind})
        return kind


def sampled_input(spark: SparkSession, listing: Listing, needs: Needs) -> EventInput:
    """Return the input of the first few files; raises `CallerError` if they are damaged or have no ids."""
    sample = Listing(listing.format, (), dict(itertools.islice(listing.files.items(), FILES_SAMPLED)))
    return skipping_bad_files(sample, lambda good: listed_input(spark, good, needs))


def _id_kind(spark: SparkSession, listing: Listing, needs: Needs) -> str | None:
    try:
        return "string" if sampled_input(spark, listing, needs).id_type == T.StringType() else "long"
    except CallerError:
        return None
