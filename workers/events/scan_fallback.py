"""Finishes in Python what the scan kernel left: single values to convert, and whole events to decode."""

from collections.abc import Mapping
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.cells import Cell
from pubsub_cluster.language.events import FlatEvent, event_reader
from pubsub_cluster.language.readings import read_all, split_name
from pubsub_cluster.language.values import is_wide, nearest_float, number_key
from pubsub_cluster.protocol.batch.decode_rows import decode_event
from pubsub_cluster.protocol.batch.payload import Buffer
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.events.flat_batch import FlatBatch
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.kernels.parsing.entries import (
    FALLBACK,
    FURTHER_READING,
    KIND_BOOLEAN,
    KIND_NUMBER,
    KIND_TEXT,
    KIND_UNCONVERTED,
)


def complete(
    scanned: FlatBatch, documents: Buffer, offsets: I8, batch_format: str, names: NameTable
) -> FlatBatch:
    """Return the kernel's output with all values converted and all events read or refused."""
    view = memoryview(documents)
    flat = convert_values(scanned, view, batch_format, names)
    reader = event_reader(names.schema, names.limits)
    decoded: dict[int, FlatEvent] = {}
    for event in np.flatnonzero(flat.event_first == FALLBACK).tolist():
        try:
            values = reader.flatten(decode_event(view[offsets[event] : offsets[event + 1]], batch_format))
            decoded[event] = _with_readings(values, names)
        except EventError as error:
            error.fields["event_index"] = event
            flat.refused[event] = error.detached()
            decoded[event] = {}
    return _append_events(flat, len(view), decoded, names) if decoded else flat


def _with_readings(values: FlatEvent, names: NameTable) -> FlatEvent:
    """Add the hidden attributes that the kernel would have added."""
    found = dict(values)
    for hidden in names.hidden:
        reading, source = split_name(hidden)
        found[hidden] = tuple(read_all(reading, values.get(source, ())))
    return found


def convert_values(flat: FlatBatch, documents: memoryview, batch_format: str, names: NameTable) -> FlatBatch:
    """Convert long numbers, timestamps and enumerated values, all of which become numbers."""
    rows = np.flatnonzero(flat.kind == KIND_UNCONVERTED)
    if not len(rows):
        return flat
    reader = event_reader(names.schema, names.limits)
    first, kind, whole, part = flat.event_first.copy(), flat.kind.copy(), flat.whole.copy(), flat.part.copy()
    wide: dict[int, int] = {}
    known: dict[tuple[int, bytes], Any] = {}
    columns = (column.tolist() for column in (rows, flat.name[rows], whole[rows], flat.stop[rows]))
    for row, name, start, stop in zip(*columns, strict=True):
        token = documents[start:stop].tobytes()
        value: Any = known.get((name, token))
        if value is None:
            try:
                value = known[name, token] = reader.scalar(
                    names.name_of(name), decode_event(token, batch_format)
                )
            except EventError:  # the plain decoder reports the first fault of the whole event
                value = None
        if value is None or type(value) is str:  # a datetime outside a timestamp attribute is a string
            first[flat.event_stop.searchsorted(row, "right")] = FALLBACK
            continue
        whole[row], part[row] = _key(value, row, wide)
    kind[rows] = KIND_NUMBER
    return flat._replace(
        event_first=frozen(first), kind=frozen(kind), whole=frozen(whole), part=frozen(part), wide=wide
    )


def _append_events(
    flat: FlatBatch, size: int, events: Mapping[int, FlatEvent], names: NameTable
) -> FlatBatch:
    """Add decoded events after the scanned entries, and their strings after the `size` scanned bytes."""
    names_seen = list({name for values in events.values() for name in values})
    number = dict(zip(names_seen, names.numbers_of(names_seen).tolist(), strict=True))
    first, stop = flat.event_first.copy(), flat.event_stop.copy()
    data = bytearray(flat.data[:size].data)
    wide = dict(flat.wide or {})
    rows: list[tuple[int, int, int, float, int]] = []
    for event, attributes in events.items():
        first[event] = len(flat.name) + len(rows)
        for name, values in attributes.items():
            for at, value in enumerate(values):
                part = FURTHER_READING if at and type(values) is Cell else 0.0
                if isinstance(value, bool):
                    rows.append((number[name], KIND_BOOLEAN, value, part, 0))
                elif isinstance(value, str):
                    start = len(data)
                    data += value.encode()
                    rows.append((number[name], KIND_TEXT, start, part, len(data)))
                else:
                    rows.append(
                        (number[name], KIND_NUMBER, *_key(value, len(flat.name) + len(rows), wide), 0)
                    )
        stop[event] = len(flat.name) + len(rows)
    scanned: tuple[Any, ...] = flat.name, flat.kind, flat.whole, flat.part, flat.stop
    columns = [
        np.concatenate((old, np.array([row[at] for row in rows], old.dtype)))
        for at, old in enumerate(scanned)
    ]
    arrays = map(frozen, (first, stop, *columns, np.frombuffer(data, np.uint8)))
    return FlatBatch._make((flat.event_count, *arrays, flat.refused, wide, len(events)))


def _key(number: int | float, row: int, wide: dict[int, int]) -> tuple[int, float]:
    """Return a number's key, and record its exact value in `wide` if the key may be rounded."""
    if isinstance(number, int) and is_wide(number):
        wide[row] = number
        number = nearest_float(number)
    return number_key(number)
