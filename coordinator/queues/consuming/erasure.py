"""Deletes one owner's notifications, without reading those of the others each time.

Lanes and leases know their owners, and a digest has nearly all its notifications in lanes. The rest are dead
letters and a plain queue's backlog. The first erasure to meet these reads their chunks, and leaves a hash of
each owner in `Share.owner_tags`. Later ones read only the chunks that have their owner's hash.
"""

import time
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I8, U4
from pubsub_cluster.coordinator.queues.backlog.leases import Leases
from pubsub_cluster.coordinator.queues.backlog.shares import DEAD, SETTLED, OutboxRecord, Share
from pubsub_cluster.coordinator.queues.store.chunk_cache import ChunkCache
from pubsub_cluster.coordinator.steps import Steps

STEP_ROWS = 2_048
STEP_STRETCHES, STRETCH_RATIO = 32, 8  # comparing hashes is much quicker than reading rows
_NO_POSITIONS = np.zeros(0, np.int64)


class _Stretch(NamedTuple):
    """A share's notifications up to the sequence `last`; those at `positions` may be the owner's."""

    share: Share
    last: int
    positions: I8


def erase_some(
    leases: Leases, cache: ChunkCache, owner: str, after: int, through: int
) -> Steps[tuple[int, int]]:
    """Delete some notifications of an owner; return their number, and the next `after`.

    Each step first empties the lane. A notification can move between that and the dead letters at any time.
    """
    count, has_more = leases.discard_indexed(owner, through, STEP_ROWS, time.monotonic())
    if has_more:
        yield None
        return count, after
    stretches = _stretches(leases, owner, after + 1, through)
    for _ in range(STEP_STRETCHES):
        if (stretch := next(stretches, None)) is None:
            return count, through
        if len(stretch.positions):
            break
        after = stretch.last
    else:
        return count, after
    share, first = stretch.share, stretch.positions.item(0)
    rows, ends = share.rows(), share.record.chunk_ends
    index = bisect_right(ends, rows[first])
    if (chunk := cache.get(share.record, index)) is None:
        following = _chunks([stretch, *islice(stretches, STEP_STRETCHES)])
        after = max(after, share.sequence_at(first) - 1)  # merging and narrowing move positions during a wait
        yield from cache.fetch(share.record, index, following)
        return count, after
    stop = min(bisect_left(rows, ends[index], first), first + STEP_ROWS, share.position(through + 1))
    base = ends[index - 1] if index else 0
    owners = chunk.owners([row - base for row in rows[first:stop]])
    if share.owner_tags is None:
        share.owner_tags = np.zeros(share.entry_count, np.uint32)
    share.owner_tags[first:stop] = _tags(owners)
    erased = {share.sequence_at(at) for at, name in enumerate(owners, first) if name == owner}
    last = share.sequence_at(stop - 1)
    return count + (leases.discard({owner: erased}, time.monotonic()) if erased else 0), last


def _tags(owners: Sequence[str]) -> U4:
    """Return a hash of each owner, which is never 0."""
    return np.fromiter(map(hash, owners), np.int64, len(owners)).astype(np.uint32) | np.uint32(1)


def _stretches(leases: Leases, owner: str, start: int, through: int) -> Iterator[_Stretch]:
    """Go through a queue between two sequences, except for what its lanes and leases have."""
    queue, (tag,) = leases.queue, _tags([owner])
    unindexed = 0 if leases.lanes.is_replaying else leases.lanes.indexed
    start = max(start, queue.head, 0 if queue.dead_count else unindexed)
    through = min(through, queue.kept)
    for share in queue.shares.since(start):
        if share.first > through:
            return
        if share.last < unindexed and not share.dead_count:
            yield _Stretch(share, min(share.last, through), _NO_POSITIONS)
            continue
        end, size = min(share.position(through + 1), share.entry_count), STRETCH_RATIO * STEP_ROWS
        for first in range(share.position(start), end, size):
            own = slice(first, min(first + size, end))
            is_open = np.arange(own.start, own.stop) >= share.position(unindexed)
            if share.states is not None:
                states = np.frombuffer(share.states, np.uint16)[own]
                is_open = (is_open | (states >= DEAD)) & (states != SETTLED)
            if share.owner_tags is not None:
                is_open &= (share.owner_tags[own] == tag) | (share.owner_tags[own] == 0)
            yield _Stretch(share, share.sequence_at(own.stop - 1), is_open.nonzero()[0] + first)


def _chunks(stretches: Sequence[_Stretch]) -> Iterator[tuple[OutboxRecord, int]]:
    for share, _, positions in stretches:
        rows = positions if share.places is None else np.frombuffer(share.places, np.uint32)[positions]
        for index in np.unique(np.searchsorted(share.record.chunk_ends, rows, "right")).tolist():
            yield share.record, index
