"""Matches a table of events against a catalogue on Spark, with the same results as a cluster.

`match` and `match_events` take a DataFrame, and `match_files` anything that Spark can read
(`pipeline.matching.feeds`). All run the cluster's engine over memory-mapped layout files
(`pipeline.matching.engine`).

A result row is a match, unless ``reject`` is set: then it holds a JSON description of events or a file that
could not be matched, or of an invalid rule. `pipeline.results` separates the two.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import Any

from pyspark.sql import DataFrame, SparkSession

from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.pipeline.declarative import is_declarative, match_declaratively
from pubsub_cluster.pipeline.io.listing import Listing, list_input, skipping_bad_files
from pubsub_cluster.pipeline.keyed.settings import SETTING_NAMES
from pubsub_cluster.pipeline.matching.columns import ID_COLUMN
from pubsub_cluster.pipeline.matching.feeds import frame_input, listed_input
from pubsub_cluster.pipeline.matching.kept import Keep, kept_names
from pubsub_cluster.pipeline.matching.plan import MatchPlan, choose_plan
from pubsub_cluster.pipeline.planning import Job, plan_job
from pubsub_cluster.pipeline.results import matches
from pubsub_cluster.pipeline.rules import RuleSource, open_rules
from pubsub_cluster.pipeline.timing import At, Timing
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.storage.layout_folder import (
    LayoutGeneration,
)

log = logging.getLogger("pubsub_cluster.pipeline")


def match(
    events: DataFrame,
    layout: RuleSource,
    *,
    event_id: str | None = ID_COLUMN,
    json: str | None = None,
    at_us: At = None,
    ids: bool = False,
    owners: bool = False,
    metadata: bool = False,
    keep: Keep = (),
    per_event: bool = False,
    envelope: str | None = None,
    room_bytes: int | None = None,
    strict: bool = True,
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
    notify_new: bool = False,
    watch: str | Sequence[str] | None = None,
) -> DataFrame:
    """Return a row for each event of a DataFrame and each rule that it matches.

    The options are those of `match_events`. The result has no place for rejects, so an invalid rule fails the
    call, unless you pass ``skip_invalid_rules=True``. An invalid event, such as one without an id, fails the
    job, unless you pass ``strict=False``.
    """
    given = dict(locals())
    if is_declarative(events):
        return match_declaratively(**given)
    return matches(_match_frame(**given, has_rejects=False))


def match_events(
    events: DataFrame,
    layout: RuleSource,
    *,
    event_id: str | None = ID_COLUMN,
    json: str | None = None,
    at_us: At = None,
    ids: bool = False,
    owners: bool = False,
    room_bytes: int | None = None,
    strict: bool = False,
    keep: Keep = (),
    metadata: bool = False,
    per_event: bool = False,
    envelope: str | None = None,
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
    notify_new: bool = False,
    watch: str | Sequence[str] | None = None,
) -> DataFrame:
    """Match the events of a DataFrame, and return rejected events and invalid rules as rows too.

    Parameters
    ----------
    events : DataFrame
        One column per attribute (null for a missing value) and an event id column. A streaming DataFrame
        keeps the rules as they are now, with a warning; `match_stream` follows their changes.
    layout : list, DataFrame, Engine, path, URI or another source of rules
        The rules, or a rule folder, or the output folder of `build`.
    event_id : str or None
        Name of the event id column, which must be an integer or a string. With None, or with `keep` and no
        column ``event_id``, ids are made up; they may differ each time the DataFrame is computed.
    json : str, optional
        Name of a string column with one JSON object per event, used instead of attribute columns. Allows
        attributes of mixed types.
    at_us : datetime, int or str, optional
        The time for validity windows: a `datetime` with a zone, microseconds since the epoch, or the name of
        the column or member that has each event's own time. By default it is now, for a streaming DataFrame
        the time of each micro-batch, and with a `key` that of `order_by`.
    ids, owners : bool
        Add columns ``id`` and ``owner``.
    room_bytes : int, optional
        Memory budget per host for mapped layouts; by default half of what an executor has beside its heap.
    strict : bool
        Fail at an invalid rule or the first rejected event, instead of returning a row for it.
    keep : list of str, or mapping of str to str
        Columns, or fields such as ``seller.name``, to copy from the event into its result rows; ``*`` stands
        for all columns. A mapping renames them. With `json`, a name that is not a column is a member of the
        event, and is kept as text.
    metadata : bool
        Add the column ``metadata``, with the subscription's metadata as JSON.
    per_event : bool
        Return one row for each event that matched, with the arrays ``handles``, ``ids``, ``owners`` and
        ``metadata``, in the order of the handles.
    envelope : str, optional
        Take JSON events out of this envelope, such as ``sns`` or ``auto``. They share the envelope's id, and
        the column ``entry`` has their position in it.
    skip_invalid_rules : bool
        Leave out invalid rules, with a warning.
    key : str or list of str, optional
        The attribute that says what an event is about. It makes the job a backtest, which returns only the
        rows that a stream with this key would have written if each event had arrived at its own time. They
        also have ``id``, ``owner``, ``key``, ``state`` and ``sequence``.
    order_by : str, optional
        The attribute with the events' times, which a `key` requires. An event without one is rejected. A
        version will do unless a setting measures time.
    cooldown_s, repeat, notify_cleared, key_ttl_s, notify_once, order_ttl_s, event_time, hold_s
        With a `key`: as for `match_stream`, but all times are those of `order_by`.
    notify_new, watch
        Refused: only a cluster's queues have them.

    Returns
    -------
    DataFrame
        ``event_id[, entry], handle[, id][, owner][, metadata][, kept columns], reject``.

    Raises
    ------
    CallerError
        An option is invalid or names a missing column, or no column is an attribute that the rules use.
    StoreError
        The layout cannot be used.
    """
    return _match_frame(**locals())


def _match_frame(
    events: DataFrame,
    layout: RuleSource,
    *,
    event_id: str | None = ID_COLUMN,
    json: str | None = None,
    keep: Keep = (),
    **options: Any,
) -> DataFrame:
    timing = Timing.of(options.pop("at_us"), **{name: options.pop(name) for name in SETTING_NAMES})
    generation = timing.open_rules(
        layout, events.sparkSession, options["ids"], options["owners"], json is None
    )
    names = kept_names(keep)
    event_id = id_column(events, event_id, names)
    job = plan_job(
        generation, lambda rules: frame_input(events, timing.needs(rules, event_id, (), names), json)
    )
    result = _run(job, timing, **options)
    if events.isStreaming and not isinstance(layout, LayoutGeneration | list | tuple):
        warn(
            "This stream keeps the rules as they are now, and does not follow later changes or "
            "builds. Use `match_stream` to match each micro-batch against the newest rules.",
            PubSubWarning,
            may_raise=False,
        )
    return result


def match_files(
    session: SparkSession,
    paths: Sequence[str],
    layout: RuleSource,
    *,
    event_id: str | None = ID_COLUMN,
    at_us: At = None,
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
    notify_new: bool = False,
    watch: str | Sequence[str] | None = None,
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
    layout, at_us, ids, owners, room_bytes, strict, keep, metadata, per_event, envelope, skip_invalid_rules
        As for `match_events`. Kept values of NDJSON and CSV files are text.
    key, order_by, cooldown_s, repeat, notify_cleared, key_ttl_s, notify_once, order_ttl_s, event_time, hold_s
        For a backtest, as for `match_events`.
    notify_new, watch
        Refused: only a cluster's queues have them.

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
    given = locals()
    timing = Timing.of(at_us, **{name: given[name] for name in SETTING_NAMES})
    listing = list_input(session, paths, format)
    generation = timing.open_rules(layout, session, ids, owners, listing.format != "ndjson")
    read = partial(listed_input, session, route=route, tasks=tasks, options=options, csv=csv)

    def plan(listing: Listing) -> Job:
        return plan_job(generation, lambda rules: read(listing, timing.needs(rules, event_id, drop, keep)))

    job = skipping_bad_files(listing, plan)
    chosen: dict[str, Any] = {"ids": ids, "owners": owners, "room_bytes": room_bytes}
    chosen |= {"strict": strict, "metadata": metadata, "per_event": per_event, "envelope": envelope}
    return _run(job, timing, skip_invalid_rules=skip_invalid_rules, **chosen)


def id_column(events: DataFrame, event_id: str | None, keep: Collection[str]) -> str | None:
    """Return the id column to use. A result that has the events' own columns can do without one."""
    if event_id is None or event_id in events.columns:
        return event_id
    in_any_case = [name for name in events.columns if name.lower() == event_id.lower()]
    if len(in_any_case) == 1:
        return str(in_any_case[0])
    return None if keep and event_id == ID_COLUMN else event_id


def explain(layout: RuleSource, room_bytes: int | None = None) -> MatchPlan:
    """Return the plan that a job would follow; its `MatchPlan.explain` says why."""
    spark = SparkSession.getActiveSession()
    return choose_plan(open_rules(layout, spark), room_bytes, spark)


def _run(job: Job, timing: Timing, **options: Any) -> DataFrame:
    for text in job.events.warnings:
        log.warning("%s", text)
    return timing.run(job, **options)
