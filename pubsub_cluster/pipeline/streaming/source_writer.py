"""Publishes rows from Spark tasks, with batch ids that make retries idempotent.

A batch id combines the job, partition, first row and a content hash. The coordinator caches its last 4,096
replies and answers a repeated id without matching again. Events are matched at least once, and exactly once
if:

* the retried task gets the same rows in the same order, which a shuffle may prevent; and
* the coordinator has not restarted or answered 4,096 other batches since.

Owners can deduplicate by an id in the events. For a stream, the job is the query and micro-batch id, which
survive a restart from the checkpoint.

Events that violate the schema are refused individually. A batch job publishes the rest and then fails, unless
``refused=ignore``. A stream only logs them, since it could not get past a failed micro-batch. A quota is
no reason to refuse an event: the task waits for it, and fails if one batch alone waits beyond the timeout.
"""

from __future__ import annotations

import hashlib
import logging
import uuid
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

import pyarrow as pa
from pyspark import TaskContext
from pyspark.sql.datasource import (
    DataSourceArrowWriter,
    DataSourceStreamArrowWriter,
    WriterCommitMessage,
)

from pubsub_cluster.base.errors import EventError, LimitError, PubSubError, QuotaError
from pubsub_cluster.client import Client
from pubsub_cluster.pipeline.matching.events import json_payload
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.batch.slicing import slice_payload

log = logging.getLogger("pubsub_cluster.pipeline")

REFUSED = ("raise", "ignore")
ROWS_PER_BATCH = 1_000
"""Larger batches do not lower the cluster's cost per event."""

IN_FLIGHT = 8
REFUSED_NAMED_MAX = 10


class WriteOptions(NamedTuple):
    """How rows are published.

    Attributes
    ----------
    client : dict
        Arguments of `Client`.
    json : str or None
        The column with events as JSON; None: a column per attribute.
    event_id : str or None
        The column that names events.
    refused : str
        One of `REFUSED`.
    send_event_id : bool
        Whether that column is an attribute of the events too.
    """

    client: dict[str, Any]
    json: str | None = None
    event_id: str | None = None
    refused: str = REFUSED[0]
    send_event_id: bool = True


@dataclass
class PublishSummary(WriterCommitMessage):
    """The outcome of publishing one task's rows.

    Attributes
    ----------
    events, matches, refused : int
    named : list of str
        The first refused events, with their errors.
    """

    events: int = 0
    matches: int = 0
    refused: int = 0
    named: list[str] = field(default_factory=list)

    def refuse(self, name: str, error: PubSubError) -> None:
        """Count a refused event."""
        self.refused += 1
        if len(self.named) < REFUSED_NAMED_MAX:
            self.named.append(f"{name}: {error}")


@dataclass(frozen=True)
class EncodedRows:
    """Events that are encoded already, with their ids. `publish_rows` takes them like a record batch."""

    payload: Payload
    ids: pa.Array

    @property
    def num_rows(self) -> int:
        """The number of events."""
        return len(self.ids)

    def slice(self, start: int, count: int | None = None) -> EncodedRows:
        """Return up to `count` events from `start`."""
        ids = self.ids.slice(start, count)
        return EncodedRows(slice_payload(self.payload, start, start + len(ids)), ids)

    def serialize(self) -> bytes:
        """Return bytes that differ for different events."""
        return b"".join([repr(self.payload.header).encode(), *self.payload.buffers])


class Publisher(Protocol):
    """What `publish_rows` needs of a `Client`."""

    def publish_soon(self, batch: Any, *, answer: Any, batch_id: str) -> Any:
        """Publish a batch, as `Client.publish_soon`."""


class ClusterWriter(DataSourceArrowWriter):
    """Publishes a table; pickled and sent to every task of the job."""

    def __init__(self, options: WriteOptions) -> None:
        self.options = options
        self.job = uuid.uuid4().hex

    def write(self, iterator: Iterator[pa.RecordBatch]) -> PublishSummary:
        """Publish a task's rows."""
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

    def write(self, iterator: Iterator[pa.RecordBatch]) -> PublishSummary:
        """Publish a task's rows."""
        query, batch = (_property(name) for name in ("sql.streaming.queryId", "streaming.sql.batchId"))
        job = f"{query}-{batch}" if query and batch else self.job
        return _published(self.options, job, iterator)

    def commit(self, messages: list[WriterCommitMessage | None], batchId: int) -> None:
        """Log refused events, unless they are ignored."""
        error = _refusal_error(messages)
        if error is not None and self.options.refused == "raise":
            log.warning("micro-batch %d: %s", batchId, error)


