"""Matches a stream of events on Spark.

Each micro-batch uses the layout generation that was active when it started, so a replay after a crash has the
same result (`pipeline.streaming.records`). Tables take a replay once; Kafka may get it twice
(`pipeline.streaming.sinks`).

A table has the columns of `match_events` plus ``batch_id`` and ``outcome`` (``match`` or ``reject``).
"""

from __future__ import annotations

import logging
import time
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyarrow as pa
from pyspark.errors import StreamingQueryException
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F
from pyspark.sql.streaming.query import StreamingQuery

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.pipeline.io.dates import with_dates
from pubsub_cluster.pipeline.io.listing import TABLE_FORMATS, skipping_bad_files
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.match import id_column, match_input, needs_of
from pubsub_cluster.pipeline.matching.columns import ID_COLUMN
from pubsub_cluster.pipeline.matching.feeds import EventInput, frame_input, listed_input
from pubsub_cluster.pipeline.matching.flattening import affected_rules, check_structure
from pubsub_cluster.pipeline.matching.kept import Keep, kept_names
from pubsub_cluster.pipeline.matching.needs import Needs
from pubsub_cluster.pipeline.matching.shape import Shape, opens_envelopes
from pubsub_cluster.pipeline.matching.task import Forward
from pubsub_cluster.pipeline.outputs import check_outside, inputs_of, with_inputs
from pubsub_cluster.pipeline.rules import RuleSource
from pubsub_cluster.pipeline.rules.following import FollowedLayout, Follower, follow, rule_paths
from pubsub_cluster.pipeline.running_cluster import RunningCluster
from pubsub_cluster.pipeline.spark.features import require_connector
from pubsub_cluster.pipeline.storage.files import Location, locate_table
from pubsub_cluster.pipeline.streaming.files import (
    FILE_NAMES,
    JSON_COLUMN,
    UNKNOWN_FOLDER,
    WatchedFolder,
    sampled_input,
)
from pubsub_cluster.pipeline.streaming.kafka import arriving_messages as arriving_messages
from pubsub_cluster.pipeline.streaming.kafka import is_kafka
from pubsub_cluster.pipeline.streaming.kept_columns import with_fixed_types
from pubsub_cluster.pipeline.streaming.ownership import query_id
from pubsub_cluster.pipeline.streaming.records import (
    REJECTS_RECORDED_MAX,
    BatchRecord,
    write_batch,
)
from pubsub_cluster.pipeline.streaming.sinks import Output, Sink, open_sink
from pubsub_cluster.protocol.envelopes import check_envelope
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.shm.files.layout_folder import LayoutGeneration

QueryFailed = StreamingQueryException
"""What `StreamingQuery.awaitTermination` raises when the stream has ended with an error."""

EVERY_DEFAULT = "1 second"
log = logging.getLogger("pubsub_cluster.pipeline")


