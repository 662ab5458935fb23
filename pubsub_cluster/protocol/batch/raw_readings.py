"""Adds hidden attributes (`language.readings`) to a decoded batch."""

from collections.abc import Callable, Iterable
from typing import TypeAlias

import numpy as np

from pubsub_cluster.language.expression import Reading
from pubsub_cluster.language.readings import read, split_name
from pubsub_cluster.language.values import number_key, number_of_key
from pubsub_cluster.protocol.batch.raw_batch import AttributeEntries, NumberEntries, RawBatch, TextEntries

Reader: TypeAlias = Callable[[Reading, NumberEntries | TextEntries], NumberEntries]
"""Returns the readings of those entries that have one."""


def read_entries(reading: Reading, entries: NumberEntries | TextEntries) -> NumberEntries:
    """The `Reader` for processes that have no kernels."""
    values: Iterable[str | float]
    if isinstance(entries, TextEntries):
        data, bounds = entries.data.data, zip(entries.start.tolist(), entries.end.tolist(), strict=True)
        values = (str(data[start:end], "utf-8") for start, end in bounds)
    else:
        values = map(number_of_key, entries.whole.tolist(), entries.part.tolist())
    keys = {
        at: number_key(one) for at, value in enumerate(values) if (one := read(reading, value)) is not None
    }
    table = np.array(list(keys.values()), [("whole", np.int64), ("part", np.float64)])
    return NumberEntries(entries.event[list(keys)], table["whole"].copy(), table["part"].copy())


def with_readings(raw: RawBatch, names: Iterable[str], reader: Reader = read_entries) -> RawBatch:
    """Return a batch with those of `names` that are hidden attributes."""
    attributes, wide = dict(raw.attributes), dict(raw.wide or {})
    for name in names:
        reading, source = split_name(name)
        if name in attributes or source not in attributes:
            continue
        numbers, texts, _ = attributes[source]
        parts = (
            [] if numbers is None else [numbers if reading is Reading.NUMBER else reader(reading, numbers)]
        )
        if texts is not None:
            parts.append(reader(reading, texts))
        if numbers is not None and texts is not None and raw.cells and source in raw.cells:
            is_kept = ~np.isin(parts[1].event, np.intersect1d(raw.cells[source], numbers.event))
            parts[1] = NumberEntries._make(
                column[is_kept] for column in parts[1]
            )  # a cell has its own number
        if len(parts) > 1:
            joined = [np.concatenate(columns) for columns in zip(*parts, strict=True)]
            order = joined[0].argsort(kind="stable")  # numbers stay first, as `WideInteger` counts them
            parts = [NumberEntries._make(column[order] for column in joined)]
        if parts:
            attributes[name] = AttributeEntries(parts[0])
        if reading is Reading.NUMBER and source in wide:
            wide[name] = wide[source]
    return raw._replace(attributes=attributes, wide=wide or None)
