"""Matches a table of events against a catalogue on Spark, with the same results as a cluster.

`match` and `match_events` take a DataFrame, and `match_files` anything that Spark can read
(`pipeline.matching.feeds`). All run the cluster's engine over memory-mapped layout files
(`pipeline.matching.engine`).

A result row is a match, unless ``reject`` is set: then it holds a JSON description of events or a file that
could not be matched. `pipeline.results` separates the two.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import Any

from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.language.dialects.sns_messages import ENVELOPE
from pubsub_cluster.pipeline.io.frames import union_of
from pubsub_cluster.pipeline.io.listing import list_input, skipping_bad_files
from pubsub_cluster.pipeline.layers import UNUSED_CLEAR_WHEN, Indexed, layers_of
from pubsub_cluster.pipeline.matching.columns import ID_COLUMN
from pubsub_cluster.pipeline.matching.feeds import EventInput, frame_input, listed_input
from pubsub_cluster.pipeline.matching.flattening import check_structure
from pubsub_cluster.pipeline.matching.kept import Keep, kept_names
from pubsub_cluster.pipeline.matching.needs import Needs
from pubsub_cluster.pipeline.matching.plan import MatchPlan, choose_plan
from pubsub_cluster.pipeline.matching.reporting import reporter
from pubsub_cluster.pipeline.matching.result_rows import ResultRows
from pubsub_cluster.pipeline.matching.shape import Shape, arrow_schema, opens_envelopes
from pubsub_cluster.pipeline.matching.task import CLOCK, Describe, Forward, MatchOptions, match_batches
from pubsub_cluster.pipeline.outputs import with_inputs
from pubsub_cluster.pipeline.results import matches
from pubsub_cluster.pipeline.rules import RuleSource, open_rules
from pubsub_cluster.pipeline.storage.layouts import select_layers
from pubsub_cluster.readers.envelopes.aws import LOG_CONTEXT
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.shm.files.layout_folder import (
    LayoutGeneration,
)

log = logging.getLogger("pubsub_cluster.pipeline")


def match(events: DataFrame, layout: RuleSource, *, strict: bool = True, **options: Any) -> DataFrame:
    """Return the matches of a DataFrame's events. Takes the options of `match_events`.

    The result has no place for a rejected event, such as one without an id, so that fails the job.
    ``strict=False`` leaves such events out, and `match_events` returns them as rows.
    """
    return matches(_match_frame(events, layout, strict=strict, **options))


def match_events(
    events: DataFrame,
    layout: RuleSource,
    *,
    event_id: str | None = ID_COLUMN,
    json: str | None = None,
    at_us: int | None = None,
    ids: bool = False,
    owners: bool = False,
    room_bytes: int | None = None,
    strict: bool = False,
    keep: Keep = (),
    metadata: bool = False,
    per_event: bool = False,
    envelope: str | None = None,
) -> DataFrame:
    """Match the events of a DataFrame.

    Parameters
    ----------
    events : DataFrame
        One column per attribute (null for a missing value) and an event id column. A streaming DataFrame
        keeps the rules as they are now, with a warning; `match_stream` follows their changes.
    layout : list, DataFrame, Engine, path, URI or another source of rules
        The rules, or a rule folder, or the output folder of ``pipeline build``; see `open_rules`.
    event_id : str or None
        Name of the event id column, which must be an integer or a string. With None, or with `keep` and no
        column ``event_id``, ids are made up; they may differ each time the DataFrame is computed.
    json : str, optional
        Name of a string column with one JSON object per event, used instead of attribute columns. Allows
        attributes of mixed types.
    at_us : int, optional
        Time at which validity windows are evaluated, in microseconds since the epoch. By default it is now,
        or for a streaming DataFrame the time of each micro-batch.
    ids, owners : bool
        Add columns ``id`` and ``owner``.
    room_bytes : int, optional
        Memory budget per host for mapped layouts; by default half of what an executor has beside its heap.
    strict : bool
        Fail the job at the first rejected event, instead of returning a row for it.
    keep : list of str, or mapping of str to str
        Columns, or fields such as ``seller.name``, to copy from the event into its result rows. A mapping
        renames them. With `json`, a name that is not a column is a member of the event, and is kept as text.
    metadata : bool
        Add the column ``metadata``, with the subscription's metadata as JSON.
    per_event : bool
        Return one row for each event that matched, with the arrays ``handles``, ``ids``, ``owners`` and
        ``metadata``, in the order of the handles.
    envelope : str, optional
        Take JSON events out of this envelope, such as ``sns`` or ``auto``. They share the envelope's id, and
        the column ``entry`` has their position in it.

    Returns
    -------
    DataFrame
        ``event_id[, entry], handle[, id][, owner][, metadata][, kept columns], reject``.

    Raises
    ------
    CallerError
        The event id or a kept column is missing, or no column is an attribute used by the subscriptions.
    StoreError
        The layout cannot be used.
    """
    options: dict[str, Any] = {"at_us": at_us, "ids": ids, "owners": owners, "room_bytes": room_bytes}
    options |= {"keep": keep, "metadata": metadata, "per_event": per_event, "envelope": envelope}
    return _match_frame(events, layout, event_id=event_id, json=json, strict=strict, **options)


def _match_frame(
    events: DataFrame,
    layout: RuleSource,
    *,
    event_id: str | None = ID_COLUMN,
    json: str | None = None,
    keep: Keep = (),
    **options: Any,
) -> DataFrame:
    generation = open_rules(layout, events.sparkSession)
    names = kept_names(keep)
    needs = needs_of(generation, id_column(events, event_id, names), keep=names)
    found = _logged(frame_input(events, needs, json))
    if events.isStreaming and not isinstance(layout, LayoutGeneration | list | tuple):
        warn(
            "This stream keeps the rules as they are now, and does not follow later changes or "
            "builds. Use `match_stream` to match each micro-batch against the newest rules.",
            PubSubWarning,
            may_raise=False,
        )
    return match_input(found, generation, **options)


def match_files(
    session: SparkSession,
    paths: Sequence[str],
    layout: RuleSource,
    *,
    event_id: str | None = ID_COLUMN,
    at_us: int | None = None,
    ids: bool = False,
    owners: bool = False,
    room_bytes: int | None = None,
    tasks: int | None = None,
    format: str | None = None,
    route: str = "auto",
    drop: Collection[str] = (),
    options: Mapping[str, str] | None = None,
    csv: ReadOptions | None = None,
    strict: bool = False,
    keep: Keep = (),
    metadata: bool = False,
    per_event: bool = False,
    envelope: str | None = None,
) -> DataFrame:
    """Match the events in files or tables.

    Parameters
    ----------
    session : SparkSession
    paths : sequence of str
        Files, folders or glob patterns on any storage that Spark can reach, or table names.
    event_id : str or None
        Name of the event id column. With None, ids are ``file << 40 | row``, files sorted by path.
    tasks : int, optional
        Approximate number of tasks on the direct route; derived from the input size by default.
    format : str, optional
        ``parquet``, ``orc``, ``ndjson``, ``csv``, ``delta``, ``iceberg`` or ``hudi``; detected by default.
        With ``table``, `paths` are names in Spark's catalog.
    route : {"auto", "spark"}
        With ``auto``, Python workers read local Parquet and NDJSON themselves if that gives the same rows.
    drop : collection of str
        Columns, members or fields such as ``seller.email`` that are not attributes, for example partition
        columns that a closed schema omits.
    options : mapping of str to str, optional
        For Spark's reader, such as Delta's ``versionAsOf``.
    csv : ReadOptions, optional
        Overrides the detection of a CSV file's dialect.
    layout, at_us, ids, owners, room_bytes, strict, keep, metadata, per_event, envelope
        As for `match_events`. Kept values of NDJSON and CSV files are text.

    Returns
    -------
    DataFrame
        Same columns as from `match_events`.

    Raises
    ------
    CallerError
        There are no files, or none can be read, or they lack `event_id`.
    StoreError
        The layout cannot be used.
    """
    generation = open_rules(layout, session)
    needs = needs_of(generation, event_id, drop, keep=keep)
    read = partial(listed_input, session, needs=needs, route=route, tasks=tasks, options=options, csv=csv)
    found = skipping_bad_files(list_input(session, paths, format), read)
    chosen: dict[str, Any] = {"at_us": at_us, "ids": ids, "owners": owners, "room_bytes": room_bytes}
    chosen |= {"strict": strict, "metadata": metadata, "per_event": per_event, "envelope": envelope}
    return match_input(_logged(found), generation, **chosen)


def id_column(events: DataFrame, event_id: str | None, keep: Collection[str]) -> str | None:
    """Return the id column to use. A result that has the events' own columns can do without one."""
    return None if keep and event_id == ID_COLUMN and event_id not in events.columns else event_id


