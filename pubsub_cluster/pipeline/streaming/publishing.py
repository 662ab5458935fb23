"""Publishes a task's rows in order, with batch ids that make retries idempotent. It needs no Spark.

A batch id ends with a hash of its rows and all rows before them. The coordinator caches its last 4,096
replies and answers a repeated id without matching again. So a retry is skipped as far as it equals the first
attempt, and is published in full from there. Events are matched at least once, and exactly once if:

* the retried task gets the same rows in the same order, which a shuffle may prevent; and
* the coordinator has not restarted or answered 4,096 other batches since.

Events that violate the schema are refused individually. A quota is no reason to refuse an event: the task
waits for it, and fails if one batch alone waits beyond the timeout.
"""

import base64
import hashlib
from collections import deque
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

import pyarrow as pa

from pubsub_cluster.base.errors import LimitError, PubSubError, QuotaError
from pubsub_cluster.pipeline.matching.events import json_payload
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.batch.slicing import slice_payload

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
    ordered : bool
        Whether each batch waits for the answer to the one before. Otherwise `IN_FLIGHT` are under way, and
        one that is split or sent again counts after later ones.
    write_id : str or None
        Tells a write from the others of its micro-batch.
    """

    client: dict[str, Any]
    json: str | None = None
    event_id: str | None = None
    refused: str = REFUSED[0]
    send_event_id: bool = True
    ordered: bool = True
    write_id: str | None = None


@dataclass
class PublishSummary:
    """The outcome of publishing one task's rows.

    `named` has the first refused events with their errors. `digest` is a hash of the rows and all before
    them.
    """

    events: int = 0
    matches: int = 0
    refused: int = 0
    named: list[str] = field(default_factory=list)
    digest: str = ""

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
        return b"".join([repr((self.payload.header, self.ids.to_pylist())).encode(), *self.payload.buffers])


class Publisher(Protocol):
    """What `publish_rows` needs of a `Client`."""

    def publish_soon(self, batch: Any, *, answer: Any, batch_id: str) -> Any:
        """Publish a batch, as `Client.publish_soon`."""


def publish_rows(
    client: Publisher,
    batches: Iterable[pa.RecordBatch | EncodedRows],
    options: WriteOptions,
    prefix: str,
    after: str = "",
) -> PublishSummary:
    """Publish record batches.

    Their batch ids begin with `prefix`. `after` is what these rows follow, such as the previous call's
    `PublishSummary.digest`. Raises `PubSubError` if a batch as a whole cannot be published for another reason
    than its size, such as a lasting quota.
    """
    done = PublishSummary(digest=repr((after, options.json, options.event_id, options.send_event_id)))
    fresh = _pieces(batches, done.digest)
    again: deque[_Piece] = deque()
    waiting: deque[tuple[_Piece, Any, bool]] = deque()
    is_serial = options.ordered

    def handle(piece: _Piece, error: LimitError, was_alone: bool) -> None:
        nonlocal is_serial
        first, rows, digest = piece
        if isinstance(error, QuotaError):
            if was_alone:
                raise _lasting(error) from None
            # Its time may have run out behind this task's other batches, so go on with one at a time.
            is_serial = True
            again.append(piece)
        elif half := rows.num_rows // 2:
            again.extendleft(
                [_Piece(first + half, rows.slice(half), digest), _Piece(first, rows.slice(0, half), digest)]
            )
        else:
            done.events += 1
            done.refuse(_name_of(rows, 0, first, options.event_id), error)

    def send(piece: _Piece) -> None:
        done.digest = piece.digest
        batch_id = f"{prefix}-{piece.first}-{piece.rows.num_rows}-{piece.digest}"
        try:
            pending = client.publish_soon(_batch_of(piece.rows, options), answer="none", batch_id=batch_id)
        except LimitError as error:
            handle(piece, error, is_serial)
        else:
            waiting.append((piece, pending, is_serial))

    def finish() -> None:
        piece, pending, was_alone = waiting.popleft()
        try:
            matches = pending.result(strict=False)
        except LimitError as error:
            handle(piece, error, was_alone)
            return
        done.events += piece.rows.num_rows
        done.matches += matches.match_count
        for at, why in sorted(matches.refused.items()):
            done.refuse(_name_of(piece.rows, at, piece.first, options.event_id), why)

    while True:
        has_room = len(waiting) < (1 if is_serial else IN_FLIGHT)
        if has_room and (piece := again.popleft() if again else next(fresh, None)):
            send(piece)
        elif waiting:
            finish()
        else:
            return done


class _Piece(NamedTuple):
    first: int  # the number of its first row in the task
    rows: pa.RecordBatch
    digest: str  # of all rows up to its end; the halves of a split piece keep it


def _pieces(batches: Iterable[pa.RecordBatch], seed: str) -> Iterator[_Piece]:
    first, content = 0, hashlib.blake2b(seed.encode(), digest_size=12)
    for batch in batches:
        for start in range(0, batch.num_rows, ROWS_PER_BATCH):
            rows = batch.slice(start, ROWS_PER_BATCH)
            if not isinstance(rows, EncodedRows):
                content.update(rows.schema.serialize())  # a serialized batch has no names or types
            content.update(rows.serialize())
            yield _Piece(first + start, rows, content.hexdigest())
        first += batch.num_rows


def _lasting(error: QuotaError) -> QuotaError:
    remedy = "Raise the quota, or the option `timeout` to wait longer for it, and run the job again."
    return QuotaError(error.condition, seen=error.seen, limit=error.limit, remedy=remedy, **error.fields)


def _batch_of(piece: pa.RecordBatch, options: WriteOptions) -> Any:
    if isinstance(piece, EncodedRows):
        return piece.payload
    if options.json is not None:
        return json_payload(piece.column(options.json).cast(pa.string()))
    if options.event_id is not None and not options.send_event_id:
        piece = piece.drop_columns([options.event_id])
    return rows_for_cluster(piece)


def _name_of(piece: pa.RecordBatch, at: int, first: int, event_id: str | None) -> str:
    if isinstance(piece, EncodedRows):
        return str(piece.ids[at].as_py())
    return f"row {first + at}" if event_id is None else str(piece.column(event_id)[at].as_py())


def rows_for_cluster(rows: pa.RecordBatch) -> pa.RecordBatch:
    """Return rows with their binary columns as Base64, because no event can hold bytes."""
    if not any(map(_is_binary, rows.schema.types)):
        return rows
    columns = [_base64(one) if _is_binary(one.type) else one for one in rows.columns]
    return pa.RecordBatch.from_arrays(columns, rows.schema.names)


def _is_binary(kind: pa.DataType) -> bool:
    return bool(pa.types.is_binary(kind) or pa.types.is_large_binary(kind))


def _base64(values: pa.Array) -> pa.Array:
    texts = [None if one is None else base64.b64encode(one).decode() for one in values.to_pylist()]
    return pa.array(texts, pa.string())
