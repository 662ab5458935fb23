"""Scanned events: their values in event order, and the conversion to values by attribute."""

import itertools
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I1, I4, I8, U1
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.protocol.batch.raw_batch import (
    AttributeEntries,
    BooleanEntries,
    NumberEntries,
    RawBatch,
    TextEntries,
    WideInteger,
)
from pubsub_cluster.workers.events.names import NameTable
from pubsub_cluster.workers.kernels.inputs import kernel_input
from pubsub_cluster.workers.kernels.parsing.entries import (
    FURTHER_READING,
    KIND_BOOLEAN,
    KIND_NUMBER,
    KIND_TEXT,
)


class FlatBatch(NamedTuple):
    """Values of n events; the entries of event i are those from ``event_first[i]`` to ``event_stop[i]``.

    All arrays are read-only. The entry arrays may have unused items.

    Attributes
    ----------
    event_count : int
    event_first, event_stop : int64[n]
        Refused events are empty.
    name : int32[m]
        By `NameTable`.
    kind : int8[m]
        As in `workers.kernels.parsing.entries`.
    whole : int64[m]
        Number key, 0 or 1, or where a text starts in `data`.
    part : float64[m]
        Number key; for texts and booleans, 0 or `FURTHER_READING`.
    stop : int64[m]
        Where a text stops; undefined for others.
    data : uint8[]
    refused : dict of int to EventError
    wide : dict of int to int, optional
        Exact values, by row, of integers beyond 64 bits.
    fallback_count : int
        Events that the plain decoder read.
    """

    event_count: int
    event_first: I8
    event_stop: I8
    name: I4
    kind: I1
    whole: I8
    part: F8
    stop: I8
    data: U1
    refused: dict[int, EventError]
    wide: dict[int, int] | None = None
    fallback_count: int = 0


def raw_of(flat: FlatBatch, names: NameTable) -> RawBatch:
    """Return the values of a batch by attribute; equal to what `decode_payload` gives."""
    event, row = rows_of_flat(flat)
    key = flat.name[row].astype(np.int64) * 4 + flat.kind[row]
    order = np.argsort(key, kind="stable")
    event, row, key = event[order], row[order], key[order]
    bounds = np.flatnonzero(np.diff(key, prepend=-1, append=-1)).tolist()
    wide: dict[str, list[WideInteger]] = {}
    is_wide = np.isin(row, list(flat.wide)) if flat.wide else None
    attributes: dict[str, AttributeEntries] = {}
    for first, stop in itertools.pairwise(bounds):
        name = names.name_of(int(key[first]) >> 2)
        found = attributes.get(name, AttributeEntries())
        attributes[name] = _with_rows(found, int(key[first]) & 3, event[first:stop], flat, row[first:stop])
        if flat.wide and is_wide is not None:
            events, rows = event[first:stop], row[first:stop]
            for at in np.flatnonzero(is_wide[first:stop]).tolist():
                position = at - int(events.searchsorted(events[at]))
                wide.setdefault(name, []).append(WideInteger(int(events[at]), position, flat.wide[rows[at]]))
    cells = None
    if (is_further := (flat.part[row] == FURTHER_READING) & (key & 3 != KIND_NUMBER)).any():
        numbers, events = key[is_further] >> 2, event[is_further]
        cells = {names.name_of(one): np.unique(events[numbers == one]) for one in np.unique(numbers).tolist()}
    return RawBatch(flat.event_count, attributes, dict(flat.refused), wide or None, cells)


def _with_rows(found: AttributeEntries, kind: int, event: I4, flat: FlatBatch, row: I8) -> AttributeEntries:
    if kind == KIND_BOOLEAN:
        return found._replace(booleans=BooleanEntries(event, flat.whole[row].astype(np.uint8)))
    if kind == KIND_NUMBER:
        return found._replace(numbers=NumberEntries(event, flat.whole[row], flat.part[row]))
    return found._replace(texts=TextEntries(event, flat.whole[row], flat.stop[row], flat.data))


def flat_of(raw: RawBatch, names: NameTable) -> FlatBatch | None:
    """Undo `raw_of`; return None if there are integers beyond 64 bits."""
    if raw.wide:
        return None
    parts: list[Sequence[Any]] = [[np.zeros(0, np.int64)] * 6]
    texts, size_bytes, starts = [np.zeros(0, np.uint8)], 0, dict[int, int]()
    for name, (numbers, strings, booleans) in zip(
        names.numbers_of(list(raw.attributes)).tolist(), raw.attributes.values(), strict=True
    ):
        if numbers is not None:
            parts.append(
                np.broadcast_arrays(numbers.event, name, KIND_NUMBER, numbers.whole, numbers.part, 0)
            )
        if booleans is not None:
            parts.append(np.broadcast_arrays(booleans.event, name, KIND_BOOLEAN, booleans.value, 0.0, 0))
        if strings is not None:
            if (first := starts.get(id(strings.data))) is None:
                texts.append(strings.data)
                first, size_bytes = (
                    starts.setdefault(id(strings.data), size_bytes),
                    size_bytes + len(strings.data),
                )
            start, stop = first + strings.start, first + strings.end
            parts.append(np.broadcast_arrays(strings.event, name, KIND_TEXT, start, 0.0, stop))
    event, *columns = map(np.concatenate, zip(*parts, strict=True))
    order = event.argsort(kind="stable")
    bounds = event[order].searchsorted(np.arange(raw.event_count + 1))
    arrays = bounds[:-1], bounds[1:], *[one[order] for one in columns], np.concatenate(texts)
    types = np.int64, np.int64, np.int32, np.int8, np.int64, np.float64, np.int64, np.uint8
    return FlatBatch._make([raw.event_count, *map(kernel_input, arrays, types), raw.refused, None, 0])


def rows_of_flat(flat: FlatBatch) -> tuple[I4, I8]:
    """Return event and row of every entry, in the order of the events."""
    count = flat.event_stop - flat.event_first
    event = np.repeat(np.arange(flat.event_count, dtype=np.int32), count)
    row: I8 = np.repeat(flat.event_first - np.cumsum(count) + count, count) + np.arange(len(event))
    return event, row
