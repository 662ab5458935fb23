"""Reads and validates the events of a listing, in Spark where it can and otherwise in Python."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from functools import partial
from typing import NamedTuple

from pyspark import StorageLevel
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.pipeline.io.csv_files import survey_csv
from pubsub_cluster.pipeline.io.dates import with_dates
from pubsub_cluster.pipeline.io.frames import LINE, read_frames, union_of
from pubsub_cluster.pipeline.io.listing import Listing
from pubsub_cluster.pipeline.io.positions import column_named
from pubsub_cluster.pipeline.matching.columns import columns_of, pack_columns
from pubsub_cluster.pipeline.matching.flattening import LOST_KEY
from pubsub_cluster.pipeline.matching.needs import Needs
from pubsub_cluster.pipeline.prepare.csv_table import STAND_IN_SEPARATOR, CsvTable
from pubsub_cluster.pipeline.prepare.lines import LEFT_OUT, LOST, LineReader, validate_batches
from pubsub_cluster.pipeline.prepare.tables import (
    EVENT_ID,
    PLACE,
    PROBLEMS,
    REJECTED,
    flat_columns,
    left_out,
    map_columns,
    validate,
)
from pubsub_cluster.readers.options import ReadOptions

LEFT_OUT_NAMES_MAX = 1_000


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
