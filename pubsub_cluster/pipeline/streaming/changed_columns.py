"""Warns when a stream's options give other columns than its table has so far."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import pyarrow.parquet as pq
from pyspark.sql import SparkSession

from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.matching.result_rows import ID_COLUMN, REJECT_COLUMN
from pubsub_cluster.pipeline.storage.files import highest_number, locate_table
from pubsub_cluster.pipeline.storage.remote import escape_glob

_ALWAYS = {ID_COLUMN, REJECT_COLUMN, "batch_id", "outcome"}
_REMEDIES = {
    "parquet": "Spark takes a table's columns from one file, so read it with the option mergeSchema.",
    "delta": "Change the table's columns to match, or let Delta merge schemas.",
    "table": "Change the table's columns to match.",
}


def warn_of_changed_columns(
    spark: SparkSession, output: str, output_format: str, checkpoint: str, chosen: set[str]
) -> None:
    """Compare the `chosen_columns` with those of the last micro-batch, if there was one."""
    before = chosen
    with suppress(Exception):  # its owner may have removed old rows; the next write reports any other cause
        if (last := highest_number(locate_table(checkpoint, spark) / "commits", r"(\d+)")) >= 0:
            before = {*_columns(spark, output, output_format, last)} - _ALWAYS
    changes = {"adds": chosen - before - {"*"}, "no longer has": set() if "*" in chosen else before - chosen}
    if told := " and ".join(f"{verb} {sorted(names)}" for verb, names in changes.items() if names):
        text = f"The output's columns change: the stream {told}. {_REMEDIES[output_format]}"
        warn(text, PubSubWarning, may_raise=False)


def _columns(spark: SparkSession, output: str, output_format: str, batch_id: int) -> list[str]:
    if output_format == "table":
        return spark.table(output).columns
    if output_format == "delta":
        return spark.read.load(absolute(output), "delta").columns
    if isinstance(folder := locate_table(output, spark) / f"batch_id={batch_id}/outcome=match", Path):
        return list(pq.read_schema(min(folder.glob("part-*"))).names)
    return spark.read.parquet(escape_glob(folder)).columns
