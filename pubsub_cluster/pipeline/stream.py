"""Matches a stream of events on Spark, one micro-batch at a time.

Each micro-batch records the layout generation that was active when it started. A replay after a crash
therefore has the same result (`pipeline.streaming.records`). A Parquet folder or a Delta table gets the rows
of a replayed micro-batch only once, but other outputs may get them twice (`pipeline.streaming.sinks`).

A table has the columns of `match_events` plus ``batch_id`` and ``outcome`` (``match`` or ``reject``).
"""

import logging
from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

from pyspark.errors import StreamingQueryException
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F
from pyspark.sql.streaming.query import StreamingQuery

from pubsub_cluster.base.errors import CallerError, ExpressionError
from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.pipeline.batch import id_column
from pubsub_cluster.pipeline.io.dates import with_dates
from pubsub_cluster.pipeline.io.listing import TABLE_FORMATS
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.keyed.job import KeyedAlerts, StreamClock
from pubsub_cluster.pipeline.keyed.settings import SETTING_NAMES, keyed_settings
from pubsub_cluster.pipeline.layers import UNUSED_CLEAR_WHEN
from pubsub_cluster.pipeline.matching.columns import ID_COLUMN
from pubsub_cluster.pipeline.matching.feeds import frame_input, session_types
from pubsub_cluster.pipeline.matching.kept import Keep, check_keep_all, kept_names
from pubsub_cluster.pipeline.micro_batch import BatchMatcher
from pubsub_cluster.pipeline.outputs import check_outside, check_shared, inputs_of, with_inputs
from pubsub_cluster.pipeline.planning import plan_job
from pubsub_cluster.pipeline.rules import RuleSource, check_rule_columns
from pubsub_cluster.pipeline.rules.following import follow, rule_paths
from pubsub_cluster.pipeline.rules.problems import invalid_rules_error
from pubsub_cluster.pipeline.running_cluster import RunningCluster
from pubsub_cluster.pipeline.spark.features import is_connect, require_connector
from pubsub_cluster.pipeline.storage.files import locate_table, syncer
from pubsub_cluster.pipeline.streaming.files import FILE_NAMES, JSON_COLUMN, WatchedFolder, sampled_input
from pubsub_cluster.pipeline.streaming.kafka import arriving_messages as arriving_messages
from pubsub_cluster.pipeline.streaming.kafka import is_kafka
from pubsub_cluster.pipeline.streaming.order import Order, order_of
from pubsub_cluster.pipeline.streaming.ownership import has_begun, query_id
from pubsub_cluster.pipeline.streaming.query import ClosingQuery, stream_metrics
from pubsub_cluster.pipeline.streaming.records import RECORDS_DIR
from pubsub_cluster.pipeline.streaming.resuming import (
    warn_of_changed_columns,
    warn_of_later_output,
    warn_of_missing_state,
)
from pubsub_cluster.pipeline.streaming.sinks import Output, open_sink
from pubsub_cluster.pipeline.streaming.torn_logs import remove_torn_files
from pubsub_cluster.pipeline.timing import read_at
from pubsub_cluster.pipeline.typed.layers import typed_rules
from pubsub_cluster.readers.options import ReadOptions

QueryFailed = StreamingQueryException
"""What `StreamingQuery.awaitTermination` raises when the stream has ended with an error."""

EVERY_DEFAULT = "1 second"
_WATERMARK_KEY = "spark.watermarkDelayMs"
log = logging.getLogger("pubsub_cluster.pipeline")


