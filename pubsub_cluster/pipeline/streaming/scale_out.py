"""What a stream that publishes to a cluster owes its keyed queues: all events, in order."""

from __future__ import annotations

import dataclasses
from contextlib import suppress

from pyspark.sql import DataFrame

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.client.following import keyed_queue_orders
from pubsub_cluster.pipeline.io.positions import column_named
from pubsub_cluster.pipeline.running_cluster import RunningCluster
from pubsub_cluster.pipeline.streaming.order import Order, partition_of
from pubsub_cluster.pipeline.streaming.records import BatchRecord

ALL_EVENTS = (
    "A queue of the cluster has a key and needs every event, so Spark saves the cluster no work. "
    "To keep the alerts on Spark, give the stream a `key` (--key) and another output."
)
_UNORDERED = (
    "These events have no order within a micro-batch, so a keyed queue may end in the wrong state. Give all "
    "keyed queues one column as `order_by`, or keep Kafka's columns `partition` and `offset`."
)
_FILTERED = (
    "A queue of the cluster has a key, and misses the events that this stream's rules filter out. "
    "It may then lose alarms. Let the stream follow the cluster's rules (--cluster)."
)


def keyed_orders(cluster: RunningCluster) -> list[str | None]:
    """Return the distinct `order_by` of the cluster's keyed queues; raises `ClusterError`."""
    with cluster.client() as client:
        return keyed_queue_orders(client)


def in_order(batch: DataFrame, order: Order, orders: list[str | None], notes: list[str]) -> DataFrame:
    """Return a micro-batch whose tasks each have their events in order; if there is none, note that."""
    if order is Order.OF_OFFSETS:
        return batch.repartition(partition_of(batch)).sortWithinPartitions("offset")
    if order is Order.NONE:
        if len(orders) == 1 and orders[0] is not None and orders[0] in batch.columns:
            return batch.repartition(1).sortWithinPartitions(column_named(orders[0]).asc_nulls_last())
        notes.append(_UNORDERED)
    return batch


def with_filter_warning(done: BatchRecord, cluster: RunningCluster) -> BatchRecord:
    """For a stream with rules of its own. Sending more would also give other queues what these hold back."""
    with suppress(PubSubError, OSError):  # only the executors need to reach the cluster
        if done.matches and keyed_orders(dataclasses.replace(cluster, timeout_s=min(cluster.timeout_s, 1.0))):
            return noted(done, _FILTERED)
    return done


def noted(done: BatchRecord, *notes: str) -> BatchRecord:
    """Add notes to a record, and issue them as warnings."""
    for text in notes:
        warn(text, PubSubWarning, may_raise=False)
    return done._replace(notes=(*done.notes, *notes))
