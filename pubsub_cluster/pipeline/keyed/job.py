"""Turns the events of a micro-batch into alerts. Every step runs on the executors.

1. Match the events where they are read, and make one row of each (`event_rows`).
2. Get the state of their keys from the checkpoint (`state`).
3. Bring events and state together by key, and apply `pubsub_cluster.alerts` (`task`).
4. Store the alerts and the changes of the state, for the output and for the next micro-batch.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, tzinfo
from typing import Any

import pyarrow as pa
from pyspark.sql import DataFrame, Observation, SparkSession
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.alerts.keys import Spelling
from pubsub_cluster.alerts.ordering import zone_of
from pubsub_cluster.base.errors import CallerError, StoreError
from pubsub_cluster.pipeline.io.positions import column_named
from pubsub_cluster.pipeline.keyed.event_rows import BUCKET, BYTES, LANE, NUMBERS, PLACE, EventRows
from pubsub_cluster.pipeline.keyed.migration import OLD_DIR, migrate
from pubsub_cluster.pipeline.keyed.ordering import FIGURES
from pubsub_cluster.pipeline.keyed.records import VALUE, WRITTEN_BY
from pubsub_cluster.pipeline.keyed.state import KIND, PARQUET, Run, State, incomplete, kept_count
from pubsub_cluster.pipeline.keyed.task import ALERTS, COUNT, FIGURE, Decider
from pubsub_cluster.pipeline.layers import Layers
from pubsub_cluster.pipeline.matching.feeds import EventInput
from pubsub_cluster.pipeline.matching.job import match_input
from pubsub_cluster.pipeline.matching.plan import choose_plan
from pubsub_cluster.pipeline.matching.result_rows import (
    ENTRY_COLUMN,
    SEQUENCE_COLUMN,
    STATE_COLUMN,
    ResultRows,
)
from pubsub_cluster.pipeline.matching.shape import Shape, arrow_schema
from pubsub_cluster.pipeline.storage.files import Location, names_in, read_own, remove, spark_path
from pubsub_cluster.pipeline.storage.layouts import select_layers
from pubsub_cluster.pipeline.streaming.order import Order, partition_of
from pubsub_cluster.pipeline.streaming.records import BatchRecord, read_batch
from pubsub_cluster.protocol.queues import QueueSettings

TASK_SIZE_BYTES = 128 << 20  # of the runs that are written again
ARROW_SIZE_BYTES, ARROW_ROWS = 8 << 20, 2_048  # of a batch; Spark 3.5 can only count its rows


@dataclass
class KeyedAlerts:
    """The alerts of one run of a stream."""

    settings: QueueSettings
    order: Order
    room_bytes: int | None
    _has_begun: bool = False

    def with_order(self, batch: DataFrame) -> tuple[DataFrame, dict[str, str]]:
        """Add the columns that give the events' order, and return them as the option `keep`."""
        if self.order is not Order.OF_OFFSETS:
            return batch, {}
        return batch.withColumns({LANE: partition_of(batch), PLACE: F.col("offset")}), {
            LANE: LANE,
            PLACE: PLACE,
        }

    def check(self, spark: SparkSession, rules: Layers) -> tuple[tuple[int, ...], ...]:
        """Return the bundles of the rules, or raise `CallerError` or `StoreError` if they cannot be used."""
        if not all(one.has_directory for one in rules.part_facts()):
            raise StoreError(
                "a stream with a `key` needs rules that were built after release 0.3.0",
                seen=rules.layouts[0].location,
                remedy="Build them again: pubsub-cluster pipeline build",
            )
        if len(bundles := choose_plan(rules.layouts[0], self.room_bytes, spark).bundles) > 1:
            raise CallerError(
                "a stream with a `key` needs a catalogue that fits into a host's memory",
                seen=f"{len(bundles)} bundles",
                limit=1,
                remedy="Give the executors more memory, or divide the rules among several streams.",
            )
        return bundles

    def alerts(
        self,
        events: EventInput,
        rules: Layers,
        shape: Shape,
        record: BatchRecord,
        checkpoint: Location,
        **options: Any,
    ) -> tuple[DataFrame, list[str], int]:
        """Return the tallied result, notes, and the state's size. `options` are for `match_input`."""
        _configure(spark := events.feeds[0].frame.sparkSession)
        runs = self._runs(spark, state := State(spark, checkpoint), checkpoint, record, rules)
        kept = runs[: kept_count(runs, record.at_us - self.settings.ttl_s * 10**6 / 2)]
        [selection] = select_layers(spark, rules, self.check(spark, rules))
        fields = [one for one in shape.result_type(events, rules) if one.name not in (LANE, PLACE)]
        details, stored_type = _stored_types(fields, shape)
        decider = Decider(
            self.settings,
            selection,
            ResultRows(arrow_schema(stored_type)),
            shape.rows(events, rules)._replace(schema=arrow_schema(details), per_event=False),
            rules.limits,
            record.at_us,
            tuple(one.batch_id for one in kept),
            tuple(one.batch_id for one in runs if one.origin == rules.origin) if rules.origin else None,
            options.get("left_out", ()),
        )
        # A hash also says where its state is stored, so the spelling stays for as long as there is any.
        spelling = Spelling.AS_WRITTEN if state.has_split_keys else Spelling.AS_INTEGER
        matched, taken_over = (
            self._matched(events, rules, shape, record.at_us, spelling, options),
            runs[len(kept) :],
        )
        with ExitStack() as cleanup:
            values = [state.read(taken_over)] if taken_over else []
            if kept:
                cleanup.callback(matched.persist().unpersist)
                values += state.look_up(kept, matched)
            both = matched.selectExpr("*", f"binary(NULL) {VALUE}", f"bigint(NULL) {WRITTEN_BY}")
            for one in values:
                both = both.unionByName(one, allowMissingColumns=True)
            task_count = sum(one.size_bytes for one in taken_over) // TASK_SIZE_BYTES
            by_key = both.repartition(max(task_count, spark.sparkContext.defaultParallelism), BUCKET)
            by_key = by_key.sortWithinPartitions(BUCKET, LANE, PLACE, *[ENTRY_COLUMN] * shape.entries)
            notes = _store(_mapped(by_key, decider, stored_type), state, record.batch_id)
        size_bytes = state.finish(kept, record.batch_id, record.at_us, rules.origin)
        told = state.table(record.batch_id, "alerts")
        stored = (
            read_own(spark, stored_type, told) if names_in(told) else spark.createDataFrame([], stored_type)
        )
        return _expanded(stored, fields, shape), notes, size_bytes

    def forget_result(self, spark: SparkSession, checkpoint: Location, batch_id: int) -> None:
        """Delete a micro-batch's alerts once the output has them. Unlike the state, they name owners."""
        remove(State(spark, checkpoint).table(batch_id, "alerts"))

    def _runs(
        self, spark: SparkSession, state: State, checkpoint: Location, record: BatchRecord, rules: Layers
    ) -> list[Run]:
        last = record.batch_id - 1
        recorded, before = state.recorded(), read_batch(checkpoint, last)
        if before is not None and before.state_bytes is not None:
            if last not in recorded:
                raise incomplete(state.folder / f"{last}.json")
            remove(checkpoint / OLD_DIR)  # only now, so that a failed upgrade can be undone
        elif last not in recorded and names_in(checkpoint / OLD_DIR):
            migrate(spark, checkpoint, record, rules, self._zone(rules))
        elif not recorded:
            state.finish([], last, record.at_us, rules.origin)
        runs, self._has_begun = state.begin(record.batch_id, checks_files=not self._has_begun), True
        return runs

    def _zone(self, rules: Layers) -> tzinfo:
        return UTC if self.settings.order_by is None else zone_of(self.settings.order_by, rules.schema)

    def _matched(
        self,
        events: EventInput,
        rules: Layers,
        shape: Shape,
        at_us: int,
        spelling: Spelling,
        options: dict[str, Any],
    ) -> DataFrame:
        of_alerts = {STATE_COLUMN, SEQUENCE_COLUMN, *shape.detail_columns}
        fields = [one for one in shape.result_type(events, rules) if one.name not in of_alerts]
        kind = T.StructType([*fields, *_fields(T.LongType(), *NUMBERS), *_fields(T.BinaryType(), *BYTES)])
        described = kind, EventRows(self.settings, at_us, self._zone(rules), spelling)
        matched = match_input(events, rules, at_us=at_us, described=described, **options)
        if self.order is Order.OF_OFFSETS:
            return matched
        lane = F.spark_partition_id() if self.order is Order.OF_TASKS else F.lit(None).cast("int")
        return matched.withColumns({LANE: lane, PLACE: F.monotonically_increasing_id()})