def match_stream(
    events: DataFrame,
    rules: RuleSource,
    output: Output,
    checkpoint: str | Path,
    *,
    every: str = EVERY_DEFAULT,
    once: bool = False,
    output_format: str = "parquet",
    kafka_options: Mapping[str, str] | None = None,
    files: WatchedFolder | None = None,
    event_id: str | None = ID_COLUMN,
    json: str | None = None,
    envelope: str | None = None,
    drop: Collection[str] = (),
    csv: ReadOptions | None = None,
    ids: bool | None = None,
    owners: bool = False,
    metadata: bool = False,
    keep: Keep = (),
    per_event: bool = False,
    at_us: int | datetime | None = None,
    strict: bool = False,
    skip_invalid_rules: bool = False,
    room_bytes: int | None = None,
    tasks: int | None = None,
    key: str | Sequence[str] | None = None,
    order_by: str | None = None,
    cooldown_s: float | None = None,
    repeat: bool = False,
    notify_cleared: bool = False,
    key_ttl_s: float | None = None,
    notify_once: bool = False,
    order_ttl_s: float | None = None,
    event_time: bool | None = None,
    hold_s: float | None = None,
    notify_new: bool = False,
    watch: str | Sequence[str] | None = None,
) -> StreamingQuery:
    """Start matching a stream of events, and follow the changes of the rules.

    The valid rules run. Each invalid one is a reject, with its id, owner and reason, in the micro-batch that
    first finds it. A function and a cluster take no rejects, so these are logged, and a start on a new
    checkpoint fails at an invalid rule. `stream_metrics` has the counts of each micro-batch.

    Parameters
    ----------
    events : DataFrame
        A streaming DataFrame with a column for each attribute. Its source must be replayable, like files or
        Kafka.
    rules : list, DataFrame, Engine, path, URI, RuleFiles, RuleTable or RunningCluster
        The rules, or the output folder of `build`. A list, a DataFrame and an `Engine` are read once. Of the
        others, each micro-batch uses the rules that they have when it starts, and fails if it cannot read
        them.
    output : path, URI, callable or RunningCluster
        A folder or ``kafka://HOST:PORT/TOPIC``. A function is called with the matches and the id of each
        micro-batch. A cluster is sent the events that it needs, and delivers them to its owners.
    checkpoint : path or URI
        Folder of Spark's checkpoint. It belongs to this output and this layout.
    every : str
        Trigger interval, in Spark's syntax.
    once : bool
        Stop after matching the data available now.
    output_format : {"parquet", "delta", "table"}
        Of an output folder. With ``table``, `output` is a name in Spark's catalog.
    kafka_options : mapping of str to str, optional
        For a Kafka output: the connector's options that start with ``kafka.``.
    files : object, optional
        From `arriving_files`: the rows of `events` name files.
    event_id : str or None
        As for `match_events`.
    json : str, optional
        A string column with one JSON object per event, used instead of attribute columns.
    envelope : str, optional
        Take JSON events out of this envelope, such as ``sns`` or ``auto``.
    drop : collection of str
        Columns, fields or members that are not attributes.
    csv : ReadOptions, optional
        How to read CSV files. Its date formats and `lower_names` apply to every source.
    ids : bool, optional
        Handles change from one build to the next, so the result has the rule's ``id``, or with False the
        column ``generation``. With True, a table of rules must have the column ``id``.
    owners, metadata : bool
        Add the rule's ``owner``, and its ``metadata`` as JSON.
    keep : list of str, or mapping of str to str
        Columns or fields to copy from the event into its rows; ``*`` stands for all columns. A mapping
        renames them.
    per_event : bool
        Write one row for each event that matched, with the rules in arrays.
    at_us : int or datetime, optional
        The time of each micro-batch, and of all validity windows: microseconds since the epoch, or a
        `datetime` with a zone.
    strict : bool
        Fail at an invalid rule or the first rejected event, before the micro-batch is committed.
    skip_invalid_rules : bool
        Write no rejects for invalid rules, and never fail at one. They are still logged and counted.
    room_bytes : int, optional
        Memory budget per host for mapped layouts; by default half of what an executor has beside its heap.
    tasks : int, optional
        The number of tasks that read the local files of a micro-batch.
    key : str or list of str, optional
        The attribute that says what an event is about. The stream reports only what a queue with this key
        would, and honours `clear_when`. Rows also have ``owner``, ``key``, ``state`` and ``sequence``.
    order_by : str, optional
        A time or version attribute. With a `key`, it is required unless the events come from Kafka.
    cooldown_s, repeat, notify_cleared, key_ttl_s, notify_once, order_ttl_s, hold_s
        With a `key`: as for `Client.queue_put`. If `order_by` has times, they measure cooldowns, holds,
        `key_ttl_s` and validity windows, as in a backtest.
    event_time : bool, optional
        With False, the start of each micro-batch is the time instead. The checkpoint remembers the choice.
    notify_new, watch
        Refused: only a cluster's queues have them.

    Returns
    -------
    StreamingQuery
        The running query. After a failure, a start with the same checkpoint repeats the micro-batch.

    Raises
    ------
    CallerError
        `events` is not a stream, an option or the output is refused, a named column is missing, or a rule is
        invalid as described above.
    StoreError, ClusterError
        The rules cannot be read, or the executors do not see the output.
    """
    alerts = {name: value for name, value in locals().items() if name in SETTING_NAMES}
    if not events.isStreaming:
        raise CallerError(
            "`events` is not a streaming DataFrame",
            remedy="Read them with spark.readStream, or use `match` for a table.",
        )
    keep, at = kept_names(keep), read_at(at_us)
    if isinstance(at, str):
        raise CallerError(
            "a stream has one time for each micro-batch, so `at_us` cannot name a column",
            seen=at,
            remedy="Give a fixed time, or use `match` for past events.",
        )
    cluster = output if isinstance(output, RunningCluster) else None
    if files is not None:
        check_keep_all(keep, files.format)
    spark, inputs = events.sparkSession, [*inputs_of(events), *rule_paths(rules)]
    if not has_begun(locate_table(checkpoint, spark)):  # a checkpoint continues with the columns that it has
        check_rule_columns(rules, spark, ids, owners)
    ids = ids is None or ids
    order, keyed = order_of(events) if files is None else Order.NONE, None
    clock = StreamClock.of(locate_table(checkpoint, spark), session_types([], spark).zone)
    if settings := keyed_settings(event_time, clock.event_time, **alerts):
        _check_keyed(events, output, order, order_by)
        clock = clock._replace(event_time=settings.event_time) if order_by else clock
        keyed = KeyedAlerts(settings, order, room_bytes, clock, has_fixed_time=at is not None)
        ids = owners = True
        check_shared(checkpoint, spark)
        warn_of_missing_state(locate_table(checkpoint, spark))
    sink = open_sink(spark, output, checkpoint, inputs, output_format, kafka_options or {}, keyed is not None)
    if files is None:
        [named], _ = with_dates([events], csv or ReadOptions())
        event_id = id_column(named, event_id)
    remove_torn_files(folder := locate_table(checkpoint, spark))
    syncer(folder)()  # it may be a fresh copy, or the last run may have been killed
    follower = follow(
        rules,
        checkpoint,
        spark,
        to_cluster=cluster is not None,
        waits_for_merges=once,
        numbers_by_id=not (ids or cluster),
        has_columns=json is None if files is None else files.format != "ndjson",
    )
    matcher = BatchMatcher(
        follower, absolute(checkpoint), sink, files, order, keyed, syncer(folder, left_out=[RECORDS_DIR]),
        event_id=event_id, json=json, at_us=at, ids=ids and cluster is None, owners=owners,
        room_bytes=room_bytes, tasks=tasks, drop=drop, csv=csv, strict=strict, keep=keep, metadata=metadata,
        per_event=per_event, envelope=envelope, forward_to=cluster, skip_invalid_rules=skip_invalid_rules,
        has_rejects=isinstance(output, str | Path),
    )  # fmt: skip
    for text in _unused_options(matcher, output, inputs, bool(kafka_options)):
        warn(text, PubSubWarning, may_raise=False)
    if isinstance(output, str | Path) and not is_kafka(output):
        warn_of_later_output(spark, str(output), output_format, matcher.checkpoint)
        warn_of_changed_columns(
            spark, str(output), output_format, matcher.checkpoint, matcher.chosen_columns()
        )
    try:
        _check_start(matcher, events)
        if keyed is not None:
            clock.store(folder)
        writer = events.writeStream.foreachBatch(matcher).option("checkpointLocation", matcher.checkpoint)
        query = (writer.trigger(availableNow=True) if once else writer.trigger(processingTime=every)).start()
    except BaseException:
        matcher.close()
        raise
    if is_connect(spark):
        return query
    metrics = partial(stream_metrics, spark, matcher.checkpoint)
    return ClosingQuery(query, matcher.close, syncer(folder / "commits", folder), metrics)