def match_stream(
    events: DataFrame,
    layout: RuleSource,
    output: Output,
    checkpoint: str | Path,
    *,
    every: str = EVERY_DEFAULT,
    once: bool = False,
    files: WatchedFolder | pa.Schema | None = None,
    output_format: str = "parquet",
    kafka_options: Mapping[str, str] | None = None,
    **options: Any,
) -> StreamingQuery:
    """Start matching a stream of events.

    Parameters
    ----------
    events : DataFrame
        A streaming DataFrame with columns as for `match_events`. Its source must be replayable, like files or
        Kafka.
    layout : path, URI or another source of rules
        As for `match_events`. A path, a `RuleFiles`, a `RuleTable` and a `RunningCluster` are followed: each
        micro-batch uses the rules that they have when it starts, or the last valid ones. A stream that
        follows a cluster and publishes to one fails instead of using older rules.
    output : path, URI, callable or RunningCluster
        A folder or ``kafka://HOST:PORT/TOPIC``. A function is called with the matches and the id of each
        micro-batch. A cluster is sent the events that matched, and delivers them to its owners.
    checkpoint : path or URI
        Folder of Spark's checkpoint. It belongs to this output and this layout.
    every : str
        Trigger interval, in Spark's syntax.
    once : bool
        Stop after matching the data available now.
    files : object, optional
        From `arriving_files`: the rows of `events` name files. An Arrow schema stands for Parquet files.
    output_format : {"parquet", "delta", "table"}
        Of an output folder. With ``table``, `output` is a name in Spark's catalog.
    kafka_options : mapping of str to str, optional
        For a Kafka output: the connector's options that start with ``kafka.``.
    **options : object
        As for `match_events`, and `drop` and `csv` as for `match_files`. `at_us` defaults to the start of
        each micro-batch. Handles change from one build to the next, so the result has the column ``id``, or
        with ``ids=False`` the column ``generation``.

    Returns
    -------
    StreamingQuery
        The running query. It fails if the layout becomes unusable, and resumes when restarted.

    Raises
    ------
    CallerError
        `events` is not a stream, an output is refused, or `match_events` rejects the columns.
    StoreError
        The layout cannot be used, or the executors do not see the output.
    """
    if not events.isStreaming:
        raise CallerError(
            "`events` is not a streaming DataFrame",
            remedy="Read them with spark.readStream, or use `match` for a table.",
        )
    spark, inputs = events.sparkSession, [*inputs_of(events), *rule_paths(layout)]
    sink = open_sink(spark, output, checkpoint, inputs, output_format, kafka_options or {})
    options["keep"] = kept_names(options.get("keep", ()))
    if isinstance(output, RunningCluster):
        options |= {"forward_to": output, "ids": False}
    if files is None:
        [named], _ = with_dates([events], options.get("csv") or ReadOptions())
        options["event_id"] = id_column(named, options.get("event_id", ID_COLUMN), options["keep"])
    watched = UNKNOWN_FOLDER if isinstance(files, pa.Schema) else files
    rules = follow(layout, checkpoint, spark, to_cluster=isinstance(output, RunningCluster))
    matcher = _BatchMatcher(rules, absolute(checkpoint), sink, watched, **options)
    for text in _unused_options(output, inputs, bool(kafka_options), files is not None, options):
        warn(text, PubSubWarning, may_raise=False)
    # Fail now, and not in the first micro-batch.
    first = rules.start(spark, locate_table(checkpoint, spark))
    is_new = not query_id(locate_table(checkpoint, spark))
    if files is None and first is not None:
        matcher.check(frame_input(events, matcher.needs(first), matcher.json, matcher.csv), first, is_new)
    elif isinstance(files, WatchedFolder):
        if FILE_NAMES[files.format] == "*":
            check_outside(checkpoint, [files.path])
        elif first is not None and is_new and (existing := files.existing(spark)).files:
            matcher.check(sampled_input(spark, existing, matcher.needs(first)), first, is_new)
    writer = events.writeStream.foreachBatch(matcher).option("checkpointLocation", matcher.checkpoint)
    trigger = writer.trigger(availableNow=True) if once else writer.trigger(processingTime=every)
    return trigger.start()


