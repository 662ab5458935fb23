"""Live notifications in bulk: one message per connection and publication, with arrays for a body.

The coordinator only gathers and slices the arrays. The objects are made by whoever receives them.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import accumulate, pairwise
from typing import NamedTuple, TypeVar

import msgspec
import numpy as np

from pubsub_cluster.language.errors import ProtocolError
from pubsub_cluster.protocol.messages import Buffer

NOTIFICATION = np.dtype([("sequence", "<u8"), ("event_index", "<u4"), ("match_count", "<u4")])
MATCH = np.dtype([("handle", "<u8"), ("id_size", "<u4")])
_Item = TypeVar("_Item")


class Push(msgspec.Struct, array_like=True, gc=False):
    """The body of a bulk push. Names are as their tenant knows them.

    Attributes
    ----------
    events : dict of int to bytes
        JSON by index in the publication.
    owners, counts : list
        The first ``counts[0]`` notifications are for ``owners[0]``, and so on.
    notifications, matches : bytes
        Arrays of `NOTIFICATION` and `MATCH`.
    ids : bytes
        The ids of the matches in UTF-8, one after the other.
    """

    events: dict[int, bytes]
    owners: list[str]
    counts: list[int]
    notifications: bytes
    matches: bytes
    ids: bytes


class PushColumns(NamedTuple):
    """The notifications of a push, with one item for each in every column."""

    event_indexes: list[int]
    sequences: list[int]
    handles: Iterable[tuple[int, ...]]
    ids: Iterable[tuple[str, ...]]


encode_push = msgspec.msgpack.Encoder().encode
_decode_push = msgspec.msgpack.Decoder(Push).decode


def decode_push(frame: Buffer) -> tuple[Push, PushColumns]:
    """Decode the body of a bulk push; raise `ProtocolError` if it is malformed."""
    try:
        push = _decode_push(frame)
        return push, columns_of(push)
    except (msgspec.DecodeError, ValueError) as error:
        raise ProtocolError("a push of notifications cannot be read", seen=str(error)) from None


def columns_of(push: Push) -> PushColumns:
    """Unpack the arrays of a push; raise `ValueError` if their sizes disagree."""
    notifications, matches = (
        np.frombuffer(push.notifications, NOTIFICATION),
        np.frombuffer(push.matches, MATCH),
    )
    bounds = [0, *accumulate(notifications["match_count"].tolist())]
    id_bounds = [0, *accumulate(matches["id_size"].tolist())]
    sizes = len(push.counts), sum(push.counts), bounds[-1], id_bounds[-1]
    if sizes != (len(push.owners), len(notifications), len(matches), len(push.ids)):
        raise ValueError("the sizes of its arrays disagree")
    return PushColumns(
        notifications["event_index"].tolist(),
        notifications["sequence"].tolist(),
        grouped(matches["handle"].tolist(), bounds),
        grouped(split_text(id_bounds, push.ids), bounds),
    )


def split_text(bounds: list[int], text: bytes) -> list[str]:
    """Return the strings between consecutive byte offsets in UTF-8 text."""
    if not text.isascii():
        return [text[first:stop].decode() for first, stop in pairwise(bounds)]
    decoded = text.decode()
    return [decoded[first:stop] for first, stop in pairwise(bounds)]


def grouped(items: list[_Item], bounds: list[int]) -> Iterable[tuple[_Item, ...]]:
    """Return the items between consecutive bounds, as tuples. No group may be empty."""
    if len(items) == len(bounds) - 1:
        return zip(items)
    whole = tuple(items)
    return [whole[first:stop] for first, stop in pairwise(bounds)]
