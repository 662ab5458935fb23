"""The result of publishing a batch: the subscriptions that each event matched.

A batch may have millions of matches, so they stay in the two flat arrays in which they arrive. The handles of
event i are ``handles[offsets[i]:offsets[i + 1]]``, in ascending order. Nothing is copied for an event unless
the caller asks for it.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from itertools import pairwise
from typing import Annotated, Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from pubsub_cluster.base.errors import ProtocolError, PubSubError, error_from_dict
from pubsub_cluster.protocol.messages import Answer, Buffer, Message

SPLIT_IDS_MIN = 64  # fewer are faster to decode one by one
_OFFSET, _HANDLE = np.dtype(np.int64), np.dtype(np.uint64)
_HANDLES = Answer.HANDLES  # looking up a member of an enumeration is slow
_Count = Annotated[int, msgspec.Meta(ge=0)]


class _ReplyHeader(msgspec.Struct):
    event_count: _Count
    match_count: _Count
    generation: _Count
    version: _Count
    refused: dict[Annotated[str, msgspec.Meta(pattern="^[0-9]+$")], dict[str, Any]] = {}


class _OffsetCache:
    """A slot that is not a dataclass field, so it is not compared, copied or pickled."""

    __slots__ = ("_offset_list",)
    _offset_list: list[int]


@dataclass(frozen=True, slots=True)
class Matches(_OffsetCache):
    """Matches of one batch.

    Attributes
    ----------
    event_count : int
        Number of events, including rejected ones.
    match_count : int
        Number of (event, subscription) pairs.
    offsets : int64[event_count + 1] or None
        Where each event's handles start in `handles`; None with ``answer="none"``.
    handles : uint64[match_count] or None
        Handles of the matching subscriptions, ascending within an event; only with ``answer="handles"``.
    counts : int64[event_count] or None
        Matches per event; None with ``answer="none"``.
    refused : dict of int to PubSubError
        Errors of rejected events, by index. These events have no matches.
    generation, version : int
        The layout generation and catalogue version that the batch was matched against.
    ids : list of str or None
        Subscription ids in the order of `handles`; only with ``ids=True``.
    """

    event_count: int
    match_count: int
    offsets: NDArray[np.int64] | None
    handles: NDArray[np.uint64] | None
    counts: NDArray[np.int64] | None
    refused: dict[int, PubSubError]
    generation: int
    version: int
    ids: list[str] | None = field(default=None, repr=False)

    def __len__(self) -> int:
        """Return the number of events."""
        return self.event_count

    def __getitem__(self, event_idx: int) -> NDArray[np.uint64]:
        """Return the handles of one event, uint64, ascending."""
        first, stop = self._bounds(event_idx)
        assert self.handles is not None
        return self.handles[first:stop]

    def __iter__(self) -> Iterator[NDArray[np.uint64]]:
        """Iterate over each event's handles, in batch order."""
        return (self[event_idx] for event_idx in range(self.event_count))

    def ids_of(self, event_idx: int) -> list[str]:
        """Return the ids of one event's matching subscriptions, in the order of their handles."""
        if self.ids is None:
            raise ValueError("this batch was published without ids; publish it with ids=True")
        offsets = self.offsets
        if offsets is not None and 0 <= event_idx < self.event_count:
            if not event_idx:  # a batch of one event needs no cache
                return self.ids[offsets.item(0) : offsets.item(1)]
            try:
                bounds = self._offset_list  # indexing a list is several times faster than an array
            except AttributeError:
                object.__setattr__(self, "_offset_list", bounds := offsets.tolist())
            return self.ids[bounds[event_idx] : bounds[event_idx + 1]]
        first, stop = self._bounds(event_idx)
        return self.ids[first:stop]

    def _bounds(self, event_idx: int) -> tuple[int, int]:
        if self.handles is None or self.offsets is None:
            raise ValueError('this batch was published without handles; publish it with answer="handles"')
        if not -self.event_count <= event_idx < self.event_count:
            raise IndexError(f"event index {event_idx} is outside a batch of {self.event_count} events")
        event_idx %= self.event_count
        return int(self.offsets[event_idx]), int(self.offsets[event_idx + 1])


def matches_from_reply(
    message: Message, answer: Answer, with_ids: bool, refused_here: Mapping[int, PubSubError]
) -> Matches:
    """Read the reply to ``publish``.

    Parameters
    ----------
    message : Message
    answer : Answer
        What was asked for.
    with_ids : bool
        Whether ids were asked for.
    refused_here : mapping of int to PubSubError
        Events that could not even be encoded; their errors take the place of the cluster's.

    Raises
    ------
    ProtocolError
        Buffers are missing or have another size than the header says.
    """
    try:
        header = msgspec.convert(message.header, _ReplyHeader)
    except msgspec.ValidationError as error:
        raise ProtocolError("the reply to `publish` has an invalid field", seen=str(error)) from None
    event_count, match_count, buffers = header.event_count, header.match_count, message.buffers
    offsets: NDArray[np.int64] | None = None
    handles: NDArray[np.uint64] | None = None
    counts: NDArray[np.int64] | None = None
    ids: list[str] | None = None
    if answer is _HANDLES:
        _check_sizes(buffers, [event_count + 1, match_count, match_count + 1][: 2 + with_ids])
        handles = np.frombuffer(buffers[1], _HANDLE)
        if event_count == 1 and buffers[0] == (known := _offsets_of_one(match_count))[0]:
            offsets, counts = known[1], known[2].copy()
        else:
            offsets, counts = _offsets(buffers, 0, match_count)
        if with_ids:
            ids = _ids(buffers, match_count)
    elif answer is Answer.COUNTS:
        _check_sizes(buffers, [event_count])
        counts = np.frombuffer(buffers[0], _OFFSET)
        offsets = np.zeros(event_count + 1, np.int64)
        np.cumsum(counts, out=offsets[1:])
    refused: dict[int, PubSubError] = {}
    if header.refused or refused_here:
        refused = {int(event_idx): error_from_dict(body) for event_idx, body in header.refused.items()}
        refused.update(refused_here)
    return Matches(
        event_count, match_count, offsets, handles, counts, refused, header.generation, header.version, ids
    )