def _unused_options(
    output: Output,
    inputs: list[str | Path],
    has_kafka_options: bool,
    has_files: bool,
    given: Mapping[str, Any],
) -> Iterator[str]:
    """Yield a warning for each option that cannot apply to this source and output."""
    if isinstance(output, RunningCluster):
        for name in filter(given.get, ("keep", "owners", "metadata", "per_event")):
            yield f"`{name}` has no effect: a cluster is sent the events, and not the rows of a result."
    if has_kafka_options and not any(map(is_kafka, [output, *inputs])):
        yield "`kafka_options` (--kafka-option) has no effect: neither input nor output is a Kafka topic."
    if has_files and given.get("json"):
        yield '`json` has no effect on arriving files. For JSON lines, use arriving_files(kind="ndjson").'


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
    folder : path, URI or glob pattern
        It may be empty. Files must appear atomically, for example by rename. A Delta table is followed by
        its log.
    kind : {"parquet", "ndjson", "orc", "csv", "json"}
        The stream's rows name files, and a damaged file is reported once among the rejects. ``json`` reads
        NDJSON too, but its rows are the events, id and ``_json``, for the caller to transform.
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
        The folder does not exist, or has only files of another format.
    """
    watched = WatchedFolder(absolute(folder), "ndjson" if kind == "json" else kind)
    if watched.format not in FILE_NAMES:
        raise CallerError("unknown input format", seen=kind, limit=["json", *FILE_NAMES])
    if not event_id:
        raise CallerError("a stream cannot number the events in files", remedy="Name their id column.")
    existing = watched.existing(session)
    if existing.format in TABLE_FORMATS:
        require_connector(session, existing.format, "its package for Spark {version}")
        limit: dict[str, Any] = {} if files_max is None else {"maxFilesPerTrigger": files_max}
        table = session.readStream.load(watched.path, existing.format, **limit)
        return with_inputs(table, [watched.path]), {"event_id": event_id}
    if kind == "json":
        ids = F.get_json_object(JSON_COLUMN, f"$['{event_id}']").alias(event_id)
        documents = watched.documents(session, files_max).select(ids, JSON_COLUMN)
        return with_inputs(documents, [watched.path]), {"event_id": event_id, "json": JSON_COLUMN}
    watched = watched._replace(notes=watched.check_names(existing))
    for text in watched.notes:
        log.warning("%s", text)
    paths = watched.stream(session, files_max)
    return with_inputs(paths, [watched.path]), {"event_id": event_id, "files": watched}


@dataclass(frozen=True)
class _BatchMatcher:
    """The ``foreachBatch`` function. Spark Connect sends it to the server, so it must be picklable there."""

    rules: Follower
    checkpoint: str
    sink: Sink
    files: WatchedFolder | None
    event_id: str | None = ID_COLUMN
    json: str | None = None
    at_us: int | None = None
    ids: bool = True
    owners: bool = False
    room_bytes: int | None = None
    tasks: int | None = None
    drop: Collection[str] = ()
    csv: ReadOptions | None = None
    strict: bool = False
    keep: Keep = ()
    metadata: bool = False
    per_event: bool = False
    envelope: str | None = None
    forward_to: RunningCluster | None = None

    def __post_init__(self) -> None:
        check_envelope(self.envelope)

    def needs(self, generation: LayoutGeneration, id_kind: str | None = None) -> Needs:
        is_whole = self.forward_to is not None  # owners are notified of the whole event
        return needs_of(generation, self.event_id, self.drop, id_kind, keep=self.keep, everything=is_whole)

    def check(self, events: EventInput, generation: LayoutGeneration, is_new: bool) -> None:
        # A restart that refused the last rules of a followed source would never get to read the next ones.
        if is_new or isinstance(self.rules, FollowedLayout):
            events.check_columns()
        if is_new:
            check_structure(events.columns or [], generation)
        shape = Shape(
            self.ids, self.owners, self.metadata, self.per_event, opens_envelopes(events, self.envelope)
        )
        shape.result_type(events, generation)

    def _forwarder(self, checkpoint: Location, batch_id: int) -> Forward | None:
        if self.forward_to is None:
            return None
        from pubsub_cluster.pipeline.streaming.forwarding import Forwarder  # it needs Spark 4.1

        return Forwarder(self.forward_to, f"{query_id(checkpoint)}-{batch_id}")

    def __call__(self, batch: DataFrame, batch_id: int) -> None:
        begin_s, spark = time.perf_counter(), batch.sparkSession
        at_us = time.time_ns() // 1_000 if self.at_us is None else self.at_us
        checkpoint = locate_table(self.checkpoint, spark)
        record, generation, notes = self.rules.begin(spark, checkpoint, batch_id, at_us)
        record = self._match(batch, generation, record, checkpoint)
        record = record._replace(notes=(*notes, *record.notes))
        for reject in record.rejects:
            log.warning("micro-batch %d, rejected: %s", batch_id, reject)
        write_batch(
            checkpoint, record._replace(seconds=round(time.perf_counter() - begin_s, 3), finished=True)
        )

    def _match(
        self, batch: DataFrame, generation: LayoutGeneration, record: BatchRecord, checkpoint: Location
    ) -> BatchRecord:
        def write(events: EventInput) -> BatchRecord:
            # Rules that users edit may name no column for a while. The batch's notes say so.
            if isinstance(self.rules, FollowedLayout):
                events.check_columns()
            options: dict[str, Any] = {"ids": self.ids, "owners": self.owners, "room_bytes": self.room_bytes}
            options |= {"metadata": self.metadata, "per_event": self.per_event, "envelope": self.envelope}
            options["forward"] = self._forwarder(checkpoint, record.batch_id)
            notes = events.warnings
            # Failing would stop the other rules, and for good: a replay has the same rules and events.
            if affected := affected_rules(events.columns or [], generation):
                options["left_out"] = affected.handles
                notes.append(affected.note())
                log.warning("micro-batch %d: %s", record.batch_id, affected.note())
            result = match_input(
                events, generation, at_us=record.at_us, tally=True, strict=self.strict, **options
            )
            handles = "handles" if self.per_event else "handle"
            result = result.withMetadata(handles, {})  # no one generation holds for the whole table
            if not self.ids:
                result = result.withColumn("generation", F.lit(generation.generation))
            if self.files is not None and events.needs.keep:
                types = {name: events.kept_types.get(source) for source, name in events.needs.keep.items()}
                result, misfits = with_fixed_types(result, types, checkpoint)
                notes += misfits
            summary = self.sink(result, record.batch_id, checkpoint)
            summary["rejects"] = tuple(summary["rejects"][:REJECTS_RECORDED_MAX])
            return record._replace(**summary, notes=tuple(notes))

        if self.files is None:
            return write(frame_input(batch, self.needs(generation), self.json, self.csv))
        spark, listing = batch.sparkSession, self.files.arrived(batch)
        needs = self.needs(generation, self.files.id_kind(spark, listing, self.needs(generation), checkpoint))
        return skipping_bad_files(
            listing,
            lambda good: write(listed_input(spark, good, needs, tasks=self.tasks, csv=self.csv)),
            may_skip_all=True,
        )
