"""Keeps recently used chunks in memory, and reads others from the outbox."""

from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from typing import TypeAlias

from pubsub_cluster.coordinator.queues.backlog.chunks import Chunk, decode_chunk
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.backlog.shares import OutboxRecord
from pubsub_cluster.coordinator.queues.store.outbox_store import JobResult, ReadChunks
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.protocol.blocks import Block

CACHE_SIZE_BYTES_MAX = 64 << 20
CHUNK_SIZE_BYTES, ROW_SIZE_BYTES, EVENT_SIZE_BYTES = 800, 300, 100  # of their Python objects
READ_CHUNKS_MAX = 256
READ_SIZE_BYTES_MAX = 2 << 20
Key: TypeAlias = tuple[int, int]  # a record's number, and a chunk's index in it


class ChunkCache:
    """A least-recently-used cache; `read` starts an asynchronous read, which must end in `done`."""

    def __init__(self, read: Callable[[ReadChunks], None]) -> None:
        self._read = read
        self._chunks: OrderedDict[Key, tuple[Chunk, int, Block | None]] = OrderedDict()  # with their sizes
        self._size_bytes = 0
        self._reading: dict[Key, list[JobResult]] = {}  # each with the place for its outcome

    def get(self, record: OutboxRecord, chunk: int) -> Chunk | None:
        """Return a chunk if it is in memory."""
        if (found := self._chunks.get(key := (record.number, chunk))) is None:
            return None
        self._chunks.move_to_end(key)
        return found[0]

    def decoded(self, record: OutboxRecord, chunk: int) -> Block | None:
        """Return all of a chunk if it is in memory. It stays decoded, for the other receivers."""
        if self.get(record, chunk) is None:
            return None
        found, size_bytes, block = self._chunks[key := (record.number, chunk)]
        if block is None:
            block = found.whole()
            self._put(key, found, size_bytes + ROW_SIZE_BYTES * len(block.rows), block)
        return block

    def put(self, key: Key, stored: bytes) -> None:
        """Add a chunk."""
        chunk = decode_chunk(stored)
        self._put(key, chunk, len(stored) + CHUNK_SIZE_BYTES + EVENT_SIZE_BYTES * len(chunk.events), None)

    def _put(self, key: Key, chunk: Chunk, size_bytes: int, block: Block | None) -> None:
        if key in self._chunks:
            self._evict(key)
        self._chunks[key] = chunk, size_bytes, block
        self._size_bytes += size_bytes
        while self._size_bytes > CACHE_SIZE_BYTES_MAX and len(self._chunks) > 1:
            self._size_bytes -= self._chunks.popitem(last=False)[1][1]

    def forget(self, record: int) -> None:
        """Evict the leading chunks of a deleted record; any others age out."""
        chunk = 0
        while self._evict((record, chunk)):
            chunk += 1

    def merged(self, sources: Sequence[OutboxRecord]) -> None:
        """Give the chunks of merged records their new keys."""
        for at, key in enumerate(
            (one.number, chunk) for one in sources for chunk in range(len(one.chunk_ends))
        ):
            if (found := self._chunks.pop(key, None)) is not None:
                self._chunks[sources[0].number, at] = found

    def _evict(self, key: Key) -> bool:
        found = self._chunks.pop(key, None)
        self._size_bytes -= 0 if found is None else found[1]
        return found is not None

    def request(self, wanted: Iterable[tuple[OutboxRecord, int]]) -> None:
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
            if key not in self._chunks and key not in self._reading:
                keys[key] = None
        if keys:
            self._read(ReadChunks(list(keys)))
            outcome: list[JobResult] = []
            self._reading.update(dict.fromkeys(keys, outcome))

    def fetch(
        self, record: OutboxRecord, chunk: int, following: Iterable[tuple[OutboxRecord, int]]
    ) -> Steps[None]:
        """Wait until a missing chunk is in memory, unless it is deleted or damaged; raises `StoreError`."""
        self.request(chain([(record, chunk)], following))
        outcome = self._reading[key := (record.number, chunk)]
        yield lambda: outcome
        _, error, found = outcome[0]
        if error is not None:
            raise error
        if key not in self._chunks and found and (encoded := found[key]) is not None:  # evicted already
            self.put(key, encoded)

    def done(self, job: ReadChunks, result: JobResult) -> None:
        """End a read."""
        self._reading[job.keys[0]].append(result)
        for key in job.keys:
            del self._reading[key]


def chunks_since(queue: Queue, sequence: int) -> Iterator[tuple[OutboxRecord, int]]:
    """Yield the chunks that hold a queue's waiting notifications from a sequence on."""
    for share in queue.shares.waiting_since(sequence):
        if not share.record.is_committed:
            return
        for chunk in share.waiting_chunks(sequence):
            yield share.record, chunk
