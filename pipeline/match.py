"""Matches a table of events against a catalogue on Spark, with the same results as a cluster.

`match_events` takes a DataFrame and sends its attributes to Python workers as arrays
(`pipeline.matching.columns`). `match_files` lets workers read Parquet row groups directly, bypassing the JVM.
Both run the cluster's engine over memory-mapped layout files (`pipeline.matching.engine`).

A result row is a match, unless ``reject`` is set: then it holds a JSON description of events or a file that
could not be matched. `pipeline.results` separates the two.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import pyarrow as pa
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.language.errors import CallerError
from pubsub_cluster.pipeline.io.parquet_files import find_files
from pubsub_cluster.pipeline.matching.columns import ID_COLUMN, pack_columns
from pubsub_cluster.pipeline.matching.engine import Selection
from pubsub_cluster.pipeline.matching.plan import Plan, assign_files, choose_plan
from pubsub_cluster.pipeline.matching.task import (
    BUNDLE_COLUMN,
    JSON_COLUMN,
    FileEvents,
    MatchOptions,
    match_batches,
    match_slices,
)
from pubsub_cluster.pipeline.outputs import with_inputs
from pubsub_cluster.pipeline.results import matches
from pubsub_cluster.shm.files.layout_folder import (
    MANIFEST_FILE,
    LayoutGeneration,
    open_folder,
    part_attributes,
)


def match(events: DataFrame, layout: str | Path, **options: Any) -> DataFrame:
    """Return the matches of a DataFrame's events. Takes the options of `match_events`.

    Events that violate the schema are omitted; use `match_events` to have them reported.
    """
    return events.transform(lambda given: matches(match_events(given, layout, **options)))


def match_events(
    events: DataFrame,
    layout: str | Path | LayoutGeneration,
    *,
    event_id: str = ID_COLUMN,
    json: str | None = None,
    at_us: int | None = None,
    ids: bool = False,
    owners: bool = False,
    room_bytes: int | None = None,
) -> DataFrame:
    """Match the events of a DataFrame.

    Parameters
    ----------
    events : DataFrame
        One column per attribute (null for a missing value) and an event id column.
    layout : path or LayoutGeneration
        Output folder of ``pipeline build``, at this path on every host.
    event_id : str
        Name of the event id column, which must be an integer or a string.
    json : str, optional
        Name of a string column with one JSON object per event, used instead of attribute columns. Allows
        attributes of mixed types.
    at_us : int, optional
        Time at which validity windows are evaluated, in microseconds since the epoch; now by default.
    ids, owners : bool
        Add columns ``id`` and ``owner``.
    room_bytes : int, optional
        Memory budget per host for mapped layouts; half of this machine's memory by default.

    Returns
    -------
    DataFrame
        ``event_id, handle long[, id string][, owner string], reject string``.

    Raises
    ------
    CallerError
        The event id column is missing, or no column is an attribute used by the subscriptions.
    StoreError
        The layout cannot be used.
    """
    generation = _opened(layout)
    kind = _id_type(events, event_id)
    plan = choose_plan(generation, room_bytes)
    where = None
    if json is not None:
        texts = F.col(json).cast("string").alias(JSON_COLUMN)
        packed = events.select(F.col(event_id).alias(ID_COLUMN), texts)
    else:
        attributes = _attributes(generation)
        known = [name for name in events.columns if name in attributes and name != event_id]
        _check_attributes(known, attributes, events.columns)
        packed, where = pack_columns(events, attributes, event_id)
    if len(plan.bundles) > 1:
        bundles = F.explode(F.array(*(F.lit(number) for number in range(len(plan.bundles)))))
        packed = packed.withColumn(BUNDLE_COLUMN, bundles)
        packed = packed.repartitionByRange(len(plan.bundles), BUNDLE_COLUMN)
    answer = MatchOptions(_now_us(at_us), ids, owners)
    work = partial(match_batches, selections=_selections(generation, plan), where=where, answer=answer)
    return with_inputs(packed.mapInArrow(work, _result_type(kind, answer)), [generation.folder])


def match_files(
    session: SparkSession,
    paths: Sequence[str],
    layout: str | Path | LayoutGeneration,
    *,
    event_id: str | None = ID_COLUMN,
    at_us: int | None = None,
    ids: bool = False,
    owners: bool = False,
    room_bytes: int | None = None,
    tasks: int | None = None,
) -> DataFrame:
    """Match the events in Parquet files, read directly by the workers.

    Parameters
    ----------
    session : SparkSession
    paths : sequence of str
        Files or folders at the same path on every host, or URLs supported by pyarrow.
    event_id : str or None
        Name of the event id column. With None, ids are ``file << 40 | row``, files sorted by path.
    tasks : int, optional
        Approximate number of tasks; derived from the input size by default.
    layout, at_us, ids, owners, room_bytes
        As for `match_events`.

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
    files = find_files(paths)
    given: dict[str, Any] = {"event_id": event_id, "at_us": at_us, "ids": ids, "owners": owners}
    given |= {"room_bytes": room_bytes, "tasks": tasks}
    return match_found(session, files.sizes, files.schema(), layout, **given)


