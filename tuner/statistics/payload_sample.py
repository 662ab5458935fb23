"""A sample of recent events that keeps their bytes and decodes them only when a layout is built."""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.language.limits import Limits
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch import Buffer, RawBatch, decode_payload, decode_some
from pubsub_cluster.protocol.batch.payload import payload_from_documents
from pubsub_cluster.tuner.statistics.selectivity import BATCHES_HELD_MAX, SAMPLE_EVENTS_MAX, EventSample

PENDING_SIZE_BYTES_MAX = 8 << 20
"""Bounds the memory of undecoded events, and the time that a build spends decoding them."""
EVENTS_PER_BATCH = SAMPLE_EVENTS_MAX // BATCHES_HELD_MAX


class _Pending(NamedTuple):
    format: str
    events: list[bytes] | RawBatch
    event_count: int
    size_bytes: int


class PayloadSample:
    """Collects events cheaply; most are replaced by newer ones without ever being decoded.

    Attributes
    ----------
    schema : Schema
        May be replaced by an extension.
    taken_count : int
        Events ever taken.
    """

    def __init__(self, schema: Schema, limits: Limits) -> None:
        self.schema = schema
        self.taken_count = 0
        self._limits = limits
        self._decoded = EventSample()
        self._pending: deque[_Pending] = deque()
        self._pending_count = self._pending_bytes = 0

    @property
    def event_count(self) -> int:
        """Events held. An invalid event counts until it is decoded."""
        return min(self._decoded.event_count + self._pending_count, SAMPLE_EVENTS_MAX)

    def add(self, header: Mapping[str, Any], buffers: Sequence[Buffer]) -> int:
        """Copy evenly spaced events of a checked payload; return how many."""
        total: int = header["event_count"]
        count = min(total, max(EVENTS_PER_BATCH, (SAMPLE_EVENTS_MAX - self.event_count) // 2))
        if not count:
            return 0
        picked = np.arange(count) * total // count
        if header["format"] == "columns":  # picking from columns is most of the work of decoding them
            names = {column["name"] for column in header["columns"]}
            raw = decode_some(header, buffers, picked.tolist(), names, self.schema, self._limits)
            self._keep(_Pending("columns", raw, count, sum(map(len, buffers)) * count // total))
        else:
            offsets, data = np.frombuffer(buffers[0], "<i8"), memoryview(buffers[1])
            bounds = zip(offsets[picked].tolist(), offsets[picked + 1].tolist(), strict=True)
            documents = [data[start:stop].tobytes() for start, stop in bounds]
            self._keep(_Pending(header["format"], documents, count, sum(map(len, documents))))
        return count

    def add_document(self, format: str, document: bytes) -> None:
        """Keep one ``json`` or ``msgpack`` event."""
        self._keep(_Pending(format, [document], 1, len(document)))

    def decoded(self) -> EventSample:
        """Decode the events taken since the last call; return the whole sample."""
        documents: dict[str, list[bytes]] = defaultdict(list)
        while self._pending:
            format, events, _, _ = self._pop()
            if isinstance(events, RawBatch):
                self._decoded.add_all(events)
            else:
                documents[format] += events
        for format, alike in documents.items():
            for start in range(0, len(alike), EVENTS_PER_BATCH):
                header, buffers, _ = payload_from_documents(format, alike[start : start + EVENTS_PER_BATCH])
                self._decoded.add_all(decode_payload(header, buffers, self.schema, self._limits))
        return self._decoded

    def _keep(self, piece: _Pending) -> None:
        self.taken_count += piece.event_count
        self._pending_count += piece.event_count
        self._pending_bytes += piece.size_bytes
        while self._pending and (
            self._pending_count > SAMPLE_EVENTS_MAX or self._pending_bytes > PENDING_SIZE_BYTES_MAX
        ):
            self._pop()
        self._pending.append(piece)

    def _pop(self) -> _Pending:
        piece = self._pending.popleft()
        self._pending_count -= piece.event_count
        self._pending_bytes -= piece.size_bytes
        return piece
