"""Reads a batch's *outline*: the values that checks need, with the nulls, objects and arrays around them.

Documents are scanned a second time for it, so that catalogues without checks pay nothing.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I4, U1
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch.raw_batch import AttributeEntries, RawBatch
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.events.flat_batch import FlatBatch
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.events.scan_fallback import convert_values
from pubsub_cluster.workers.events.scanner import Scanner
from pubsub_cluster.workers.kernels.checks.instructions import Outline, Values
from pubsub_cluster.workers.kernels.parsing.entries import (
    FALLBACK,
    KIND_ARRAY,
    KIND_BOOLEAN,
    KIND_NUMBER,
    KIND_OBJECT,
    KIND_TEXT,
)

_ENTRY = np.dtype(
    [("key", "i8"), ("name", "i4"), ("kind", "i1"), ("whole", "i8"), ("part", "f8"), ("stop", "i8")]
)
_RANK_BITS = 32


class OutlineReader:
    """Reads the attributes that were asked for with `want`."""

    def __init__(self, schema: Schema, limits: Limits) -> None:
        self._names = NameTable(schema, limits)
        self._scanner = Scanner(self._names, wants_all=False, wants_structure=True)
        self._numbers: dict[str, int] = {}
        self._structured: set[str] = set()
        self._last: tuple[FlatBatch, Outline] | None = None  # single events refill the same arrays

    def want(self, name: str, with_structure: bool = False) -> int:
        """Return the number that an attribute's entries will have."""
        if name not in self._numbers:
            self._names.want([name])
            self._numbers[name] = int(self._names.numbers_of([name])[0])
        if with_structure and name not in self._structured:
            self._names.want_structure(name)
            self._structured.add(name)
        return self._numbers[name]

    def read(self, batch: EventBatch) -> Outline:
        """Return the outline of a batch, valid until the next call."""
        if batch.documents is None:
            return self._of_columns(batch.raw)
        data, offsets, batch_format = batch.documents
        flat, left = self._scanner.scan(data, offsets, batch_format)
        if self._last is not None and self._last[0] is flat:
            return self._last[1]
        if left:
            flat = convert_values(flat, memoryview(data), batch_format, self._names)
        first = flat.event_first
        if flat.wide:
            first = first.copy()
            first[flat.event_stop.searchsorted(list(flat.wide), "right")] = FALLBACK
        values = Values(flat.kind, flat.whole, flat.part, flat.stop)
        outline = Outline(frozen(first), flat.event_stop, flat.name, values, flat.data)
        self._last = flat, outline
        return outline

    def _of_columns(self, raw: RawBatch) -> Outline:
        """Arrange columns as documents: values become an array, and dotted names objects.

        Entries are sorted by a key of event and rank. A name has two ranks, for its array and its object,
        and the names below it follow. The `stop` of a container is a key until all are sorted.
        """
        below: dict[str, list[I4]] = {}
        for name, entries in raw.attributes.items():
            for parent in self._structured.intersection(_parents(name)):
                below.setdefault(parent, []).extend(_events(entries))
        names = sorted(
            self._numbers.keys() & raw.attributes.keys() | below.keys(), key=lambda name: name.split(".")
        )
        last_below = {parent: at for at, name in enumerate(names) for parent in _parents(name)}
        pieces, texts = [np.zeros(0, _ENTRY)], _Texts()

        def add(events: I4, rank: int, kind: int, **fields: Any) -> None:
            piece = np.zeros(len(events), _ENTRY)
            piece["key"] = (events.astype(np.int64) << _RANK_BITS) + rank
            piece["name"], piece["kind"] = self._numbers[names[rank // 2]], kind
            for field, values in fields.items():
                piece[field] = values + piece["key"] - rank if kind >= KIND_OBJECT else values
            pieces.append(piece)

        for at, name in enumerate(names):
            numbers, strings, booleans = entries = raw.attributes.get(name, AttributeEntries())
            if name in self._structured and (events := _events(entries)):
                add(np.unique(np.concatenate(events)), 2 * at, KIND_ARRAY, stop=2 * at + 1)
            if booleans is not None:
                add(booleans.event, 2 * at, KIND_BOOLEAN, whole=booleans.value)
            if numbers is not None:
                add(numbers.event, 2 * at, KIND_NUMBER, whole=numbers.whole, part=numbers.part)
            if strings is not None:
                shift = texts.place(strings.data)
                add(strings.event, 2 * at, KIND_TEXT, whole=strings.start + shift, stop=strings.end + shift)
            if events := below.get(name, []):
                add(
                    np.unique(np.concatenate(events)),
                    2 * at + 1,
                    KIND_OBJECT,
                    stop=2 * last_below.get(name, at) + 2,
                )
        table = np.concatenate(pieces)
        order = np.argsort(table["key"], kind="stable")
        key, numbered, kind, whole, part, stop = (table[field][order] for field in _ENTRY.names or ())
        stop[kind >= KIND_OBJECT] = key.searchsorted(stop[kind >= KIND_OBJECT])
        bounds = key.searchsorted(np.arange(raw.event_count + 1) << _RANK_BITS)
        first = bounds[:-1].copy()
        first[[each.event for wide in (raw.wide or {}).values() for each in wide]] = FALLBACK
        values = Values._make(map(frozen, (kind, whole, part, stop)))
        return Outline(
            frozen(first), frozen(bounds[1:]), frozen(numbered), values, frozen(np.concatenate(texts.buffers))
        )


class _Texts:
    """The text buffers of some columns, one after the other; a shared one only once."""

    def __init__(self) -> None:
        self.buffers: list[U1] = [np.zeros(0, np.uint8)]
        self._starts: dict[int, int] = {}

    def place(self, buffer: U1) -> int:
        if id(buffer) not in self._starts:
            self._starts[id(buffer)] = sum(map(len, self.buffers))
            self.buffers.append(buffer)
        return self._starts[id(buffer)]


def _events(entries: AttributeEntries) -> list[I4]:
    return [each.event for each in entries if each is not None]


def _parents(name: str) -> Iterator[str]:
    while "." in name:
        yield (name := name.rpartition(".")[0])
