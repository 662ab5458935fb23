"""Writes a large batch's chunks and alerts ahead of its header, so that no transaction keeps others waiting.

They mean nothing until the header is committed. If it never is, `discard` or the next start deletes them.
"""

import contextlib
from collections.abc import Callable, Sequence
from itertools import chain

from pubsub_cluster.alerts.packing import Packs
from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.queues.backlog.chunks import Chunk
from pubsub_cluster.coordinator.queues.routing.intake import check_record_size
from pubsub_cluster.coordinator.queues.store import outbox_format
from pubsub_cluster.coordinator.queues.store.chunk_cache import ChunkCache
from pubsub_cluster.coordinator.queues.store.outbox_store import AddChunks, Job, RemoveChunks
from pubsub_cluster.coordinator.queues.store.state.jobs import EndLargeBatch, Update
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.coordinator.storage.commit_thread import RETRY_S

WRITE_SIZE_BYTES = 512 << 10
CACHED_SIZE_BYTES = 8 << 20  # consumers begin with these; more would push other tenants' chunks out
KEY_SIZE_BYTES = 512  # what a key counts as, since it may write a page of the index


class LargeBatchWriter:
    """Writes for the record `number`. `run` carries out a job of the store, and raises its error.

    Attributes
    ----------
    first : bytes
        Chunk 0, which is stored with the header.
    ends, sizes : list of int
        For the header.
    """

    def __init__(self, number: int, nonce: int, run: Callable[[Job], Steps[None]], cache: ChunkCache) -> None:
        self.number, self.nonce, self._run, self._cache = number, nonce, run, cache
        self.first, self.size_bytes = b"", 0
        self.ends: list[int] = []
        self.sizes: list[int] = []
        self._waiting: list[bytes] = []
        self._written_bytes, self._has_alerts = 0, False
        self._starts: list[int] = []  # the first chunk of each write

    def add(self, built: Chunk) -> Steps[None]:
        """Append a chunk; raises `LimitError` or `StoreError`."""
        built.nonce = self.nonce
        chunk = outbox_format.encode(built)
        self.size_bytes += len(chunk)
        check_record_size(self.size_bytes)
        if self.size_bytes <= CACHED_SIZE_BYTES:
            self._cache.put((self.number, len(self.sizes)), chunk)
        if self.ends:
            self._waiting.append(chunk)
        else:
            self.first = chunk
        self.ends.append(built.row_count + (self.ends[-1] if self.ends else 0))
        self.sizes.append(len(chunk))
        if self.size_bytes - self._written_bytes >= WRITE_SIZE_BYTES:
            yield from self.flush()

    def flush(self) -> Steps[None]:
        """Write all chunks but the first."""
        chunks, self._waiting, self._written_bytes = self._waiting, [], self.size_bytes
        if chunks:
            self._starts.append(len(self.sizes) - len(chunks))
            yield from self._run(AddChunks(self.number, self._starts[-1], chunks))

    def add_alerts(self, updates: Sequence[Update], on_written: Callable[[Update], None]) -> Steps[None]:
        """Write updates, which count once that of the record has this `nonce`."""
        some, size_bytes, self._has_alerts = [], 0, True
        for update in updates:
            some.append(update)
            size_bytes += update.size_bytes + KEY_SIZE_BYTES * len(update.keys)
            if size_bytes >= WRITE_SIZE_BYTES or update is updates[-1]:
                yield from self._run(job := _joined(some, self.nonce))
                on_written(job)
                some, size_bytes = [], 0

    def committed(self) -> None:
        """Note that the record is stored, so that its chunks stay."""
        self._starts = []

    def discard(self) -> Steps[bool]:
        """Delete what has been written or, once `committed`, replaced; return whether that has succeeded."""
        self.first, self._waiting = b"", []
        with contextlib.suppress(StoreError):
            while self._starts:
                yield from self._run(RemoveChunks(self.number, self._starts[-1]))
                self._starts.pop()
            while self._has_alerts:
                yield from self._run(job := EndLargeBatch(self.nonce))
                self._has_alerts = not job.is_done
        return not (self._starts or self._has_alerts)

    def discard_later(self) -> Steps[None]:
        """Try `discard` until it succeeds."""
        while not (yield from self.discard()):
            yield RETRY_S


def end_large_batch(nonce: int, run: Callable[[Job], Steps[None]]) -> Steps[None]:
    """Delete the alerts that a large batch from before the start has left behind."""
    while True:
        try:
            yield from run(job := EndLargeBatch(nonce))
            if job.is_done:
                return
        except StoreError:
            yield RETRY_S


def _joined(updates: Sequence[Update], nonce: int) -> Update:
    packs = [one.packs for one in updates]
    return Update(
        list(chain.from_iterable(one.keys for one in updates)),
        Packs([key for one in packs for key in one.keys], [value for one in packs for value in one.values]),
        list(chain.from_iterable(one.withdrawals for one in updates)),
        nonce,
    )
