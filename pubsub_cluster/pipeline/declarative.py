"""Matches in a query function of Spark Declarative Pipelines, where a DataFrame's schema may not be read.

The workers get the types with the rows, and bind the rules to them, which the driver otherwise does.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any, cast

import pyarrow as pa
from pyspark.errors import PySparkException
from pyspark.sql import DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T
from pyspark.sql.pandas.types import from_arrow_type

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.pipeline.io.frames import LINE
from pubsub_cluster.pipeline.io.positions import column_named
from pubsub_cluster.pipeline.layers import layers_of
from pubsub_cluster.pipeline.matching.column import FOUND, RULE_ID, matches_by_row, with_matches
from pubsub_cluster.pipeline.matching.column_types import ColumnTypes, TableColumn
from pubsub_cluster.pipeline.matching.columns import ColumnPacking, columns_in, read_packed
from pubsub_cluster.pipeline.matching.documents import read_documents
from pubsub_cluster.pipeline.matching.reporting import Reporter
from pubsub_cluster.pipeline.matching.result_rows import ResultRows
from pubsub_cluster.pipeline.matching.rule_metadata import read_metadata
from pubsub_cluster.pipeline.matching.shape import Shape, arrow_schema
from pubsub_cluster.pipeline.matching.task import MatchOptions
from pubsub_cluster.pipeline.rules import RuleSource, RuleTable
from pubsub_cluster.pipeline.rules.opening import open_rules, private_folder
from pubsub_cluster.pipeline.rules.problems import invalid_rules_error, left_out_note
from pubsub_cluster.pipeline.spark.features import is_connect
from pubsub_cluster.pipeline.storage.layouts import select_layers
from pubsub_cluster.pipeline.timing import Timing
from pubsub_cluster.pipeline.typed.layers import typed_rules
from pubsub_cluster.storage.layout_folder import LayoutGeneration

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
    source: RuleSource,
    timing: Timing,
    shape: Shape,
    json: str | None,
    keep: Mapping[str, str],
    *,
    strict: bool,
    skip_invalid_rules: bool,
    **others: Any,
) -> DataFrame:
    """Do what `match` does. Invalid rules and missing columns fail the pipeline when it runs."""
    for name in [*filter(others.get, others), *["key"] * bool(timing.settings)]:
        raise CallerError(f"`{name}` cannot be used in a declarative pipeline", remedy="Use an ordinary job.")
    if isinstance(source, DataFrame | RuleTable):
        raise CallerError(
            "a query function of a declarative pipeline may not read a table of rules",
            remedy="Read it outside the function: rules = [row.asDict() for row in table.collect()]",
        )
    rules = open_rules(source, spark := events.sparkSession)
    files = [] if rules.origin is None else filter(Path.is_file, rules.folder.rglob("*"))
    ignores_case = str(spark.conf.get("spark.sql.caseSensitive")).lower() != "true"
    task = _Task(
        rules, {str(file.relative_to(rules.folder)): file.read_bytes() for file in files},
        shape, timing, json is not None, ignores_case, strict, skip_invalid_rules,
    )  # fmt: skip
    rows = F.struct("*") if json is None else F.struct(column_named(json).cast("string").alias(LINE))
    settings = F.struct(
        F.unix_micros(F.current_timestamp()).alias("at_us"),
        # `current_timezone` would ignore a zone that is set for this flow alone.
        F.date_format(F.timestamp_seconds(F.lit(0)), "VV").alias("zone"),
        F.regexp_extract_all(F.typeof(rows), F.lit(_COLLATED), 0).alias("collated"),
    )
    found = with_matches(events, task, task.details, {"rows": rows, "settings": settings})
    added = [F.col(FOUND)[name].alias(RULE_ID if name == "id" else name) for name in shape.details]
    taken = "|".join(map(re.escape, [FOUND, *keep]))
    every = [found.colRegex(f"`(?!(?:{taken})$).*`")] if "*" in keep else []
    named = [column_named(*one.split(".")).alias(name) for one, name in keep.items() if one != "*"]
    return found.select(*every, *named, *added)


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
    timing: Timing
    is_json: bool
    ignores_case: bool
    strict: bool
    skips_invalid: bool
    _made: list[Callable[[pa.RecordBatch], pa.Array]] = field(default_factory=list)  # once for each task

    @property
    def details(self) -> T.StructType:
        kinds = {name: T.LongType() if name == "handle" else T.StringType() for name in self.shape.details}
        return T.StructType([T.StructField(*one) for one in kinds.items()])

    def __call__(self, batch: pa.RecordBatch) -> pa.Array:
        if not self._made:
            self._made.append(self._matcher(batch["rows"].type, batch["settings"][0].as_py()))
        return self._made[0](pa.RecordBatch.from_struct_array(batch["rows"]))

    def _matcher(self, kind: pa.StructType, settings: dict[str, Any]) -> Callable[[pa.RecordBatch], pa.Array]:
        columns = columns_in(cast(T.StructType, from_arrow_type(kind, prefer_timestamp_ntz=True)))
        collations = dict(re.findall(_COLLATED, ",".join(settings["collated"])))
        columns = [_with_collations(column, collations) for column in columns]
        types = ColumnTypes.of(
            [] if self.is_json else columns, settings["zone"], self.ignores_case, not self.is_json
        )
        rules, invalid = typed_rules(layers_of(self._received()), types, None)
        if invalid and not self.skips_invalid:
            raise invalid_rules_error(invalid)
        Reporter(None).report([left_out_note(invalid)] if invalid else [])
        needs = self.timing.needs(rules, None, (), ())
        needs.check_keys(None if self.is_json else columns)
        read = [column.name for column in columns if needs.keeps(column)]
        [selection] = select_layers(None, rules, [tuple(range(len(self.rules.parts)))])
        metadata = read_metadata(rules, None) if self.shape.metadata else ()
        options = MatchOptions(
            settings["at_us"] if (clock := self.timing.clock(types, rules)) is None else clock,
            ResultRows(arrow_schema(self.details), self.shape.details, False, metadata),
            strict=self.strict,
            optional={} if self.is_json else needs.optional(columns),
            needs_ids=False,
        )
        reader = (
            read_documents
            if self.is_json
            else partial(read_packed, ColumnPacking({}, {one: one for one in read}))
        )
        return partial(matches_by_row, reader, selection, options, reports=False)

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
