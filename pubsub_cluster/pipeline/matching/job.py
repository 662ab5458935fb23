"""Plans on the driver how one input is matched: what to read of each event, and which tasks to run.

There is one task for each partition of the events and each bundle of catalogue parts (`plan`). Every bundle
refuses the same events, so only the first bundle reports them. `task` has the code that the workers then run.
"""

import time
from collections.abc import Collection
from functools import partial
from typing import Any

from pyspark.sql import DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.dialects.sns_messages import ENVELOPE
from pubsub_cluster.pipeline.io.frames import union_of
from pubsub_cluster.pipeline.layers import Indexed, Layers, layers_of
from pubsub_cluster.pipeline.matching.conditions import condition_names
from pubsub_cluster.pipeline.matching.event_clock import EventClock
from pubsub_cluster.pipeline.matching.feeds import EventInput
from pubsub_cluster.pipeline.matching.kept import Keep, kept_names
from pubsub_cluster.pipeline.matching.needs import Needs
from pubsub_cluster.pipeline.matching.plan import choose_plan
from pubsub_cluster.pipeline.matching.reporting import reporter
from pubsub_cluster.pipeline.matching.result_rows import ID_COLUMN, ResultRows
from pubsub_cluster.pipeline.matching.shape import Shape, arrow_schema, opens_envelopes
from pubsub_cluster.pipeline.matching.task import CLOCK, MatchOptions, match_batches
from pubsub_cluster.pipeline.outputs import with_inputs
from pubsub_cluster.pipeline.storage.layouts import select_layers
from pubsub_cluster.protocol.queues import QueueSettings
from pubsub_cluster.readers.envelopes.aws import LOG_CONTEXT


def needs_of(
    generation: Indexed,
    event_id: str | None,
    drop: Collection[str] = (),
    id_kind: str | None = None,
    *,
    keep: Keep = (),
    everything: bool = False,
    keyed: QueueSettings | None = None,
    clock: str | None = None,
) -> Needs:
    """Return what a catalogue needs of each event; the other parameters are those of `Needs`."""
    layers = layers_of(generation)
    parts, names = layers.part_facts(), kept_names(keep)
    attributes = {name for one in parts for name in one.attributes} - layers.replaced_names
    conditions = set() if keyed is None else condition_names(layers)
    any_attribute = None in conditions or any(one.tests_any_attribute for one in parts)
    return Needs(
        attributes, generation.schema, everything, event_id, drop, id_kind, names, any_attribute, keyed,
        filter(None, conditions), clock,
    )  # fmt: skip


def batch_time(at_us: int | EventClock | None, frame: DataFrame) -> int | EventClock | None:
    """Return `MatchOptions.at_us`. Spark keeps a micro-batch's time in the checkpoint, for a replay."""
    return time.time_ns() // 1_000 if at_us is None and not frame.isStreaming else at_us


def task_options(
    events: EventInput, rows: ResultRows, *, envelope: str | None = None, **options: Any
) -> MatchOptions:
    """Return the `MatchOptions` of an input, given those that do not depend on it."""
    needs, drop = events.needs, events.dropped_members
    if opens_envelopes(events, envelope):  # these envelopes move their own members
        drop |= {f"{place}.{name}" for place in (ENVELOPE, LOG_CONTEXT) for name in drop}
    # JSON events have no columns that would show whether they are meant to have ids.
    needs_ids = needs.event_id is not None and (events.columns is not None or needs.event_id != ID_COLUMN)
    return MatchOptions(
        rows=rows, keep=needs.keep, envelope=envelope, reporter=reporter(events.feeds[0].frame.sparkSession),
        values=events.values, drop=drop, optional=needs.optional(events.columns or []), needs_ids=needs_ids,
        **options,
    )  # fmt: skip


def match_input(
    events: EventInput,
    layers: Layers,
    shape: Shape,
    *,
    at_us: int | EventClock | None = None,
    room_bytes: int | None = None,
    result_type: T.StructType | None = None,
    **given: Any,
) -> DataFrame:
    """Match an input that was made for the `needs_of` some rules. The caller has checked its columns.

    `given` is for `task_options`. `result_type` is that of the option `describe`.
    """
    feeds, spark = events.feeds, events.feeds[0].frame.sparkSession
    rows = shape.rows(events, layers) if result_type is None else ResultRows(arrow_schema(result_type))
    result_type = result_type or shape.result_type(events, layers)
    options = task_options(events, rows, at_us=batch_time(at_us, feeds[0].frame), **given)
    if options.at_us is None:
        clock = F.unix_micros(F.current_timestamp())
        feeds = [feed._replace(frame=feed.frame.withColumn(CLOCK, clock)) for feed in feeds]
    bundles = choose_plan(layers.layouts[0], room_bytes, spark).bundles
    if options.forward is not None and len(bundles) > 1:
        raise CallerError(
            "a cluster cannot be the output, because the catalogue does not fit into a host's memory",
            seen=f"{len(bundles)} bundles, each of which would publish the event",
            limit=1,
            remedy="Give the executors more memory, or raise `room_bytes`.",
        )
    # One task per partition and bundle. Every bundle refuses the same events, so only the first reports them.
    work = partial(match_batches, options=options)
    result = union_of(
        feed.frame.mapInArrow(
            partial(work, read=feed.read, selection=selection, reports=bundle == 0), result_type
        )
        for bundle, selection in enumerate(select_layers(spark, layers, bundles))
        for feed in feeds
    )
    if shape.per_event and len(bundles) > 1:
        result = shape.merged(result)
    return with_inputs(result, [*events.places, layers.layouts[0].location])