def split_reply(message: Message, answer: Answer, event_counts: Sequence[int]) -> list[Matches]:
    """Split the reply to a coalesced batch into one `Matches` per original batch.

    `answer` is counts, or handles without ids. The results share their underlying arrays.

    Raises
    ------
    ProtocolError
        The reply is malformed, or its event count is not the sum of `event_counts`.
    """
    whole = matches_from_reply(message, answer, False, {})
    if whole.event_count != sum(event_counts) or whole.offsets is None or whole.counts is None:
        raise ProtocolError(
            "the reply has the wrong number of events", seen=whole.event_count, limit=sum(event_counts)
        )
    refused = {int(event): body for event, body in message.header.get("refused", {}).items()}
    found = []
    stop = 0
    for event_count in event_counts:
        first, stop = stop, stop + event_count
        low, high = int(whole.offsets[first]), int(whole.offsets[stop])
        mine = {
            event - first: error_from_dict({**body, "event_index": event - first})
            for event, body in refused.items()
            if first <= event < stop
        }
        found.append(
            Matches(
                event_count,
                high - low,
                whole.offsets[first : stop + 1] - low,
                None if whole.handles is None else whole.handles[low:high],
                whole.counts[first:stop],
                mine,
                whole.generation,
                whole.version,
            )
        )
    return found


def _check_sizes(buffers: list[Buffer], counts: list[int]) -> None:
    """Check that the first buffers hold these numbers of eight-byte items."""
    if len(buffers) < len(counts):
        raise ProtocolError("the reply lacks a buffer", seen=len(buffers), limit=len(counts))
    for buffer_idx, count in enumerate(counts):
        if len(buffers[buffer_idx]) != 8 * count:
            raise ProtocolError(
                f"the size of reply buffer {buffer_idx} does not match the header",
                seen=len(buffers[buffer_idx]),
                limit=8 * count,
            )


@lru_cache(maxsize=256)
def _offsets_of_one(match_count: int) -> tuple[bytes, NDArray[np.int64], NDArray[np.int64]]:
    """Return the offsets of a single event, as bytes and as a read-only array, and its counts."""
    data = np.array([0, match_count], _OFFSET).tobytes()
    offsets = np.frombuffer(data, _OFFSET)
    return data, offsets, offsets[1:]


def _offsets(buffers: list[Buffer], buffer_idx: int, end: int) -> tuple[NDArray[np.int64], NDArray[np.int64]]:
    """Return a buffer of ascending offsets, and their differences."""
    offsets = np.frombuffer(buffers[buffer_idx], _OFFSET)
    steps = offsets[1:] - offsets[:-1]
    # Viewed as unsigned, a negative step exceeds `end`.
    if offsets[0] != 0 or offsets[-1] != end or np.maximum.reduce(steps.view(np.uint64), initial=0) > end:
        raise _bad_offsets(buffer_idx, end)
    return offsets, steps


def _bad_offsets(buffer_idx: int, end: int) -> ProtocolError:
    return ProtocolError(f"the reply's offsets in buffer {buffer_idx} do not run from 0 to {end}")


def _ids(buffers: list[Buffer], match_count: int) -> list[str]:
    data = bytes(buffers[3]) if len(buffers) > 3 else b""
    try:
        if match_count >= SPLIT_IDS_MIN:
            return decode_ids(_offsets(buffers, 2, len(data))[0], data)
        bounds = memoryview(buffers[2]).cast("q").tolist()
        if bounds[0] != 0 or bounds[-1] != len(data) or bounds != sorted(bounds):
            raise _bad_offsets(2, len(data))
        return _cut_ids(bounds, data)
    except UnicodeDecodeError as error:
        raise ProtocolError("an id in the reply is not UTF-8", seen=str(error)) from None


def _cut_ids(bounds: list[int], data: bytes) -> list[str]:
    if data.isascii():
        text = data.decode()
        return [text[first:stop] for first, stop in pairwise(bounds)]
    return [data[first:stop].decode() for first, stop in pairwise(bounds)]


def decode_ids(offsets: NDArray[np.int64], data: bytes) -> list[str]:
    """Return the texts ``data[offsets[i]:offsets[i + 1]]``, which cover all of the UTF-8 in `data`."""
    count = len(offsets) - 1
    if count < SPLIT_IDS_MIN or b"\0" in data:
        return _cut_ids(offsets.tolist(), data)
    # With a NUL between the ids, one decode and one split make all the strings.
    is_text = np.ones(len(data) + count - 1, np.bool_)
    is_text[offsets[1:-1] + np.arange(count - 1)] = False
    separated = np.zeros(len(is_text), np.uint8)
    separated[is_text] = np.frombuffer(data, np.uint8)
    return str(separated.data, "utf-8").split("\0")
