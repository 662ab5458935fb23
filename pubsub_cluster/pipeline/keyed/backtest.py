"""Plans a backtest: Spark sorts the events by key and time, and then one task matches and decides.

Spark can sort most tables by their own columns (`matching.sorting`). For other events, such as JSON, an
earlier task finds each one's key and time. Either way the events are shuffled once, and no match is.
"""

import itertools
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from pyspark.sql import DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.alerts.keys import event_keys
from pubsub_cluster.alerts.ordering import positions_in
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.pipeline.io.frames import union_of
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.keyed.event_rows import (
    DOCUMENT,
    HASH,
    HEADER,
    PLACE,
    RANK,
    SCALE,
    as_documents,
    from_documents,
)
from pubsub_cluster.pipeline.keyed.rows import only_bundle
from pubsub_cluster.pipeline.keyed.sweep import Sweep
from pubsub_cluster.pipeline.layers import Layers
from pubsub_cluster.pipeline.matching.event_clock import HORIZON_US, EventClock
from pubsub_cluster.pipeline.matching.events import KEPT, BatchReader, Events, kept_in
from pubsub_cluster.pipeline.matching.feeds import EventInput, Feed
from pubsub_cluster.pipeline.matching.job import task_options
from pubsub_cluster.pipeline.matching.result_rows import ENTRY_COLUMN, ID_COLUMN, REJECT_COLUMN, ResultRows
from pubsub_cluster.pipeline.matching.shape import Shape, arrow_schema
from pubsub_cluster.pipeline.matching.sorting import id_order
from pubsub_cluster.pipeline.matching.task import MatchOptions, match_batches, prepared_events
from pubsub_cluster.pipeline.outputs import with_inputs
from pubsub_cluster.pipeline.storage.layouts import select_layers
from pubsub_cluster.protocol.batch.decode import decode_payload
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS

TIME = "__psc_time"


def backtest(
    events: EventInput,
    rules: Layers,
    shape: Shape,
    *,
    at_us: EventClock,
    room_bytes: int | None,
    **options: Any,
) -> DataFrame:
    """Do `match_input` for an input whose needs are `keyed`, and return only its alerts and rejects."""
    settings, (feed, *others) = events.needs.keyed, events.feeds
    assert settings is not None
    spark, result_type = feed.frame.sparkSession, shape.result_type(events, rules)
    [selection] = select_layers(spark, rules, only_bundle(spark, rules, room_bytes))
    task = task_options(
        events, shape.rows(events, rules), at_us=at_us._replace(leaves_windows=True), **options
    )
    assert task.reporter is not None
    sweep = Sweep(settings, selection, task.rows, rules.limits, at_us, task.reporter)
    if others or not feed.is_sorted:
        kept = [*events.needs.keep.values(), *[ENTRY_COLUMN] * shape.entries]
        feed = _sorted(events, task, sweep, [result_type[name] for name in kept])
        task = task._replace(keep={name: name for name in kept}, envelope="none", values=None, drop=())
    work = partial(match_batches, read=feed.read, selection=selection, options=task._replace(describe=sweep))
    return with_inputs(feed.frame.mapInArrow(work, result_type), [*events.places, rules.layouts[0].location])


def _sorted(events: EventInput, task: MatchOptions, sweep: Sweep, kept: list[T.StructField]) -> Feed:
    own = T.StructType([T.StructField(ID_COLUMN, events.id_type), *kept])
    kind = T.StructType().add(KEPT, own).add(REJECT_COLUMN, "string")
    for name in HASH, TIME, SCALE, RANK:
        kind.add(name, "long")
    kind.add(DOCUMENT, "binary").add(HEADER, "binary")
    work = partial(
        _with_positions, task, sweep, ResultRows(arrow_schema(own)), ResultRows(arrow_schema(kind))
    )
    rows = union_of(feed.frame.mapInArrow(partial(work, feed.read), kind) for feed in events.feeds)
    rows = rows.withColumn(PLACE, F.monotonically_increasing_id()).repartition(HASH)
    rows = rows.sortWithinPartitions(
        HASH, TIME, SCALE, RANK, *id_order(F.col(KEPT)[ID_COLUMN], events.id_type), PLACE
    )
    return Feed(rows.select(KEPT, REJECT_COLUMN, DOCUMENT, HEADER), _read_sorted, is_sorted=True)


def _with_positions(
    task: MatchOptions,
    sweep: Sweep,
    kept: ResultRows,
    rows: ResultRows,
    read: BatchReader,
    batches: Iterable[pa.RecordBatch],
) -> Iterator[pa.RecordBatch]:
    """Yield each event as a document, with its key and time; and then what could not be read."""
    rejects, notes, key, clock = Rejects(), set[str](), sweep.settings.key, sweep.clock
    assert key is not None
    for events in prepared_events(read(batches, rejects), task, rejects, notes):
        (header, buffers, _), refused = events.payload, dict[int, EventError]()
        try:
            keys = event_keys(header, buffers, refused, key)
        except DECODE_ERRORS:
            keys = event_keys(header, buffers, refused := decode_payload(header, buffers).refused, key)
        rejects.add_events(events.file, refused, events.ids)
        scale, rank = positions_in(header, buffers, refused, clock.attribute, HORIZON_US, clock.zone)
        numbers = {HASH: keys.view(np.int64), TIME: clock.times_us(scale, rank), SCALE: scale, RANK: rank}
        columns = {name: pa.array(values) for name, values in numbers.items()} | as_documents(events.payload)
        columns[KEPT] = kept.of_columns({ID_COLUMN: events.ids, **events.kept}).to_struct_array()
        yield rows.of_columns(columns).filter(~np.isin(np.arange(len(keys)), list(refused)))
    sweep.reporter.report(notes)
    yield rows.of_columns({REJECT_COLUMN: pa.array(rejects.lines(), pa.string())})


def _read_sorted(batches: Iterable[pa.RecordBatch], rejects: Rejects) -> Iterator[Events]:
    for batch in batches:
        rejects.add_lines(batch[REJECT_COLUMN].drop_null().to_pylist())
        batch = batch.filter(batch[REJECT_COLUMN].is_null())
        for start, stop in itertools.pairwise([0, *pc.run_end_encode(batch[HEADER]).run_ends.to_pylist()]):
            kept = kept_in(run := batch[start:stop])
            yield Events(from_documents(run), kept.pop(ID_COLUMN), kept=kept)