def _configure(spark: SparkSession) -> None:
    """The session is the stream's own copy."""
    spark.conf.set("spark.sql.inMemoryColumnarStorage.compressed", False)
    unit, limit = ("Records", ARROW_ROWS) if spark.version.startswith("3.") else ("Bytes", ARROW_SIZE_BYTES)
    if spark.conf.get(name := f"spark.sql.execution.arrow.max{unit}PerBatch", None) is None:
        spark.conf.set(name, limit)


def _stored_types(fields: list[T.StructField], shape: Shape) -> tuple[T.StructType, T.StructType]:
    """Return the type of the items of `ALERTS`, and of the rows of `Decider`."""
    handle, *texts = shape.details
    details = T.StructType([*_fields(T.LongType(), handle), *_fields(T.StringType(), *texts)])
    stored = [one for one in fields if one.name not in shape.detail_columns]
    stored += _fields(T.LongType(), BUCKET, COUNT) + _fields(T.BinaryType(), VALUE)
    return details, T.StructType(
        stored + _fields(T.StringType(), FIGURE) + _fields(T.ArrayType(details), ALERTS)
    )


def _store(decided: DataFrame, state: State, batch_id: int) -> list[str]:
    """Write the alerts and the next run in one job, and return the notes."""
    sums = [F.expr(f"sum(if({FIGURE} = '{name}', {COUNT}, 0)) {name}") for name in FIGURES]
    rows = decided.observe(seen := Observation(), *sums).where(f"{FIGURE} IS NULL")
    rows = rows.selectExpr(
        "*", f"if({BUCKET} IS NULL, 'alerts', 'state') {KIND}", f"{batch_id}L {WRITTEN_BY}"
    )
    writer = rows.sortWithinPartitions(KIND, BUCKET, SEQUENCE_COLUMN, STATE_COLUMN).write.options(**PARQUET)
    writer.parquet(spark_path(state.table(batch_id).parent), partitionBy=KIND)
    return [FIGURES[name].format(count) for name, count in seen.get.items() if count]


def _expanded(stored: DataFrame, fields: list[T.StructField], shape: Shape) -> DataFrame:
    rows = stored if shape.per_event else stored.withColumn(ALERTS, F.explode_outer(ALERTS))
    details = {name: F.col(f"{ALERTS}.{own}").alias(name) for name, own in shape.detail_columns.items()}
    return rows.select(
        [details[one.name] if one.name in details else column_named(one.name) for one in fields]
    )


def _mapped(rows: DataFrame, decider: Decider, kind: T.StructType) -> DataFrame:
    """``mapInArrow`` would take a kept column such as ``seller.name`` for a field."""
    names = rows.columns

    def decide(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        return decider(pa.RecordBatch.from_arrays(one.columns, names) for one in batches)

    return rows.toDF(*[f"c{at}" for at in range(len(names))]).mapInArrow(decide, kind)


def _fields(kind: T.DataType, *names: str) -> list[T.StructField]:
    return [T.StructField(name, kind) for name in names]
