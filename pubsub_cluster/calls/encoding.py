"""Encodes a batch of events as the header fields and buffers of a ``publish`` request.

Dictionaries travel as MessagePack, columns as raw buffers, and JSON as it is. Small buffers are packed into
one frame, because a further frame would cost more than the copy. The cluster's limits are checked here,
before sending, because its socket silently drops a message that is too large.
"""

import struct
from collections.abc import Mapping, Sequence
from typing import Any, TypeAlias

import msgspec
import orjson

from pubsub_cluster.base.errors import CallerError, EventError, LimitError
from pubsub_cluster.protocol.batch.dense import DenseColumns, coalesced_columns, dense_columns
from pubsub_cluster.protocol.batch.inputs import payload_of as payload_of
from pubsub_cluster.protocol.batch.payload import (
    SPLIT_REMEDY,
    Payload,
    check_event_count,
    payload_from_json,
    single_document,
    trimmed_to,
)
from pubsub_cluster.protocol.messages import PACKED_SIZE_BYTES_MAX, Answer, Buffer, packed

Batch: TypeAlias = Any
"""Events, columns, a frame, JSON or a `Payload`; see `payload_of`."""

PACKED_ROWS_SIZE_BYTES_MAX = 16 << 10
"""Above this, copying two buffers into one frame costs more than the second frame."""
_BLOCK_BYTES = 1 << 18
_two_offsets = struct.Struct("<2q").pack
_ANSWERS = {answer.value: answer for answer in Answer}


class Publication(msgspec.Struct):
    """A batch, ready to be sent.

    Attributes
    ----------
    fields : dict
        Header fields.
    buffers : list of bytes-like
        Small ones, and those of many columns, are packed into one frame.
    answer : Answer
    with_ids : bool
    refused : dict of int to EventError
        Events that could not be encoded; null goes out in their place.
    event_count : int
    """

    fields: dict[str, Any]
    buffers: list[Buffer]
    answer: Answer
    with_ids: bool
    refused: dict[int, EventError]
    event_count: int = 1


def publication_of(
    batch: Batch,
    answer: Answer,
    with_ids: bool,
    fields: Mapping[str, Any],
    size_bytes_max: int,
    events_max: int,
) -> Publication:
    """Encode a batch.

    Parameters
    ----------
    batch, answer, with_ids
        See `Client.publish`.
    fields : mapping
        Extra header fields (batch id, publisher).
    size_bytes_max, events_max : int
        The cluster's limits, checked here because its socket silently drops oversized messages.

    Raises
    ------
    LimitError
        Too many events or bytes.
    EventError
        Unsupported batch type.
    """
    if with_ids and answer != "handles":
        raise CallerError(
            "ids=True requires handles", seen=answer.value, remedy='Publish with answer="handles".'
        )
    header = {"batch": None, "answer": str(answer), "ids": with_ids, **fields}
    if (single := single_document(batch)) is not None:
        size_bytes = len(single[1])
        if size_bytes + 16 <= min(size_bytes_max, PACKED_ROWS_SIZE_BYTES_MAX):
            header["batch"], header["sizes"] = {"format": single[0], "event_count": 1}, (16, size_bytes)
            frame = _two_offsets(0, size_bytes) + single[1] + bytes(-size_bytes & 7)
            return Publication(header, [frame], answer, with_ids, {})
    elif type(batch) is dict and len(batch) > 2:
        dense = dense_columns(batch, PACKED_SIZE_BYTES_MAX)
        if dense is not None:
            _check_size(dense.event_count, events_max, len(dense.block), size_bytes_max)
            return _of_dense(dense, header, answer, with_ids)
    payload = trimmed_to(bounded_payload(batch, size_bytes_max, events_max), size_bytes_max)
    header["batch"] = payload.header
    size_bytes = payload.size_bytes
    _check_size(payload.header["event_count"], events_max, size_bytes, size_bytes_max)
    buffers = list(payload.buffers)
    if len(buffers) > 1 and size_bytes <= (
        PACKED_SIZE_BYTES_MAX if len(buffers) > 2 else PACKED_ROWS_SIZE_BYTES_MAX
    ):
        header["sizes"], frame = packed(buffers)
        buffers = [frame]
    return Publication(
        header, buffers, answer, with_ids, dict(payload.refused), payload.header["event_count"]
    )


def bounded_payload(batch: Batch, size_bytes_max: int, events_max: int) -> Payload:
    """Return the payload of a batch; raise `LimitError` first if it plainly exceeds a limit.

    Splitting or encoding a batch takes many times its size. The caller still has to check the result.
    """
    if type(batch) in (list, tuple):  # a named tuple is a payload or one event
        check_event_count(len(batch), events_max)
    if not isinstance(batch, (bytes, str, bytearray, memoryview)):
        return payload_of(batch)
    if len(batch) > size_bytes_max:
        kept_bytes = 0  # it may fit without what stands between its events
        for start in range(0, len(batch), _BLOCK_BYTES):
            block = batch[start : start + _BLOCK_BYTES]
            data = block.encode(errors="replace") if isinstance(block, str) else bytes(block)
            kept_bytes += len(data.translate(None, b", \t\n\r\v\f"))
            if kept_bytes > size_bytes_max:
                _check_size(0, events_max, len(batch), size_bytes_max)
    return payload_from_json(batch, events_max)


def coalesced_publication(
    batches: Sequence[Batch],
    answer: Answer,
    fields: Mapping[str, Any],
    size_bytes_max: int,
    events_max: int,
) -> Publication | None:
    """Encode several batches as one; parameters are those of `publication_of`.

    Returns None unless they have the same integer columns and fit the limits together.
    """
    dense = coalesced_columns(batches, PACKED_SIZE_BYTES_MAX)
    if dense is None or dense.event_count > events_max or len(dense.block) > size_bytes_max:
        return None
    return _of_dense(dense, {"batch": None, "answer": answer.value, "ids": False, **fields}, answer, False)


def _of_dense(dense: DenseColumns, header: dict[str, Any], answer: Answer, with_ids: bool) -> Publication:
    header["batch"] = orjson.Fragment(dense.header_json)
    header["sizes"] = orjson.Fragment(dense.sizes_json)
    return Publication(header, [dense.block], answer, with_ids, {}, dense.event_count)


def answer_of(name: str) -> Answer:
    """Return the `Answer` with this name, or raise `CallerError`."""
    answer = _ANSWERS.get(name)
    if answer is None:
        raise CallerError("unknown value for `answer`", seen=name, limit=list(_ANSWERS))
    return answer


def _check_size(event_count: int, events_max: int, size_bytes: int, size_bytes_max: int) -> None:
    check_event_count(event_count, events_max)
    if size_bytes > size_bytes_max:
        raise LimitError(
            "the batch has too many bytes",
            seen=size_bytes,
            limit=size_bytes_max,
            remedy=SPLIT_REMEDY,
            limit_name="batch_size_bytes_max",
        )
