"""Gives each kept column of a stream of files one type, so that all micro-batches form one table.

The files of a folder need not agree on a column's type, or have the column at all. The first micro-batch
fixes the types, in ``CHECKPOINT/pubsub_cluster/kept.json``.
"""

from __future__ import annotations

from collections.abc import Mapping

from pyspark.sql import Column, DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.pipeline.io.positions import column_named
from pubsub_cluster.pipeline.storage.files import Location, load_json, store_json
from pubsub_cluster.pipeline.streaming.records import RECORDS_DIR

_NESTED = T.StructType | T.ArrayType | T.MapType


def with_fixed_types(
    result: DataFrame, types: Mapping[str, T.DataType | None], checkpoint: Location
) -> tuple[DataFrame, list[str]]:
    """Convert the kept columns to the stream's types, and return notes about those that may lose values.

    `types` has the type that each kept column has in this micro-batch, or None if it is text or missing.
    """
    fixed, notes = _fixed_types(types, checkpoint), []
    for name, own in types.items():
        kind = fixed[name]
        result = result.withColumn(name, _converted(name, result.schema[name].dataType, kind))
        if own and kind != T.StringType() and _widened(own).simpleString() != kind.simpleString():
            notes.append(
                f"the kept column {name!r} is {own.simpleString()} in these files, but {kind.simpleString()} "
                "in the result: values that do not fit are null"
            )
    return result, notes


def _fixed_types(types: Mapping[str, T.DataType | None], checkpoint: Location) -> dict[str, T.DataType]:
    path = checkpoint / RECORDS_DIR / "kept.json"
    try:
        stored = T.StructType.fromJson(load_json(path))
    except FileNotFoundError:
        stored = T.StructType()
    if new := [name for name in types if name not in stored.names]:
        for name in new:
            stored.add(name, _widened(types[name] or T.StringType()))
        store_json(path, stored.jsonValue())
    return {field.name: field.dataType for field in stored}


def _widened(kind: T.DataType) -> T.DataType:
    if isinstance(kind, T.IntegralType):
        return T.LongType()
    return T.DoubleType() if isinstance(kind, T.FloatType) else kind


def _converted(name: str, own: T.DataType, kind: T.DataType) -> Column:
    column = column_named(name)
    if own.simpleString() == kind.simpleString():
        return column
    text = F.to_json(column) if isinstance(own, _NESTED) else column.cast("string")
    if isinstance(kind, T.StringType):
        return text
    if isinstance(kind, T.StructType | T.ArrayType | T.MapType):
        return F.from_json(text, kind)
    quoted = "`" + name.replace("`", "``") + "`"
    if isinstance(own, T.NumericType) and isinstance(kind, T.NumericType):
        number = F.expr(f"try_cast({quoted} AS {kind.simpleString()})")
        return F.when(number == column, number)  # a cast alone would turn 19.99 into 19
    return F.expr(f"try_cast(cast({quoted} AS string) AS {kind.simpleString()})")
