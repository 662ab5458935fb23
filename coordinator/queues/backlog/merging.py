"""Merges small records that wait, so that a backlog of single events costs no more than one of batches.

A record takes about a kilobyte of memory and must be read at a start; a chunk of a merged one takes 16 bytes.
Chunks and sequences stay as they are, so lanes and leases do not notice.

A merge is planned right after a checkpoint, and written once that is stored. Memory follows after the commit.
No other checkpoint may come in between, because it would name the old records.
"""

from array import array
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import numpy as np

from pubsub_cluster.coordinator.queues.backlog.progress import snapshot_of
from pubsub_cluster.coordinator.queues.backlog.queues import Queue, Queues
from pubsub_cluster.coordinator.queues.backlog.shares import SETTLED, OutboxRecord, Share
from pubsub_cluster.coordinator.queues.backlog.stored import MergeRecords

UNMERGED_MAX = 1_024  # records of a tenant; most are settled before so many others follow
SMALL_SIZE_BYTES, SMALL_ROWS, SMALL_SHARES = 64 << 10, 4_096, 64  # the most of a record that is worth merging
MERGED_SIZE_BYTES, MERGED_SHARES = 1 << 20, 512  # of the records of one merge
SEQUENCES_MAX = 1 << 32  # see `Share.offsets`


class _Part(NamedTuple):
    share: Share
    first_row: int
    entry_count: int


class Merge:
    """Consecutive records of one tenant, and the `record` that is to replace them."""

    def __init__(self, sources: list[OutboxRecord], queues: Queues) -> None:
        self.sources, first = sources, sources[0]
        self._parts: dict[Queue, list[_Part]] = {}
        ends, sizes, delays_s, row_count = array("I"), array("I"), array("d"), 0
        for source in sources:
            for number, share in source.shares.items():
                self._parts.setdefault(queues[number], []).append(_Part(share, row_count, share.entry_count))
            for end in source.chunk_ends:
                ends.append(row_count + end)
                delays_s.append(source.queued_s - first.queued_s)
            sizes += source.chunk_sizes
            row_count = ends[-1]
        self.record = OutboxRecord(
            first.number, ends, sizes, first.queued_s, is_committed=True, tenant=first.tenant
        )
        self.record.chunk_delays_s = delays_s
        self.record.shares = {queue.number: _joined(self.record, own) for queue, own in self._parts.items()}
        self.job = MergeRecords(
            [one.number for one in sources],
            self.record.stored_shares(),
            ends.tolist(),
            sizes.tolist(),
            [snapshot_of(queue, share) for queue, share in self.shares() if share.states is not None],
        )

    def shares(self) -> Iterator[tuple[Queue, Share]]:
        """Yield the merged shares, with the progress that their parts have now."""
        for queue, parts in self._parts.items():
            merged, shares = self.record.shares[queue.number], [part.share for part in parts]
            merged.open_count = sum([one.open_count for one in shares])
            merged.dead_count = sum([one.dead_count for one in shares])
            merged.errors = {at: error for one in shares if one.errors for at, error in one.errors.items()}
            if any([one.states or not one.open_count for one in shares]):
                merged.states = array("H")
                for share, _, count in parts:
                    merged.states += share.states or array("H", [0 if share.open_count else SETTLED]) * count
            yield queue, merged


def _joined(record: OutboxRecord, parts: list[_Part]) -> Share:
    shares, first_rows, counts = zip(*parts, strict=True)
    first, last, count = shares[0].first, shares[-1].last, sum(counts)
    merged = Share(record, first, last, sum([one.size_bytes for one in shares]), None, count)
    every = np.arange(max(counts), dtype=np.uint32).tobytes()

    def column(own: list[bytes | array[int] | None], bases: Sequence[int]) -> bytes:
        joined = b"".join([one or every[: 4 * size] for one, size in zip(own, counts, strict=True)])
        return (np.frombuffer(joined, np.uint32) + np.array(bases, np.uint32).repeat(counts)).tobytes()

    if count < record.chunk_ends[-1]:
        merged.places = column([one.places for one in shares], first_rows)
    if count <= last - first:
        merged.offsets = array(
            "I", column([one.offsets for one in shares], [one.first - first for one in shares])
        )
    if any([one.held_s for one in shares]):
        merged.held_s = b"".join([part.share.held_s or bytes(8 * part.entry_count) for part in parts])
    return merged


class Unmerged:
    """Each tenant's latest committed records, without a gap: a merged share must not span another."""

    def __init__(self) -> None:
        self._records: dict[str, OrderedDict[OutboxRecord, None]] = {}
        self._crowded: dict[str, None] = {}  # tenants, the next to be served first

    def add(self, record: OutboxRecord) -> None:
        """Append a record."""
        if (own := self._records.get(record.tenant)) is None:
            own = self._records[record.tenant] = OrderedDict()
        own[record] = None
        if len(own) > UNMERGED_MAX:
            self._crowded[record.tenant] = None

    def remove(self, record: OutboxRecord) -> None:
        """Forget a record that is finished, or the oldest."""
        if (own := self._records.get(record.tenant)) is not None:
            own.pop(record, None)
            if len(own) <= UNMERGED_MAX:
                self._crowded.pop(record.tenant, None)
            if not own:
                del self._records[record.tenant]

    def plan(self, queues: Queues) -> Merge | None:
        """Return the next merge, if any."""
        if (tenant := next(iter(self._crowded), None)) is None or queues.deleted:
            return None
        self._crowded[tenant] = self._crowded.pop(tenant)
        for _ in range(MERGED_SHARES):
            if len(sources := _mergeable(own := self._records[tenant], queues)) > 1:
                return Merge(sources, queues)
            self.remove(next(iter(own)))
            if tenant not in self._crowded:
                break
        return None


def _mergeable(records: Iterable[OutboxRecord], queues: Queues) -> list[OutboxRecord]:
    """Return those of the first records that can become one."""
    found, firsts = list[OutboxRecord](), dict[int, int]()
    total_bytes = share_count = 0
    for record in records:
        if record.chunk_delays_s is not None or record.chunk_ends[-1] > SMALL_ROWS:
            break
        if found and bool(record.refusing_count) != bool(found[0].refusing_count):
            break  # dropping could no longer free the bytes of the one
        total_bytes += (size_bytes := sum(record.chunk_sizes))
        share_count += len(record.shares)
        if size_bytes > SMALL_SIZE_BYTES or len(firsts.keys() | record.shares.keys()) > SMALL_SHARES:
            break
        if total_bytes > MERGED_SIZE_BYTES or share_count > MERGED_SHARES:
            break
        for number, share in record.shares.items():
            # A push to a receiver has one publication.
            is_receiver = queues[number].definition is None
            if is_receiver or share.last - firsts.setdefault(number, share.first) >= SEQUENCES_MAX:
                return found
        found.append(record)
    return found
