"""Matches in a query function of Spark Declarative Pipelines, where a DataFrame's schema may not be read.

`mapInArrow` needs the schema, so here a scalar Arrow function returns the matches of each row as an array.
The workers get the types with the rows, and bind the rules to them, which the driver otherwise does.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, cast

import numpy as np
import pyarrow as pa
from pyspark.errors import PySparkException
from pyspark.sql import Column, DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T
from pyspark.sql.pandas.types import from_arrow_type

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.pipeline.io.positions import column_named
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.layers import layers_of
from pubsub_cluster.pipeline.matching.column_types import ColumnTypes, TableColumn
from pubsub_cluster.pipeline.matching.columns import columns_in
from pubsub_cluster.pipeline.matching.event_clock import EventClock
from pubsub_cluster.pipeline.matching.events import Events, json_payload, table_events
from pubsub_cluster.pipeline.matching.job import needs_of
from pubsub_cluster.pipeline.matching.kept import Keep, kept_names
from pubsub_cluster.pipeline.matching.reporting import Reporter
from pubsub_cluster.pipeline.matching.result_rows import ID_COLUMN, REJECT_COLUMN, ResultRows
from pubsub_cluster.pipeline.matching.rule_metadata import read_metadata
from pubsub_cluster.pipeline.matching.shape import Shape, arrow_schema
from pubsub_cluster.pipeline.matching.task import MatchOptions, match_batches
from pubsub_cluster.pipeline.rules import RuleSource, RuleTable
from pubsub_cluster.pipeline.rules.opening import open_rules, private_folder
from pubsub_cluster.pipeline.rules.problems import invalid_rules_error, left_out_note
from pubsub_cluster.pipeline.spark.features import is_connect
from pubsub_cluster.pipeline.storage.layouts import select_layers
from pubsub_cluster.pipeline.timing import At, read_at
from pubsub_cluster.pipeline.typed.layers import typed_rules
from pubsub_cluster.storage.layout_folder import LayoutGeneration

_ID, _FOUND, _ROW = "__psc_id", "__psc_found", "__psc_row"
_COLLATED = r"([^<>,:]+):(?:array<)*string collate (\w+)"
"""Finds the fields with a collation in the name of a struct's type. Arrow does not carry collations."""
_unpacked: dict[Path, LayoutGeneration] = {}


def is_declarative(events: DataFrame) -> bool:
    """Return whether this is a query function of a declarative pipeline."""
    try:
        _ = is_connect(events.sparkSession) and events.schema
    except PySparkException as error:
        if error.getCondition() != "ATTEMPT_ANALYSIS_IN_PIPELINE_QUERY_FUNCTION":
            raise
        return True
    return False


def match_declaratively(
    events: DataFrame,
    layout: RuleSource,
    *,
    event_id: str | None,
    json: str | None,
    at_us: At,
    keep: Keep,
    ids: bool,
    owners: bool,
    metadata: bool,
    per_event: bool,
    strict: bool,
    skip_invalid_rules: bool,
    **others: Any,
) -> DataFrame:
    """Do what `match` does. Invalid rules and missing columns fail the pipeline when it runs."""
    for name in filter(others.get, others):
        raise CallerError(f"`{name}` cannot be used in a declarative pipeline", remedy="Use an ordinary job.")
    if isinstance(layout, DataFrame | RuleTable):
        raise CallerError(
            "a query function of a declarative pipeline may not read a table of rules",
            remedy="Read it outside the function: rules = [row.asDict() for row in table.collect()]",
        )
    spark, names, at = events.sparkSession, kept_names(keep), read_at(at_us)
    clock = at if isinstance(at, str) else None
    rules, shape = open_rules(layout, spark), Shape(ids, owners, metadata, per_event)
    files = [] if rules.origin is None else filter(Path.is_file, rules.folder.rglob("*"))
    ignores_case = str(spark.conf.get("spark.sql.caseSensitive")).lower() != "true"
    task = _Task(
        rules, {str(file.relative_to(rules.folder)): file.read_bytes() for file in files},
        shape, clock, json is not None, ignores_case, strict, skip_invalid_rules,
    )  # fmt: skip

    def find(batches: Iterator[tuple[pa.Array, pa.Array]]) -> Iterator[pa.Array]:
        return task(batches)

    rows = F.struct("*") if json is None else F.struct(column_named(json).cast("string"))
    own_id = F.expr("uuid()") if event_id is None else column_named(event_id)
    settings = F.struct(
        F.col(_ID).cast("string").alias("id"),
        (F.lit(at) if isinstance(at, int) else F.unix_micros(F.current_timestamp())).alias("at_us"),
        # `current_timezone` would ignore a zone that is set for this flow alone.
        F.date_format(F.timestamp_seconds(F.lit(0)), "VV").alias("zone"),
        F.regexp_extract_all(F.typeof(rows), F.lit(_COLLATED), 0).alias("collated"),
    )
    # The name is in pyspark's module, but not in its type stubs.
    function = cast(Any, F).arrow_udf(find, T.ArrayType(task.details))
    numbered = events.withColumn(_ID, own_id)
    found = numbered.withColumn(_FOUND, function.asNondeterministic()(rows, settings))
    found = found.where(F.size(_FOUND) > 0) if per_event else found.withColumn(_FOUND, F.explode(_FOUND))
    details = [F.col(f"{_FOUND}.{own}").alias(name) for name, own in shape.detail_columns.items()]
    return found.select(F.col(_ID).alias(ID_COLUMN), *details, *_kept(found, names))


