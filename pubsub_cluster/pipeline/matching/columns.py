"""Packs DataFrame attributes into a few array columns for transfer to Python workers.

Spark pays one call per column and row, so attributes of the same type are sent as one array. Workers unpack
them without creating a Python object per value.
"""

import json
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
from pyspark.sql import Column, DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.pipeline.io.batches import by_file
from pubsub_cluster.pipeline.io.positions import FILE, HELPER_PREFIX, column_named, quoted
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.matching.column_types import (
    Family,
    TableColumn,
    ValueType,
    array_types,
    members_type,
)
from pubsub_cluster.pipeline.matching.events import ID, KEPT, Events, kept_in, table_events
from pubsub_cluster.pipeline.matching.flattening import LOST_KEY
from pubsub_cluster.pipeline.matching.result_rows import ID_COLUMN as ID_COLUMN

CHAR_KEY = "__CHAR_VARCHAR_TYPE_STRING"
"""Spark gives a CHAR column the type STRING, and keeps its own in the metadata under this key."""
_OWN = "_own"
_NESTED = T.StructType | T.ArrayType | T.MapType
# Other types stay as they are, so that `protocol.batch` alone decides what they mean.
_PACKED_AS = {
    "byte": "int", "short": "int", "integer": "int", "long": "long", "float": "float", "double": "double",
    "boolean": "boolean", "string": "string",
}  # fmt: skip
_VARIANT = re.compile(r"(?:^|[<,:])variant(?:$|[,>])")
# Spark's default drops microseconds. In its patterns, XXX is the zone's offset.
_JSON_OPTIONS = {"timestampFormat": "yyyy-MM-dd'T'HH:mm:ss.SSSSSSXXX"}


class ColumnPacking(NamedTuple):
    """Maps attributes to packed columns.

    Attributes
    ----------
    arrays : dict of str to tuple of str
        Attributes of each array column, in its order.
    single : dict of str to str
        The column of each attribute that is sent unpacked, such as a list or a struct.
    as_json : tuple of str
        Those of `single` that are sent as JSON text, because they hold a VARIANT.
    """

    arrays: dict[str, tuple[str, ...]]
    single: dict[str, str]
    as_json: tuple[str, ...] = ()


def columns_of(events: DataFrame) -> list[TableColumn]:
    """Describe the columns of a DataFrame."""
    return columns_in(events.schema)


def columns_in(schema: T.StructType) -> list[TableColumn]:
    """Describe the columns of a schema, except the helper columns."""
    columns = []
    for name in (name for name in schema.names if not name.startswith(HELPER_PREFIX)):
        kind = schema[name].dataType
        types = dict(_types(name, kind))
        paths = tuple(path for path, one in types.items() if one.family is not Family.OBJECT)
        # Spark pads a constant for a CHAR column, but not for such a field of a struct.
        declared = schema[name].metadata.get(CHAR_KEY, kind.simpleString())
        if width := re.fullmatch(r"char\((\d+)\)", declared):
            types[name] = types[name]._replace(width=int(width[1]))
        label = "long" if isinstance(kind, T.IntegralType) else kind.typeName()
        lost = tuple(schema[name].metadata.get(LOST_KEY, ()))
        columns.append(TableColumn(name, label, paths, lost, tuple(types.items())))
    return columns


def pack_columns(
    events: DataFrame,
    attributes: Iterable[str],
    helpers: Collection[str] = (ID, FILE, KEPT),
    only_readable: bool = False,
) -> tuple[DataFrame, ColumnPacking]:
    """Select the `helpers` that exist, and the `packed_columns`."""
    packed, where = packed_columns(events, attributes, only_readable)
    own = [name for name in helpers if name in events.columns]
    return events.select(*own, *(column.alias(name) for name, column in packed.items())), where


def packed_columns(
    events: DataFrame, attributes: Iterable[str], only_readable: bool = False, packs: bool = True
) -> tuple[dict[str, Column], ColumnPacking]:
    """Pack some columns into one array per type. With `only_readable`, fields such as bytes become null.

    Without `packs`, each column stays by itself.
    """
    groups: dict[str, list[str]] = {}
    single: dict[str, Column] = {}
    as_json = []
    for name in attributes:
        kind = events.schema[name].dataType
        column = (
            _readable(kind, column_named(name))
            if only_readable and isinstance(kind, _NESTED)
            else column_named(name)
        )
        if packs and kind.typeName() in _PACKED_AS:
            groups.setdefault(_PACKED_AS[kind.typeName()], []).append(name)
        elif _VARIANT.search(kind.simpleString()):
            single[name] = F.to_json(column, _JSON_OPTIONS)
            as_json.append(name)
        elif not isinstance(kind, T.NullType):
            single[name] = column
    chosen = {to: F.array(*(column_named(name).cast(to) for name in names)) for to, names in groups.items()}
    places = {name: f"{_OWN}{number}" for number, name in enumerate(single)}
    chosen |= {places[name]: column for name, column in single.items()}
    return chosen, ColumnPacking({to: tuple(names) for to, names in groups.items()}, places, tuple(as_json))


