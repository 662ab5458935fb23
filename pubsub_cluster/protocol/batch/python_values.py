"""Converts Python objects to the values and events that msgspec can encode.

msgspec itself handles dataclasses, `Decimal` (the nearest double), `UUID`, `Enum` and the `datetime` types.
"""

import dataclasses
from collections.abc import Mapping
from datetime import date, time, timedelta
from ipaddress import IPv4Address, IPv6Address
from pathlib import PurePath
from typing import Any

import numpy as np

from pubsub_cluster.language.cells import Row
from pubsub_cluster.language.timestamps import base_time
from pubsub_cluster.language.values import as_doubles, base_value, python_scalar
from pubsub_cluster.protocol.batch.from_pandas import is_missing, is_pandas


def plain_value(value: Any) -> Any:
    """Convert a value of a type that msgspec does not know, or raise `TypeError`."""
    if isinstance(value, (str, float, int)):
        return base_value(value)
    is_scalar = isinstance(value, np.generic) and value.dtype.kind in "biufMm"
    if is_scalar and not isinstance(scalar := python_scalar(value), np.generic):
        return scalar
    if isinstance(value, np.ndarray):
        if value.dtype.kind in "Mm":
            return list(value.flat)
        return (as_doubles(value) if value.dtype.kind == "f" else value).tolist()
    if is_missing(value):
        return None
    if isinstance(value, date | time | timedelta):
        return base_time(value)
    if (fields := fields_of(value)) is not None:
        return fields
    if (
        isinstance(value, IPv4Address | IPv6Address | PurePath)
        or type(value).__module__ == "pydantic.networks"
    ):
        return str(value)
    raise TypeError(f"a value of type {type(value).__name__} has no JSON form")


def fields_of(record: Any) -> dict[str, Any] | None:
    """Return the fields of a mapping, pydantic model, dataclass, named tuple or pandas row; else None."""
    kind = type(record)
    if isinstance(record, Mapping):
        return record.with_readings() if isinstance(record, Row) else dict(record)
    if hasattr(kind, "model_dump"):
        dumped = record.model_dump()
        return dumped if isinstance(dumped, dict) else None
    if dataclasses.is_dataclass(kind):
        return {field.name: getattr(record, field.name) for field in dataclasses.fields(record)}
    if (
        is_pandas(record)
        and any(base.__name__ == "Series" for base in kind.__mro__)
        and all(isinstance(name, str) for name in record.index)
    ):
        return dict(record.dropna().items())
    if not hasattr(kind, "_asdict"):
        return None
    fields = dict(record._asdict())
    if not is_pandas(record):
        return fields
    fields.pop("Index", None)  # a row of `itertuples` has lost the index's name
    return {
        name: value for name, value in fields.items() if not (isinstance(value, float) and value != value)
    }
