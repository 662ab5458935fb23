"""A worker's view of a batch, which avoids decoding values in Python where it can.

JSON and MessagePack rows are scanned into a `FlatBatch`. Columns that need no conversion are used in place
(`dense`). Anything else goes through `decode_payload`. `raw` lazily groups values by attribute; for scanned
rows it has only the attributes that the scanner selected.

In each of these forms, a batch has the hidden attributes (`language.readings`) that its `NameTable` wants. So
its readers need not know of them.
"""

from collections.abc import Container, Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.documents import DECODERS
from pubsub_cluster.language.events import FlatEvent, flatten_event
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.protocol.batch.decode import decode_payload
from pubsub_cluster.protocol.batch.decode_rows import decode_event
from pubsub_cluster.protocol.batch.event_types import checked_batch
from pubsub_cluster.protocol.batch.payload import Buffer
from pubsub_cluster.protocol.batch.raw_batch import RawBatch, TextEntries, event_values, raw_part
from pubsub_cluster.protocol.batch.raw_readings import with_readings
from pubsub_cluster.protocol.batch.row_times import with_times
from pubsub_cluster.protocol.batch.tenants import raw_with_tenants
from pubsub_cluster.workers.events.dense import ColumnReader, DenseColumns
from pubsub_cluster.workers.events.flat_batch import FlatBatch, raw_of
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.events.readings import read_by_kernel
from pubsub_cluster.workers.events.scanner import Scanner
from pubsub_cluster.workers.events.tenants import dense_with_tenants, flat_with_tenants