def match_found(
    session: SparkSession,
    sizes: dict[str, int],
    schema: pa.Schema,
    layout: str | Path | LayoutGeneration,
    *,
    event_id: str | None = ID_COLUMN,
    at_us: int | None = None,
    ids: bool = False,
    owners: bool = False,
    room_bytes: int | None = None,
    tasks: int | None = None,
) -> DataFrame:
    """Like `match_files`, for files that have already been listed.

    Parameters
    ----------
    session : SparkSession
    sizes : dict of str to int
        Bytes by path.
    schema : pyarrow.Schema
        Expected schema. Files that do not conform are skipped and reported.
    layout, event_id, at_us, ids, owners, room_bytes, tasks
        As for `match_files`.

    Raises
    ------
    CallerError
        A required column is missing or has an unsupported type.
    StoreError
        The layout cannot be used.
    """
    generation = _opened(layout)
    expected, id_type = _expected(schema, _attributes(generation), event_id)
    plan = choose_plan(generation, room_bytes)
    answer = MatchOptions(_now_us(at_us), ids, owners)
    assigned = assign_files(sizes, _cores(session), tasks)
    units = [(bundle, slices) for bundle in range(len(plan.bundles)) for slices in assigned]
    work = partial(
        match_slices,
        units=units,
        selections=_selections(generation, plan),
        events=FileEvents(expected, event_id),
        answer=answer,
    )
    numbers = session.range(0, len(units), 1, max(len(units), 1))
    return with_inputs(numbers.mapInArrow(work, _result_type(id_type, answer)), [*sizes, generation.folder])


def explain(layout: str | Path | LayoutGeneration, room_bytes: int | None = None) -> Plan:
    """Return the plan that a job would follow; its `Plan.explain` says why."""
    return choose_plan(_opened(layout), room_bytes)


def _opened(layout: str | Path | LayoutGeneration) -> LayoutGeneration:
    return layout if isinstance(layout, LayoutGeneration) else open_folder(Path(layout).absolute())


def _now_us(at_us: int | None) -> int:
    return time.time_ns() // 1_000 if at_us is None else at_us


def _cores(session: SparkSession) -> int:
    return int(session.conf.get("spark.sql.shuffle.partitions", "2") or 2)


def _attributes(generation: LayoutGeneration) -> frozenset[str]:
    """Return the attributes that the subscriptions use."""
    return frozenset(name for path in generation.paths for name in part_attributes(path))


def _selections(generation: LayoutGeneration, plan: Plan) -> tuple[Selection, ...]:
    root = str(generation.folder.parent)
    made_ns = (generation.folder / MANIFEST_FILE).stat().st_mtime_ns
    return tuple(Selection(root, generation.generation, made_ns, bundle) for bundle in plan.bundles)


def _id_type(events: DataFrame, event_id: str) -> T.DataType:
    if event_id not in events.columns:
        raise CallerError(
            "the event id column is missing",
            seen=events.columns,
            limit=event_id,
            remedy="Add the column, or set `event_id` to a column that identifies each event.",
        )
    kind = events.schema[event_id].dataType
    if isinstance(kind, T.StringType | T.IntegralType):
        return kind
    raise CallerError(
        f"the event id column {event_id!r} has an unsupported type",
        seen=kind.simpleString(),
        limit="an integer type or string",
        remedy="Cast it.",
    )


def _check_attributes(known: Iterable[str], attributes: frozenset[str], columns: Sequence[str]) -> None:
    if not known and attributes:
        raise CallerError(
            "no event column matches an attribute used by the subscriptions",
            seen=list(columns),
            limit=sorted(attributes)[:20],
            remedy="Rename the columns: pipeline prepare events --map OLD=NEW",
        )


def _expected(
    schema: pa.Schema, attributes: frozenset[str], event_id: str | None
) -> tuple[dict[str, pa.DataType], T.DataType]:
    """Return the columns that every file must have, and the type of ids."""
    expected = {name: schema.field(name).type for name in schema.names if name in attributes}
    _check_attributes(expected, attributes, schema.names)
    if event_id is None:
        return expected, T.LongType()
    if event_id not in schema.names:
        raise CallerError(
            "the event id column is missing",
            seen=schema.names,
            limit=event_id,
            remedy="Set `event_id` to another column, or to None (--event-id '') to number the events.",
        )
    kind = schema.field(event_id).type
    expected[event_id] = kind
    if pa.types.is_integer(kind):
        return expected, T.LongType()
    if pa.types.is_string(kind) or pa.types.is_large_string(kind):
        return expected, T.StringType()
    raise CallerError(
        f"the event id column {event_id!r} has an unsupported type",
        seen=str(kind),
        limit="an integer type or string",
    )


def _result_type(id_type: T.DataType, answer: MatchOptions) -> T.StructType:
    fields = [T.StructField(ID_COLUMN, id_type), T.StructField("handle", T.LongType())]
    if answer.ids:
        fields.append(T.StructField("id", T.StringType()))
    if answer.owners:
        fields.append(T.StructField("owner", T.StringType()))
    return T.StructType([*fields, T.StructField("reject", T.StringType())])
