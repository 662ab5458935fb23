"""Splits frames and iterators of any length into batches that fit the limits, and joins their results.

A caller can thus publish a whole table with one call and get one result. Lists, dictionaries and JSON are
never split, because each of them is one atomic batch. An event that is too large for any batch is refused
alone.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import Any

import numpy as np

from pubsub_cluster.base.errors import EventError, PubSubError
from pubsub_cluster.calls.matches import Matches
from pubsub_cluster.protocol.batch.inputs import is_frame, payload_of
from pubsub_cluster.protocol.batch.payload import Payload, payload_from_documents
from pubsub_cluster.protocol.batch.python_values import fields_of
from pubsub_cluster.protocol.batch.slicing import slice_payload

ITERATOR_EVENTS = 8_192
"""Events read from an iterator at a time."""
ATOMIC_TYPES = frozenset({list, dict, bytes, str})
"""The common types of batches that are never split."""


def is_splittable(batch: Any) -> bool:
    """Return whether `batch` is a frame or an iterator. Lists, dicts and JSON are always one atomic batch."""
    if isinstance(batch, (list, dict, bytes, Sequence, Mapping)):
        return False
    return is_frame(batch) or (isinstance(batch, Iterable) and fields_of(batch) is None)


def split_batch(batch: Any, size_bytes_max: int, events_max: int) -> Iterator[Payload]:
    """Yield at least one payload; each is within the limits. An event that fits into none is refused."""
    if is_frame(batch) or not is_splittable(batch):
        yield from _fitting(payload_of(batch), size_bytes_max, events_max)
        return
    events, is_first = iter(batch), True
    while (chunk := list(islice(events, ITERATOR_EVENTS))) or is_first:
        yield from _fitting(payload_of(chunk), size_bytes_max, events_max)
        is_first = False


def joined_matches(parts: Sequence[Matches]) -> Matches:
    """Return the matches of consecutive batches as one result, with the version of the last."""
    last = parts[-1]
    if len(parts) == 1:
        return last
    refused: dict[int, PubSubError] = {}
    event_count = 0
    for part in parts:
        for event_idx, error in part.refused.items():
            error.fields["event_index"] = event_count + event_idx
            refused[event_count + event_idx] = error
        event_count += part.event_count
    counts = _joined([part.counts for part in parts])
    return Matches(
        event_count,
        sum(part.match_count for part in parts),
        None if counts is None else np.concatenate(([0], np.cumsum(counts))),
        _joined([part.handles for part in parts]),
        counts,
        refused,
        last.generation,
        last.version,
        None if last.ids is None else [id for part in parts for id in part.ids or ()],
    )


def _fitting(payload: Payload, size_bytes_max: int, events_max: int) -> Iterator[Payload]:
    count = payload.header["event_count"]
    if not count or (count <= events_max and payload.size_bytes <= size_bytes_max):
        yield payload
        return
    if count == 1:
        error = EventError(
            "the event exceeds the maximum batch size in bytes",
            seen=payload.size_bytes,
            limit=size_bytes_max,
            remedy="Make the event smaller, or raise the limit batch_size_bytes_max.",
            event_index=0,
        )
        yield payload_from_documents("json", [b"null"])._replace(refused={0: error})
        return
    for start, stop in ((0, count // 2), (count // 2, count)):
        yield from _fitting(slice_payload(payload, start, stop), size_bytes_max, events_max)


def _joined(arrays: list[Any]) -> Any:
    return None if arrays[0] is None else np.concatenate(arrays)
