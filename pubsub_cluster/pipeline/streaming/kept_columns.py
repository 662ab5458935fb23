"""Gives each kept column of a stream of files one type, so that all micro-batches form one table.

The files of a folder need not agree on a column's type, or have the column at all. The first micro-batch
fixes the types, in ``CHECKPOINT/pubsub_cluster/kept.json``. They cannot be widened later, since Spark reads
no Parquet table that has integers in one file and doubles in another.
"""

from collections.abc import Mapping

from pyspark.sql import Column, DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.pipeline.io.positions import column_named, quoted
from pubsub_cluster.pipeline.storage.files import Location, load_json, store_json
from pubsub_cluster.pipeline.streaming.records import RECORDS_DIR

_NESTED = T.StructType | T.ArrayType | T.MapType
_TIMES = T.DateType | T.TimestampType | T.TimestampNTZType


def with_fixed_types(
    result: DataFrame, types: Mapping[str, T.DataType | None], checkpoint: Location
) -> tuple[DataFrame, list[str]]:
    """Convert the kept columns to the stream's types, and return notes about those that may lose fields.

    `types` has the type that each kept column has in this micro-batch, or None if it is text or missing.
    A value that does not fit fails the job that computes the result.
    """
    fixed, notes = _fixed_types(types, checkpoint), []
    for name, own in types.items():
        kind, given = fixed[name], result.schema[name].dataType
        if given.simpleString() == kind.simpleString():
            continue
        value, fits = _converted(name, given, kind)
        checked = F.when(column_named(name).isNull() | fits, value).otherwise(_misfit(name, given, kind))
        result = result.withColumn(name, checked)
        if own and "struct<" in kind.simpleString():
            notes.append(
                f"the kept column {name!r} is {own.simpleString()} in these files, but {kind.simpleString()} "
                "in the result, which leaves out other fields"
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


def _converted(name: str, own: T.DataType, kind: T.DataType) -> tuple[Column, Column]:
    """Return a column with another type, and whether it has kept its value."""
    text = _text(name, own)
    if isinstance(kind, T.StringType):
        return text, F.lit(True)
    if isinstance(kind, _NESTED):
        wrapper = T.StructType().add("value", kind).add("unread", T.StringType())
        document = F.concat(F.lit('{"value":'), text, F.lit("}"))
        parsed = F.from_json(document, wrapper, {"columnNameOfCorruptRecord": "unread"})
        return parsed["value"], parsed["unread"].isNull()
    if any(isinstance(own, family) and isinstance(kind, family) for family in (T.NumericType, _TIMES)):
        cast = f"try_cast({quoted(name)} AS {kind.simpleString()})"  # alone, it would turn 19.99 into 19
        return F.expr(cast), F.expr(f"try_cast({cast} AS {own.simpleString()}) <=> {quoted(name)}")
    value = F.expr(f"try_cast(cast({quoted(name)} AS string) AS {kind.simpleString()})")
    return value, value.isNotNull()


def _misfit(name: str, own: T.DataType, kind: T.DataType) -> Column:
    before = f"the kept column {name!r} is {kind.simpleString()} in this stream's result, and cannot hold "
    remedy = (
        ". Restart the stream with another name for it in `keep` (--keep COLUMN=NAME), which adds a column "
        "of the new type. Or correct the file."
    )
    return F.raise_error(F.concat(F.lit(before), F.substring(_text(name, own), 1, 200), F.lit(remedy)))


def _text(name: str, own: T.DataType) -> Column:
    return F.to_json(column_named(name)) if isinstance(own, _NESTED) else column_named(name).cast("string")