def _check_keyed(events: DataFrame, output: Output, order: Order, order_by: str | None) -> None:
    if isinstance(output, RunningCluster):
        raise CallerError(
            "a stream with a `key` cannot publish to a cluster",
            remedy="Give another output, or give the key to a queue of the cluster.",
        )
    if is_connect(events.sparkSession):
        raise CallerError(
            "a stream with a `key` cannot run under Spark Connect", remedy="Run it with spark-submit."
        )
    if any(one.name == order_by and _WATERMARK_KEY in one.metadata for one in events.schema):
        raise CallerError(
            "a stream with a `key` waits for no late event, so it cannot honour a watermark",
            seen=order_by,
            remedy="Remove `withWatermark`. If an earlier step needs it, "
            f"end with .withMetadata({order_by!r}, {{}}).",
        )
    if order is Order.NONE and order_by is None:
        raise CallerError(
            "these events have no order, so a stream with a `key` needs `order_by`",
            remedy="Name a time or version attribute (--order-by). For your own DataFrame from Kafka, "
            "you can keep the columns `partition` and `offset` instead.",
        )


def _check_start(matcher: BatchMatcher, events: DataFrame) -> None:
    """Fail now, and not in the first micro-batch."""
    spark, files = events.sparkSession, matcher.files
    first = matcher.rules.start(spark, checkpoint := locate_table(matcher.checkpoint, spark))
    if files is not None and FILE_NAMES[files.format] == "*":
        check_outside(matcher.checkpoint, [files.path])
    if first is None:
        return
    if matcher.keyed is not None:
        matcher.keyed.check(spark, first)
    if matcher.is_plain and first.has_conditions:
        warn(UNUSED_CLEAR_WHEN, PubSubWarning, may_raise=False)
    is_new, job = not query_id(checkpoint), None
    if files is None:
        job = plan_job(
            first, lambda rules: frame_input(events, matcher.needs(rules), matcher.json, matcher.csv)
        )
    elif is_new and FILE_NAMES[files.format] != "*" and (existing := files.existing(spark)).files:
        job = plan_job(first, lambda rules: sampled_input(spark, existing, matcher.needs(rules)))
    # A restart may begin with the rules of a replay, which the source no longer has.
    if is_new and matcher.refuses_invalid_rules(is_new):
        invalid = typed_rules(first, None, spark)[1] if job is None else job.invalid
        if job is None and files and files.format in ("parquet", "orc") and matcher.forward_to is None:
            # The columns of the first file may yet make such a rule valid.
            invalid = [one for one in invalid if one.code != ExpressionError.code]
        if invalid:
            raise invalid_rules_error(invalid)
    if job is not None:
        matcher.check(job, is_new)


