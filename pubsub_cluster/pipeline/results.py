"""Splits the result of a matching job into matches and rejects, and writes both.

A job returns both kinds of row in one DataFrame, and they are written in one pass, because Spark would
otherwise match the events twice. A result that replaces an earlier result is staged first, so a failed job
leaves the earlier result as it was.
"""

import uuid
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq
from pyspark.sql import Column, DataFrame, Observation, SparkSession
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError, StoreError
from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.io.paths import absolute, escape_glob
from pubsub_cluster.pipeline.io.positions import column_named
from pubsub_cluster.pipeline.outputs import SHARE_REMEDY, check_output, check_shared, inputs_of
from pubsub_cluster.pipeline.spark.features import is_connect
from pubsub_cluster.pipeline.storage.files import Location, locate_table, move, names_in, remove
from pubsub_cluster.pipeline.storage.remote import ConnectPath

REJECTS_REPORTED_MAX = 1_000
SUCCESS_FILE_OPTION = "mapreduce.fileoutputcommitter.marksuccessfuljobs"
REJECT_TYPE = T.StructType(
    [
        T.StructField("file", T.StringType()),
        T.StructField("rows", T.LongType()),
        T.StructField("first", T.StringType()),
        T.StructField("reason", T.StringType()),
        T.StructField("seen", T.StringType()),
        T.StructField("id", T.StringType()),
        T.StructField("owner", T.StringType()),
    ]
)
"""``first`` names the first event concerned, by its id or its row in the file. Only an invalid rule has
an ``id`` and an ``owner``."""


def matches(result: DataFrame) -> DataFrame:
    """Return the matches of a result: ``event_id, handle[, id][, owner]``."""
    return result.where(_is_match()).drop("reject")


def rejects(result: DataFrame) -> DataFrame:
    """Return a row for each file and reason of rejected events, and for each invalid rule.

    The columns are ``file, rows, first, reason, seen``, and an invalid rule's ``id`` and ``owner``.
    """
    reported = result.where(~_is_match())
    return reported.select(F.from_json("reject", REJECT_TYPE).alias("parsed")).select("parsed.*")


def write_result(result: DataFrame, output: str | Path) -> dict[str, Any]:
    """Write matches and rejects as separate Parquet partitions in one pass, replacing an earlier result.

    Parameters
    ----------
    result : DataFrame
        Output of `match_events` or `match_files`.
    output : path or URI
        Matches go to ``outcome=match`` below it, rejects to ``outcome=reject``. A job that fails leaves
        the earlier result as it was.

    Returns
    -------
    dict
        ``matches`` and ``rejected_rows`` (int), ``rejects`` (at most `REJECTS_REPORTED_MAX` dictionaries).

    Raises
    ------
    CallerError
        The output overlaps an input, or holds anything but an earlier result.
    StoreError
        The executors do not see the output, or it does not have the rows that they wrote.
    """
    check_output(output, output_kinds.MATCHES, inputs_of(result), result.sparkSession)
    try:
        check_shared(output, result.sparkSession)
    except StoreError:
        if not is_connect(result.sparkSession) or not Path(output).is_absolute():
            raise
        # An absolute path may be meant for the server. The rows are still counted there.
        text = f"The result is written to {output} on the Spark Connect server, which this host does not see."
        warn(text, PubSubWarning, may_raise=False)
    return replace_result(result, output)


def replace_result(result: DataFrame, output: str | Path) -> dict[str, Any]:
    """Do the work of `write_result`, for a caller that has checked the output."""
    spark = result.sparkSession
    if "outcome" in map(str.lower, result.columns):
        raise CallerError(
            "a kept column has the same name as a column of the result",
            seen="outcome",
            remedy='Rename it: keep={"outcome": "its_outcome"}, or --keep outcome=its_outcome',
        )
    with _replacing(absolute(output), locate_table(output, spark), result) as target:
        totals = _checked_totals(target, _write_outcomes(result, target), output, spark)
    stored = escape_glob(f"{absolute(output)}/outcome=reject")
    return _summary(totals, lambda: spark.read.schema(result.schema).parquet(stored))


def summarise(result: DataFrame) -> dict[str, Any]:
    """Return what `write_result` would, without writing. Persist the result first: it is read twice."""
    return _summary(result.agg(*_totals()).collect()[0].asDict(), lambda: result)


def with_outcome(result: DataFrame) -> DataFrame:
    """Add the column ``outcome``: ``match`` or ``reject``."""
    return result.withColumn("outcome", F.when(_is_match(), "match").otherwise("reject"))


