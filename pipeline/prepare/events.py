"""The Spark job that validates raw files and writes events and rejects as Parquet."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from pyspark.sql import DataFrame, Observation, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.language.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.io.lines import LineReader, reader_of_lines
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.io.write import write_parquet
from pubsub_cluster.pipeline.outputs import check_output
from pubsub_cluster.pipeline.prepare.raw import (
    BadFile,
    files_of,
    format_of,
    numbered,
    read_lines,
    read_tables,
    rejects_of_files,
    without_bad_files,
)
from pubsub_cluster.pipeline.prepare.tables import (
    BLOCK,
    EVENT_ID,
    REJECTED,
    good_events,
    left_out,
    map_columns,
    rejected_values,
    validate,
)

EVENTS_FOLDER, REJECTS_FOLDER = "events", "rejects"
FORMATS = ("csv", "ndjson", "parquet")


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
    bad_files : tuple of BadFile
    left_out : list of str
        Columns without a declared attribute; not tracked for NDJSON.
    without_column : list of str
        Attributes that no column was found for.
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


class _ValidatedInput(NamedTuple):
    """Validated rows, their source, and the unmatched columns and attributes."""

    validated: DataFrame
    source: DataFrame
    unused: tuple[list[str], list[str]]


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
    limits: Limits = DEFAULT_LIMITS,
    overwrite: bool = False,
    on_stage: Callable[[str], None] = lambda _: None,
) -> PreparedEvents:
    """Read raw files, write events and rejects.

    Parameters
    ----------
    spark : SparkSession
    paths : sequence of str
        Files, folders or patterns.
    schema : Schema
    output : str
        Folder; gets ``events`` and ``rejects``, both Parquet.
    form : str, optional
        One of `FORMATS`; inferred from the file names by default.
    mapping : mapping of str to str, optional
        Maps column names to attribute names.
    id_column : str, optional
        The event id column; renamed to `EVENT_ID`.
    options : mapping of str to str, optional
        Options for Spark's reader.
    limits : Limits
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
    files = files_of(spark, paths)
    form = form or format_of(files)
    renamed = dict(mapping or {}) | ({id_column: EVENT_ID} if id_column else {})
    output = absolute(output)
    check_output(output, output_kinds.EVENTS, [*paths, *files], spark)
    events, rejects = f"{output}/{EVENTS_FOLDER}", f"{output}/{REJECTS_FOLDER}"
    mode = "overwrite" if overwrite else "error"

    def run(good: list[str]) -> tuple[_ValidatedInput, dict[str, int]]:
        nonlocal mode
        on_stage("reading files" if mode != "again" else "retrying without an unreadable file")
        made = _read_and_validate(spark, good, form, schema, renamed, options, limits)
        counts = _Counts(made.validated)
        how, mode = ("overwrite" if mode == "again" else mode), "again"
        write_parquet(good_events(counts.frame), events, how)
        return made, counts.get()

    (made, counts), bad = without_bad_files(files, run)
    on_stage("writing rejects")
    reject_rows = rejects_of_files(spark, bad)
    if counts["rejected"]:
        found = rejected_values(made.validated)
        found = numbered(found, made.source) if BLOCK in found.columns else found
        reject_rows = reject_rows.unionByName(found.select(reject_rows.columns))
    write_parquet(reject_rows, rejects, "overwrite")
    reasons = (
        spark.read.parquet(rejects).groupBy("reason").count().orderBy(F.desc("count"), "reason").collect()
    )
    return PreparedEvents(
        events, rejects, len(files) - len(bad), counts["rows"], counts["rows"] - counts["rejected"],
        counts["rejected"], {row["reason"]: row["count"] for row in reasons}, tuple(bad), *made.unused,
    )  # fmt: skip


def _read_and_validate(
    spark: SparkSession,
    files: list[str],
    form: str,
    schema: Schema,
    renamed: dict[str, str],
    options: Mapping[str, str] | None,
    limits: Limits,
) -> _ValidatedInput:
    if form == "ndjson":
        source = read_lines(spark, files)
        id_name = EVENT_ID if EVENT_ID in renamed.values() else None
        spark_schema = LineReader(schema, limits, renamed, id_name).spark_schema
        validated = source.mapInArrow(reader_of_lines(schema, limits, renamed, id_name), spark_schema)
        return _ValidatedInput(validated, source, ([], []))
    source = read_tables(spark, files, form, options)
    mapped = source.transform(map_columns(renamed))
    validated = mapped.transform(validate(schema, limits, parse_text=form == "csv"))
    return _ValidatedInput(validated, source, left_out(mapped, schema))


class _Counts:
    """Counts total and rejected rows while a DataFrame is written."""

    def __init__(self, validated: DataFrame) -> None:
        self._observed = Observation()
        rows, rejected = F.count(F.lit(1)).alias("rows"), F.count_if(REJECTED).alias("rejected")
        self.frame = validated.observe(self._observed, rows, rejected)

    def get(self) -> dict[str, int]:
        """Return the counts; once the table has been written."""
        found: dict[str, Any] = self._observed.get
        return {name: int(count) for name, count in found.items()}
