"""Worked example: joins five raw tables of New York flights into one table of events.

Flights are joined with airlines, airports (twice), planes and hourly weather. Each table is validated before
the join, so an airport's values are parsed once rather than for each of its flights. A flight is rejected if
it, or a row that it is joined with, has an invalid value.

The events equal those of the demo (`demo.dataset`); `event_id` increases in file order.
"""

import csv
import shutil
import uuid
import zipfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from pyspark.sql import DataFrame, Observation, SparkSession
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.demo.flight_tables import JOINS, data_folder, flights_schema
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.io.paths import absolute, escape_glob
from pubsub_cluster.pipeline.io.positions import BLOCK, FILE, INDEX, numbered, plain_file, with_positions
from pubsub_cluster.pipeline.outputs import check_output, check_shared
from pubsub_cluster.pipeline.prepare.events import EVENTS_FOLDER, PreparedEvents
from pubsub_cluster.pipeline.prepare.tables import (
    CORRUPT,
    EVENT_ID,
    PROBLEM,
    PROBLEMS,
    REJECTED,
    Output,
    Transform,
    good_events,
    rejected_values,
    rejects_of_files,
    validate,
)
from pubsub_cluster.pipeline.spark.features import is_local
from pubsub_cluster.pipeline.storage.files import Location, locate_table, remove, scratch_folder, writing_into
from pubsub_cluster.pipeline.storage.remote import ConnectPath

MISSING = "NA"
_KEY = "_key_"


def joined_flights(
    flights: DataFrame, tables: dict[str, DataFrame], check: Transform | None = None
) -> DataFrame:
    """Join flights with the other tables and name the columns as attributes.

    Parameters
    ----------
    flights : DataFrame
        String columns, with row positions.
    tables : dict of str to DataFrame
        ``airlines``, ``airports``, ``planes`` and ``weather``, likewise. Of several rows with one key the
        first counts.
    check : callable, optional
        A `validate` transform for the other tables that keeps their keys. The flights must have been
        validated too; their `REJECTED` and `PROBLEMS` then include those of the joined rows.
    """
    found = flights
    for prefix, name, keys, columns in JOINS:
        table = _first_rows(tables[name], prefix, keys, list(columns))
        on = " AND ".join(f"{ours} = {_KEY}{ours}" for ours in keys)
        helpers = [_KEY + ours for ours in keys]
        if check is None:
            found = found.join(F.broadcast(table), F.expr(on), "left").drop(*helpers)
            continue
        table = check(table).withColumnsRenamed({REJECTED: "_rejected", PROBLEMS: "_problems"})
        outcome = {
            REJECTED: F.expr(f"{REJECTED} OR coalesce(_rejected, false)"),
            PROBLEMS: F.expr(f"concat({PROBLEMS}, coalesce(_problems, cast(array() AS {PROBLEM})))"),
        }
        found = found.join(F.broadcast(table), F.expr(on), "left").withColumns(outcome)
        found = found.drop(*helpers, "_rejected", "_problems")
    return found


def _first_rows(table: DataFrame, prefix: str, keys: dict[str, str], columns: list[str]) -> DataFrame:
    """Return the first row of each key, with only these columns: the weather's `hour` is not the flight's."""
    key = [F.col(theirs).alias(_KEY + ours) for ours, theirs in keys.items()]
    first = F.min_by(F.struct(*columns), F.struct(BLOCK, INDEX)).alias("_row")
    rows = table.coalesce(1).groupBy(*key).agg(first)  # one partition needs no shuffle
    return rows.selectExpr(
        *(_KEY + ours for ours in keys), *(f"_row.{one} AS {prefix}{one}" for one in columns)
    )


