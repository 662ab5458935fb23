"""Matches a stream of events on Spark.

Each micro-batch uses the layout generation that was active when it started, so a replay after a crash has the
same result (`pipeline.streaming.records`). Tables take a replay once; Kafka may get it twice
(`pipeline.streaming.sinks`).

A table has the columns of `match_events` plus ``batch_id`` and ``outcome`` (``match`` or ``reject``).
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa
from pyspark.errors import StreamingQueryException
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F
from pyspark.sql.streaming.query import StreamingQuery

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.pipeline.batch import id_column
from pubsub_cluster.pipeline.io.dates import with_dates
from pubsub_cluster.pipeline.io.listing import TABLE_FORMATS
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.keyed.job import KeyedAlerts
from pubsub_cluster.pipeline.keyed.settings import keyed_settings
from pubsub_cluster.pipeline.layers import UNUSED_CLEAR_WHEN
from pubsub_cluster.pipeline.matching.columns import ID_COLUMN
from pubsub_cluster.pipeline.matching.feeds import frame_input
from pubsub_cluster.pipeline.matching.job import plan_job
from pubsub_cluster.pipeline.matching.kept import kept_names
from pubsub_cluster.pipeline.micro_batch import BatchMatcher
from pubsub_cluster.pipeline.outputs import check_outside, inputs_of, with_inputs
from pubsub_cluster.pipeline.rules import RuleSource, check_rule_columns
from pubsub_cluster.pipeline.rules.following import follow, rule_paths
from pubsub_cluster.pipeline.running_cluster import RunningCluster
from pubsub_cluster.pipeline.spark.features import is_connect, require_connector
from pubsub_cluster.pipeline.storage.files import locate_table, syncer
from pubsub_cluster.pipeline.storage.sharing import check_shared
from pubsub_cluster.pipeline.streaming.changed_columns import warn_of_changed_columns
from pubsub_cluster.pipeline.streaming.closing import ClosingQuery
from pubsub_cluster.pipeline.streaming.files import (
    FILE_NAMES,
    JSON_COLUMN,
    UNKNOWN_FOLDER,
    WatchedFolder,
    sampled_input,
)
from pubsub_cluster.pipeline.streaming.kafka import arriving_messages as arriving_messages
from pubsub_cluster.pipeline.streaming.kafka import is_kafka
from pubsub_cluster.pipeline.streaming.order import Order, order_of
from pubsub_cluster.pipeline.streaming.ownership import query_id
from pubsub_cluster.pipeline.streaming.records import RECORDS_DIR
from pubsub_cluster.pipeline.streaming.restored import warn_of_later_output, warn_of_missing_state
from pubsub_cluster.pipeline.streaming.sinks import Output, open_sink
from pubsub_cluster.pipeline.streaming.torn_logs import remove_torn_files
from pubsub_cluster.readers.options import ReadOptions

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
    skip_invalid_rules: bool = False,
    key: str | Sequence[str] | None = None,
    order_by: str | None = None,
    cooldown_s: float | None = None,
    repeat: bool = False,
    notify_cleared: bool = False,
    key_ttl_s: float | None = None,
    notify_once: bool = False,
    order_ttl_s: float | None = None,
    event_time: bool = False,
    hold_s: float | None = None,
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
        micro-batch. A cluster is sent the events that it needs, and delivers them to its owners.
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
    skip_invalid_rules : bool
        Leave out the invalid rules of a table or of files, and name them in each micro-batch's notes. By
        default, no change applies while one rule is invalid.
    key : str or list of str, optional
        The attribute that says what an event is about. The stream reports only what a queue with this key
        would, and honours `clear_when`. Rows also have ``owner``, ``key``, ``state`` and ``sequence``.
    order_by : str, optional
        A time or version attribute. With a `key`, it is required unless the events come from Kafka.
    cooldown_s, repeat, notify_cleared, key_ttl_s, notify_once, order_ttl_s, event_time, hold_s
        With a `key`: as for `Client.queue_put`. `hold_s` needs `event_time`.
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
    if not query_id(locate_table(checkpoint, spark)):  # a checkpoint continues with the columns that it has
        check_rule_columns(layout, spark, options.get("ids"), options.get("owners", False))
    order, keyed = order_of(events) if files is None else Order.NONE, None
    if settings := keyed_settings(
        options,
        key=key,
        order_by=order_by,
        cooldown_s=cooldown_s,
        repeat=repeat,
        notify_cleared=notify_cleared,
        key_ttl_s=key_ttl_s,
        notify_once=notify_once,
        order_ttl_s=order_ttl_s,
        event_time=event_time,
        hold_s=hold_s,
    ):
        _check_keyed(spark, output, has_order=order is not Order.NONE or order_by is not None)
        keyed = KeyedAlerts(settings, order, options.get("room_bytes"))
        options |= {"ids": True, "owners": True}
        check_shared(checkpoint, spark)
        warn_of_missing_state(locate_table(checkpoint, spark))
    sink = open_sink(spark, output, checkpoint, inputs, output_format, kafka_options or {}, keyed is not None)
    numbers_by_id = not (options.get("ids", True) or isinstance(output, RunningCluster))
    options["keep"] = kept_names(options.get("keep", ()))
    if isinstance(output, RunningCluster):
        options |= {"forward_to": output, "ids": False}
    if files is None:
        [named], _ = with_dates([events], options.get("csv") or ReadOptions())
        options["event_id"] = id_column(named, options.get("event_id", ID_COLUMN), options["keep"])
    watched = UNKNOWN_FOLDER if isinstance(files, pa.Schema) else files
    remove_torn_files(folder := locate_table(checkpoint, spark))
    syncer(folder)()  # it may be a fresh copy, or the last run may have been killed
    rules = follow(
        layout,
        checkpoint,
        spark,
        to_cluster=isinstance(output, RunningCluster),
        skips_invalid=skip_invalid_rules,
        waits_for_merges=once,
        numbers_by_id=numbers_by_id,
    )
    sync_logs = syncer(folder, left_out=[RECORDS_DIR])
    matcher = BatchMatcher(rules, absolute(checkpoint), sink, watched, order, keyed, sync_logs, **options)
    for text in _unused_options(output, inputs, bool(kafka_options), files is not None, options):
        warn(text, PubSubWarning, may_raise=False)
    if isinstance(output, str | Path) and not is_kafka(output):
        warn_of_later_output(spark, str(output), output_format, matcher.checkpoint)
        warn_of_changed_columns(
            spark, str(output), output_format, matcher.checkpoint, matcher.chosen_columns()
        )
    try:
        _check_start(matcher, events, files)
        writer = events.writeStream.foreachBatch(matcher).option("checkpointLocation", matcher.checkpoint)
        query = (writer.trigger(availableNow=True) if once else writer.trigger(processingTime=every)).start()
    except BaseException:
        matcher.close()
        raise
    return (
        query if is_connect(spark) else ClosingQuery(query, matcher.close, syncer(folder / "commits", folder))
    )


def _check_keyed(spark: SparkSession, output: Output, has_order: bool) -> None:
    if isinstance(output, RunningCluster):
        raise CallerError(
            "a stream with a `key` cannot publish to a cluster",
            remedy="Give another output, or give the key to a queue of the cluster.",
        )
    if is_connect(spark):
        raise CallerError(
            "a stream with a `key` cannot run under Spark Connect", remedy="Run it with spark-submit."
        )
    if not has_order:
        raise CallerError(
            "these events have no order, so a stream with a `key` needs `order_by`",
            remedy="Name a time or version attribute (--order-by). For your own DataFrame from Kafka, "
            "you can keep the columns `partition` and `offset` instead.",
        )


def _check_start(matcher: BatchMatcher, events: DataFrame, files: WatchedFolder | pa.Schema | None) -> None:
    """Fail now, and not in the first micro-batch."""
    spark, checkpoint = events.sparkSession, matcher.checkpoint
    first = matcher.rules.start(spark, locate_table(checkpoint, spark))
    is_new = not query_id(locate_table(checkpoint, spark))
    if first is not None and matcher.keyed is not None:
        matcher.keyed.check(spark, first)
    if first is not None and matcher.is_plain and first.has_conditions:
        warn(UNUSED_CLEAR_WHEN, PubSubWarning, may_raise=False)
    if files is None and first is not None:
        job = plan_job(
            first, lambda rules: frame_input(events, matcher.needs(rules), matcher.json, matcher.csv)
        )
        matcher.check(job.events, job.rules, is_new)
    elif isinstance(files, WatchedFolder):
        if FILE_NAMES[files.format] == "*":
            check_outside(checkpoint, [files.path])
        elif first is not None and is_new and (existing := files.existing(spark)).files:
            job = plan_job(first, lambda rules: sampled_input(spark, existing, matcher.needs(rules)))
            matcher.check(job.events, job.rules, is_new)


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
