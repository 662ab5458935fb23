"""Publishes a stream's events to a running cluster, whose keyed queues need all of them, in order.

The task that matched them sends them. They are already encoded, so they need no way back through Spark.
`pipeline.streaming.publishing` describes the delivery.
"""

import contextlib
import dataclasses
import itertools
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

import pyarrow as pa
from pyspark import TaskContext
from pyspark.sql import Column, DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.user_warnings import PubSubWarning, warn
from pubsub_cluster.client.following import keyed_queue_orders
from pubsub_cluster.pipeline.io.positions import column_named, quoted
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.matching.events import Events
from pubsub_cluster.pipeline.matching.task import Send
from pubsub_cluster.pipeline.running_cluster import RunningCluster
from pubsub_cluster.pipeline.streaming.order import Order, partition_of
from pubsub_cluster.pipeline.streaming.publishing import EncodedRows, WriteOptions, publish_rows
from pubsub_cluster.pipeline.streaming.records import BatchRecord

REFUSED = "the cluster refused the event"
ALL_EVENTS = (
    "A keyed queue needs every event, and the cluster has one or is too old to say. So Spark saves it no "
    "work. To keep the alerts on Spark, give the stream a `key` (--key) and another output."
)
CREATED_MEANWHILE = (
    "A queue got its key during this micro-batch, which was therefore published again. Other queues may have "
    "repeats, and one with `order_by` may lack an incident that ended within the micro-batch."
)
_UNORDERED = (
    "These events have no order within a micro-batch, so a keyed queue may end in the wrong state. Give all "
    "keyed queues one column as `order_by`, or keep Kafka's columns `partition` and `offset`."
)
_FILTERED = (
    "A queue of the cluster has a key, and misses the events that this stream's rules filter out. "
    "It may then lose alarms. Let the stream follow the cluster's rules (--cluster)."
)


@dataclass(frozen=True)
class Forwarder:
    """Connects a task to a cluster. `job` is the same when a micro-batch is replayed.

    One task may call it several times, from different Python workers. The calls are told apart by their
    events' files, ids and contents. `ordered` is as in `WriteOptions`.
    """

    cluster: RunningCluster
    job: str
    ordered: bool = True

    @contextlib.contextmanager
    def __call__(self, rejects: Rejects) -> Iterator[Send]:
        """Yield the function that publishes events. It connects at its first use."""
        context, numbers = TaskContext.get(), itertools.count()
        partition = 0 if context is None else context.partitionId()
        with contextlib.ExitStack() as stack:
            client, digest = None, ""

            def send(events: Events) -> None:
                nonlocal client, digest
                if client is None:
                    opened = self.cluster.client(wait_for_quota=True, publisher=f"spark-{self.job}")
                    client = stack.enter_context(opened)
                rows = EncodedRows(events.payload, events.ids.cast(pa.string()))
                options, prefix = WriteOptions({}, ordered=self.ordered), f"{partition}-{next(numbers)}"
                done = publish_rows(client, [rows], options, prefix, f"{digest} {events.file}")
                if self.ordered:
                    digest = done.digest
                if done.refused:
                    rejects.add(events.file, REFUSED, done.refused, None, done.named[0])

            yield send


def keyed_orders(cluster: RunningCluster) -> list[str | None]:
    """Return the distinct `order_by` of the cluster's keyed queues; raises `ClusterError`."""
    with cluster.client() as client:
        return keyed_queue_orders(client)


def in_order(batch: DataFrame, order: Order, orders: list[str | None], notes: list[str]) -> DataFrame:
    """Return a micro-batch whose tasks each have their events in order; if there is none, note that."""
    if order is Order.OF_OFFSETS:
        return batch.repartition(partition_of(batch)).sortWithinPartitions(partition_of(batch), "offset")
    if order is Order.NONE:
        if len(orders) == 1 and orders[0] is not None and orders[0] in batch.columns:
            return batch.repartition(1).sortWithinPartitions(*_sort_keys(batch, orders[0]))
        notes.append(_UNORDERED)
    return batch


def _sort_keys(batch: DataFrame, name: str) -> list[Column]:
    """Read digits and times in text, as a queue does. Without ties, a replay has the same order."""
    keys = [column_named(name)]
    if isinstance(batch.schema[name].dataType, T.StringType):
        keys = [F.expr(f"try_cast({quoted(name)} AS {kind})") for kind in ("long", "timestamp")]
    return [*[one.asc_nulls_last() for one in keys], F.to_json(F.struct(*map(column_named, batch.columns)))]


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
