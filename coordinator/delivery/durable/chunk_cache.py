"""Keeps recently used chunks in memory, and reads others from the outbox.

A chunk is decoded only when much of it is needed. Digests and small queues take single rows from many chunks,
for which the encoded rows with their offsets are several times smaller.
"""

from __future__ import annotations

from array import array
from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import accumulate, chain
from typing import TypeAlias

import msgspec

from pubsub_cluster.coordinator.delivery.durable.outbox_store import JobResult, ReadChunks
from pubsub_cluster.coordinator.delivery.durable.queues import Queue
from pubsub_cluster.coordinator.delivery.durable.shares import SETTLED, OutboxRecord
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.protocol.blocks import Block, Row

CACHE_SIZE_BYTES_MAX = 64 << 20
ROW_SIZE_BYTES, EVENT_SIZE_BYTES = 300, 100  # of their Python objects
SPARSE_SHARE = 0.125
READ_CHUNKS_MAX = 256
READ_SIZE_BYTES_MAX = 2 << 20
Key: TypeAlias = tuple[int, int]  # a record's number, and a chunk's index in it


class _Undecoded(msgspec.Struct, array_like=True, gc=False):
    """A `Block` whose rows and texts are still encoded."""

    publisher: str
    batch_id: str
    matched_at: int
    events: dict[int, bytes]
    rows: list[msgspec.Raw]
    metadata: dict[str, bytes]
    expr: dict[str, bytes]
    nonce: int = 0
    version: int = 0
    cleared: dict[int, set[int]] = {}


class _Indexed(msgspec.Struct, gc=False):
    """A block without its rows; row i is ``rows[bounds[i]:bounds[i + 1]]``."""

    head: Block
    rows: bytes
    bounds: array[int]


_decode_block, _decode_row = msgspec.msgpack.Decoder(Block).decode, msgspec.msgpack.Decoder(Row).decode
_split_block = msgspec.msgpack.Decoder(_Undecoded).decode


class ChunkCache:
    """A least-recently-used cache; `read` starts an asynchronous read, which must end in `done`."""

    def __init__(self, read: Callable[[ReadChunks], None]) -> None:
        self._read = read
        self._blocks: OrderedDict[Key, tuple[Block | _Indexed | bytes, int]] = OrderedDict()
        self._size_bytes = 0
        self._reading: dict[Key, list[JobResult]] = {}  # each with the place for its outcome

    def get(self, record: OutboxRecord, chunk: int) -> Block | None:
        """Return a chunk if it is in memory."""
        key = record.number, chunk
        found = self._blocks.get(key)
        if found is None:
            return None
        block = found[0]
        if isinstance(block, bytes):
            self.put(key, block := _decode_block(block), found[1])
        elif isinstance(block, _Indexed):
            block = msgspec.structs.replace(block.head, rows=_rows_of(block, range(len(block.bounds) - 1)))
            self.put(key, block, found[1])
        self._blocks.move_to_end(key)
        return block

    def select(self, record: OutboxRecord, chunk: int, rows: Sequence[int]) -> tuple[Block, list[Row]] | None:
        """Return a chunk, perhaps without its rows, and some of them; None if it is not in memory."""
        key, ends = (record.number, chunk), record.chunk_ends
        found = self._blocks.get(key)
        if found is None:
            return None
        entry, row_count = found[0], ends[chunk] - ends[chunk - 1] if chunk else ends[0]
        if isinstance(entry, Block) or len(rows) > SPARSE_SHARE * row_count:
            whole = self.get(record, chunk)
            return None if whole is None else (whole, [whole.rows[row] for row in rows])
        if isinstance(entry, bytes):
            split = _split_block(entry)
            head = Block(
                split.publisher,
                split.batch_id,
                split.matched_at,
                split.events,
                [],
                split.metadata,
                split.expr,
                split.nonce,
                split.version,
                split.cleared,
            )
            entry = _Indexed(
                head, b"".join(split.rows), array("I", accumulate(map(len, split.rows), initial=0))
            )
            texts = len(head.events) + len(head.metadata) + len(head.expr)
            self._put(key, entry, found[1] + 4 * row_count + EVENT_SIZE_BYTES * texts)
        self._blocks.move_to_end(key)
        return entry.head, _rows_of(entry, rows)

    def put(self, key: Key, block: Block | bytes, encoded_bytes: int) -> None:
        """Add a chunk, decoded or not."""
        self._put(
            key, block, encoded_bytes + (0 if isinstance(block, bytes) else ROW_SIZE_BYTES * len(block.rows))
        )

    def _put(self, key: Key, entry: Block | _Indexed | bytes, size_bytes: int) -> None:
        self._evict(key)
        self._blocks[key] = entry, size_bytes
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
            if key not in self._blocks and key not in self._reading:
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
        if key not in self._blocks and found and (encoded := found[key]) is not None:  # evicted already
            self.put(key, encoded, len(encoded))

    def done(self, job: ReadChunks, result: JobResult) -> None:
        """End a read."""
        self._reading[job.keys[0]].append(result)
        for key in job.keys:
            del self._reading[key]


def _rows_of(chunk: _Indexed, rows: Iterable[int]) -> list[Row]:
    return [_decode_row(chunk.rows[chunk.bounds[row] : chunk.bounds[row + 1]]) for row in rows]


def chunks_since(queue: Queue, sequence: int) -> Iterator[tuple[OutboxRecord, int]]:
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
