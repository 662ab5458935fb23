"""Turns the events of a micro-batch into alerts. Every step runs on the executors.

1. Match the events where they are read, and make one row of each (`event_rows`).
2. Get the state of their keys from the checkpoint (`state`).
3. Bring events and state together by key, and apply `pubsub_cluster.alerts` (`task`).
4. Store the alerts and the changes of the state, for the output and for the next micro-batch.
"""

import dataclasses
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from datetime import UTC, tzinfo
from functools import partial
from typing import Any, NamedTuple

import pyarrow as pa
from pyspark.sql import Column, DataFrame, Observation, SparkSession
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.alerts.keys import Spelling
from pubsub_cluster.alerts.ordering import zone_of
from pubsub_cluster.base.errors import CallerError, StoreError
from pubsub_cluster.pipeline.io.positions import column_named
from pubsub_cluster.pipeline.keyed.event_rows import BUCKET, BYTES, LANE, NUMBERS, PLACE, EventRows
from pubsub_cluster.pipeline.keyed.migration import OLD_DIR, migrate
from pubsub_cluster.pipeline.keyed.ordering import FIGURES, LATE
from pubsub_cluster.pipeline.keyed.records import OPEN, VALUE, WRITTEN_BY
from pubsub_cluster.pipeline.keyed.state import KIND, PARQUET, Run, State, incomplete, kept_count
from pubsub_cluster.pipeline.keyed.task import ALERTS, COUNT, FIGURE, Decider
from pubsub_cluster.pipeline.layers import Layers
from pubsub_cluster.pipeline.matching.column_types import time_zone
from pubsub_cluster.pipeline.matching.event_clock import EventClock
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
from pubsub_cluster.pipeline.storage.files import (
    Location,
    load_json,
    names_in,
    read_own,
    remove,
    spark_path,
    store_json,
)
from pubsub_cluster.pipeline.storage.layouts import select_layers
from pubsub_cluster.pipeline.streaming.order import Order, partition_of
from pubsub_cluster.pipeline.streaming.ownership import has_begun
from pubsub_cluster.pipeline.streaming.records import RECORDS_DIR, BatchRecord, read_batch
from pubsub_cluster.protocol.queues import QueueSettings

_FILE = "clock.json"
TASK_SIZE_BYTES = 128 << 20  # of the runs that are written again
ARROW_SIZE_BYTES = 8 << 20  # of a batch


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


class StreamClock(NamedTuple):
    """Whether times follow `order_by`, and the zone of its values without an offset.

    The checkpoint remembers it, because the stored cooldowns and ranks depend on it.
    """

    event_time: bool
    zone: str

    @classmethod
    def of(cls, checkpoint: Location, session_zone: str) -> StreamClock:
        """Return a checkpoint's clock. Up to 0.9.0 it was not stored, and had the defaults of a queue."""
        try:
            return cls(**load_json(checkpoint / RECORDS_DIR / _FILE))
        except FileNotFoundError:
            return cls(False, "UTC") if has_begun(checkpoint) else cls(True, session_zone)

    def store(self, checkpoint: Location) -> None:
        """Call this before the stream's first micro-batch."""
        store_json(checkpoint / RECORDS_DIR / _FILE, self._asdict())


