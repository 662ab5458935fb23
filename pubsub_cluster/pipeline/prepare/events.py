"""The Spark job that validates raw files and writes events and rejects as Parquet."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from typing import Any, NamedTuple

from pyspark.sql import DataFrame, Observation, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.io.bad_files import BadFile
from pubsub_cluster.pipeline.io.listing import Listing, list_input, skipping_bad_files
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.io.positions import BLOCK, column_named, numbered, plain_file
from pubsub_cluster.pipeline.outputs import check_output, check_shared
from pubsub_cluster.pipeline.prepare.sources import InputValidator, ValidatedInput
from pubsub_cluster.pipeline.prepare.tables import (
    EVENT_ID,
    REJECTED,
    Output,
    good_events,
    rejected_values,
    rejects_of_files,
)
from pubsub_cluster.readers.options import ReadOptions

EVENTS_FOLDER = "events"
_EARLY_US = 60 * 86_400 * 10**6
"""Today's seconds or milliseconds, taken as microseconds, fall within this time after the epoch."""


class PreparedEvents(NamedTuple):
    """The summary of a `prepare_events` run.

    Attributes
    ----------
    events, rejects : str
        Paths of the Parquet files.
    files, rows, written, rejected : int
        Files read, rows read of them, events written, and rows rejected.
    reasons : dict of str to int
        Rejected values, records or files by reason; a row may have several bad values.
    left_out : list of str
        Columns without a declared attribute.
    without_column : list of str
        Attributes that no column was found for.
    notes : tuple of str
        How the files were read, and likely mistakes.
    """

    events: str
    rejects: str
    files: int
    rows: int
    written: int
    rejected: int
    reasons: dict[str, int]
    bad_files: tuple[BadFile, ...]
    left_out: list[str]
    without_column: list[str]
    notes: tuple[str, ...] = ()


def prepare_events(
    spark: SparkSession,
    paths: Sequence[str],
    schema: Schema,
    output: str,
    *,
    form: str | None = None,
    mapping: Mapping[str, str] | None = None,
    id_column: str | None = None,
    options: Mapping[str, str] | None = None,
    csv: ReadOptions | None = None,
    limits: Limits = DEFAULT_LIMITS,
    overwrite: bool = False,
    on_stage: Callable[[str], None] = lambda _: None,
) -> PreparedEvents:
    """Read raw files, write events and rejects.

    Parameters
    ----------
    paths : sequence of str
        Files, folders or patterns.
    output : str
        Folder; gets ``events`` and ``rejects``, both Parquet.
    form : str, optional
        As `format` of `match_files`.
    mapping : mapping of str to str, optional
        Maps column names to attribute names.
    id_column : str, optional
        The event id column; renamed to `EVENT_ID`.
    options : mapping of str to str, optional
        Options for Spark's reader. For CSV, only ``sep`` and ``nullValue``.
    csv : ReadOptions, optional
        Overrides the detection of a CSV file's dialect; its date formats apply to all files.
    overwrite : bool
        Replace what an earlier run has written.
    on_stage : callable
        Called with the name of each stage.

    Raises
    ------
    CallerError
        No file, a column that is not there or is of a wrong type, or the output exists.
    """
    on_stage("listing files")
    listing = list_input(spark, paths, form)
    renamed = dict(mapping or {}) | ({id_column: EVENT_ID} if id_column else {})
    output = absolute(output)
    check_output(output, output_kinds.EVENTS, listing.places, spark)
    check_shared(output, spark)
    tables = Output(spark, output, EVENTS_FOLDER, overwrite)

    def run(good: Listing) -> tuple[ValidatedInput, _Counts]:
        on_stage("retrying without an unreadable file" if good.bad else "reading files")
        made = validator.read(good)
        counts = _Counts(made.validated, schema)
        tables.write_valid(good_events(counts.frame))
        return made, counts

    with ExitStack() as cleanup:
        validator = InputValidator(
            spark, schema, renamed, options or {}, csv or ReadOptions(), limits, cleanup
        )
        made, counted = skipping_bad_files(listing, run)
        counts = counted.get()
        on_stage("writing rejects")
        reject_rows = rejects_of_files(spark, made.listing.bad)
        if counts["rejected"]:
            found = rejected_values(made.validated)
            found = numbered(found, made.source) if BLOCK in found.columns else found
            reject_rows = reject_rows.unionByName(found.withColumn("file", plain_file("file")))
        reasons = tables.write_rejects(reject_rows, "reason", bool(counts["rejected"] or made.listing.bad))
    return PreparedEvents(
        tables.valid, tables.rejects, len(made.listing.files),
        counts["rows"], counts["rows"] - counts["rejected"], counts["rejected"], reasons, made.listing.bad,
        made.left_out, made.without_column, (*listing.notes, *made.notes, *counted.notes()),
    )  # fmt: skip


class _Counts:
    """Counts all rows, rejected rows and suspiciously early timestamps while a DataFrame is written."""

    def __init__(self, validated: DataFrame, schema: Schema) -> None:
        self._observed = Observation()
        rows, rejected = F.count(F.lit(1)).alias("rows"), F.count_if(REJECTED).alias("rejected")
        times = {name for name, kind in validated.dtypes if kind == "timestamp"}
        self._times = [one.name for one in schema.attributes if one.name in times and one.unit is None]
        early = [
            F.count_if(F.unix_micros(column_named(name)).between(1, _EARLY_US)).alias(f"early{number}")
            for number, name in enumerate(self._times)
        ]
        self.frame = validated.observe(self._observed, rows, rejected, *early)

    def notes(self) -> list[str]:
        """Return a warning for each attribute whose numbers were probably not microseconds."""
        return [
            f"{count:,} value(s) of {name!r} are in early 1970, and numbers count microseconds. Give the "
            'attribute a "unit" in the schema or, for CSV, use --date-format.'
            for number, name in enumerate(self._times)
            if (count := self.get()[f"early{number}"])
        ]

    def get(self) -> dict[str, int]:
        """Return the counts; once the table has been written."""
        found: dict[str, Any] = self._observed.get
        return {name: int(count) for name, count in found.items()}
