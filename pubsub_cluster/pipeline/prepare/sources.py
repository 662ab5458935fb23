"""Reads and validates the events of a listing, in Spark where it can and otherwise in Python."""

import dataclasses
import itertools
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple
from urllib.parse import quote

import pyarrow as pa
from pyspark import StorageLevel
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import EventError, PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.schema import EMPTY_SCHEMA, DomainKind, Schema
from pubsub_cluster.pipeline.io.csv_files import CsvFile, csv_files, survey_csv, whole_files
from pubsub_cluster.pipeline.io.dates import with_dates
from pubsub_cluster.pipeline.io.frames import LINE, read_frames, union_of
from pubsub_cluster.pipeline.io.listing import Listing
from pubsub_cluster.pipeline.io.positions import FILE, ROW, column_named
from pubsub_cluster.pipeline.matching.columns import columns_of, pack_columns
from pubsub_cluster.pipeline.matching.flattening import LOST_KEY
from pubsub_cluster.pipeline.matching.needs import Needs
from pubsub_cluster.pipeline.prepare.lines import LEFT_OUT, LOST, LineReader, validate_batches
from pubsub_cluster.pipeline.prepare.tables import (
    CORRUPT,
    EVENT_ID,
    PLACE,
    PROBLEMS,
    REJECTED,
    flat_columns,
    left_out,
    map_columns,
    validate,
)
from pubsub_cluster.readers.csv_dialect import CsvDialect
from pubsub_cluster.readers.formats.csv_cells import CellReader, Column
from pubsub_cluster.readers.formats.csv_rows import CsvParser, dialect_of
from pubsub_cluster.readers.formats.table_totals import Totals
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.readers.source import Source

STAND_IN_SEPARATOR = "\x01"
"""Replaces a separator of several characters, which `csv` does not take."""

_ROWS_PER_BATCH = 8_192
LEFT_OUT_NAMES_MAX = 1_000


