"""The format of notifications in bulk, with one message, or *push*, for each connection and publication.

A live push holds arrays and has each event's JSON only once. The coordinator only gathers and slices these
arrays, and so runs no Python code for each notification; the client makes the objects. A durable push holds
rows as the outbox has stored them.
"""

from collections.abc import Iterable
from itertools import accumulate, pairwise
from typing import Annotated, NamedTuple

import msgspec
import numpy as np

from pubsub_cluster.protocol.blocks import Row

NOTIFICATION = np.dtype([("sequence", "<u8"), ("event_index", "<u4"), ("match_count", "<u4")])
MATCH = np.dtype([("handle", "<u8"), ("id_size", "<u4")])


class Push(msgspec.Struct, array_like=True, gc=False):
    """The body of a live push. Names are as their tenant knows them.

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


class DurablePush(msgspec.Struct, array_like=True, gc=False):
    """The body of a push to durable receivers.

    Attributes
    ----------
    events : dict of int to bytes
        JSON by index in the publication.
    runs : list of (str, int, list of Row)
        For each receiver: its name, the sequence of its first row, and its rows.
    """

    events: dict[int, bytes]
    runs: list[tuple[str, int, Annotated[list[Row], msgspec.Meta(min_length=1)]]]


class PushColumns(NamedTuple):
    """The notifications of a push, with one item for each in every column."""

    event_indexes: list[int]
    sequences: list[int]
    handles: Iterable[tuple[int, ...]]
    ids: Iterable[tuple[str, ...]]


encode_push = msgspec.msgpack.Encoder().encode
decode_push = msgspec.msgpack.Decoder(Push).decode
decode_durable_push = msgspec.msgpack.Decoder(DurablePush).decode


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


def grouped[Item](items: list[Item], bounds: list[int]) -> Iterable[tuple[Item, ...]]:
    """Return the items between consecutive bounds, as tuples. No group may be empty."""
    if len(items) == len(bounds) - 1:
        return zip(items)
    whole = tuple(items)
    return [whole[first:stop] for first, stop in pairwise(bounds)]
