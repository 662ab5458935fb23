"""The writers of the data source. `pipeline.streaming.publishing` describes the delivery.

In a stream, also inside ``foreachBatch``, the publisher is named after the query and the micro-batch, whose
ids survive a restart from the checkpoint.

If events are refused, a batch job publishes the rest and then fails, unless ``refused=ignore``. A stream only
logs them, since it could not get past a failed micro-batch.
"""

import logging
import uuid
from collections.abc import Iterable, Iterator

import pyarrow as pa
from pyspark import TaskContext
from pyspark.sql.datasource import DataSourceArrowWriter, DataSourceStreamArrowWriter, WriterCommitMessage

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.client import Client
from pubsub_cluster.pipeline.streaming.publishing import (
    REFUSED_NAMED_MAX,
    PublishSummary,
    WriteOptions,
    publish_rows,
)

log = logging.getLogger("pubsub_cluster.pipeline")


class TaskSummary(PublishSummary, WriterCommitMessage):
    """A summary of the type that Spark requires from a task."""


class ClusterWriter(DataSourceArrowWriter):
    """Publishes a table; pickled and sent to every task of the job."""

    def __init__(self, options: WriteOptions) -> None:
        self.options = options
        self.job = uuid.uuid4().hex

    def write(self, iterator: Iterator[pa.RecordBatch]) -> TaskSummary:
        """Publish a task's rows."""
        job, write = _micro_batch(), self.options.write_id or _place_in_micro_batch()
        if job and write:
            return _published(self.options, job, iterator, write)
        return _published(self.options, self.job, iterator)

    def commit(self, messages: list[WriterCommitMessage | None]) -> None:
        """Fail when events were refused, unless they are ignored."""
        error = _refusal_error(messages)
        if error is not None and self.options.refused == "raise":
            raise error


class StreamClusterWriter(DataSourceStreamArrowWriter):
    """Publishes micro-batches."""

    def __init__(self, options: WriteOptions) -> None:
        self.options = options
        self.job = uuid.uuid4().hex

    def write(self, iterator: Iterator[pa.RecordBatch]) -> TaskSummary:
        """Publish a task's rows."""
        return _published(self.options, _micro_batch() or self.job, iterator)

    def commit(self, messages: list[WriterCommitMessage | None], batchId: int) -> None:
        """Log refused events, unless they are ignored."""
        error = _refusal_error(messages)
        if error is not None and self.options.refused == "raise":
            log.warning("micro-batch %d: %s", batchId, error)


def _published(
    options: WriteOptions, job: str, batches: Iterable[pa.RecordBatch], write: str = ""
) -> TaskSummary:
    context = TaskContext.get()
    partition = context.partitionId() if context is not None else 0
    with Client(**{**options.client, "wait_for_quota": True}, publisher=f"spark-{job}") as client:
        return TaskSummary(**vars(publish_rows(client, batches, options, str(partition), write)))


def _micro_batch() -> str | None:
    query, batch = _property("sql.streaming.queryId"), _property("streaming.sql.batchId")
    return f"{query}-{batch}" if query and batch else None


def _place_in_micro_batch() -> str | None:
    """Return what tells this write from the others of one ``foreachBatch`` call, even with equal rows.

    Spark numbers the driver's SQL executions, and the micro-batch is their root. Concurrent queries may shift
    the distance in a replay, which then repeats events. Two writes of one call never share it.
    """
    own, root = _property("spark.sql.execution.id"), _property("spark.sql.execution.root.id")
    return f"execution {int(own) - int(root)}" if own and root and own != root else None


def _property(name: str) -> str | None:
    context = TaskContext.get()
    return None if context is None else context.getLocalProperty(name)


def _refusal_error(messages: Iterable[WriterCommitMessage | None]) -> EventError | None:
    """Return one error summarising all refused events, or None."""
    published = [message for message in messages if isinstance(message, TaskSummary)]
    refused = sum(message.refused for message in published)
    if not refused:
        return None
    count = sum(message.events for message in published)
    return EventError(
        f"{refused:,} of {count:,} events were refused; the others were published",
        seen=[named for message in published for named in message.named][:REFUSED_NAMED_MAX],
        remedy='Correct and republish only those events, or ignore them: .option("refused", "ignore").',
    )