class EventBatch:
    """The events of one checked payload; the buffers must outlive it.

    Parameters
    ----------
    header : mapping
    buffers : sequence of bytes-like
    names : NameTable
        Of the same schema and limits; one batch at a time may use it.
    schema : Schema
    limits : Limits
    column_reader : ColumnReader, optional
        Of the same schema and limits; reuse it across batches to cache parsed headers.
    scanner : Scanner, optional
        Over `names`; the batch is valid until it is used again. By default all attributes are read.

    Attributes
    ----------
    event_count : int
    flat : FlatBatch or None
        The entries of rows.
    dense : DenseColumns or None
        Columns to use as they are.
    fallback_count : int
        Rows that the scanner left to the plain decoder.
    scanned : FlatBatch or None
        The scanner's output, before event types and tenants are applied.
    layout_labels : EncodedBatch or None
        Set by a caller that knows the labels for the one layout that the batch will be matched against.
    tenant_set : frozenset of int
        The keys of the tenants that have an event.
    """

    flat: FlatBatch | None = None
    scanned: FlatBatch | None = None
    layout_labels: Any = None  # the encoder imports this module
    _texts: dict[Any, Any] | None = None
    dense: DenseColumns | None = None
    _has_unread_times = False
    fallback_count = 0
    tenants: I8 | None = None
    tenant_set = frozenset((0,))
    _raw: RawBatch | None = None

    def __init__(
        self,
        header: Mapping[str, Any],
        buffers: Sequence[Buffer],
        names: NameTable,
        schema: Schema = EMPTY_SCHEMA,
        limits: Limits = DEFAULT_LIMITS,
        column_reader: ColumnReader | None = None,
        scanner: Scanner | None = None,
    ) -> None:
        self.event_count: int = header["event_count"]
        self.names = names
        self._decode = (header, buffers, schema, limits)
        if header["format"] in DECODERS:
            scanner = scanner or Scanner(names)
            if "times" in header and not scanner.wants_all:
                self._has_unread_times = not any(
                    name in names.wanted or schema.get(name) for name in header["times"]
                )
            if self._has_unread_times:
                documents = _documents(header, buffers)
            else:
                documents = self.documents = _documents(header, with_times(header, buffers, schema))
            self._take(scanner.read(*documents))
        elif (
            header["format"] == "columns"
            and schema.types is None
            and len(header["columns"]) <= limits.values_per_event_max
        ):
            wanted = None if scanner is None or scanner.wants_all else names.wanted
            self.dense = (column_reader or ColumnReader(schema, limits)).read(header, buffers, wanted)

    @classmethod
    def of_flat(cls, flat: FlatBatch, names: NameTable) -> EventBatch:
        """Return a batch that is scanned already."""
        batch = cls.__new__(cls)
        batch.event_count, batch.names = flat.event_count, names
        batch._take(flat)
        return batch

    @classmethod
    def of_scan(
        cls, header: Mapping[str, Any], buffers: Sequence[Buffer], flat: FlatBatch, names: NameTable
    ) -> EventBatch:
        """Return a payload of rows that another process has scanned."""
        batch = cls.of_flat(flat, names)
        batch._decode, batch._has_unread_times = (header, buffers, names.schema, names.limits), True
        return batch

    def _take(self, flat: FlatBatch) -> None:
        """Keep scanned rows; event types and wide integers are handled by attribute instead."""
        self.scanned, self.fallback_count = flat, flat.fallback_count
        types = self.names.schema.types
        if types is not None:
            self._raw = checked_batch(raw_of(flat, self.names), types)
        elif flat.wide:
            self._raw = raw_of(flat, self.names)
        else:
            self.flat = flat

    @classmethod
    def of_raw(cls, raw: RawBatch, names: NameTable) -> EventBatch:
        """Return a batch that is decoded already."""
        batch = cls({"format": "decoded", "event_count": raw.event_count}, [], names)
        batch._raw = with_readings(raw, names.hidden, read_by_kernel)
        return batch

    @cached_property
    def documents(self) -> tuple[Buffer, I8, str] | None:
        """Bytes, offsets and format of rows. Times that the scanner skipped are converted only now."""
        if not self._has_unread_times:
            return None
        header, buffers, schema, _ = self._decode
        return _documents(header, with_times(header, buffers, schema))

    @property
    def refused(self) -> dict[int, EventError]:
        """Refused events by index."""
        if self.dense is not None:
            return {}
        return self.flat.refused if self.flat is not None else self.raw.refused

    @property
    def raw(self) -> RawBatch:
        """Values by attribute, with the readings that `names` wants; made at the first use."""
        if self._raw is None:
            if self.flat is not None:
                self._raw = raw_of(self.flat, self.names)
            else:
                self._raw = with_readings(decode_payload(*self._decode), self.names.hidden, read_by_kernel)
            if self.tenants is not None:
                self._raw = raw_with_tenants(self._raw, self.tenants)
        return self._raw

    def values_of(self, event_idx: int) -> FlatEvent:
        """Decode all of one accepted event, for the naive matcher."""
        if self.documents is None:
            return event_values(self.raw, event_idx)
        data, offsets, batch_format = self.documents
        event = decode_event(memoryview(data)[offsets[event_idx] : offsets[event_idx + 1]], batch_format)
        return flatten_event(event, self.names.schema, self.names.limits)

    def part(self, first: int, stop: int) -> EventBatch:
        """Return consecutive events as a batch of their own."""
        part = EventBatch.of_raw(raw_part(self.raw, first, stop), self.names)
        if self.tenants is not None:  # `raw` has their attribute already
            part.tenants = self.tenants[first:stop]
            part.tenant_set = frozenset(part.tenants.tolist())
        return part

    def set_tenants(self, keys: I8) -> None:
        """Give each event its tenant's key as an attribute, and keep the keys as `tenants`."""
        self.tenants, self.tenant_set = keys, frozenset(keys.tolist())
        if self.flat is not None:
            self.flat = flat_with_tenants(self.flat, self.names, keys)
        if self.dense is not None:
            self.dense = dense_with_tenants(self.dense, self._decode[0]["columns"], keys)
        if self._raw is not None:
            self._raw = raw_with_tenants(self._raw, keys)

    def forget_derived(self) -> None:
        """Drop what was computed from `flat`, after the scanner has refilled its arrays."""
        self._raw = self._texts = None

    def shared_texts(self) -> dict[Any, Any]:
        """Return what searches have made of the texts of `flat`, which the layout and the delta share."""
        if self._texts is None:
            self._texts = {}
        return self._texts

    def named_texts(self, names: Container[str] | None) -> Iterable[tuple[str, TextEntries]]:
        """Return the texts of some attributes, or of all, with their names."""
        if self.dense is not None:
            return self.dense.named_texts(names)
        return [
            (name, entries.texts)
            for name, entries in self.raw.attributes.items()
            if entries.texts is not None and (names is None or name in names)
        ]


def _documents(header: Mapping[str, Any], buffers: Sequence[Buffer]) -> tuple[Buffer, I8, str]:
    return memoryview(buffers[1]).cast("B"), np.frombuffer(buffers[0], np.int64), header["format"]
