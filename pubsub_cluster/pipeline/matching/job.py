"""Plans on the driver how one input is matched: what to read of each event, and which tasks to run.

There is one task for each partition of the events and each bundle of catalogue parts (`plan`). Every bundle
refuses the same events, so only the first bundle reports them. `task` has the code that the workers then run.
"""

from __future__ import annotations

import time
from collections.abc import Collection
from functools import partial

from pyspark.sql import DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.language.dialects.sns_messages import ENVELOPE
from pubsub_cluster.pipeline.io.frames import union_of
from pubsub_cluster.pipeline.layers import UNUSED_CLEAR_WHEN, Indexed, layers_of
from pubsub_cluster.pipeline.matching.conditions import condition_names
from pubsub_cluster.pipeline.matching.event_clock import EventClock
from pubsub_cluster.pipeline.matching.feeds import EventInput
from pubsub_cluster.pipeline.matching.kept import Keep, kept_names
from pubsub_cluster.pipeline.matching.needs import Needs
from pubsub_cluster.pipeline.matching.plan import choose_plan
from pubsub_cluster.pipeline.matching.reporting import reporter
from pubsub_cluster.pipeline.matching.result_rows import ResultRows
from pubsub_cluster.pipeline.matching.shape import Shape, arrow_schema, opens_envelopes
from pubsub_cluster.pipeline.matching.task import CLOCK, Describe, Forward, MatchOptions, match_batches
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


def match_input(
    events: EventInput,
    generation: Indexed,
    *,
    at_us: int | EventClock | None = None,
    ids: bool = False,
    owners: bool = False,
    room_bytes: int | None = None,
    strict: bool = False,
    metadata: bool = False,
    per_event: bool = False,
    envelope: str | None = None,
    tally: bool = False,
    forward: Forward | None = None,
    forwards_all: bool = False,
    described: tuple[T.StructType, Describe] | None = None,
) -> DataFrame:
    """Match an input that was made for the `needs_of` a generation. The caller has checked its columns.

    See `match_events`; from `tally` on, see `Shape` and `MatchOptions`.
    """
    layers = layers_of(generation)
    if not (tally or described) and layers.has_conditions:  # a stream says so itself
        warn(UNUSED_CLEAR_WHEN, PubSubWarning, may_raise=False)
    feeds, spark = events.feeds, events.feeds[0].frame.sparkSession
    if at_us is None and feeds[0].frame.isStreaming:
        # Spark sets this time for each micro-batch and keeps it in the checkpoint, so a replay has the same.
        clock = F.unix_micros(F.current_timestamp())
        feeds = [feed._replace(frame=feed.frame.withColumn(CLOCK, clock)) for feed in feeds]
    elif at_us is None:
        at_us = time.time_ns() // 1_000
    shape = Shape(ids, owners, metadata, per_event, opens_envelopes(events, envelope), tally)
    result_type, describe = described or (shape.result_type(events, generation), None)
    rows = ResultRows(arrow_schema(result_type)) if described else shape.rows(events, generation)
    report = reporter(spark)
    drop = events.dropped_members
    if shape.entries:  # these envelopes move their own members
        drop |= {f"{place}.{name}" for place in (ENVELOPE, LOG_CONTEXT) for name in drop}
    options = MatchOptions(
        at_us, rows, events.needs.keep, envelope, strict, report, forward, events.values, drop,
        events.needs.optional(events.columns or []), forwards_all, describe,
    )  # fmt: skip
    bundles = choose_plan(layers.layouts[0], room_bytes, spark).bundles
    if forward is not None and len(bundles) > 1:
        raise CallerError(
            "a cluster cannot be the output, because the catalogue does not fit into a host's memory",
            seen=f"{len(bundles)} bundles, each of which would publish the event",
            limit=1,
            remedy="Give the executors more memory, or raise `room_bytes`.",
        )
    # One task per partition and bundle. Every bundle refuses the same events, so only the first reports them.
    work = partial(match_batches, options=options)
    result = union_of(
        frame.mapInArrow(partial(work, read=read, selection=selection, reports=bundle == 0), result_type)
        for bundle, selection in enumerate(select_layers(spark, layers, bundles))
        for frame, read in feeds
    )
    if per_event and len(bundles) > 1:
        result = shape.merged(result)
    return with_inputs(result, [*events.places, layers.layouts[0].location])
