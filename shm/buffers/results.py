"""The bytes in which a worker returns a batch's matches, with the body of each publisher's reply.

    | match count | directory | offsets int64[events + 1] | rows int32[matches] | body | body | ...

All parts start at multiples of eight bytes. Rows are catalogue rows, in the order of their handles within
each event. The task's *plan* has a `PLAN_ENTRY` for each publication of the batch, and the directory three
int64 for each: where its body starts (`TOO_LARGE` if there is none), its match count, and the bytes of its
ids. A body holds the buffers of a publish reply, as `protocol.multipart` packs them.
"""

import struct

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.errors import LimitError

PLAN_ENTRY = struct.Struct("<4i")
"""Event count, body kind, bytes to skip at the start of each id, and the owner whose matches are shown."""
PLAN_WORDS = 4
DIRECTORY_WORDS = 3
NO_BODY, COUNTS, HANDLES, HANDLES_AND_IDS = range(4)
ALL_OWNERS, NO_OWNER = -2, -3  # -1 is the owner of rows without one
TOO_LARGE = -1


def directory_of(result: bytes, publication_count: int) -> list[int]:
    """Return the match count, followed by the directory."""
    return memoryview(result)[: 8 + 8 * DIRECTORY_WORDS * publication_count].cast("q").tolist()


def matches_of(result: bytes, event_count: int, publication_count: int = 0) -> tuple[I8, I4]:
    """Return read-only views of the offsets and rows."""
    start = 8 + 8 * DIRECTORY_WORDS * publication_count
    offsets = np.frombuffer(result, np.int64, event_count + 1, start)
    return offsets, np.frombuffer(result, np.int32, offsets.item(-1), start + offsets.nbytes)


def row_bytes_of(result: bytes, event_count: int, publication_count: int, match_count: int) -> memoryview:
    """Return the rows without making an array."""
    start = 8 * (2 + DIRECTORY_WORDS * publication_count + event_count)
    return memoryview(result)[start : start + 4 * match_count]


def check_match_count(count: int, limit: int) -> None:
    """Raise `LimitError` if a batch has more matches than the limit."""
    if count > limit:
        raise LimitError(
            "the batch produces too many matches",
            seen=count,
            limit=limit,
            remedy="Publish fewer events at a time.",
            limit_name="matches_per_batch_max",
        )
