"""Matches a table of events against a catalogue on Spark, with the same results as a cluster.

All functions run the cluster's engine over memory-mapped layout files (`pipeline.matching.engine`). `match`
adds columns to a DataFrame's own. `match_events` and `match_files` make a table of their own, in which a row
is a match unless ``reject`` is set: then it holds a JSON description of events or a file that could not be
matched, or of an invalid rule. `pipeline.results` separates the two.
"""

import logging
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import Any, cast

from pyspark.sql import DataFrame, SparkSession
from pyspark.sql.types import StructType

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.pipeline.declarative import is_declarative, match_declaratively
from pubsub_cluster.pipeline.io.listing import Listing, list_input, skipping_bad_files
from pubsub_cluster.pipeline.io.positions import column_named
from pubsub_cluster.pipeline.keyed.settings import SETTING_NAMES
from pubsub_cluster.pipeline.matching.column import FOUND, RULE_ID, match_rows
from pubsub_cluster.pipeline.matching.columns import ID_COLUMN
from pubsub_cluster.pipeline.matching.feeds import frame_input, listed_input
from pubsub_cluster.pipeline.matching.kept import Keep, has_column, kept_column, kept_names, kept_types
from pubsub_cluster.pipeline.matching.plan import MatchPlan, choose_plan
from pubsub_cluster.pipeline.matching.shape import Shape
from pubsub_cluster.pipeline.planning import Job, plan_job
from pubsub_cluster.pipeline.rules import RuleSource, open_rules
from pubsub_cluster.pipeline.timing import At, Timing
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.storage.layout_folder import LayoutGeneration

log = logging.getLogger("pubsub_cluster.pipeline")


def match(
    events: DataFrame,
    rules: RuleSource,
    *,
    json: str | None = None,
    at_us: At = None,
    keep: Keep = "*",
    ids: bool | None = None,
    owners: bool = False,
    metadata: bool = False,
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
    hold_s: float | None = None,
    notify_new: bool = False,
    watch: str | Sequence[str] | None = None,
) -> DataFrame:
    """Return each row of a DataFrame with the column ``rule_id``, once for each rule that it matches.

    Parameters
    ----------
    events : DataFrame
        One column per attribute (null for a missing value). A streaming DataFrame keeps the rules as they are
        now; `match_stream` follows their changes.
    rules : mapping, list, DataFrame, Engine, path, URI or another source of rules
        The rules, or a rule folder, or the output folder of `build`. A mapping has each id's condition.
    json : str, optional
        Name of a string column with one JSON object per event, used instead of attribute columns. Allows
        attributes of mixed types.
    at_us : datetime, int or str, optional
        The time for validity windows: a `datetime` with a zone, microseconds since the epoch, or the name of
        the column or member that has each event's own time. By default it is now, for a streaming DataFrame
        the time of each micro-batch, and with a `key` that of `order_by`.
    keep : list of str, or mapping of str to str
        Columns, or fields such as ``seller.name``, that the result has; ``*`` stands for all columns. A
        mapping renames them. With `json`, a name that is not a column is a member of the event, and is kept
        as text. A column that has the name of an added one, such as ``state``, gets the prefix ``event_``.
    ids : bool, optional
        With False, the rule's number ``handle`` replaces its id. With True, a table of rules must have the
        column ``id``.
    owners, metadata : bool
        Add the rule's ``owner``, and its ``metadata`` as JSON.
    envelope : str, optional
        Take JSON events out of this envelope, such as ``sns`` or ``auto``. The column ``entry`` has their
        position in it.
    room_bytes : int, optional
        Memory budget per host for mapped layouts; by default half of what an executor has beside its heap.
    strict : bool
        Fail at the first invalid event. With False, it is left out.
    skip_invalid_rules : bool
        Leave out invalid rules, with a warning.
    key : str or list of str, optional
        The attribute that says what an event is about. It makes the job a backtest, which returns only the
        rows that a stream with this key would have written. They also have ``key``, ``state`` and
        ``sequence``.
    order_by : str, optional
        The attribute with the events' times, which a `key` requires. An event without one is invalid. A
        version will do unless a setting measures time.
    cooldown_s, repeat, notify_cleared, key_ttl_s, notify_once, order_ttl_s, hold_s
        With a `key`: as for `match_stream`. No key is forgotten unless `key_ttl_s` is given.
    notify_new, watch
        Refused: only a cluster's queues have them.

    Raises
    ------
    CallerError
        A rule is invalid, or an option is invalid or names a missing column.
    StoreError
        The rules cannot be read.
    """
    timing, shape, options = _read_options(locals())
    shape, names = shape._replace(is_bare=True), kept_names(keep)
    if is_declarative(events):
        return match_declaratively(events, rules, timing, shape, json, names, **options)
    generation = _open_rules(events, rules, timing, ids, owners, json)
    is_column = partial(has_column, events)
    if json is None:
        kept_types([events], names.keys() - {"*"})  # it refuses a missing column
    every = {name: name for name in events.columns if names.get("*")}
    names = every | {source: name for source, name in names.items() if source != "*"}
    # Only a backtest sends the kept columns to Python. Their numbers cannot collide with its own names.
    sent = {one: f"_{at}" for at, one in enumerate(names) if timing.settings or not is_column(one)}
    job = plan_job(generation, lambda rules: frame_input(events, timing.needs(rules, None, (), sent), json))
    found = timing.run(job, shape, partial(match_rows, events, json), **options)
    path = () if timing.settings else (FOUND,)
    kind = found.schema if timing.settings else cast(StructType, found.schema[FOUND].dataType)
    added = {RULE_ID if one == "id" else one: one for one in kind.names if one not in sent.values()}
    details = [column_named(*path, own).alias(name) for name, own in added.items()]
    if names == every and every and not sent and added.keys().isdisjoint(map(str.lower, names)):
        return found.select("*", *details).drop(FOUND)  # after a join, two columns may have one name
    columns = []
    for source, name in names.items():
        column = column_named(*path, sent[source]) if source in sent else kept_column(events, source)
        if name.lower() in added and name != source:
            raise CallerError("a kept column has the same name as a column of the result", seen=name)
        name = f"event_{name}" if name.lower() in added else name
        columns.append(column.alias(name))
    return found.select(*columns, *details)


