"""Recognises the forms in which Python programs pass events."""

from codecs import BOM_UTF8
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from typing import Any

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.cells import RowLine
from pubsub_cluster.protocol.batch.from_arrow import is_arrow
from pubsub_cluster.protocol.batch.from_pandas import is_pandas
from pubsub_cluster.protocol.batch.from_polars import is_polars
from pubsub_cluster.protocol.batch.payload import (
    Payload,
    json_bytes,
    payload_from_columns,
    payload_from_dicts,
    payload_from_documents,
    payload_from_json,
    payload_from_lines,
)
from pubsub_cluster.protocol.batch.python_values import fields_of

_JSON = (str, bytes, bytearray, memoryview)


def payload_of(batch: Any) -> Payload:
    """Convert a batch to a payload; raise `EventError` for an unsupported type."""
    if type(batch) is list:  # the common case skips the slow ABC checks
        return payload_from_dicts(batch) if not batch or type(batch[0]) is dict else _of_objects(batch)
    if isinstance(batch, Payload):
        return batch
    if isinstance(batch, _JSON):
        return payload_from_json(batch)
    if isinstance(batch, Mapping) and _is_columns(batch):
        return payload_from_columns(batch)
    if (event := fields_of(batch)) is not None:
        return payload_from_dicts([event])
    if is_frame(batch):
        return payload_from_columns(batch)
    if isinstance(batch, Iterable):
        return payload_of(list(batch))
    raise EventError(
        "unsupported batch type",
        seen=type(batch).__name__,
        remedy="Pass one or more events, a dict of arrays, JSON, or a pandas, polars or Arrow frame.",
    )


def is_frame(batch: Any) -> bool:
    """Return whether `batch` comes from a data frame library."""
    return is_arrow(batch) or is_pandas(batch) or is_polars(batch)


def _is_columns(batch: Mapping[str, Any]) -> bool:
    """Tell columns from one event. An array beside a scalar counts as columns, and is then refused."""
    values = batch.values()
    # Arrow's arrays have no `ndim`.
    if any(getattr(one, "ndim", 1) for one in values if hasattr(one, "__array__")):
        return True
    if (
        all(map(_is_list, values))
        and len(set(map(len, values))) <= 1
        and not any(_is_list(one) or fields_of(one) is not None for one in chain.from_iterable(values))
    ):
        raise EventError(
            "a dict that is empty, or has only lists of one length, could be one event or columns",
            seen=list(batch),
            remedy="For one event, pass [event]. For columns, pass NumPy arrays or a data frame.",
        )
    return False


def _is_list(value: Any) -> bool:
    return isinstance(value, Sequence) and not isinstance(value, str | bytes)


def _of_objects(events: list[Any]) -> Payload:
    if set(map(type, events)) == {bytes}:  # no Python call for each
        return payload_from_documents("json", [one.removeprefix(BOM_UTF8).strip() for one in events])
    if all(isinstance(event, _JSON) for event in events):
        return payload_from_lines(
            [one if type(one) is RowLine else json_bytes(one).strip() for one in events]
        )
    return payload_from_dicts([event if (fields := fields_of(event)) is None else fields for event in events])
