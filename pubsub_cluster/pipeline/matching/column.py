"""Matches in a column function, so that Spark keeps the rows and only the rules' columns go to Python."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, cast

import numpy as np
import pyarrow as pa
from pyspark.sql import Column, DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.pipeline.io.frames import union_of
from pubsub_cluster.pipeline.layers import Layers
from pubsub_cluster.pipeline.matching.event_clock import EventClock
from pubsub_cluster.pipeline.matching.events import ID, KEPT, BatchReader
from pubsub_cluster.pipeline.matching.feeds import EventInput
from pubsub_cluster.pipeline.matching.job import batch_time, task_options
from pubsub_cluster.pipeline.matching.plan import choose_plan
from pubsub_cluster.pipeline.matching.shape import Shape
from pubsub_cluster.pipeline.matching.task import CLOCK, MatchOptions, match_batches
from pubsub_cluster.pipeline.storage.layouts import select_layers
from pubsub_cluster.pipeline.storage.shipping import Selection

RULE_ID, FOUND, _ROW = "rule_id", "__psc_found", "__psc_row"


def match_rows(
    frame: DataFrame,
    events: EventInput,
    rules: Layers,
    shape: Shape,
    *,
    at_us: int | EventClock | None,
    room_bytes: int | None,
    **options: Any,
) -> DataFrame:
    """Return each row of a frame once for each match, which is the struct `FOUND` in the given shape.

    `events` is the frame's input.
    """
    spark, [feed] = frame.sparkSession, events.feeds
    task = task_options(events, shape.rows(events, rules), at_us=batch_time(at_us, frame), **options)
    has_clock = task.at_us is None or not feed.sent  # a struct cannot be empty
    sent = F.struct(*feed.sent, *[F.unix_micros(F.current_timestamp()).alias(CLOCK)] * has_clock)
    kind, bundles = shape.result_type(events, rules), choose_plan(rules.layouts[0], room_bytes, spark).bundles
    finders = (
        partial(map, partial(matches_by_row, feed.read, selection, task, reports=bundle == 0))
        for bundle, selection in enumerate(select_layers(spark, rules, bundles))
    )
    return union_of(with_matches(frame, find, kind, sent) for find in finders)


def with_matches(
    frame: DataFrame,
    find: Callable[[Iterator[pa.Array]], Iterator[pa.Array]],
    kind: T.StructType,
    sent: Column,
) -> DataFrame:
    """Add the column `FOUND`. `find` turns batches of `sent` into lists of `kind`."""

    def function(batches: Iterator[pa.Array]) -> Iterator[pa.Array]:  # Spark reads these annotations
        return find(batches)

    bare = T.StructType([T.StructField(one.name, one.dataType) for one in kind])  # Arrow returns no metadata
    # The name is in pyspark's module, but not in its type stubs.
    return frame.select(
        "*", F.explode(cast(Any, F).arrow_udf(function, T.ArrayType(bare))(sent)).alias(FOUND)
    )


def matches_by_row(
    read: BatchReader, selection: Selection, options: MatchOptions, rows: pa.Array, reports: bool = True
) -> pa.Array:
    """Return a list of matches for each of some structs, whose fields are the columns that `read` takes."""
    places = pa.StructArray.from_arrays([pa.array(np.arange(len(rows)))], [_ROW])
    batch = pa.RecordBatch.from_struct_array(rows).append_column(KEPT, places)
    schema = options.rows.schema.append(pa.field(_ROW, pa.int64()))
    options = options._replace(
        rows=options.rows._replace(schema=schema), keep={**(options.keep or {}), _ROW: _ROW}
    )
    batches = match_batches(
        iter([batch.append_column(ID, pa.nulls(len(rows)))]), read, selection, options, reports
    )
    found = pa.Table.from_batches(batches, schema)
    offsets = found[_ROW].to_numpy().searchsorted(np.arange(len(rows) + 1))
    items = [one.combine_chunks() for one in found.columns[:-1]]
    return pa.ListArray.from_arrays(
        pa.array(offsets, pa.int32()), pa.StructArray.from_arrays(items, schema.names[:-1])
    )
