"""Splits a matching result into matches and rejects, and writes both in one pass."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from pyspark.sql import Column, DataFrame, Observation
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.outputs import check_output, inputs_of

REJECTS_REPORTED_MAX = 1_000
REJECT_TYPE = T.StructType(
    [
        T.StructField("file", T.StringType()),
        T.StructField("rows", T.LongType()),
        T.StructField("first", T.StringType()),
        T.StructField("reason", T.StringType()),
        T.StructField("seen", T.StringType()),
    ]
)
"""``first`` names the first event concerned, by its id or its row in the file."""


def matches(result: DataFrame) -> DataFrame:
    """Return the matches of a result: ``event_id, handle[, id][, owner]``."""
    return result.where(_is_match()).drop("reject")


def rejects(result: DataFrame) -> DataFrame:
    """Return what could not be matched, a row per file and reason: ``file, rows, first, reason, seen``."""
    reported = result.where(~_is_match())
    return reported.select(F.from_json("reject", REJECT_TYPE).alias("parsed")).select("parsed.*")


def write_result(result: DataFrame, output: str | Path) -> dict[str, Any]:
    """Write matches and rejects as separate Parquet partitions in one pass, replacing an earlier result.

    Parameters
    ----------
    result : DataFrame
        Output of `match_events` or `match_files`.
    output : path
        Matches go to ``outcome=match`` below it, rejects to ``outcome=reject``.

    Returns
    -------
    dict
        ``matches`` and ``rejected_rows`` (int), ``rejects`` (at most `REJECTS_REPORTED_MAX` dictionaries).

    Raises
    ------
    CallerError
        The output overlaps an input, or holds anything but an earlier result.
    """
    output = absolute(output)
    check_output(output, output_kinds.MATCHES, inputs_of(result), result.sparkSession)
    seen = Observation()
    counted = result.observe(
        seen,
        F.count_if(_is_match()).alias("matches"),
        F.count_if(~_is_match()).alias("rejects"),
    )
    outcome = F.when(_is_match(), "match").otherwise("reject")
    writer = counted.withColumn("outcome", outcome).write.partitionBy("outcome").mode("overwrite")
    # Override the session's mode so that stale partitions are removed too.
    writer.option("partitionOverwriteMode", "static").parquet(output)
    reported: list[dict[str, Any]] = []
    if seen.get["rejects"]:
        written = result.sparkSession.read.schema(result.schema).parquet(f"{output}/outcome=reject")
        merged = rejects(written).groupBy("file", "reason")
        first = F.min(F.struct("first", "seen")).alias("one")  # `first` is null for a whole file
        rows = merged.agg(F.sum("rows").alias("rows"), first).select("file", "rows", "one.*", "reason")
        reported = [
            row.asDict() for row in rows.orderBy("file", "reason").limit(REJECTS_REPORTED_MAX).collect()
        ]
    return {
        "matches": seen.get["matches"],
        "rejected_rows": sum(row["rows"] for row in reported),
        "rejects": reported,
    }


def _is_match() -> Column:
    return F.col("reject").isNull()
