"""Warns when a stream resumes with other columns, or from an older or a partial copy of its checkpoint.

None is refused: a replay may rebuild the same rows, and a checkpoint may come from the user's own query.
"""

from contextlib import suppress
from pathlib import Path

import pyarrow.parquet as pq
from pyspark.sql import SparkSession

from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.pipeline.io.paths import absolute, escape_glob
from pubsub_cluster.pipeline.matching.result_rows import ID_COLUMN, REJECT_COLUMN
from pubsub_cluster.pipeline.storage.files import Location, highest_number, locate_table
from pubsub_cluster.pipeline.streaming.records import RECORDS_DIR

_ALWAYS = {ID_COLUMN, REJECT_COLUMN, "batch_id", "outcome"}
_REMEDIES = {
    "parquet": "Spark takes a table's columns from one file, so read it with the option mergeSchema.",
    "delta": "Change the table's columns to match, or let Delta merge schemas.",
    "table": "Change the table's columns to match.",
}


def warn_of_missing_state(checkpoint: Location) -> None:
    """Call this before a keyed stream writes to its checkpoint."""
    if not (checkpoint / RECORDS_DIR).exists() and highest_number(checkpoint / "commits", r"(\d+)") >= 0:
        text = (
            f"The used checkpoint has no folder `{RECORDS_DIR}`, so every key is reported again, "
            "and open alarms are not cleared. If it is a partial copy, stop the stream and copy all of it."
        )
        warn(text, PubSubWarning, may_raise=False)


def warn_of_later_output(spark: SparkSession, output: str, output_format: str, checkpoint: str) -> None:
    """Spark logs the offsets of a micro-batch before anything of it is written."""
    if output_format == "table":  # other queries may append to it too
        return
    last, is_ahead = -1, False
    with suppress(Exception):  # there may be no table yet; the next write reports any other cause
        if (last := highest_number(locate_table(checkpoint, spark) / "offsets", r"(\d+)")) < 0:
            return
        if output_format == "delta":
            is_ahead = not spark.read.load(absolute(output), "delta").where(f"batch_id > {last}").isEmpty()
        else:
            is_ahead = (locate_table(output, spark) / f"batch_id={last + 1}").exists()
    if is_ahead:
        text = (
            f"The output has micro-batches after {last}, the checkpoint's last. Their numbers are reused, "
            "so rows may repeat or be missed. Give a checkpoint from an older copy a new output."
        )
        warn(text, PubSubWarning, may_raise=False)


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