def needs_of(
    generation: Indexed,
    event_id: str | None,
    drop: Collection[str] = (),
    id_kind: str | None = None,
    *,
    keep: Keep = (),
    everything: bool = False,
) -> Needs:
    """Return what a catalogue needs of each event; the other parameters are those of `Needs`."""
    parts, names = layers_of(generation).part_facts(), kept_names(keep)
    attributes = {name for one in parts for name in one.attributes}
    any_attribute = any(one.tests_any_attribute for one in parts)
    return Needs(attributes, generation.schema, everything, event_id, drop, id_kind, names, any_attribute)


def match_input(
    events: EventInput,
    generation: Indexed,
    *,
    at_us: int | None = None,
    ids: bool = False,
    owners: bool = False,
    room_bytes: int | None = None,
    strict: bool = False,
    metadata: bool = False,
    per_event: bool = False,
    envelope: str | None = None,
    tally: bool = False,
    forward: Forward | None = None,
    left_out: tuple[int, ...] = (),
    forwards_all: bool = False,
    described: tuple[T.StructType, Describe] | None = None,
) -> DataFrame:
    """Match an input that was made for the `needs_of` a generation. The caller has checked its columns.

    See `match_events`; from `tally` on, see `Shape` and `MatchOptions`. `left_out`
    has the handles of all `affected_rules`, which otherwise fail the call.
    """
    layers = layers_of(generation)
    if not tally and layers.has_conditions:  # a stream says so itself
        warn(UNUSED_CLEAR_WHEN, PubSubWarning, may_raise=False)
    if not left_out:
        check_structure(events.columns or [], generation)
    feeds, spark = events.feeds, events.feeds[0].frame.sparkSession
    if at_us is None and feeds[0].frame.isStreaming:
        # Spark sets this time for each micro-batch and keeps it in the checkpoint, so a replay has the same.
        clock = F.unix_micros(F.current_timestamp())
        feeds = [feed._replace(frame=feed.frame.withColumn(CLOCK, clock)) for feed in feeds]
    elif at_us is None:
        at_us = time.time_ns() // 1_000
    shape = Shape(ids, owners, metadata, per_event, opens_envelopes(events, envelope), tally)
    result_type, describe = described or (shape.result_type(events, generation), None)
    rows = ResultRows(arrow_schema(result_type)) if described else shape.rows(events, generation)
    report = reporter(spark)
    drop = events.dropped_members
    if shape.entries:  # these envelopes move their own members
        drop |= {f"{place}.{name}" for place in (ENVELOPE, LOG_CONTEXT) for name in drop}
    options = MatchOptions(
        at_us, rows, events.needs.keep, envelope, strict, report, forward, events.values, drop,
        events.needs.optional(events.columns or []), left_out, forwards_all, describe,
    )  # fmt: skip
    bundles = choose_plan(layers.layouts[0], room_bytes, spark).bundles
    if forward is not None and len(bundles) > 1:
        raise CallerError(
            "a cluster cannot be the output, because the catalogue does not fit into a host's memory",
            seen=f"{len(bundles)} bundles, each of which would publish the event",
            limit=1,
            remedy="Give the executors more memory, or raise `room_bytes`.",
        )
    # One task per partition and bundle. Every bundle refuses the same events, so only the first reports them.
    work = partial(match_batches, options=options)
    result = union_of(
        frame.mapInArrow(partial(work, read=read, selection=selection, reports=bundle == 0), result_type)
        for bundle, selection in enumerate(select_layers(spark, layers, bundles))
        for frame, read in feeds
    )
    if per_event and len(bundles) > 1:
        result = shape.merged(result)
    return with_inputs(result, [*events.places, layers.layouts[0].location])


def explain(layout: RuleSource, room_bytes: int | None = None) -> MatchPlan:
    """Return the plan that a job would follow; its `MatchPlan.explain` says why."""
    spark = SparkSession.getActiveSession()
    return choose_plan(open_rules(layout, spark), room_bytes, spark)


def _logged(events: EventInput) -> EventInput:
    events.check_columns()
    for text in events.warnings:
        log.warning("%s", text)
    return events
