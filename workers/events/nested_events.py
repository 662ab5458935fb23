"""Presents scanned rows and columns as `NestedEvents`, which the kernels of checks and comparisons read."""

from collections.abc import Mapping, Set
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I4, U1
from pubsub_cluster.language.expression import objects_around
from pubsub_cluster.protocol.batch.raw_batch import AttributeEntries, RawBatch
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.events.flat_batch import FlatBatch
from pubsub_cluster.workers.kernels.checks.instructions import NestedEvents, Values
from pubsub_cluster.workers.kernels.parsing.entries import (
    FALLBACK,
    FURTHER_READING,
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


def nested_from_rows(flat: FlatBatch) -> NestedEvents:
    """Return scanned rows as they are. Events with integers beyond 64 bits are left to Python."""
    first = flat.event_first
    if flat.wide:
        first = first.copy()
        first[flat.event_stop.searchsorted(list(flat.wide), "right")] = FALLBACK
        first = frozen(first)
    return NestedEvents(
        first, flat.event_stop, flat.name, Values(flat.kind, flat.whole, flat.part, flat.stop), flat.data
    )


def nested_from_columns(
    raw: RawBatch, numbers: Mapping[str, int], structured: Set[str] = frozenset()
) -> NestedEvents:
    """Arrange columns as documents: values become an array, and dotted names objects.

    Only the attributes in `numbers` are taken, and only those in `structured` get their arrays and objects.

    Entries are sorted by a key of event and rank. A name has two ranks, for its array and its object,
    and the names below it follow. The `stop` of a container is a key until all are sorted.
    """
    below: dict[str, list[I4]] = {}
    for name, entries in raw.attributes.items():
        for parent in structured & set(objects_around(name)):
            below.setdefault(parent, []).extend(_events(entries))
    names = sorted(numbers.keys() & raw.attributes.keys() | below.keys(), key=lambda name: name.split("."))
    last_below = {parent: at for at, name in enumerate(names) for parent in objects_around(name)}
    pieces, texts = [np.zeros(0, _ENTRY)], _Texts()
    cell_keys = []

    def add(events: I4, rank: int, kind: int, **fields: Any) -> None:
        piece = np.zeros(len(events), _ENTRY)
        piece["key"] = (events.astype(np.int64) << _RANK_BITS) + rank
        piece["name"], piece["kind"] = numbers[names[rank // 2]], kind
        for field, values in fields.items():
            piece[field] = values + piece["key"] - rank if kind >= KIND_OBJECT else values
        pieces.append(piece)

    for at, name in enumerate(names):
        keys, strings, booleans = entries = raw.attributes.get(name, AttributeEntries())
        if name in structured and (events := _events(entries)):
            cells = (raw.cells or {}).get(name, ())  # a cell is one value
            add(np.setdiff1d(np.concatenate(events), cells), 2 * at, KIND_ARRAY, stop=2 * at + 1)
        if keys is not None:
            add(keys.event, 2 * at, KIND_NUMBER, whole=keys.whole, part=keys.part)
        if strings is not None:
            shift = texts.place(strings.data)
            add(strings.event, 2 * at, KIND_TEXT, whole=strings.start + shift, stop=strings.end + shift)
        if booleans is not None:
            add(booleans.event, 2 * at, KIND_BOOLEAN, whole=booleans.value)
        if raw.cells and name in raw.cells:
            cell_keys.append((raw.cells[name].astype(np.int64) << _RANK_BITS) + 2 * at)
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
    if cell_keys:
        follows = (key[1:] == key[:-1]) & (kind[:-1] <= KIND_TEXT) & (kind[1:] != KIND_NUMBER)
        part[1:][follows & np.isin(key[1:], np.concatenate(cell_keys))] = FURTHER_READING
    bounds = key.searchsorted(np.arange(raw.event_count + 1) << _RANK_BITS)
    first = bounds[:-1].copy()
    first[[each.event for wide in (raw.wide or {}).values() for each in wide]] = FALLBACK
    values = Values._make(map(frozen, (kind, whole, part, stop)))
    return NestedEvents(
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
