"""Turns the events of a micro-batch into alerts. Every step runs on the executors.

1. Match the events where they are read, and make one row of each (`event_rows`).
2. Get the state of their keys from a second query, which has Spark's state store (`state_query`).
3. Bring events and state together by key, and apply `pubsub_cluster.alerts` (`task`).
4. Store the alerts and the changes of the state, for the output and for the next micro-batch.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from datetime import UTC
from typing import Any

import pyarrow as pa
from pyspark.sql import DataFrame, Observation, SparkSession
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.alerts.ordering import zone_of
from pubsub_cluster.base.errors import CallerError, StoreError
from pubsub_cluster.pipeline.keyed.event_rows import BUCKET, BYTES, LANE, NUMBERS, PLACE, EventRows
from pubsub_cluster.pipeline.keyed.ordering import FIGURES
from pubsub_cluster.pipeline.keyed.state_query import PLAIN_ENCODING, VALUES, StateQuery
from pubsub_cluster.pipeline.keyed.task import COUNT, FIGURE, VALUE, Decider
from pubsub_cluster.pipeline.layers import Layers
from pubsub_cluster.pipeline.match import match_input
from pubsub_cluster.pipeline.matching.feeds import EventInput
from pubsub_cluster.pipeline.matching.plan import choose_plan
from pubsub_cluster.pipeline.matching.result_rows import (
    ENTRY_COLUMN,
    PLURALS,
    REJECT_COLUMN,
    SEQUENCE_COLUMN,
    STATE_COLUMN,
    TALLY_COLUMN,
)
from pubsub_cluster.pipeline.matching.shape import Shape, arrow_schema
from pubsub_cluster.pipeline.storage.files import Location, names_in, read_own, remove, spark_path
from pubsub_cluster.pipeline.storage.layouts import select_layers
from pubsub_cluster.pipeline.streaming.order import Order, partition_of
from pubsub_cluster.pipeline.streaming.records import RECORDS_DIR, BatchRecord
from pubsub_cluster.protocol.queues import QueueSettings

ALERTS_DIR = "alerts-1"
"""In the checkpoint. The number is that of the format of `records` and `state_query`."""


@dataclass
class KeyedAlerts:
    """The alerts of one run of a stream; for `has_births`, see `RECORD`."""

    settings: QueueSettings
    order: Order
    has_births: bool
    is_brief: bool
    room_bytes: int | None
    _state: StateQuery | None = None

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
    ) -> tuple[DataFrame, list[str]]:
        """Return a micro-batch's tallied result, and notes about it. `options` are for `match_input`."""
        spark, folder = events.feeds[0].frame.sparkSession, checkpoint / RECORDS_DIR / ALERTS_DIR
        spark.conf.set("spark.sql.inMemoryColumnarStorage.compressed", False)  # in the stream's own session
        [selection] = select_layers(spark, rules, self.check(spark, rules))
        result_type = T.StructType(
            [one for one in shape.result_type(events, rules) if one.name not in (LANE, PLACE)]
        )
        stored_type = T.StructType(
            [
                *result_type,
                *_fields(T.LongType(), BUCKET, COUNT),
                *_fields(T.BinaryType(), VALUE),
                *_fields(T.StringType(), FIGURE),
            ]
        )
        rows = shape.rows(events, rules)._replace(schema=arrow_schema(stored_type))
        decider = Decider(
            self.settings,
            selection,
            rows,
            rules.limits,
            record.at_us,
            self.has_births,
            options.get("left_out", ()),
        )
        matched, seen = self._matched(events, rules, shape, record.at_us, options).persist(), Observation()
        try:
            values = self._values(matched, folder, record.batch_id)
            both = (
                matched.where(F.col(BUCKET).isNotNull())
                .drop(REJECT_COLUMN, TALLY_COLUMN)
                .unionByName(values, allowMissingColumns=True)
            )
            by_key = both.repartition(BUCKET).sortWithinPartitions(
                BUCKET, LANE, PLACE, *[ENTRY_COLUMN] * shape.entries
            )
            reports = matched.where(F.col(BUCKET).isNull()).select(REJECT_COLUMN, TALLY_COLUMN)
            decided = _mapped(by_key, decider, stored_type).unionByName(reports, allowMissingColumns=True)
            sums = [F.sum(F.when(F.col(FIGURE) == name, F.col(COUNT))).alias(name) for name in FIGURES]
            target = folder / "decided" / str(record.batch_id)
            decided.observe(seen, *sums).write.options(**PLAIN_ENCODING).parquet(
                spark_path(target), "overwrite"
            )
        finally:
            matched.unpersist()
        result = read_own(spark, stored_type, target).where(F.col(BUCKET).isNull() & F.col(FIGURE).isNull())
        notes = [FIGURES[name].format(count) for name, count in seen.get.items() if count]
        return result.drop(BUCKET, VALUE, FIGURE, COUNT), notes

    def close(self) -> None:
        """Stop the second query."""
        if self._state is not None:
            self._state.stop()

    def _matched(
        self, events: EventInput, rules: Layers, shape: Shape, at_us: int, options: dict[str, Any]
    ) -> DataFrame:
        of_alerts = {
            STATE_COLUMN,
            SEQUENCE_COLUMN,
            *[PLURALS[name] if shape.per_event else name for name in shape.details],
        }
        fields = [one for one in shape.result_type(events, rules) if one.name not in of_alerts]
        kind = T.StructType([*fields, *_fields(T.LongType(), *NUMBERS), *_fields(T.BinaryType(), *BYTES)])
        zone = UTC if self.settings.order_by is None else zone_of(self.settings.order_by, rules.schema)
        described = (
            kind,
            EventRows(self.settings, at_us, rules.tests_events(self.settings.notify_cleared), zone),
        )
        matched = match_input(events, rules, at_us=at_us, described=described, **options)
        if self.order is Order.OF_OFFSETS:
            return matched
        lane = F.spark_partition_id() if self.order is Order.OF_TASKS else F.lit(None).cast("int")
        return matched.withColumns({LANE: lane, PLACE: F.monotonically_increasing_id()})

    def _values(self, matched: DataFrame, folder: Location, batch_id: int) -> DataFrame:
        spark, decided, row_count = matched.sparkSession, folder / "decided", matched.count()
        self._state = self._state or StateQuery(spark, folder, self.is_brief)
        earlier = [int(name) for name in names_in(decided) if name.isdecimal() and int(name) < batch_id]
        changes = {
            one: read_own(spark, VALUES, decided / str(one)).where(F.col(BUCKET).isNotNull())
            for one in earlier
        }
        values = self._state.exchange(batch_id, matched.where(F.col(BUCKET) >= 0), changes, row_count)
        for one in earlier:
            remove(decided / str(one))
        return values


def _mapped(rows: DataFrame, decider: Decider, kind: T.StructType) -> DataFrame:
    """``mapInArrow`` would take a kept column such as ``seller.name`` for a field."""
    names = rows.columns

    def decide(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        return decider(pa.RecordBatch.from_arrays(one.columns, names) for one in batches)

    return rows.toDF(*[f"c{at}" for at in range(len(names))]).mapInArrow(decide, kind)


def _fields(kind: T.DataType, *names: str) -> list[T.StructField]:
    return [T.StructField(name, kind) for name in names]