def _readable(kind: T.DataType, column: Column) -> Column:
    """A field that no rule can name must not make the other fields of its column invalid."""
    if isinstance(kind, T.StructType):
        for field in filter(lambda one: _has_unreadable(one.dataType), kind):
            column = column.withField(quoted(field.name), _readable(field.dataType, column[field.name]))
    elif isinstance(kind, T.ArrayType) and _has_unreadable(kind):
        return F.transform(column, lambda one: _readable(kind.elementType, one))
    elif isinstance(kind, T.MapType) and _has_unreadable(kind):
        return F.transform_values(column, lambda _, one: _readable(kind.valueType, one))
    elif _has_unreadable(kind):
        return F.lit(None).cast("string")
    return column


def _has_unreadable(kind: T.DataType) -> bool:
    if isinstance(kind, T.StructType):
        return any(_has_unreadable(field.dataType) for field in kind)
    if isinstance(kind, T.ArrayType | T.MapType):
        return _has_unreadable(kind.elementType if isinstance(kind, T.ArrayType) else kind.valueType)
    return ValueType(kind.typeName()).family is Family.BINARY


def read_packed(
    where: ColumnPacking, batches: Iterable[pa.RecordBatch], rejects: Rejects
) -> Iterator[Events]:
    """Yield the events of batches from `pack_columns`."""
    for file, batch in by_file(batches):
        if batch.num_rows:
            for events in table_events(unpack_columns(batch, where), batch.column(ID), file, None, rejects):
                yield events._replace(kept=kept_in(batch))


def unpack_columns(batch: pa.RecordBatch, packed: ColumnPacking) -> dict[str, Any]:
    """Return a column per attribute: masked NumPy arrays, or Arrow arrays of texts."""
    found: dict[str, Any] = {}
    for name, attributes in packed.arrays.items():
        found |= _split_lists(batch.column(name), attributes)
    found |= {attribute: batch.column(name) for attribute, name in packed.single.items()}
    for attribute in packed.as_json:
        found[attribute] = [text and json.loads(text) for text in found[attribute].to_pylist()]
    return found


def _types(path: str, kind: T.DataType) -> Iterator[tuple[str, ValueType]]:
    """Yield the attributes and objects in a column, as `ColumnTypes.types`."""
    if isinstance(kind, T.ArrayType):
        yield from array_types(path, _types(path, kind.elementType))
        return
    collation = getattr(kind, "collation", None) or "UTF8_BINARY"
    own = ValueType(kind.typeName(), collation="" if collation == "UTF8_BINARY" else collation)
    yield f"{path}." if own.name == "variant" else path, own
    if isinstance(kind, T.StructType):
        for field in kind.fields:
            yield from _types(f"{path}.{field.name}", field.dataType)
    elif isinstance(kind, T.MapType):
        yield f"{path}.", members_type(_types(path, kind.valueType))


def _split_lists(lists: pa.ListArray, attributes: tuple[str, ...]) -> Mapping[str, Any]:
    values, width = lists.flatten(), len(attributes)
    if pa.types.is_string(values.type) or pa.types.is_large_string(values.type):
        at = np.arange(len(lists)) * width
        return {name: values.take(pa.array(at + number)) for number, name in enumerate(attributes)}
    if pa.types.is_boolean(values.type):
        data = values.fill_null(False).to_numpy(zero_copy_only=False)
    else:
        data = np.frombuffer(values.buffers()[1], values.type.to_pandas_dtype())
        data = data[values.offset : values.offset + len(values)]
    table = data.reshape(len(lists), width)
    if values.null_count == 0:
        return {name: table[:, number] for number, name in enumerate(attributes)}
    missing = values.is_null().to_numpy(zero_copy_only=False).reshape(len(lists), width)
    return {
        name: np.ma.masked_array(table[:, number], missing[:, number])
        if missing[:, number].any()
        else table[:, number]
        for number, name in enumerate(attributes)
    }