def match_events(
    events: DataFrame,
    rules: RuleSource,
    *,
    event_id: str | None = ID_COLUMN,
    json: str | None = None,
    at_us: At = None,
    ids: bool | None = None,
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
    hold_s: float | None = None,
    notify_new: bool = False,
    watch: str | Sequence[str] | None = None,
) -> DataFrame:
    """Match the events of a DataFrame, and return rejected events and invalid rules as rows too.

    Parameters
    ----------
    event_id : str or None
        Name of the event id column, which must be an integer or a string. With None, or without a column
        ``event_id``, ids are made up; they may differ each time the DataFrame is computed.
    ids : bool, optional
        With False, the result has only the rule's ``handle``, and not its ``id``.
    strict : bool
        Fail at an invalid rule or the first rejected event, instead of returning a row for it.
    keep : list of str, or mapping of str to str
        As for `match`, but none by default. A name that the result has already is refused.
    per_event : bool
        Return one row for each event that matched, with the arrays ``handles``, ``ids``, ``owners`` and
        ``metadata``, in the order of the handles.
    events, rules, json, at_us, owners, metadata, envelope, room_bytes, skip_invalid_rules
        As for `match`.
    key, order_by, cooldown_s, repeat, notify_cleared, key_ttl_s, notify_once, order_ttl_s, hold_s
        For a backtest, as for `match`. Its rows always have ``id`` and ``owner``.
    notify_new, watch
        Refused: only a cluster's queues have them.

    Returns
    -------
    DataFrame
        ``event_id[, entry], handle[, id][, owner][, metadata][, kept columns], reject``.

    Raises
    ------
    CallerError
        An option is invalid or names a missing column.
    StoreError
        The layout cannot be used.
    """
    timing, shape, options = _read_options(locals())
    generation, event_id = _open_rules(events, rules, timing, ids, owners, json), id_column(events, event_id)
    job = plan_job(
        generation, lambda rules: frame_input(events, timing.needs(rules, event_id, (), keep), json)
    )
    return _run(job, timing, shape, options)


def _read_options(given: dict[str, Any]) -> tuple[Timing, Shape, dict[str, Any]]:
    timing = Timing.of(given["at_us"], **{name: given[name] for name in SETTING_NAMES})
    shape = Shape(
        given["ids"] is not False, given["owners"], given["metadata"], given.get("per_event", False)
    )
    options = {name: given[name] for name in ("envelope", "room_bytes", "strict", "skip_invalid_rules")}
    return timing, shape, options


def _open_rules(
    events: DataFrame, rules: RuleSource, timing: Timing, ids: bool | None, owners: bool, json: str | None
) -> LayoutGeneration:
    if events.isStreaming and not isinstance(rules, LayoutGeneration | list | tuple | Mapping):
        warn(
            "This stream keeps the rules as they are now, and does not follow later changes or "
            "builds. Use `match_stream` to match each micro-batch against the newest rules.",
            PubSubWarning,
            may_raise=False,
        )
    return timing.open_rules(rules, events.sparkSession, ids, owners, json is None)


def match_files(
    session: SparkSession,
    paths: Sequence[str],
    rules: RuleSource,
    *,
    event_id: str | None = ID_COLUMN,
    at_us: At = None,
    ids: bool | None = None,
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
        Name of the event id column. With None, or in a table without ``event_id``, ids are
        ``file << 40 | row``, files sorted by path. A JSON event without ``event_id`` has the id null.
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
    rules, at_us, ids, owners, room_bytes, strict, keep, metadata, per_event, envelope, skip_invalid_rules
        As for `match_events`. Kept values of NDJSON and CSV files are text.
    key, order_by, cooldown_s, repeat, notify_cleared, key_ttl_s, notify_once, order_ttl_s, hold_s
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
    timing, shape, chosen = _read_options(locals())
    listing = list_input(session, paths, format)
    generation = timing.open_rules(rules, session, ids, owners, listing.format != "ndjson")
    read = partial(listed_input, session, route=route, tasks=tasks, options=options, csv=csv)

    def plan(listing: Listing) -> Job:
        return plan_job(generation, lambda rules: read(listing, timing.needs(rules, event_id, drop, keep)))

    return _run(skipping_bad_files(listing, plan), timing, shape, chosen)


def id_column(events: DataFrame, event_id: str | None) -> str | None:
    """Return the id column to use; None to make ids up."""
    if event_id is None or event_id in events.columns:
        return event_id
    in_any_case = [name for name in events.columns if name.lower() == event_id.lower()]
    if len(in_any_case) == 1:
        return str(in_any_case[0])
    return None if event_id == ID_COLUMN else event_id


def explain(rules: RuleSource, room_bytes: int | None = None) -> MatchPlan:
    """Return the plan that a job would follow; its `MatchPlan.explain` says why."""
    spark = SparkSession.getActiveSession()
    return choose_plan(open_rules(rules, spark), room_bytes, spark)


def _run(job: Job, timing: Timing, shape: Shape, options: dict[str, Any]) -> DataFrame:
    for text in job.events.warnings:
        log.warning("%s", text)
    return timing.run(job, shape, **options)
