"""Publishes the events that matched to a running cluster, from the task that matched them.

The events are already encoded, so they need no way back through Spark.
`pipeline.streaming.publishing` describes the delivery.
"""

from __future__ import annotations

import contextlib
import itertools
from collections.abc import Iterator
from dataclasses import dataclass

import pyarrow as pa
from pyspark import TaskContext

from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.matching.events import Events
from pubsub_cluster.pipeline.matching.task import Send
from pubsub_cluster.pipeline.running_cluster import RunningCluster
from pubsub_cluster.pipeline.streaming.publishing import EncodedRows, WriteOptions, publish_rows

REFUSED = "the cluster refused the event"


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
