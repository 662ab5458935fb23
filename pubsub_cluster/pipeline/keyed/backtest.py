"""Plans a backtest: the steps of a keyed stream's micro-batch as one lazy DataFrame, without a state."""

from __future__ import annotations

from typing import Any

from pyspark.sql import Column, DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.pipeline.keyed.event_rows import BUCKET, DOCUMENT, LANE, EventRows
from pubsub_cluster.pipeline.keyed.replay import Replayer
from pubsub_cluster.pipeline.keyed.rows import AlertRows, only_bundle, with_state_columns
from pubsub_cluster.pipeline.layers import Layers
from pubsub_cluster.pipeline.matching.event_clock import HORIZON_US, EventClock
from pubsub_cluster.pipeline.matching.feeds import EventInput
from pubsub_cluster.pipeline.matching.reporting import reporter
from pubsub_cluster.pipeline.matching.result_rows import ENTRY_COLUMN, ID_COLUMN
from pubsub_cluster.pipeline.matching.shape import Shape, opens_envelopes
from pubsub_cluster.pipeline.outputs import inputs_of, with_inputs
from pubsub_cluster.pipeline.storage.layouts import select_layers


def backtest(events: EventInput, rules: Layers, *, at_us: EventClock, **options: Any) -> DataFrame:
    """Do `match_input` for an input whose needs are `keyed`, and return only its alerts and rejects."""
    settings, spark = events.needs.keyed, events.feeds[0].frame.sparkSession
    assert settings is not None
    entries = opens_envelopes(events, options["envelope"])
    shape = Shape(True, True, options["metadata"], options["per_event"], entries, is_keyed=True)
    rows = AlertRows(events, rules, shape)
    [selection] = select_layers(spark, rules, only_bundle(spark, rules, options["room_bytes"]))
    replayer = Replayer(
        settings, selection, *rows.for_decider(), rules.limits, HORIZON_US,
        clock=at_us, reporter=reporter(spark),
    )  # fmt: skip
    matched = rows.matched(EventRows(settings, HORIZON_US, at_us.zone), at_us=at_us, **options)
    by_key = with_state_columns(matched).withColumn(LANE, F.lit(None).cast("int")).repartition(BUCKET)
    # Events of equal times count by their ids and then their contents, however the input is partitioned.
    ties: list[Column | str] = [ID_COLUMN, *[ENTRY_COLUMN] * entries, DOCUMENT]
    if isinstance(events.id_type, T.StringType):  # the ids in JSON and CSV files are text, also 9 and 10
        ties.insert(0, F.length(ID_COLUMN))
    return with_inputs(rows.expanded(rows.decided(by_key, ties, replayer)), inputs_of(matched))