@dataclass
class KeyedAlerts:
    """The alerts of one run of a stream. With `has_fixed_time`, the caller has given `at_us`."""

    settings: QueueSettings
    order: Order
    room_bytes: int | None
    clock: StreamClock
    has_fixed_time: bool
    _has_begun: bool = False
    _swept: Layers | None = None  # the rules with which all open alarms have been compared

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
        return only_bundle(spark, rules, self.room_bytes)

    def alerts(
        self,
        events: EventInput,
        rules: Layers,
        shape: Shape,
        record: BatchRecord,
        checkpoint: Location,
        **options: Any,
    ) -> tuple[DataFrame, BatchRecord]:
        """Return the tallied result, and the record with its figures. `options` are for `match_input`."""
        _configure(spark := events.feeds[0].frame.sparkSession)
        order_by, at_us = self.settings.order_by or "", record.at_us
        default = time_zone(dataclasses.replace(events.types, zone=self.clock.zone).zone_of_text(order_by))
        zone = zone_of(order_by, rules.schema, default) if order_by else UTC
        has_event_windows = self.settings.event_time and not self.has_fixed_time
        runs = self._runs(spark, state := State(spark, checkpoint), checkpoint, record, rules, zone)
        kept = runs[: kept_count(runs, record.at_us - self.settings.ttl_s * 10**6 / 2)]
        [selection] = select_layers(spark, rules, self.check(spark, rules))
        rows = AlertRows(events, rules, shape)
        decider = Decider(
            self.settings,
            selection,
            *rows.for_decider(),
            rules.limits,
            record.at_us,
            tuple(one.batch_id for one in kept),
            tuple(one.batch_id for one in runs if one.origin == rules.origin) if rules.origin else None,
            has_event_windows,
        )
        # A hash also says where its state is stored, so the spelling stays for as long as there is any.
        spelling = Spelling.AS_WRITTEN if state.has_split_keys else Spelling.AS_INTEGER
        describe = partial(EventRows, self.settings, at_us=at_us, zone=zone, spelling=spelling)
        clock = EventClock(order_by, rules.schema, zone, at_us, needs=None) if has_event_windows else at_us
        matched = self._placed(rows.matched(describe, at_us=clock, **options))
        taken_over = runs[len(kept) :]
        with ExitStack() as cleanup:
            values = [state.read(taken_over)] if taken_over else []
            if kept:
                cleanup.callback(matched.persist().unpersist)
                values += state.look_up(kept, matched, self.settings.notify_cleared and rules != self._swept)
            both = matched.selectExpr(
                "*", f"binary(NULL) {VALUE}", f"binary(NULL) {OPEN}", f"bigint(NULL) {WRITTEN_BY}"
            )
            for one in values:
                both = both.unionByName(one, allowMissingColumns=True)
            task_count = sum(one.size_bytes for one in taken_over) // TASK_SIZE_BYTES
            by_key = both.repartition(max(task_count, spark.sparkContext.defaultParallelism), BUCKET)
            decided = rows.decided(by_key, [LANE, PLACE, *[ENTRY_COLUMN] * shape.entries], decider)
            figures = _store(decided, state, record.batch_id)
        size_bytes = state.finish(kept, record.batch_id, record.at_us, rules.origin)
        self._swept = rules
        told, stored_type = state.table(record.batch_id, "alerts"), rows.decided_type
        stored = (
            read_own(spark, stored_type, told) if names_in(told) else spark.createDataFrame([], stored_type)
        )
        notes = tuple(text.format(figures[name]) for name, text in FIGURES.items() if figures[name])
        record = record._replace(notes=notes, state_bytes=size_bytes, late_events=figures[LATE] or 0)
        return rows.expanded(stored), record

    def forget_result(self, spark: SparkSession, checkpoint: Location, batch_id: int) -> None:
        """Delete a micro-batch's alerts once the output has them. They name owners."""
        remove(State(spark, checkpoint).table(batch_id, "alerts"))

    def _runs(
        self,
        spark: SparkSession,
        state: State,
        checkpoint: Location,
        record: BatchRecord,
        rules: Layers,
        zone: tzinfo,
    ) -> list[Run]:
        last = record.batch_id - 1
        recorded, before = state.recorded(), read_batch(checkpoint, last)
        if before is not None and before.state_bytes is not None:
            if last not in recorded:
                raise incomplete(state.folder / f"{last}.json")
            remove(checkpoint / OLD_DIR)  # only now, so that a failed upgrade can be undone
        elif last not in recorded and names_in(checkpoint / OLD_DIR):
            migrate(spark, checkpoint, record, rules, zone)
        elif not recorded:
            state.finish([], last, record.at_us, rules.origin)
        runs, self._has_begun = state.begin(record.batch_id, checks_files=not self._has_begun), True
        return runs

    def _placed(self, matched: DataFrame) -> DataFrame:
        if self.order is Order.OF_OFFSETS:
            return matched
        lane = F.spark_partition_id() if self.order is Order.OF_TASKS else F.lit(None).cast("int")
        return matched.withColumns({LANE: lane, PLACE: F.monotonically_increasing_id()})


def _configure(spark: SparkSession) -> None:
    """The session is the stream's own copy."""
    spark.conf.set("spark.sql.inMemoryColumnarStorage.compressed", False)
    if spark.conf.get(name := "spark.sql.execution.arrow.maxBytesPerBatch", None) is None:
        spark.conf.set(name, ARROW_SIZE_BYTES)


def _store(decided: DataFrame, state: State, batch_id: int) -> dict[str, Any]:
    """Write the alerts and the next run in one job, and return the figures."""
    sums = [F.expr(f"sum(if({FIGURE} = '{name}', {COUNT}, 0)) {name}") for name in (LATE, *FIGURES)]
    rows = decided.observe(seen := Observation(), *sums).where(f"{FIGURE} IS NULL")
    rows = rows.selectExpr(
        "*", f"if({BUCKET} IS NULL, 'alerts', 'state') {KIND}", f"{batch_id}L {WRITTEN_BY}"
    )
    writer = rows.sortWithinPartitions(KIND, BUCKET, SEQUENCE_COLUMN, STATE_COLUMN).write.options(**PARQUET)
    writer.parquet(spark_path(state.table(batch_id).parent), partitionBy=KIND)
    return seen.get
