"""Notices a checkpoint that was restored from an older or a partial copy.

Neither is refused: a replay may rebuild the same rows, and a checkpoint may come from the user's own query.
"""

from __future__ import annotations

from contextlib import suppress

from pyspark.sql import SparkSession

from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.storage.files import Location, highest_number, locate_table
from pubsub_cluster.pipeline.streaming.records import RECORDS_DIR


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
