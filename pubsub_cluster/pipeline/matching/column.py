"""Matches in a column function, so that Spark keeps the rows and only the rules' columns go to Python."""

import itertools
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, cast

import numpy as np
import pyarrow as pa
from pyspark.sql import Column, DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.pipeline.io.frames import LINE, union_of
from pubsub_cluster.pipeline.io.positions import column_named
from pubsub_cluster.pipeline.layers import Layers
from pubsub_cluster.pipeline.matching.columns import packed_columns, read_packed
from pubsub_cluster.pipeline.matching.documents import read_documents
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
BATCHES_AT_ONCE = 4  # a reader of files gives a few thousand rows at a time, and each call has a fixed cost


def match_rows(
    frame: DataFrame,
    json: str | None,
    events: EventInput,
    rules: Layers,
    shape: Shape,
    *,
    at_us: int | EventClock | None,
    room_bytes: int | None,
    **options: Any,
) -> DataFrame:
    """Return each row of a frame once for each match, which is the struct `FOUND` in the given shape.

    `events` is the input of the frame, or of its column `json`.
    """
    spark = frame.sparkSession
    task = task_options(events, shape.rows(events, rules), at_us=batch_time(at_us, frame), **options)
    read: BatchReader = read_documents
    if json is None:
        # Spark reads plain arguments from a file's columns, which is faster than packing them row by row.
        names = [one.name for one in events.columns or () if events.needs.keeps(one)]
        sent, where = packed_columns(frame, names, only_readable=True, packs=False)
        read = partial(read_packed, where)
    else:
        sent = {LINE: column_named(json).cast("string")}
    if task.at_us is None or not sent:  # a function needs an argument
        sent[CLOCK] = F.unix_micros(F.current_timestamp())
    kind, bundles = shape.result_type(events, rules), choose_plan(rules.layouts[0], room_bytes, spark).bundles
    finders = (
        partial(matches_by_row, read, selection, task, reports=bundle == 0)
        for bundle, selection in enumerate(select_layers(spark, rules, bundles))
    )
    return union_of(with_matches(frame, find, kind, sent) for find in finders)


def with_matches(
    frame: DataFrame,
    find: Callable[[pa.RecordBatch], pa.Array],
    kind: T.StructType,
    sent: Mapping[str, Column],
) -> DataFrame:
    """Add the column `FOUND`. `find` turns a batch of the columns `sent` into lists of `kind`."""
    names = list(sent)

    def function(batches: Iterator[pa.Array]) -> Iterator[pa.Array]:  # Spark reads these annotations
        own = (pa.RecordBatch.from_arrays(list(one) if len(names) > 1 else [one], names) for one in batches)
        count = 1
        while group := list(itertools.islice(own, count)):
            lists, first = find(pa.concat_batches(group)), 0
            count = BATCHES_AT_ONCE if len(lists.values) < len(lists) else 1  # many matches take memory
            for batch in group:
                yield lists[first : (first := first + len(batch))]

    bare = T.StructType([T.StructField(one.name, one.dataType) for one in kind])  # Arrow returns no metadata
    # The name is in pyspark's module, but not in its type stubs.
    lists = cast(Any, F).arrow_udf(function, T.ArrayType(bare))(*sent.values())
    return frame.select("*", F.explode(lists).alias(FOUND))


def matches_by_row(
    read: BatchReader, selection: Selection, options: MatchOptions, rows: pa.RecordBatch, reports: bool = True
) -> pa.Array:
    """Return a list of matches for each of some rows, which have the columns that `read` takes."""
    places = pa.StructArray.from_arrays([pa.array(np.arange(len(rows)))], [_ROW])
    batch = rows.append_column(KEPT, places)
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
    structs, is_empty = pa.StructArray.from_arrays(items, schema.names[:-1]), pa.array(np.diff(offsets) == 0)
    # Spark passes over a null faster than over an empty list.
    return pa.ListArray.from_arrays(pa.array(offsets, pa.int32()), structs, mask=is_empty)
