"""Keeps recently used chunks decoded, and reads others from the outbox."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator
from typing import TypeAlias

from pubsub_cluster.coordinator.delivery.durable.outbox_store import ReadChunks
from pubsub_cluster.coordinator.delivery.durable.queues import Queue
from pubsub_cluster.coordinator.delivery.durable.shares import SETTLED, Record
from pubsub_cluster.protocol.blocks import Block

CACHE_SIZE_BYTES_MAX = 64 << 20
ROW_SIZE_BYTES = 300  # of a decoded row
READ_CHUNKS_MAX = 256
READ_SIZE_BYTES_MAX = 2 << 20
Key: TypeAlias = tuple[int, int]  # a record's number, and a chunk's index in it


class ChunkCache:
    """A least-recently-used cache; `read` starts an asynchronous read, which must end in `done`."""

    def __init__(self, read: Callable[[ReadChunks], None]) -> None:
        self._read = read
        self._blocks: OrderedDict[Key, tuple[Block, int]] = OrderedDict()
        self._size_bytes = 0
        self._reading: set[Key] = set()

    def get(self, record: Record, chunk: int) -> Block | None:
        """Return a chunk if it is in memory."""
        key = record.number, chunk
        found = self._blocks.get(key)
        if found is None:
            return None
        self._blocks.move_to_end(key)
        return found[0]

    def put(self, key: Key, block: Block, encoded_bytes: int) -> None:
        """Add a chunk."""
        self._evict(key)
        size_bytes = encoded_bytes + ROW_SIZE_BYTES * len(block.rows)
        self._blocks[key] = block, size_bytes
        self._size_bytes += size_bytes
        while self._size_bytes > CACHE_SIZE_BYTES_MAX and len(self._blocks) > 1:
            self._evict(next(iter(self._blocks)))

    def forget(self, record: int) -> None:
        """Evict the leading chunks of a deleted record; any others age out."""
        chunk = 0
        while self._evict((record, chunk)):
            chunk += 1

    def _evict(self, key: Key) -> bool:
        found = self._blocks.pop(key, None)
        self._size_bytes -= 0 if found is None else found[1]
        return found is not None

    def request(self, wanted: Iterable[tuple[Record, int]]) -> None:
        """Read a missing chunk, unless that is in progress, and some that follow it; raises `StoreError`."""
        keys: dict[Key, None] = {}
        room_bytes = READ_SIZE_BYTES_MAX
        for count, (record, chunk) in enumerate(wanted):
            key = record.number, chunk
            if key in self._reading and not keys:
                return
            room_bytes -= record.chunk_sizes[chunk]
            if count >= READ_CHUNKS_MAX or (keys and room_bytes < 0):
                break
            if key not in self._blocks and key not in self._reading:
                keys[key] = None
        if keys:
            self._read(ReadChunks(list(keys)))
            self._reading.update(keys)

    def done(self, job: ReadChunks) -> None:
        """End a read."""
        self._reading.difference_update(job.keys)


def chunks_since(queue: Queue, sequence: int) -> Iterator[tuple[Record, int]]:
    """Yield the chunks that hold a queue's unsettled notifications from a sequence on."""
    for share in queue.shares.since(sequence):
        if not share.record.is_committed:
            return
        at = max(sequence, share.first)
        while at <= share.last:
            chunk, rows = share.run(at, share.last - at + 1)
            offset = at - share.first
            if share.states is None or share.states[offset : offset + len(rows)].count(SETTLED) < len(rows):
                yield share.record, chunk
            at += len(rows)
