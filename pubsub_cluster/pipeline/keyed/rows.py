"""Plans on the driver the rows into and out of the task that decides for a keyed stream."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any, NamedTuple

import pyarrow as pa
from pyspark.sql import Column, DataFrame, SparkSession
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError, StoreError
from pubsub_cluster.pipeline.io.positions import column_named
from pubsub_cluster.pipeline.keyed.event_rows import BUCKET, BYTES, LANE, NUMBERS, PLACE, EventRows
from pubsub_cluster.pipeline.keyed.records import OPEN, VALUE
from pubsub_cluster.pipeline.keyed.task import ALERTS, COUNT, FIGURE, Decider
from pubsub_cluster.pipeline.layers import Layers
from pubsub_cluster.pipeline.matching.feeds import EventInput
from pubsub_cluster.pipeline.matching.job import match_input
from pubsub_cluster.pipeline.matching.plan import choose_plan
from pubsub_cluster.pipeline.matching.result_rows import SEQUENCE_COLUMN, STATE_COLUMN, ResultRows
from pubsub_cluster.pipeline.matching.shape import Shape, arrow_schema


def only_bundle(spark: SparkSession, rules: Layers, room_bytes: int | None) -> tuple[tuple[int, ...], ...]:
    """Return the bundles of the rules, or raise `CallerError` or `StoreError` if they cannot make alerts."""
    if not all(one.has_directory for one in rules.part_facts()):
        raise StoreError(
            "a job with a `key` needs rules that were built after release 0.3.0",
            seen=rules.layouts[0].location,
            remedy="Build them again: pubsub-cluster pipeline build",
        )
    if len(bundles := choose_plan(rules.layouts[0], room_bytes, spark).bundles) > 1:
        raise CallerError(
            "a job with a `key` needs a catalogue that fits into a host's memory",
            seen=f"{len(bundles)} bundles",
            limit=1,
            remedy="Give the executors more memory, or divide the rules among several jobs.",
        )
    return bundles


class AlertRows(NamedTuple):
    """The steps from an input to a result of some shape."""

    events: EventInput
    rules: Layers
    shape: Shape

    @property
    def decided_type(self) -> T.StructType:
        """The columns that a `Decider` returns."""
        fields = [one for one in self._result_fields() if one.name not in self.shape.detail_columns]
        fields += _fields(T.LongType(), BUCKET, COUNT) + _fields(T.BinaryType(), VALUE, OPEN)
        fields += _fields(T.StringType(), FIGURE) + _fields(T.ArrayType(self._details_type()), ALERTS)
        return T.StructType(fields)

    def for_decider(self) -> tuple[ResultRows, ResultRows]:
        """Return `Decider.rows` and `Decider.details`."""
        details = self.shape.rows(self.events, self.rules)
        details = details._replace(schema=arrow_schema(self._details_type()), per_event=False)
        return ResultRows(arrow_schema(self.decided_type)), details

    def matched(self, describe: Callable[[ResultRows], EventRows], **options: Any) -> DataFrame:
        """Return a row for each valid event, and the rejects. `options` are for `match_input`."""
        of_alerts = {STATE_COLUMN, SEQUENCE_COLUMN, *self.shape.detail_columns}
        fields = [one for one in self.shape.result_type(self.events, self.rules) if one.name not in of_alerts]
        kind = T.StructType([*fields, *_fields(T.LongType(), *NUMBERS), *_fields(T.BinaryType(), *BYTES)])
        rows = describe(ResultRows(arrow_schema(kind)))
        return match_input(self.events, self.rules, self.shape, result_type=kind, describe=rows, **options)

    def decided(self, by_key: DataFrame, order: Iterable[Column | str], decider: Decider) -> DataFrame:
        """Run the tasks on rows that are partitioned by `BUCKET`; `order` sorts those of one."""
        names = by_key.columns

        def decide(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
            return decider(pa.RecordBatch.from_arrays(one.columns, names) for one in batches)

        # mapInArrow would take a kept column such as ``seller.name`` for a field.
        rows = by_key.sortWithinPartitions(BUCKET, *order).toDF(*[f"c{at}" for at in range(len(names))])
        return rows.mapInArrow(decide, self.decided_type)

    def expanded(self, decided: DataFrame) -> DataFrame:
        """Return the result, given the rows that have `ALERTS`, a reject or a tally."""
        shape = self.shape
        rows = decided if shape.per_event else decided.withColumn(ALERTS, F.explode_outer(ALERTS))
        details = {name: F.col(f"{ALERTS}.{own}").alias(name) for name, own in shape.detail_columns.items()}
        names = (one.name for one in self._result_fields())
        return rows.select([details[name] if name in details else column_named(name) for name in names])

    def _result_fields(self) -> list[T.StructField]:
        fields = self.shape.result_type(self.events, self.rules)
        return [one for one in fields if one.name not in (LANE, PLACE)]

    def _details_type(self) -> T.StructType:
        handle, *texts = self.shape.details
        return T.StructType([*_fields(T.LongType(), handle), *_fields(T.StringType(), *texts)])


def _fields(kind: T.DataType, *names: str) -> list[T.StructField]:
    return [T.StructField(name, kind) for name in names]