def _write_outcomes(result: DataFrame, target: str) -> int:
    """Write the two partitions in one pass over the result, and return the number of rows.

    Spark's partitioning writer costs a fifth more than its plain one. So the matches are written directly
    into their folder, and the rejects, a row per task, file and reason, pass through the driver.
    """
    spark, seen = result.sparkSession, Observation()
    plain = T.StructType([field for field in result.schema if isinstance(field.dataType, T.AtomicType)])
    reject = F.when(~_is_match(), F.to_json(F.struct(*map(column_named, plain.names))))
    counted = result.observe(
        seen, F.count(F.lit(1)).alias("rows"), F.concat_ws("\n", F.collect_list(reject)).alias("rejects")
    )
    unmarked = {SUCCESS_FILE_OPTION: "false"}  # the last write marks the whole table as complete
    if is_connect(spark):  # only the server may be able to see or remove an earlier result
        nothing = with_outcome(spark.createDataFrame([], result.schema)).write.partitionBy("outcome")
        nothing.options(partitionOverwriteMode="static", **unmarked).parquet(target, "overwrite")
    counted.where(_is_match()).write.options(**unmarked).parquet(f"{target}/outcome=match", "overwrite")
    rows = spark.range(0, 1, 1, 1).select(F.explode(F.split(F.lit(seen.get["rejects"]), "\n")).alias("text"))
    rows = rows.where("text != ''").select(F.from_json("text", plain).alias("row"))
    columns = [
        (F.col("row")[field.name] if field in plain.fields else F.lit(None).cast(field.dataType)).alias(
            field.name, metadata=field.metadata
        )
        for field in result.schema
    ]
    with_outcome(rows.select(columns)).write.partitionBy("outcome").parquet(target, "append")
    return int(seen.get["rows"])


def _checked_totals(target: str, expected: int, output: str | Path, spark: SparkSession) -> dict[str, int]:
    """Count the matches and rejects in `target`, and raise `StoreError` unless all rows are there."""
    totals = {"matches": 0, "rejects": 0}
    if not is_connect(spark) and isinstance(folder := locate_table(target, spark), Path):
        for name, outcome in (("matches", "match"), ("rejects", "reject")):
            files = folder.glob(f"outcome={outcome}/part-*.parquet")
            totals[name] = sum(pq.read_metadata(file).num_rows for file in files)
    elif expected:
        # Name the partitions, because Spark would skip a staging folder as hidden.
        stored = spark.read.schema("reject string").parquet(f"{escape_glob(target)}/outcome=*")
        totals = stored.agg(*_totals()).collect()[0].asDict()
    found = sum(totals.values())
    if found != expected:
        raise StoreError(
            f"the output {output} does not have the rows that the executors wrote",
            seen=f"{found:,} rows",
            limit=f"{expected:,} rows",
            remedy=SHARE_REMEDY,
        )
    return totals


@contextmanager
def _replacing(output: str, folder: Location, result: DataFrame) -> Iterator[str]:
    """Yield where to write. Spark deletes a table before it runs the job, so a replacement is staged."""
    earlier = names_in(folder)
    if not earlier:
        try:
            yield output
        except BaseException:
            with suppress(Exception):  # an incomplete table must not pass for a result
                for name in names_in(folder):
                    remove(folder / name)
            raise
        return
    if isinstance(folder, ConnectPath):  # it cannot move files, so the rows are staged in Spark's cache
        with _computed(result):
            yield output
        return
    staging = folder / f".spark-staging-{uuid.uuid4()}"
    try:
        yield f"{output}/{staging.name}"
    except BaseException:
        with suppress(Exception):
            remove(staging)
        raise
    if not (written := names_in(staging)):
        raise StoreError(
            "Spark and this process see different folders at the output path",
            seen=output,
            remedy="The earlier result is unchanged. Give the output as a URI.",
        )
    # In this order, _SUCCESS is absent while the table is incomplete.
    for name in earlier:
        remove(folder / name)
    for name in reversed(written):
        move(staging / name, folder / name)
    remove(staging)


@contextmanager
def _computed(result: DataFrame) -> Iterator[None]:
    with ExitStack() as cleanup:
        if not result.is_cached:
            cleanup.callback(result.persist().unpersist)
        result.count()
        yield


def _totals() -> list[Column]:
    return [F.count_if(_is_match()).alias("matches"), F.count_if(~_is_match()).alias("rejects")]


def _summary(totals: dict[str, Any], read: Callable[[], DataFrame]) -> dict[str, Any]:
    if not totals["rejects"]:
        return {"matches": totals["matches"], "rejected_rows": 0, "rejects": []}
    first = F.min(F.struct("first", "seen")).alias("one")  # `first` is null for a whole file
    merged = rejects(read()).groupBy("file", "reason", "id", "owner").agg(F.sum("rows").alias("rows"), first)
    rows = merged.select("file", "rows", "one.*", "reason", "id", "owner").orderBy("file", "id", "reason")
    reported = [row.asDict() for row in rows.limit(REJECTS_REPORTED_MAX).collect()]
    for of_events in (one for one in reported if one["owner"] is None):
        del of_events["id"], of_events["owner"]
    count = sum(row["rows"] for row in reported)
    if len(reported) == REJECTS_REPORTED_MAX:
        count = merged.agg(F.sum("rows")).collect()[0][0]
    return {"matches": totals["matches"], "rejected_rows": count, "rejects": reported}


def _is_match() -> Column:
    return F.col("reject").isNull()