def _unused_options(
    matcher: BatchMatcher, output: Output, inputs: list[str | Path], has_kafka_options: bool
) -> Iterator[str]:
    """Yield a warning for each option that cannot apply to this source and output."""
    if isinstance(output, RunningCluster):
        for name in filter(vars(matcher).get, ("keep", "owners", "metadata", "per_event")):
            yield f"`{name}` has no effect: a cluster is sent the events, and not the rows of a result."
    if has_kafka_options and not any(map(is_kafka, [output, *inputs])):
        yield "`kafka_options` (--kafka-option) has no effect: neither input nor output is a Kafka topic."
    if matcher.files is not None and matcher.json:
        yield '`json` has no effect on arriving files. For JSON lines, use arriving_files(kind="ndjson").'


def arriving_files(
    session: SparkSession,
    folder: str | Path,
    *,
    kind: str = "parquet",
    event_id: str | None = ID_COLUMN,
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
    event_id : str or None
        The event id column or field, as for `match_files`. Numbers begin again in each micro-batch.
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
    existing = watched.existing(session)
    if existing.format in TABLE_FORMATS:
        require_connector(session, existing.format, "its package for Spark {version}")
        limit: dict[str, Any] = {} if files_max is None else {"maxFilesPerTrigger": files_max}
        table = session.readStream.load(watched.path, existing.format, **limit)
        return with_inputs(table, [watched.path]), {"event_id": event_id}
    if kind == "json":
        ids = [F.get_json_object(JSON_COLUMN, f"$['{event_id}']").alias(event_id)] if event_id else []
        documents = watched.documents(session, files_max).select(*ids, JSON_COLUMN)
        return with_inputs(documents, [watched.path]), {"event_id": event_id, "json": JSON_COLUMN}
    watched = watched._replace(notes=watched.check_names(existing))
    for text in watched.notes:
        log.warning("%s", text)
    paths = watched.stream(session, files_max)
    return with_inputs(paths, [watched.path]), {"event_id": event_id, "files": watched}
