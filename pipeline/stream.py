"""Matches a stream of events on Spark, with exactly-once output.

Each micro-batch uses the layout generation that was active when it started and overwrites
``OUTPUT/batch_id=N``. A replay after a crash is therefore idempotent (see `pipeline.streaming.records`).

``spark.read.parquet(OUTPUT)`` returns the columns of `match_events` plus ``batch_id`` and ``outcome``
(``match`` or ``reject``). While the stream runs, the newest micro-batch may be incomplete.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pyarrow as pa
from pyspark.errors import StreamingQueryException
from pyspark.sql import DataFrame, Observation, SparkSession
from pyspark.sql import functions as F
from pyspark.sql.streaming.query import StreamingQuery

from pubsub_cluster.language.errors import CallerError
from pubsub_cluster.pipeline.io.parquet_files import find_files
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.match import match_events, match_found
from pubsub_cluster.pipeline.matching.columns import ID_COLUMN
from pubsub_cluster.pipeline.matching.task import JSON_COLUMN
from pubsub_cluster.pipeline.outputs import check_stream_outputs, inputs_of, with_inputs
from pubsub_cluster.pipeline.results import write_result
from pubsub_cluster.pipeline.streaming.files import arrived_files, stream_files
from pubsub_cluster.pipeline.streaming.records import REJECTS_RECORDED_MAX, begin_batch, write_batch
from pubsub_cluster.shm.files.layout_folder import open_folder

QueryFailed = StreamingQueryException
"""What `StreamingQuery.awaitTermination` raises when the stream has ended with an error."""

EVERY_DEFAULT = "1 second"
log = logging.getLogger("pubsub_cluster.pipeline")


def match_stream(
    events: DataFrame,
    layout: str | Path,
    output: str | Path,
    checkpoint: str | Path,
    *,
    every: str = EVERY_DEFAULT,
    once: bool = False,
    files: pa.Schema | None = None,
    **options: Any,
) -> StreamingQuery:
    """Start matching a stream of events.

    Parameters
    ----------
    events : DataFrame
        A streaming DataFrame with columns as for `match_events`. Its source must be replayable, like files or
        Kafka.
    layout : path
        Output folder of ``pipeline build``, at this path on every host. Each micro-batch uses the generation
        that is active when it starts.
    output : path
        Folder for the table.
    checkpoint : path
        Folder of Spark's checkpoint, in the driver's file system. It belongs to this output and this layout.
    every : str
        Trigger interval, in Spark's syntax.
    once : bool
        Stop after matching the data available now.
    files : pyarrow.Schema, optional
        If set, the rows of `events` are Parquet files with this schema (see `arriving_files`).
    **options : object
        Passed to `match_events`. `at_us` defaults to the start of each micro-batch.

    Returns
    -------
    StreamingQuery
        The running query. It fails if the layout becomes unusable, and resumes when restarted.

    Raises
    ------
    CallerError
        `events` is not a stream, an output is refused, or `match_events` rejects the columns.
    StoreError
        The layout cannot be used.
    """
    if not events.isStreaming:
        raise CallerError(
            "`events` is not a streaming DataFrame",
            remedy="Read them with spark.readStream, or use `match` for a table.",
        )
    check_stream_outputs(output, checkpoint, [*inputs_of(events), layout], events.sparkSession)
    layout, checkpoint = Path(layout).absolute(), Path(checkpoint).absolute()
    generation = open_folder(layout)
    if files is None:  # fail now, not in the first micro-batch
        match_events(events, generation, **options)
    else:
        match_found(events.sparkSession, {}, files, generation, **options)
    work = batch_matcher(layout, absolute(output), checkpoint, files, options)
    writer = events.writeStream.foreachBatch(work)
    writer = writer.option("checkpointLocation", str(checkpoint))
    trigger = writer.trigger(availableNow=True) if once else writer.trigger(processingTime=every)
    return trigger.start()


def arriving_files(
    session: SparkSession,
    folder: str | Path,
    *,
    kind: str = "parquet",
    event_id: str = ID_COLUMN,
    files_max: int | None = None,
) -> tuple[DataFrame, dict[str, Any]]:
    """Return the events in files that arrive in a folder, as a stream for `match_stream`.

    Parameters
    ----------
    session : SparkSession
    folder : path
        At this path on every host. Files must appear atomically, for example by rename.
    kind : {"parquet", "json"}
        Parquet with the columns of the first existing file, or one JSON object per line. An unreadable or
        non-conforming Parquet file is reported once among the rejects.
    event_id : str
        The event id column or field.
    files_max : int, optional
        Maximum files per micro-batch; unlimited by default.

    Returns
    -------
    events : DataFrame
    options : dict
        Keyword arguments to pass to `match_stream`.

    Raises
    ------
    CallerError
        The folder has no Parquet file to take the schema from.
    """
    folder = absolute(folder)
    if kind == "parquet":
        schema = find_files([folder]).schema()
        files = with_inputs(stream_files(session, folder, files_max), [folder])
        return files, {"event_id": event_id, "files": schema}
    reader = session.readStream.option("ignoreMissingFiles", "true")
    if files_max is not None:
        reader = reader.option("maxFilesPerTrigger", files_max)
    lines = reader.text(folder)
    named = F.get_json_object("value", f"$['{event_id}']").alias(event_id)
    text = F.col("value").alias(JSON_COLUMN)
    return with_inputs(lines.select(named, text), [folder]), {"event_id": event_id, "json": JSON_COLUMN}


def batch_matcher(
    layout: Path, output: str, checkpoint: Path, files: pa.Schema | None, options: dict[str, Any]
) -> Callable[[DataFrame, int], None]:
    """Return the ``foreachBatch`` function; parameters as for `match_stream`."""

    def match_batch(events: DataFrame, batch_id: int) -> None:
        begin_s = time.perf_counter()
        at_us = options.get("at_us")
        now_us = time.time_ns() // 1_000
        record, generation = begin_batch(checkpoint, batch_id, layout, now_us if at_us is None else at_us)
        given = {**options, "at_us": record.at_us}
        place = f"{output}/batch_id={batch_id}"
        if files is None:
            seen = Observation()
            counted = events.observe(seen, F.count(F.lit(1)).alias("events"))
            summary = write_result(match_events(counted, generation, **given), place)
            event_count = seen.get["events"]
        else:
            sizes, event_count = arrived_files(events)
            summary = write_result(match_found(events.sparkSession, sizes, files, generation, **given), place)
        rejects = tuple(summary["rejects"][:REJECTS_RECORDED_MAX])
        for reject in rejects:
            log.warning("micro-batch %d, rejected: %s", batch_id, reject)
        record = record._replace(
            events=event_count,
            matches=summary["matches"],
            rejected_rows=summary["rejected_rows"],
            rejects=rejects,
            seconds=round(time.perf_counter() - begin_s, 3),
            finished=True,
        )
        write_batch(checkpoint, record)

    return match_batch