class CsvTable(NamedTuple):
    """Parses CSV files into one table of the text columns that `tables.validate` checks.

    Numbers, booleans and timestamps are rewritten in one plain spelling. Rows are numbered without the header
    and blank lines, and one with another number of fields than the header is rejected.

    Attributes
    ----------
    columns : list of str
        Of all files together; a file may have them in any order, or lack some.
    options : ReadOptions
        Its schema declares the columns under their names in the files.
    missing : str or None
        Text that stands for a missing value in any column.
    separator : str
        As the user gave it.
    """

    columns: list[str]
    options: ReadOptions
    missing: str | None = None
    separator: str = ""

    def read(self, lines: DataFrame, file_count: int) -> DataFrame:
        """Return the rows of the files in a DataFrame of lines."""
        fields = [T.StructField(name, T.StringType()) for name in (*self.columns, CORRUPT, FILE)]
        schema = T.StructType([*fields, T.StructField(ROW, T.LongType())])
        return whole_files(lines, file_count).mapInArrow(self.batches, schema)

    def batches(self, lines: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        """Parse a task's files."""
        for file in csv_files(lines):
            source = file.source(self.options)
            if source.head.strip():
                dialect = dialect_of(source)
                cells = CellReader(source, dialect)
                records, first = _records(source, dialect, cells), 1
                while some := list(itertools.islice(records, _ROWS_PER_BATCH)):
                    yield self._batch(file, some, cells, first)
                    first += len(some)

    def _batch(
        self, file: CsvFile, records: list[list[str] | str], cells: CellReader, first: int
    ) -> pa.RecordBatch:
        count = len(records)
        found: dict[str, list[str | None]] = {name: [None] * count for name in self.columns}
        for column in cells.columns:
            if column.name in found:
                texts = ["" if isinstance(record, str) else record[column.idx] for record in records]
                plain = {text: self._plain(text, column, cells) for text in dict.fromkeys(texts)}
                found[column.name] = [plain[text] for text in texts]
        for name, value in file.partition.items():
            if name in found:
                found[name] = [self._spelled(name, value)] * count
        found[CORRUPT] = [record if isinstance(record, str) else None for record in records]
        found[FILE] = [quote(file.path, safe="/:")] * count
        arrays = {name: pa.array(texts, pa.string()) for name, texts in found.items()}
        return pa.RecordBatch.from_pydict({**arrays, ROW: pa.array(range(first, first + count), pa.int64())})

    def _plain(self, text: str, column: Column, cells: CellReader) -> str | None:
        if text in ("", self.missing):
            return None
        if len(self.separator) > 1:
            text = text.replace(STAND_IN_SEPARATOR, self.separator)
        try:
            value = text if column.domain is None else cells.value(column, text, 0)
        except PubSubError as error:
            return f"{text} ({error.remedy})"
        return None if value is None else self._spelled(column.name, value)

    def _spelled(self, name: str, value: object) -> str:
        declared = (self.options.schema or EMPTY_SCHEMA).get(name)
        if declared is None or declared.domain is not DomainKind.TIMESTAMP:
            return str(value)
        try:
            return str(declared.canonical_value(value if isinstance(value, int | float) else str(value)))
        except PubSubError:
            return f"{value} (out of range)" if isinstance(value, int) else str(value)


def _records(source: Source, dialect: CsvDialect, cells: CellReader) -> Iterator[list[str] | str]:
    """Yield the cells of each row, or a text to report in place of a malformed one."""
    found: list[tuple[int, list[str] | str]] = []

    def reject(line: int, error: EventError) -> None:
        found.append((line, f"line {line}: {error.condition}. {error.remedy}"))

    parser, totals = CsvParser(source, dialect, reject), Totals(source, cells.columns)
    named_count = max(at + 1 for at, name in enumerate(dialect.columns) if name)
    try:
        for text in parser.stretches():
            for line, row in totals.without_totals(list(parser.rows(text))):
                fits = len(row) >= named_count and not any(row[len(dialect.columns) :])
                found.append((line, row if fits else dialect.separator.join(row)))
            yield from (record for _, record in sorted(found, key=lambda pair: pair[0]))
            found.clear()
    except EventError as error:
        yield f"{error.condition}. {error.remedy}"


class ValidatedInput(NamedTuple):
    """Rows as `tables.validate` gives them, the rows they come from, and what to tell the user."""

    validated: DataFrame
    source: DataFrame
    listing: Listing
    left_out: list[str]
    without_column: list[str]
    notes: tuple[str, ...] = ()


class InputValidator(NamedTuple):
    """Has the settings of `prepare_events`; `cleanup` releases cached rows after the job."""

    spark: SparkSession
    schema: Schema
    renamed: dict[str, str]
    options: Mapping[str, str]
    csv: ReadOptions
    limits: Limits
    cleanup: ExitStack

    def read(self, listing: Listing) -> ValidatedInput:
        """Return the validated rows of a listing."""
        frames, listing = self._frames(listing)
        if listing.format == "csv":
            return self._csv(frames, listing)
        frames, notes = with_dates(frames, dataclasses.replace(self.csv, schema=self._raw_schema))
        is_nested = listing.format == "ndjson" or any(map(self._needs_python, frames))
        found = self._in_python(frames, listing) if is_nested else self._in_spark(frames, listing)
        return found._replace(notes=tuple(notes))

    @property
    def _raw_schema(self) -> Schema:
        """The declarations, under the names that the input has."""
        old = {new: name for name, new in self.renamed.items()}
        kept = [one for one in self.schema.attributes if one.name in old or one.name not in self.renamed]
        return Schema(tuple(dataclasses.replace(one, name=old.get(one.name, one.name)) for one in kept))

    def _frames(self, listing: Listing) -> tuple[list[DataFrame], Listing]:
        is_csv = listing.format == "csv"
        frames, listing = read_frames(self.spark, listing, self._raw_schema, {} if is_csv else self.options)
        listing.check_readable()
        if is_csv and len(separator := self.options.get("sep", "")) > 1:
            line = F.replace(F.col(LINE).cast("string"), F.lit(separator), F.lit(STAND_IN_SEPARATOR))
            frames = [frame.withColumn(LINE, line.cast("binary")) for frame in frames]
        return frames, listing

    def _csv(self, frames: list[DataFrame], listing: Listing) -> ValidatedInput:
        given = self.options.get("sep", "")
        separator = STAND_IN_SEPARATOR if len(given) > 1 else given or self.csv.separator
        options = dataclasses.replace(self.csv, schema=self._raw_schema, separator=separator)
        survey = survey_csv(frames, options)
        if survey.bad:
            frames, listing = self._frames(listing.without(survey.bad))
        table = CsvTable(survey.columns, options, self.options.get("nullValue"), given)
        found = self._in_spark([table.read(frame, len(listing.files)) for frame in frames], listing)
        return found._replace(notes=tuple(survey.notes))

    def _needs_python(self, frame: DataFrame) -> bool:
        """Return whether an attribute is in a list or map, or is a timestamp with a unit or zone."""
        names = {*self._raw_schema.names, *self.renamed}
        return any(one.unit or one.zone for one in self.schema.attributes) or any(
            kind.typeName() in ("array", "map", "variant")
            and any(f"{name}.".startswith(f"{path}.") for name in names)
            for path, (_, kind) in flat_columns(frame.schema).items()
        )

    def _in_spark(self, frames: list[DataFrame], listing: Listing) -> ValidatedInput:
        flat = [frame.transform(map_columns({})) for frame in frames]
        names = dict.fromkeys(name for frame in flat for name in frame.columns)
        padded = [
            one.select("*", *(F.lit(None).alias(name) for name in names if name not in one.columns))
            for one in flat
        ]
        mapped = [frame.transform(map_columns(self.renamed)) for frame in padded]
        check = validate(self.schema, self.limits, parse_text=listing.format == "csv")
        validated = [frame.transform(check) for frame in mapped]
        if any((EVENT_ID, "string") in frame.dtypes for frame in validated):
            validated = [frame.withColumn(EVENT_ID, F.col(EVENT_ID).cast("string")) for frame in validated]
        return ValidatedInput(
            union_of(validated), _positions(frames), listing, *left_out(mapped[0], self.schema)
        )

    def _in_python(self, frames: list[DataFrame], listing: Listing) -> ValidatedInput:
        reader = partial(LineReader, self.schema, self.limits, self.renamed, EVENT_ID)
        id_name = next((old for old, new in self.renamed.items() if new == EVENT_ID), EVENT_ID)
        needs = Needs([id_name], self._raw_schema)
        columns = [column for frame in frames for column in columns_of(frame)]
        kept = {column.name for column in columns if listing.format == "ndjson" or needs.keeps(column)}
        parts = []
        for frame in frames:
            packed, where = pack_columns(
                frame, [name for name in frame.columns if name in kept], (*PLACE, LINE)
            )
            fields = [
                *(packed.schema[name] for name in PLACE if name in packed.columns),
                *reader().spark_fields,
            ]
            parts.append(packed.mapInArrow(partial(validate_batches, reader, where), T.StructType(fields)))
        # Only all rows together tell which attributes need an array column.
        rows = union_of(parts).persist(StorageLevel.DISK_ONLY)
        self.cleanup.callback(rows.unpersist)
        names = list(dict.fromkeys([EVENT_ID, *self.schema.names]))
        all_losses = F.array_distinct(F.flatten(F.collect_set(LOST)))
        totals = rows.agg(all_losses, *(F.max(F.size(column_named(name))) for name in names))
        losses, *longest = totals.collect()[0]
        metadata: dict[str, dict[str, list[str]]] = {name: {} for name in names}
        for name, loss in sorted(losses):
            metadata.setdefault(name, {}).setdefault(LOST_KEY, []).append(loss)
        sizes = {name: max(size or 0, 0) for name, size in zip(names, longest, strict=True)}
        values = {
            name: column_named(name) if size > 1 else column_named(name)[0] for name, size in sizes.items()
        }
        if self.schema.get(EVENT_ID) is None:
            if {column.kind for column in columns if column.name == id_name} == {"long"}:
                values[EVENT_ID] = values[EVENT_ID].cast("long")
            elif not sizes[EVENT_ID] and id_name == EVENT_ID:
                del values[EVENT_ID]
        helpers = [name for name in (*PLACE, REJECTED, PROBLEMS) if name in rows.columns]
        unused = rows.select(F.explode(LEFT_OUT)).distinct().limit(LEFT_OUT_NAMES_MAX).collect()
        return ValidatedInput(
            rows.select(
                *helpers, *(value.alias(name, metadata=metadata[name]) for name, value in values.items())
            ),
            _positions(frames),
            listing,
            sorted({row[0] for row in unused} | {column.name for column in columns} - kept),
            [name for name in self.schema.names if not sizes[name]],
        )


def _positions(frames: Iterable[DataFrame]) -> DataFrame:
    return union_of(frame.select([name for name in PLACE if name in frame.columns]) for frame in frames)
