"""Converts between a subscription's record and the columns of a table, for ``prepare`` and ``build``."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from decimal import Decimal
from typing import Any

import msgspec
import pyarrow as pa
from pyspark.sql import DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.record import WINDOW_KEYS, SubscriptionRecord, record_of, standard_item
from pubsub_cluster.readers.rules.queue_column import cell_of_queue

FIELD_COLUMNS = frozenset({*SubscriptionRecord.__struct_fields__, "expr", "dialect", "handle"})
_REFUSAL_COLUMNS = ("error", "code")


def columns_of(record: SubscriptionRecord) -> dict[str, Any]:
    """Return the fields by name, with the metadata, ``clear_when`` and ``queue`` as JSON text."""
    return msgspec.structs.asdict(record) | {
        "metadata": record.metadata and record.metadata.decode(),
        "clear_when": record.clear_when and record.clear_when.decode(),
        "queue": cell_of_queue(record.queue),
    }


def column_values(batch: pa.RecordBatch, name: str) -> list[Any]:
    """Return a column as Python values. A timestamp becomes microseconds; one without a zone is in UTC."""
    column = batch.column(name)
    if pa.types.is_timestamp(column.type):
        column = column.cast(pa.timestamp("us", column.type.tz), safe=False).cast(pa.int64())
    values: list[Any] = column.to_pylist()
    if name not in WINDOW_KEYS or pa.types.is_integer(column.type):
        return values
    return list(map(_bound, values))


def _bound(cell: Any) -> Any:
    """Undo what tables do to a bound. For example, pandas stores integers with gaps as floats and NaN."""
    if isinstance(cell, str):
        return cell.strip() or None
    if isinstance(cell, float | Decimal) and not math.isinf(cell):
        return None if math.isnan(cell) else int(cell)
    return cell


def with_standard_names(table: DataFrame) -> DataFrame:
    """Rename columns such as ``VALID_UNTIL`` to lower case, since names in Spark and SQL ignore case."""
    missing = FIELD_COLUMNS - set(table.columns)
    names = [name.lower() if name.lower() in missing else name for name in table.columns]
    return table if names == table.columns else table.toDF(*names)


def with_json_metadata(table: DataFrame) -> DataFrame:
    """Convert a struct or a map in the column ``metadata`` to JSON text."""
    if "metadata" in table.columns and isinstance(
        table.schema["metadata"].dataType, T.StructType | T.MapType
    ):
        return table.withColumn("metadata", F.to_json("metadata", {"ignoreNullFields": "false"}))
    return table


def with_json_queue(table: DataFrame) -> DataFrame:
    """Convert an array in the column ``queue`` to JSON text."""
    if "queue" in table.columns and isinstance(table.schema["queue"].dataType, T.ArrayType):
        return table.withColumn("queue", F.to_json("queue"))
    return table


def with_integer_bounds(table: DataFrame) -> DataFrame:
    """Convert the validity bounds to microseconds. A row with an invalid one gets ``error`` and ``code``.

    A plain cast would turn a timestamp into seconds, and text into null, which means unbounded.
    """
    types = {field.name: field.dataType for field in table.schema}
    if all(isinstance(types.get(key, T.NullType()), T.IntegralType | T.NullType) for key in WINDOW_KEYS):
        return table
    kept = [field for field in table.schema if field.name not in (*WINDOW_KEYS, *_REFUSAL_COLUMNS)]
    added = [T.StructField(key, T.LongType()) for key in WINDOW_KEYS]
    added += [T.StructField(name, T.StringType()) for name in _REFUSAL_COLUMNS]
    return table.mapInArrow(_convert_bounds, T.StructType([*kept, *added]))


def _convert_bounds(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    converted = (*WINDOW_KEYS, *_REFUSAL_COLUMNS)
    kinds = pa.int64(), pa.int64(), pa.string(), pa.string()
    for batch in batches:
        names = batch.schema.names
        given = [column_values(batch, name) if name in names else [None] * len(batch) for name in converted]
        rows = list(map(_converted, *given))
        columns = {name: batch.column(name) for name in names if name not in converted}
        for at, (name, kind) in enumerate(zip(converted, kinds, strict=True)):
            columns[name] = pa.array([row[at] for row in rows], kind)
        yield pa.RecordBatch.from_pydict(columns)


def _converted(
    valid_from: Any, valid_until: Any, error: str | None, code: str | None
) -> tuple[int | None, int | None, str | None, str | None]:
    try:
        record = record_of(
            standard_item({"valid_from": valid_from, "valid_until": valid_until}), DEFAULT_LIMITS
        )
    except CallerError as refusal:
        return None, None, error or str(refusal), code or refusal.code
    return record.valid_from, record.valid_until, error, code