def prepare_flights(
    spark: SparkSession,
    output: str,
    *,
    folder: Path | None = None,
    overwrite: bool = False,
    on_stage: Callable[[str], None] = lambda _: None,
) -> PreparedEvents:
    """Write the flights as events, and what is rejected of them.

    Parameters
    ----------
    spark : SparkSession
    output : str
        Folder; gets ``events`` and ``rejects``.
    folder : Path, optional
        Folder of the CSV files on the driver; the installed package by default.
    overwrite : bool
        Replace what an earlier run has written.
    on_stage : callable
        Called with the name of each stage.

    Raises
    ------
    CallerError
        The data are not there, or the output exists.
    """
    folder = (data_folder() if folder is None else folder).absolute()
    schema = flights_schema()
    output = absolute(output)
    check_output(output, output_kinds.EVENTS, [folder], spark)
    check_shared(output, spark)
    written = Output(spark, output, EVENTS_FOLDER, overwrite)
    names = sorted({name for _, name, _, _ in JOINS})
    on_stage("reading tables")
    with _readable(spark, folder, names, output) as files:
        source, *others = (_read_csv(spark, *file) for file in files)
        tables = dict(zip(names, others, strict=True))
        keys = sorted({ours for _, _, on, _ in JOINS for ours in on})
        check = validate(schema, parse_text=True, keep=[*keys, *(_KEY + ours for ours in keys)])
        joined = joined_flights(check(source.withColumn(EVENT_ID, F.col(INDEX))), tables, check)
        validated = joined.select(FILE, BLOCK, INDEX, EVENT_ID, *schema.names, REJECTED, PROBLEMS)
        seen = Observation()
        rejected = F.count_if(REJECTED).alias("rejected")
        counted = validated.observe(seen, F.count(F.lit(1)).alias("rows"), rejected)
        on_stage("joining and validating flights")
        written.write_valid(good_events(counted))
        counts = seen.get
        on_stage("writing rejects")
        reject_rows = rejects_of_files(spark, ())
        if counts["rejected"]:
            reject_rows = reject_rows.unionByName(numbered(rejected_values(validated), source))
        reasons = written.write_rejects(reject_rows, "reason", counts["rejected"] > 0)
    return PreparedEvents(
        written.valid, written.rejects, 1 + len(names), counts["rows"], counts["rows"] - counts["rejected"],
        counts["rejected"], reasons, (), [], [],
    )  # fmt: skip


@contextmanager
def _readable(
    spark: SparkSession, folder: Path, names: list[str], output: str
) -> Iterator[list[tuple[Path, Location]]]:
    """Yield the flights and the other tables: each file on the driver, and where the executors find it.

    The output is the only place that all hosts are known to share, so the files are copied there for a while.
    """
    with scratch_folder() as scratch:
        files = [_unpacked(folder, scratch), *(folder / f"{name}.csv" for name in names)]
        shared = locate_table(output, spark) / f".spark-staging-{uuid.uuid4()}"
        if is_local(spark) or isinstance(shared, ConnectPath):  # a Connect client cannot write to a URI
            yield [(file, file) for file in files]
            return
        try:
            with writing_into(shared) as local:
                for file in files:
                    shutil.copyfile(file, local / file.name)
            yield [(file, shared / file.name) for file in files]
        finally:
            remove(shared)


def _read_csv(spark: SparkSession, path: Path, shared: Location) -> DataFrame:
    """Read one of the tables as text columns. Their dialect is known, so Spark's parser will do."""
    reader = spark.read.options(header=True, escape='"', nullValue=MISSING, columnPruning=False)
    with path.open(encoding="utf-8-sig", errors="replace", newline="") as file:  # Spark would need a job
        names = [name or f"_c{at}" for at, name in enumerate(next(csv.reader(file), []))]
    columns = T.StructType([T.StructField(name, T.StringType()) for name in (*names, CORRUPT)])
    table = reader.csv(escape_glob(str(shared)), columns, columnNameOfCorruptRecord=CORRUPT)
    return with_positions(table, "csv").withColumn(FILE, plain_file())


def _unpacked(folder: Path, scratch: Path) -> Path:
    """Extract the flights file, since Spark cannot read zip archives."""
    archive = folder / "flights.csv.zip"
    if not archive.is_file():
        return folder / "flights.csv"
    target = scratch / "flights.csv"
    with zipfile.ZipFile(archive) as files, files.open("flights.csv") as packed, target.open("wb") as plain:
        shutil.copyfileobj(packed, plain)
    return target
