"""A sample of recent events that keeps their bytes and decodes them only when a layout is built."""

import contextlib
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.language.events import event_reader
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.protocol.batch import Buffer, RawBatch, decode_some
from pubsub_cluster.protocol.batch.decode_rows import decode_event, transpose_events
from pubsub_cluster.protocol.batch.raw_batch import event_values
from pubsub_cluster.protocol.batch.tenants import event_tenants, raw_with_tenants
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.tuner.statistics.selectivity import BATCHES_HELD_MAX, SAMPLE_EVENTS_MAX, EventSample

PENDING_SIZE_BYTES_MAX = 8 << 20
"""Bounds the memory of undecoded events, and the time that a build spends decoding them."""
PHASE_STEP = 0.618_034  # the golden ratio, whose multiples spread most evenly
NEWEST_SIZE_BYTES = 16 << 10  # about the most that `newest` decodes, unless one event is larger
EVENTS_PER_BATCH = SAMPLE_EVENTS_MAX // BATCHES_HELD_MAX
OTHER_TEXTS = "\0"
"""The name under which the texts of all unnamed attributes are pooled, for ANY ATTRIBUTE."""


class _Piece(NamedTuple):
    format: str
    events: list[bytes] | RawBatch
    event_count: int
    size_bytes: int
    tenants: Sequence[int] = (0,)  # the key of each event


class _Recent:
    """The newest pieces, bounded by events and by bytes."""

    def __init__(self) -> None:
        self.pieces: deque[_Piece] = deque()
        self.event_count = self._size_bytes = 0

    def append(self, piece: _Piece) -> None:
        self.event_count += piece.event_count
        self._size_bytes += piece.size_bytes
        while self.pieces and (
            self.event_count > SAMPLE_EVENTS_MAX or self._size_bytes > PENDING_SIZE_BYTES_MAX
        ):
            oldest = self.pieces.popleft()
            self.event_count -= oldest.event_count
            self._size_bytes -= oldest.size_bytes
        self.pieces.append(piece)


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
        self._limits, self._phase = limits, 0.0
        self._decoded = EventSample()
        self._names: set[str] | None = None  # the attributes in `_decoded`
        self._pending = _Recent()
        self._recent = _Recent()  # decoded or not, in case a later subscription names another attribute

    @property
    def event_count(self) -> int:
        """Events held. An invalid event counts until it is decoded."""
        return min(self._decoded.event_count + self._pending.event_count, SAMPLE_EVENTS_MAX)

    def add(self, header: Mapping[str, Any], buffers: Sequence[Buffer]) -> int:
        """Copy evenly spaced events of a checked payload; return how many."""
        total: int = header["event_count"]
        count = min(total, max(EVENTS_PER_BATCH, (SAMPLE_EVENTS_MAX - self.event_count) // 2))
        if not count:
            return 0
        picked, self._phase = self._spread(count, total), (self._phase + PHASE_STEP) % 1
        tenants = event_tenants(header)[picked]
        if header["format"] == "columns":  # picking from columns is most of the work of decoding them
            names = {column["name"] for column in header["columns"]}
            raw = decode_some(header, buffers, picked.tolist(), names, self.schema, self._limits)
            if tenants.any():
                raw = raw_with_tenants(raw, tenants)
            self._keep(
                _Piece("columns", raw, count, sum(map(len, buffers)) * count // total, tenants.tolist())
            )
        else:
            offsets, data = np.frombuffer(buffers[0], "<i8"), buffers[1]
            bounds = zip(offsets[picked].tolist(), offsets[picked + 1].tolist(), strict=True)
            documents = [bytes(data[start:stop]) for start, stop in bounds]
            self._keep(_Piece(header["format"], documents, count, sum(map(len, documents)), tenants.tolist()))
        return count

    def add_document(self, format: str, document: bytes) -> None:
        """Keep one ``json`` or ``msgpack`` event."""
        self._keep(_Piece(format, [document], 1, len(document)))

    def newest(self, count_max: int) -> Iterator[tuple[int, Mapping[str, tuple[Any, ...]]]]:
        """Yield the tenant key and values of a few evenly spaced events of the payload that was last kept."""
        piece, reader = self._recent.pieces[-1], event_reader(self.schema, self._limits)
        fitting = 1 + piece.event_count * NEWEST_SIZE_BYTES // max(piece.size_bytes, 1)
        count = min(count_max, piece.event_count, fitting)
        for at in self._spread(count, piece.event_count).tolist():
            if isinstance(piece.events, RawBatch):
                yield piece.tenants[at], event_values(piece.events, at)
                continue
            with contextlib.suppress(EventError):
                yield piece.tenants[at], reader.flatten(decode_event(piece.events[at], piece.format))

    def copy(self) -> PayloadSample:
        """Return a sample of the same events, which another thread may decode."""
        copied = PayloadSample(self.schema, self._limits)
        for piece in self._recent.pieces:
            copied._keep(piece)
        copied.taken_count = self.taken_count
        return copied

    def decoded(self, catalogue: CatalogueReader, counts: CatalogueCounts) -> EventSample:
        """Return the sample with the attributes that a catalogue names.

        Each attribute costs several arrays, and events that use ids as keys have very many.
        """
        names = set(map(catalogue.attribute_name, range(counts.attributes)))
        if catalogue.columns.predicate_attribute[: counts.predicates].min(initial=0) < 0:
            names.add(OTHER_TEXTS)
        known, self._names = self._names, None  # an interrupted call is repeated from the start
        pieces, self._pending = self._pending.pieces, _Recent()
        if known is None or not names <= known:
            pieces, self._decoded = self._recent.pieces, EventSample()
        for piece in pieces:
            if isinstance(piece.events, RawBatch):
                self._decoded.add_all(piece.events)
        # Few events at a time: thousands of live objects would set off a full garbage collection.
        events = chain.from_iterable(
            self._projected(piece.format, piece.events, piece.tenants, names)
            for piece in pieces
            if not isinstance(piece.events, RawBatch)
        )
        reader = event_reader(EMPTY_SCHEMA, self._limits)  # the values are canonical already
        while some := list(islice(events, EVENTS_PER_BATCH)):
            self._decoded.add_all(transpose_events(some, reader))
        self._names = names
        return self._decoded

    def _projected(
        self, format: str, documents: list[bytes], tenants: Sequence[int], names: set[str]
    ) -> Iterator[dict[str, Any]]:
        """Yield the values of these attributes, for each valid event."""
        reader = event_reader(self.schema, self._limits)
        for document, tenant in zip(documents, tenants, strict=True):
            try:
                flat = reader.flatten(decode_event(document, format))
            except EventError:
                continue
            event = {name: values for name, values in flat.items() if name in names}
            if TENANT_ATTRIBUTE in names:
                event[TENANT_ATTRIBUTE] = (tenant,)
            if OTHER_TEXTS in names:
                others = (value for name in flat if name not in names for value in flat[name])
                event[OTHER_TEXTS] = event.get(OTHER_TEXTS, ()) + tuple(v for v in others if type(v) is str)
            yield event

    def _spread(self, count: int, total: int) -> I8:
        """Return an index from each of `count` equal parts. A fixed stride would hide every second kind."""
        bounds = np.arange(count + 1, dtype=np.int64) * total // count
        places = (self._phase + PHASE_STEP * np.arange(count)) % 1
        indices: I8 = bounds[:-1] + (places * np.diff(bounds)).astype(np.int64)
        return indices

    def _keep(self, piece: _Piece) -> None:
        self.taken_count += piece.event_count
        self._pending.append(piece)
        self._recent.append(piece)