def publish_rows(
    client: Publisher, batches: Iterable[pa.RecordBatch | EncodedRows], options: WriteOptions, prefix: str
) -> PublishSummary:
    """Publish record batches.

    Parameters
    ----------
    client : Publisher
    batches : iterable of pyarrow.RecordBatch or EncodedRows
    options : WriteOptions
    prefix : str
        Prefix of the batch ids.

    Raises
    ------
    PubSubError
        A batch as a whole cannot be published for another reason than its size, such as a lasting quota.
    """
    done = PublishSummary()
    fresh = _pieces(batches)
    again: deque[_Piece] = deque()
    waiting: deque[tuple[_Piece, Any, bool]] = deque()
    is_throttled = False

    def handle(piece: _Piece, error: LimitError, was_alone: bool) -> None:
        nonlocal is_throttled
        first, rows = piece
        if isinstance(error, QuotaError):
            if was_alone:
                raise _lasting(error) from None
            # Its time may have run out behind this task's other batches, so go on with one at a time.
            is_throttled = True
            again.append(piece)
        elif half := rows.num_rows // 2:
            again.extendleft([_Piece(first + half, rows.slice(half)), _Piece(first, rows.slice(0, half))])
        else:
            done.events += 1
            done.refuse(_name_of(rows, 0, first, options.event_id), error)

    def send(piece: _Piece) -> None:
        content = hashlib.blake2b(piece.rows.serialize(), digest_size=12).hexdigest()
        batch_id = f"{prefix}-{piece.first}-{content}"
        try:
            pending = client.publish_soon(_batch_of(piece.rows, options), answer="none", batch_id=batch_id)
        except LimitError as error:
            handle(piece, error, is_throttled)
        else:
            waiting.append((piece, pending, is_throttled))

    def finish() -> None:
        piece, pending, was_alone = waiting.popleft()
        try:
            matches = pending.result()
        except LimitError as error:
            handle(piece, error, was_alone)
            return
        done.events += piece.rows.num_rows
        done.matches += matches.match_count
        for at, why in sorted(matches.refused.items()):
            done.refuse(_name_of(piece.rows, at, piece.first, options.event_id), why)

    while True:
        has_room = len(waiting) < (1 if is_throttled else IN_FLIGHT)
        if has_room and (piece := again.popleft() if again else next(fresh, None)):
            send(piece)
        elif waiting:
            finish()
        else:
            return done


class _Piece(NamedTuple):
    first: int  # the number of its first row in the task
    rows: pa.RecordBatch


def _pieces(batches: Iterable[pa.RecordBatch]) -> Iterator[_Piece]:
    first = 0
    for batch in batches:
        for start in range(0, batch.num_rows, ROWS_PER_BATCH):
            yield _Piece(first + start, batch.slice(start, ROWS_PER_BATCH))
        first += batch.num_rows


def _lasting(error: QuotaError) -> QuotaError:
    remedy = "Raise the quota, or the option `timeout` to wait longer for it, and run the job again."
    return QuotaError(error.condition, seen=error.seen, limit=error.limit, remedy=remedy, **error.fields)


def _published(options: WriteOptions, job: str, batches: Iterable[pa.RecordBatch]) -> PublishSummary:
    context = TaskContext.get()
    partition = context.partitionId() if context is not None else 0
    with Client(**{**options.client, "wait_for_quota": True}, publisher=f"spark-{job}") as client:
        return publish_rows(client, batches, options, str(partition))


def _batch_of(piece: pa.RecordBatch, options: WriteOptions) -> Any:
    if isinstance(piece, EncodedRows):
        return piece.payload
    if options.json is not None:
        return json_payload(piece.column(options.json).cast(pa.string()))
    if options.event_id is not None and not options.send_event_id:
        return piece.drop_columns([options.event_id])
    return piece


def _name_of(piece: pa.RecordBatch, at: int, first: int, event_id: str | None) -> str:
    if isinstance(piece, EncodedRows):
        return str(piece.ids[at].as_py())
    return f"row {first + at}" if event_id is None else str(piece.column(event_id)[at].as_py())


def _property(name: str) -> str | None:
    context = TaskContext.get()
    return None if context is None else context.getLocalProperty(name)


def _refusal_error(messages: Iterable[WriterCommitMessage | None]) -> EventError | None:
    """Return one error summarising all refused events, or None."""
    published = [message for message in messages if isinstance(message, PublishSummary)]
    refused = sum(message.refused for message in published)
    if not refused:
        return None
    count = sum(message.events for message in published)
    return EventError(
        f"{refused:,} of {count:,} events were refused; the others were published",
        seen=[named for message in published for named in message.named][:REFUSED_NAMED_MAX],
        remedy='Correct and republish only those events, or ignore them: .option("refused", "ignore").',
    )
