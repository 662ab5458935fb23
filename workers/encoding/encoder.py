"""Encodes a validated batch into labels and bits, using one set of ordered dictionaries.

This module prepares arrays and calls kernels: one for dense columns, one for scanned rows, or, for values
decoded in Python, one per attribute and one that sorts the result by event.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.language.readings import shown_name
from pubsub_cluster.language.values import nearest_float
from pubsub_cluster.protocol.batch.raw_batch import AttributeEntries, RawBatch
from pubsub_cluster.protocol.batch.raw_readings import with_readings
from pubsub_cluster.shm.index.code_space import FIRST_NUMBER_LABEL, CodeSpaces
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.system.cpu_caches import second_level_bytes
from pubsub_cluster.workers.encoding.lookups import LookupTables, build_lookup, choices_of, lookup_of
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.events.dense import ColumnPlan, DenseColumns, PickedColumns
from pubsub_cluster.workers.events.flat_batch import FlatBatch
from pubsub_cluster.workers.events.readings import read_by_kernel
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.encoding import columns, encode
from pubsub_cluster.workers.kernels.inputs import kernel_input
from pubsub_cluster.workers.kernels.parsing.names import Trie
from pubsub_cluster.workers.kernels.tables import EventTables
from pubsub_cluster.workers.strings.bits import TextBits

_NONE = frozen(np.zeros(0, np.int32))
_ENTRIES_MIN = 256
TILE_LABELS = second_level_bytes() // 16
"""Labels per tile: a quarter of the L2 cache, so that they stay cached until they are matched."""
_DENSE_BUFFER_MAX = 1 << 22
"""The largest buffer to reuse, in entries. Page faults on a new one cost a fifth of the matching time."""
_encode_entries = FixedSignature(encode.encode_entries)
_encode_columns = FixedSignature(columns.encode_columns)


class EncodedBatch(NamedTuple):
    """Labels and bits of n events, event-major; all arrays read-only.

    Attributes
    ----------
    event_count : int
    entry_start : int64[n+1]
    entry_attribute, entry_label : int32[]
        May have unused items at the end. Within an event grouped by attribute, attributes
        ascending; labels of one attribute are distinct and ascend.
    bit_start : int64[n+1]
    bit : int32[]
        Bits that are set. May have unused items at the end.
    columns : int32[C] or None
        The attributes of the entries of each event, if every event has one value of the same ones.
    """

    event_count: int
    entry_start: I8
    entry_attribute: I4
    entry_label: I4
    bit_start: I8
    bit: I4
    columns: I4 | None = None

    @property
    def tables(self) -> EventTables:
        """The arrays, as the kernels take them."""
        return EventTables(self.entry_start, self.entry_attribute, self.entry_label, self.bit_start, self.bit)


class Encoder:
    """Encodes batches against one set of code spaces.

    Parameters
    ----------
    spaces : CodeSpaces
    attribute_names : sequence of str
        Name of each attribute of `spaces`, but for the computed ones at the end.
    text_bits : TextBits
        The bit predicates.
    test : int32[4P], optional
        All label tests on these labels; knowing them makes lookups faster (`workers.encoding.lookups`).
    tables : LookupTables, optional
        Made earlier from `spaces` and `test`.
    """

    def __init__(
        self,
        spaces: CodeSpaces,
        attribute_names: Sequence[str],
        text_bits: TextBits,
        test: I4 | None = None,
        tables: LookupTables | None = None,
    ) -> None:
        self.names = list(attribute_names)
        self._attribute_of = {name: attribute for attribute, name in enumerate(self.names)}
        self._text_bits = text_bits
        self.lookup = build_lookup(spaces, test) if tables is None else lookup_of(spaces, tables)
        self._trie: Trie | None = None
        self._attribute_by_number = _NONE
        self._no_bits: I8 = frozen(np.zeros(1, np.int64))
        self._dense_rows = _DenseRows(ColumnPlan([]), self._attribute_of)
        self._row_buffers = _RowBuffers(1, _ENTRIES_MIN)

    def lookups(self) -> list[tuple[str, str, int, str, int]]:
        """Return how the values of each attribute are looked up, with its name."""
        return [
            (shown_name(name), *choice)
            for name, choice in zip(self.names, choices_of(self.lookup), strict=False)
        ]

    def encode_batch(self, batch: EventBatch) -> EncodedBatch:
        """Encode all events of a batch, from whatever form it has; refused ones come out empty.

        Valid until the next call.
        """
        if batch.flat is not None:
            return self._encode_flat(batch, batch.flat)
        if batch.dense is not None:
            given = self._given(batch.dense)
            return self._encode_dense(given, (0, batch.event_count), self._bits_of(batch))
        return self._encode_raw(batch.raw, self._bits_of(batch))

    def encode_in_tiles(self, batch: EventBatch) -> Iterator[EncodedBatch]:
        """Like `encode_batch`, but yield dense columns in tiles. Each is valid until the next."""
        if batch.dense is None:
            yield self.encode_batch(batch)
            return
        data, columns = self._given(batch.dense)
        bit_start, bit = self._bits_of(batch)
        step = max(TILE_LABELS // max(len(columns), 1), 1)
        for first in range(0, batch.event_count, step):
            stop = min(first + step, batch.event_count)
            yield self._encode_dense((data, columns), (first, stop), (bit_start[first : stop + 1], bit))

    def _encode_flat(self, batch: EventBatch, flat: FlatBatch) -> EncodedBatch:
        if batch.names.trie is not self._trie:
            self._attribute_by_number = batch.names.positions_of(self.names)
            self._trie = batch.names.trie
        attribute_of, out = self._attribute_by_number, self._row_buffers
        if flat.event_count != out.event_count or len(flat.name) > out.entry_count:
            out = _RowBuffers(flat.event_count, max(len(flat.name), _ENTRIES_MIN))
            if out.event_count == 1 or out.entry_count == _ENTRIES_MIN:
                self._row_buffers = out
        _encode_entries.call(flat[1:3], flat[3:9], attribute_of, self.lookup, out.entry_start, out.entries)
        if self._text_bits.bit_count:
            bits = self._text_bits.evaluate_batch(batch)
            if bits[1] is not out.encoded.bit:  # a single event usually refills the same arrays
                out.encoded = EncodedBatch(*out.encoded[:4], *bits)
        return out.encoded

    def _given(self, dense: DenseColumns) -> tuple[U1, I8]:
        """Select `_dense_rows` for these columns and return the inputs of `encode_columns`."""
        if self._dense_rows.plan is not dense.plan:
            self._dense_rows = _DenseRows(dense.plan, self._attribute_of)
        return self._dense_rows.picked.gather(dense)

    def _encode_dense(self, given: tuple[U1, I8], span: tuple[int, int], bits: tuple[I8, I4]) -> EncodedBatch:
        """Encode the events of `span`; `bits` are theirs."""
        has_gaps = self._dense_rows.picked.has_gaps
        event_count = span[1] - span[0]
        entry_count = len(given[1]) * event_count
        out = self._dense_rows.buffers_for(entry_count if has_gaps else 0, entry_count)
        entry_start = np.zeros(event_count + 1 if has_gaps else 0, np.int64)
        _encode_columns(*given, span, has_gaps, self.lookup, entry_start, out)
        if has_gaps:
            entry_count = int(entry_start[-1])
            entries = frozen(entry_start), frozen(out[0][:entry_count]), frozen(out[1][:entry_count])
            return EncodedBatch(event_count, *entries, *bits)
        entries = *self._dense_rows.full_entries(event_count), frozen(out[1])
        return EncodedBatch(event_count, *entries, *bits, self._dense_rows.attributes)

    def _bits_of(self, batch: EventBatch) -> tuple[I8, I4]:
        if self._text_bits.bit_count:
            return self._text_bits.evaluate_batch(batch)
        if len(self._no_bits) <= batch.event_count:
            self._no_bits = frozen(np.zeros(batch.event_count + 1, np.int64))
        return self._no_bits[: batch.event_count + 1], _NONE

    def encode(self, raw: RawBatch) -> EncodedBatch:
        """Encode all events of a decoded batch; refused ones come out empty."""
        return self._encode_raw(with_readings(raw, self.names, read_by_kernel), self._text_bits.evaluate(raw))

    def _encode_raw(self, raw: RawBatch, bits: tuple[I8, I4]) -> EncodedBatch:
        known = self._attribute_of
        found = sorted((known[name], entries) for name, entries in raw.attributes.items() if name in known)
        capacity = sum(len(kind.event) for _, entries in found for kind in entries if kind is not None)
        out = (np.empty(capacity, np.int32), np.empty(capacity, np.int32))
        segments: list[tuple[int, int, int]] = []
        at = 0
        for attribute, entries in found:
            end, several = self._encode_attribute(attribute, entries, at, out)
            if raw.wide:
                first_number = at + (0 if entries.booleans is None else len(entries.booleans.event))
                _correct_rounding(out[1][first_number:], raw.wide_rows(self.names[attribute]))
            if several:
                end = _make_distinct(at, end, out)
            segments.append((attribute, at, end))
            at = end
        table = np.array(segments, np.int64).reshape(-1, 3)
        entry_start = np.zeros(raw.event_count + 1, np.int64)
        entries_out = (np.empty(at, np.int32), np.empty(at, np.int32))
        encode.arrange(
            (
                kernel_input(table[:, 0], np.int32),
                kernel_input(table[:, 1], np.int64),
                kernel_input(table[:, 2], np.int64),
            ),
            (frozen(out[0]), frozen(out[1])),
            entry_start,
            entries_out,
        )
        return EncodedBatch(
            raw.event_count, frozen(entry_start), frozen(entries_out[0]), frozen(entries_out[1]), *bits
        )

    def _encode_attribute(
        self, attribute: int, entries: AttributeEntries, at: int, out: tuple[I4, I4]
    ) -> tuple[int, bool]:
        """Encode one attribute into `out` from row `at` on; return the next row and whether events repeat."""
        repeats = 0
        if entries.booleans is not None:
            event = kernel_input(entries.booleans.event, np.int32)
            value = kernel_input(entries.booleans.value, np.uint8)
            repeats += encode.encode_booleans(event, value, at, out)
            at += len(event)
        if entries.numbers is not None:
            event = kernel_input(entries.numbers.event, np.int32)
            keys = (
                kernel_input(entries.numbers.whole, np.int64),
                kernel_input(entries.numbers.part, np.float64),
            )
            repeats += encode.encode_numbers(event, keys, self.lookup.numbers, attribute, at, out)
            at += len(event)
        if entries.texts is not None:
            event = kernel_input(entries.texts.event, np.int32)
            texts = (
                kernel_input(entries.texts.start, np.int64),
                kernel_input(entries.texts.end, np.int64),
                kernel_input(entries.texts.data, np.uint8),
            )
            repeats += encode.encode_texts(event, texts, self.lookup.texts, attribute, at, out)
            at += len(event)
        return at, repeats > 0


class _DenseRows:
    """The columns of a plan that an encoder uses, with buffers that are reused across batches."""

    def __init__(self, plan: ColumnPlan, attribute_of: Mapping[str, int]) -> None:
        self.plan = plan
        known = [(attribute_of[name], one) for name, one in plan.readings() if name in attribute_of]
        # The labels of one attribute must ascend, from booleans over numbers to texts.
        known.sort(key=lambda pair: (pair[0], pair[1].kind != columns.BOOLEANS, pair[1].kind))
        self.attributes: I4 = frozen(np.array([attribute for attribute, _ in known], np.int32))
        self.picked = PickedColumns([place for _, place in known], self.attributes.tolist())
        self._full: tuple[I8, I4] = (np.zeros(0, np.int64), np.zeros(0, np.int32))
        self._buffer = (np.empty(0, np.int32), np.empty(0, np.int32))

    def buffers_for(self, attribute_count: int, label_count: int) -> tuple[I4, I4]:
        """Return output buffers for attributes and labels, valid until the next call."""
        kept = self._buffer
        if attribute_count > len(kept[0]) or label_count > len(kept[1]):
            kept = np.empty(attribute_count, np.int32), np.empty(label_count, np.int32)
            if label_count <= _DENSE_BUFFER_MAX:
                self._buffer = kept
        return kept[0][:attribute_count], kept[1][:label_count]

    def full_entries(self, event_count: int) -> tuple[I8, I4]:
        """Return the starts and the attributes of the entries of events that have all columns."""
        if len(self._full[0]) <= event_count:
            starts = np.arange(event_count + 1, dtype=np.int64) * len(self.attributes)
            self._full = (frozen(starts), frozen(np.tile(self.attributes, event_count)))
        starts, attributes = self._full
        return starts[: event_count + 1], attributes[: event_count * len(self.attributes)]


class _RowBuffers:
    """Reusable output buffers for small batches of rows."""

    def __init__(self, event_count: int, entry_count: int) -> None:
        self.entry_start = np.empty(event_count + 1, np.int64)
        self.entries = (np.empty(entry_count, np.int32), np.empty(entry_count, np.int32))
        self.event_count, self.entry_count = event_count, entry_count
        labels = frozen(self.entry_start), frozen(self.entries[0]), frozen(self.entries[1])
        self.encoded = EncodedBatch(event_count, *labels, frozen(np.zeros(event_count + 1, np.int64)), _NONE)


def _correct_rounding(label: I4, wide: Mapping[int, int]) -> None:
    """Move each wide integer that was rounded onto a constant into the gap beside that constant."""
    for row, value in wide.items():
        if (label[row] - FIRST_NUMBER_LABEL) & 1:
            rounded = nearest_float(value)
            label[row] += (value > rounded) - (value < rounded)


def _make_distinct(first: int, stop: int, out: tuple[I4, I4]) -> int:
    """Sort rows [first, stop) by event and label, drop repeats; return the new stop."""
    event, label = out
    keys = np.unique((event[first:stop].astype(np.int64) << 32) | label[first:stop])
    end = first + len(keys)
    event[first:end] = keys >> 32
    label[first:end] = keys & 0x7FFFFFFF
    return end