def _kept(found: DataFrame, names: Mapping[str, str]) -> Iterator[Column]:
    if "*" in names:
        taken = "|".join(map(re.escape, [ID_COLUMN, *names]))
        yield found.colRegex(f"`(?!(?:{taken})$|__psc_).*`")
    for source, name in names.items():
        if source != "*" and (source, name) != (ID_COLUMN, ID_COLUMN):
            yield column_named(*source.split(".")).alias(name)


def _with_collations(column: TableColumn, by_field: Mapping[str, str]) -> TableColumn:
    types = (
        (name, one._replace(collation=by_field.get(name.rpartition(".")[2], "")))
        for name, one in column.types
    )
    return column._replace(types=tuple(types))


@dataclass(frozen=True)
class _Task:
    """The function of the workers. Rules that the client has compiled travel with it, as `files`."""

    rules: LayoutGeneration
    files: Mapping[str, bytes]
    shape: Shape
    clock: str | None
    is_json: bool
    ignores_case: bool
    strict: bool
    skips_invalid: bool

    @property
    def details(self) -> T.StructType:
        kinds = {name: T.LongType() if name == "handle" else T.StringType() for name in self.shape.details}
        return T.StructType([T.StructField(*one) for one in kinds.items()])

    def __call__(self, batches: Iterable[tuple[pa.Array, pa.Array]]) -> Iterator[pa.Array]:
        match = None
        for rows, settings in batches:
            match = match or self._matcher(rows.type, settings[0].as_py())
            found = match(rows, settings.field("id"))
            row = found[_ROW].to_numpy()
            items = found.select(self.shape.details).take(row.argsort(kind="stable")).to_struct_array()
            offsets = np.append(0, np.bincount(row, minlength=len(rows)).cumsum())
            yield pa.ListArray.from_arrays(pa.array(offsets, pa.int32()), items.combine_chunks())

    def _matcher(
        self, kind: pa.StructType, settings: dict[str, Any]
    ) -> Callable[[pa.Array, pa.Array], pa.Table]:
        columns = columns_in(cast(T.StructType, from_arrow_type(kind, prefer_timestamp_ntz=True)))
        collations = dict(re.findall(_COLLATED, ",".join(settings["collated"])))
        columns = [_with_collations(column, collations) for column in columns]
        typed = None if self.is_json else ColumnTypes.of(columns, settings["zone"], self.ignores_case)
        rules, invalid = typed_rules(layers_of(self._received()), typed, None)
        if invalid and not self.skips_invalid:
            raise invalid_rules_error(invalid)
        Reporter(None).report([left_out_note(invalid)] if invalid else [])
        needs, at_us = needs_of(rules, None, clock=self.clock), settings["at_us"]
        needs.check_keys(None if self.is_json else columns)
        at_us = at_us if self.clock is None else EventClock(self.clock, rules.schema, at_us)
        read = [column.name for column in columns if needs.keeps(column)]
        [selection] = select_layers(None, rules, [tuple(range(len(self.rules.parts)))])
        own = [(ID_COLUMN, pa.string()), (_ROW, pa.int64()), (REJECT_COLUMN, pa.string())]
        schema = pa.schema([*own, *arrow_schema(self.details)])
        result = ResultRows(
            schema, self.shape.details, False, read_metadata(rules, None) if self.shape.metadata else ()
        )
        optional = {} if self.is_json else needs.optional(columns)
        options = MatchOptions(at_us, result, {_ROW: _ROW}, strict=self.strict, optional=optional)

        def events(rows: pa.Array, ids: pa.Array, _: object, rejects: Rejects) -> Iterator[Events]:
            whole = (
                [Events(json_payload(rows.field(0)), ids)]
                if self.is_json
                else table_events({name: rows.field(name) for name in read}, ids, None, None, rejects)
            )
            return (one._replace(kept={_ROW: pa.array(np.arange(len(rows)))}) for one in whole)

        def match(rows: pa.Array, ids: pa.Array) -> pa.Table:
            batches = match_batches(iter(()), partial(events, rows, ids), selection, options, reports=False)
            return pa.Table.from_batches(batches, schema)

        return match

    def _received(self) -> LayoutGeneration:
        if not self.files:
            return self.rules
        if (known := _unpacked.get(self.rules.folder)) is None:
            folder = private_folder() / self.rules.folder.name
            for name, content in self.files.items():
                (folder / name).parent.mkdir(parents=True, exist_ok=True)
                (folder / name).write_bytes(content)
            known = _unpacked[self.rules.folder] = self.rules._replace(folder=folder, origin=None)
        return known
