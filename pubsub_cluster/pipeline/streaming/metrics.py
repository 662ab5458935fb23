"""The counts of a micro-batch, for Spark's progress reports.

Spark observes only the plan before ``foreachBatch``, and matching happens inside it. So the counts come from
the micro-batch's record, which is complete before Spark reports the progress.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

from pyspark.sql import Row, SparkSession

from pubsub_cluster.pipeline.storage.files import locate_table
from pubsub_cluster.pipeline.streaming.records import read_batch

METRICS_NAME = "pubsub_cluster"
_OF_EVENTS = ("events", "matches", "rejected_rows")


def stream_metrics(session: SparkSession, checkpoint: str | Path, progress: Any) -> Row | None:
    """Return the counts for one progress report of `match_stream`.

    Parameters
    ----------
    session : SparkSession
    checkpoint : path or URI
        That of the stream.
    progress : StreamingQueryProgress or dict
        The ``progress`` of a listener's event, or the query's ``lastProgress``.

    Returns
    -------
    Row or None
        The ``events``, ``matches`` and ``rejected_rows`` of the micro-batch, the ``late_events`` among
        those rejected, and the number of ``invalid_rules``. The report of an idle stream has zeros, and the
        last number of invalid rules. None before the first micro-batch, and after 1,000 further ones.
    """
    fields = (
        progress
        if isinstance(progress, dict)
        else {"batchId": progress.batchId, "durationMs": progress.durationMs}
    )
    has_run = "addBatch" in fields["durationMs"]  # an idle stream reports the id of its next micro-batch
    record = read_batch(locate_table(checkpoint, session), fields["batchId"] - (not has_run))
    if record is None:
        return None
    counts = {name: getattr(record, name) * has_run for name in _OF_EVENTS}
    return Row(**counts, invalid_rules=record.invalid_rules, late_events=(record.late_events or 0) * has_run)
