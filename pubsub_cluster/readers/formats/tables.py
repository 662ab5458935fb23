"""Prepares Arrow tables for matching, and converts them to JSON lines for callers that need lines.

An event must match the same rules in either form. The conversion therefore takes care of values that JSON
would lose or spell differently, such as infinities.
"""

import math
import posixpath
import re
from collections.abc import Iterator
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.values import is_null
from pubsub_cluster.protocol.batch.arrow_values import doubles_of, json_values
from pubsub_cluster.readers.partitions import partition_of, partition_types, partition_value
from pubsub_cluster.readers.source import encode_record

_BEYOND_FLOATS = 10**309
_ENCODED_EXTENSION = re.compile(r"pandas\.period|(arrow\.)?parquet\.variant|geoarrow\.wkb")
_FLAT = (
    pa.types.is_integer,
    pa.types.is_floating,
    pa.types.is_boolean,
    pa.types.is_string,
    pa.types.is_large_string,
    pa.types.is_timestamp,
    pa.types.is_date,
)


def event_table(batch: Any, path: str, schema: Schema | None = None) -> Any:
    """Return a batch as a table, with a column for each ``name=value`` folder in `path`."""
    names = batch.schema.names
    if len(set(names)) < len(names):
        raise EventError("two columns have the same name", seen=names, remedy="Rename one of them.")
    columns = dict(zip(names, map(_column, batch.columns), strict=True))
    partition = partition_of(posixpath.dirname(f"/{path}"), "")
    for name, kind in partition_types([partition], schema or EMPTY_SCHEMA).items():
        if name not in columns and (text := partition.values[name]) is not None:
            columns[name] = pa.repeat(partition_value(text, kind), len(batch))
    return pa.table(columns)


def encoded_parquet_columns(file: Any) -> Iterator[tuple[str, str]]:
    """Yield the name and type of each column for which pyarrow returns bytes in place of a value."""
    for column in file.schema:
        for kind in column.converted_type, str(column.logical_type).partition("(")[0].upper():
            if kind in ("INTERVAL", "BSON", "GEOMETRY", "GEOGRAPHY"):
                yield column.path.partition(".")[0], kind
    if "metadata" in file.schema.names:  # a part of every VARIANT; only the text shows the type of a group
        for name in re.findall(r"group field_id=\S+ (.*) \(Variant\(\d+\)\) \{", str(file.schema)):
            yield name, "VARIANT"


def encoded_arrow_columns(fields: Any) -> Iterator[tuple[str, str]]:
    """Yield the same for the fields of an Arrow schema."""
    for field in fields:
        kind, stored = field.type, (field.metadata or {}).get(b"ARROW:extension:name", b"")
        if _ENCODED_EXTENSION.fullmatch(
            name := getattr(kind, "extension_name", stored.decode(errors="replace"))
        ):
            yield field.name, name
        elif pa.types.is_interval(kind):
            yield field.name, "INTERVAL"
        elif kind.num_fields:
            inner = encoded_arrow_columns(map(kind.field, range(kind.num_fields)))
            yield from ((field.name, name) for _, name in inner)


def int96_types(file: Any) -> dict[str, pa.DataType]:
    """Return the types of columns with INT96 timestamps, which are in UTC though pyarrow gives no zone."""
    stored = [file.schema.column(at).physical_type for at in range(file.metadata.num_columns)]
    if "INT96" not in stored:
        return {}
    leaves = iter(stored)

    def zoned(kind: pa.DataType) -> pa.DataType:
        kind = getattr(kind, "storage_type", kind)
        if pa.types.is_struct(kind):
            return pa.struct([field.with_type(zoned(field.type)) for field in kind])
        if pa.types.is_map(kind):
            return pa.map_(zoned(kind.key_type), zoned(kind.item_type))
        if pa.types.is_nested(kind):
            return pa.list_(zoned(kind.value_type))
        return pa.timestamp("us", "UTC") if next(leaves) == "INT96" else kind

    return {field.name: kind for field in file.schema_arrow if (kind := zoned(field.type)) != field.type}


def is_flat(table: Any) -> bool:
    """Return whether all columns can be published as arrays."""
    return all(any(test(kind) for test in _FLAT) for kind in table.schema.types)


def table_lines(table: Any) -> list[bytes]:
    """Return one JSON object per row, without its nulls."""
    names = table.schema.names
    rows = zip(*map(_values, table.columns), strict=True)
    return [
        encode_record({name: value for name, value in zip(names, row, strict=True) if not is_null(value)})
        for row in rows
    ]


def _column(array: Any) -> Any:
    if pa.types.is_dictionary(array.type):
        array = _column(array.dictionary).take(array.indices)
    kind = array.type
    if pa.types.is_null(kind) or str(kind) == "string_view":
        return array.cast(pa.large_string())
    if pa.types.is_floating(kind) and kind.bit_width < 64:
        return pa.array(doubles_of(array), mask=array.is_null().to_numpy(zero_copy_only=False))
    if pa.types.is_timestamp(kind):
        if kind.unit == "ns":
            array = pc.floor_temporal(array.cast(pa.timestamp("ns")), unit="microsecond")
        return array.cast(pa.timestamp("us", kind.tz and "UTC"))
    return array


def _values(column: Any) -> list[Any]:
    kind = column.type
    values: list[Any] = [value for chunk in column.chunks for value in json_values(chunk)]
    if pa.types.is_integer(kind) or pa.types.is_string(kind):
        return values
    if pa.types.is_floating(kind) and not pc.any(pc.is_inf(column)).as_py():
        return values
    return list(map(_plain, values))


def _plain(value: Any) -> Any:
    """Convert what JSON would lose or spell differently."""
    if isinstance(value, list):
        return list(map(_plain, value))
    if isinstance(value, dict):
        return {_plain(key): _plain(item) for key, item in value.items()}
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    if isinstance(value, float) and math.isinf(value):
        # JSON has no infinity; this integer compares with every finite constant in the same way.
        return _BEYOND_FLOATS if value > 0 else -_BEYOND_FLOATS
    return value
