"""Converts Arrow arrays to the JSON values that they stand for, a whole column at a time.

Structs and maps are objects. A null field of a struct is absent, like a null column: a table cannot tell the
two apart, and adding a field to a table must not change its old rows. Nulls in lists and maps are kept.
"""

import itertools
import sys
from decimal import Decimal
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.language.values import as_doubles
from pubsub_cluster.protocol.batch.datetimes import iso_texts, time_kind, timestamps_of


def json_values(array: Any) -> list[Any]:
    """Return one value per row of a `pyarrow.Array`; None for a null."""
    types, kind = sys.modules["pyarrow"].types, array.type
    if array.null_count == len(array):
        return [None] * len(array)
    if types.is_dictionary(kind):
        known = json_values(array.dictionary)
        return [None if at is None else known[at] for at in array.indices.to_pylist()]
    if types.is_decimal(kind):
        return [None if value is None else _number(value) for value in array.to_pylist()]
    values: list[Any]
    if types.is_struct(kind):
        values = _structs(array)
    elif types.is_map(kind):
        values = _maps(array)
    elif hasattr(array, "value_lengths"):
        values = _split(json_values(array.flatten()), array.value_lengths().fill_null(0).to_pylist())
    elif types.is_timestamp(kind) or types.is_date(kind):
        values = _times(array)
    elif types.is_floating(kind):
        values = doubles_of(array).tolist()
    else:
        return _scalars(array)
    return _with_nulls(values, array)


def doubles_of(array: Any) -> F8:
    """Return an array of floats of any width as doubles; a null becomes 0."""
    doubles = as_doubles(array.to_numpy(zero_copy_only=False))
    if array.null_count:
        doubles[array.is_null().to_numpy(zero_copy_only=False)] = 0
    return doubles


def _structs(array: Any) -> list[dict[str, Any]]:
    rows: list[dict[str, Any]] = [{} for _ in range(len(array))]
    for field, child in zip(array.type, array.flatten(), strict=True):
        name = field.name
        for row, value in zip(rows, json_values(child), strict=True):
            if value is not None:
                row[name] = value
    return rows


def _maps(array: Any) -> list[dict[str, Any]]:
    offsets = np.frombuffer(array.buffers()[1], np.int32)[array.offset : array.offset + len(array) + 1]
    keys, items = map(json_values, array.values.slice(offsets[0], offsets[-1] - offsets[0]).flatten())
    names = [str(key).lower() if isinstance(key, int | float) else key for key in keys]  # as JSON writes them
    if any(isinstance(name, dict | list) for name in names[:1]):
        names = list(map(str, names))
    return list(map(dict, _split(list(zip(names, items, strict=True)), np.diff(offsets).tolist())))


def _split(values: list[Any], sizes: list[int]) -> list[list[Any]]:
    return [values[start:stop] for start, stop in itertools.pairwise(itertools.accumulate(sizes, initial=0))]


def _times(array: Any) -> list[Any]:
    times = array.to_numpy(zero_copy_only=False)
    values, kind = timestamps_of(times, ~np.isnat(times)), time_kind(array, times)
    if isinstance(values, list):  # some are out of range, and stay as they are to be refused
        return [iso_texts(np.array([one]), kind)[0] if isinstance(one, int) else one for one in values]
    return iso_texts(values, kind)


def _number(value: Decimal) -> int | float:
    whole = int(value)
    return whole if whole == value else float(value)


def _scalars(array: Any) -> list[Any]:
    try:
        values: list[Any] = array.to_pylist()
    except UnicodeDecodeError:
        values = list(map(_text_or_bytes, array))
    return values


def _text_or_bytes(scalar: Any) -> Any:
    """Return invalid UTF-8 as bytes, for which only its own event is refused."""
    try:
        return scalar.as_py()
    except UnicodeDecodeError:
        return scalar.as_buffer().to_pybytes()


def _with_nulls(values: list[Any], array: Any) -> list[Any]:
    if array.null_count:
        for at in np.flatnonzero(array.is_null().to_numpy(zero_copy_only=False)).tolist():
            values[at] = None
    return values
