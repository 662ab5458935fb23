"""Gives a table's rows the form in which a client would publish them one by one.

Notifications show an event as it was sent. No event can hold bytes, so they become text.
"""

from __future__ import annotations

import base64

import pyarrow as pa


def rows_for_cluster(rows: pa.RecordBatch) -> pa.RecordBatch:
    """Return rows with their binary columns as Base64."""
    if not any(map(_is_binary, rows.schema.types)):
        return rows
    columns = [_base64(one) if _is_binary(one.type) else one for one in rows.columns]
    return pa.RecordBatch.from_arrays(columns, rows.schema.names)


def _is_binary(kind: pa.DataType) -> bool:
    return bool(pa.types.is_binary(kind) or pa.types.is_large_binary(kind))


def _base64(values: pa.Array) -> pa.Array:
    texts = [None if one is None else base64.b64encode(one).decode() for one in values.to_pylist()]
    return pa.array(texts, pa.string())
