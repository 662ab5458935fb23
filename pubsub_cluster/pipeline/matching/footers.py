"""Decides from names and Parquet footers whether workers can read files themselves and get Spark's rows."""

import json
import os
import posixpath
import re
from collections.abc import Iterator
from typing import NamedTuple

import pyarrow as pa
import pyarrow.parquet as pq

from pubsub_cluster.pipeline.io.bad_files import BadFile
from pubsub_cluster.pipeline.io.listing import Listing
from pubsub_cluster.pipeline.matching.column_types import TableColumn, ValueType, array_types, members_type
from pubsub_cluster.pipeline.matching.documents import NdjsonReader
from pubsub_cluster.pipeline.matching.events import BatchReader
from pubsub_cluster.pipeline.matching.flattening import LOST_KEY
from pubsub_cluster.pipeline.matching.needs import Needs
from pubsub_cluster.pipeline.matching.plan import FileSlice
from pubsub_cluster.pipeline.matching.slices import (
    READ_ERRORS,
    LineSliceReader,
    SliceReader,
    open_parquet,
    pack_tasks,
    raise_unless_damage,
)
from pubsub_cluster.readers.formats.tables import encoded_parquet_columns, int96_types
from pubsub_cluster.readers.partitions import partition_types, partition_value

_SPARK_KEY = b"org.apache.spark."
_SCHEMA_KEY = _SPARK_KEY + b"sql.parquet.row.metadata"
_READ_DIFFERENTLY = ("binary", "large_binary", "fixed_size_binary", "duration", "extension")
"""Types whose meaning depends on Spark's settings or on metadata that only Arrow reads."""
_SPARK_TYPES = (
    (r"u?int\d", "long"), ("halffloat", "float"), ("decimal", "decimal"), ("(large_)?string", "string"),
    ("bool", "boolean"), ("date", "date"), ("timestamp.*tz=", "timestamp"), ("timestamp", "timestamp_ntz"),
    ("struct", "struct"), ("map", "map"), ("null", "void"), ("time", "time"),
)  # fmt: skip


class Footers(NamedTuple):
    """The files' sizes by path, their distinct columns, and the types of their partition columns."""

    sizes: dict[str, int]
    columns: list[TableColumn]
    partition_types: dict[str, str]

    def reader(self, listing: Listing, needs: Needs, tasks: list[list[FileSlice]]) -> BatchReader:
        """Return the function with which workers read these files."""
        folders = {posixpath.dirname(file): one.values for file, one in listing.files.items() if one.values}
        partitions = {
            folder: {name: partition_value(text, self.partition_types[name]) for name, text in texts.items()}
            for folder, texts in folders.items()
        }
        if listing.format == "ndjson":
            lines = NdjsonReader(needs.event_id)
            return LineSliceReader(pack_tasks(tasks), lines, partitions)
        kept = frozenset(column.name for column in self.columns if needs.keeps(column))
        return SliceReader(pack_tasks(tasks), kept, needs.event_id, partitions)


def read_footers(listing: Listing, needs: Needs) -> Footers | str:
    """Return what direct reading needs to know, or the reason why Spark must read the input."""
    is_text = listing.format == "ndjson" and all(
        file.endswith((".ndjson", ".jsonl", ".json")) for file in listing.files
    )
    if listing.format != "parquet" and not is_text:
        return "it is neither Parquet nor uncompressed NDJSON"
    if is_text and needs.event_id is None:
        return "the lines must be numbered"
    if not all(map(os.path.isfile, listing.files)):
        return "only Spark has access to this storage"
    types = partition_types(listing.files.values(), needs.schema)
    columns = dict.fromkeys(
        TableColumn(name, kind, (name,), types=((name, ValueType(kind)),)) for name, kind in types.items()
    )
    if any(column.kind == "timestamp" and (is_text or needs.keeps(column)) for column in columns):
        return "a partition column is in Spark's time zone"
    sizes = {path: os.path.getsize(path) for path in listing.files}
    if is_text:
        return Footers(sizes, [], types)
    bad, previous = [], None
    for path in listing.files:
        try:
            with open_parquet(path) as file:
                schema, metadata = file.schema_arrow, file.metadata.metadata or {}
                if (schema, metadata) == previous:
                    continue
                if reason := _needs_spark(file, metadata, needs):
                    return f"{path} has {reason}"
                zoned = int96_types(file)
        except READ_ERRORS as error:
            raise_unless_damage(error)
            bad.append(BadFile(path, str(error)))
            continue
        previous = schema, metadata
        lost = _lost(metadata.get(_SCHEMA_KEY, b""))
        fields = (one.with_type(zoned.get(one.name, one.type)) for one in schema)
        columns |= dict.fromkeys(_described(one)._replace(lost=lost.get(one.name, ())) for one in fields)
    if needs.id_kind is None:
        listing.without(bad).check_readable()
    return Footers(sizes, list(columns), types)


def _needs_spark(file: pq.ParquetFile, metadata: dict[bytes, bytes], needs: Needs) -> str:
    if re.search(rb'ype":"(variant|interval|udt)', metadata.get(_SCHEMA_KEY, b"")):
        return "a VARIANT, interval or user-defined column"
    if re.search(rb'STRING":"char\(|"__COLLATIONS"', metadata.get(_SCHEMA_KEY, b"")):
        return "a CHAR column or a collation"
    # Without the kind, because Spark's settings can make text of a binary column.
    kept = [
        field for field in file.schema_arrow if needs.keeps(_described(field)._replace(kind="", types=()))
    ]
    for name, stored in encoded_parquet_columns(file):  # Spark decodes it, or refuses it by name
        if any(field.name == name for field in kept):
            return f"a column of type {stored}"
    leaves = [kind for field in kept for _, kind in _leaves(field.name, field.type)]
    is_legacy = any(key.startswith(_SPARK_KEY + b"legacy") for key in metadata)
    is_legacy |= metadata.get(_SPARK_KEY + b"version", b"").startswith(b"2.")
    if is_legacy and any(map(pa.types.is_temporal, leaves)):
        return "dates in Spark's legacy calendar"
    unlike = (kind for kind in leaves if str(kind).startswith(_READ_DIFFERENTLY))
    return next((f"a column of type {kind}" for kind in unlike), "")


def _lost(spark_schema: bytes) -> dict[str, tuple[str, ...]]:
    fields = json.loads(spark_schema)["fields"] if LOST_KEY.encode() in spark_schema else []
    return {field["name"]: tuple(field["metadata"].get(LOST_KEY, ())) for field in fields}


def _described(field: pa.Field) -> TableColumn:
    plain = field.type.value_type if pa.types.is_dictionary(field.type) else field.type
    names = {"large_string": "string", "string_view": "string", "null": "void"}
    kind = "long" if pa.types.is_integer(plain) else names.get(str(plain), str(plain))
    leaves = list(_leaves(field.name, field.type))
    types = tuple(_types(field.name, field.type))
    return TableColumn(field.name, kind, tuple(path for path, _ in leaves), types=types)


def _types(path: str, kind: pa.DataType) -> Iterator[tuple[str, ValueType]]:
    """Yield the attributes and objects in a column, with the types that Spark would give them."""
    if hasattr(kind, "value_type") and not pa.types.is_map(kind):  # any list, or a dictionary
        inner = _types(path, kind.value_type)
        yield from inner if pa.types.is_dictionary(kind) else array_types(path, inner)
        return
    name = next((name for pattern, name in _SPARK_TYPES if re.match(pattern, str(kind))), str(kind))
    yield path, ValueType(name)
    if pa.types.is_struct(kind):
        for field in kind:
            yield from _types(f"{path}.{field.name}", field.type)
    elif pa.types.is_map(kind):
        yield f"{path}.", members_type(_types(path, kind.item_type))


def _leaves(path: str, kind: pa.DataType) -> Iterator[tuple[str, pa.DataType]]:
    if pa.types.is_struct(kind):
        for field in kind:
            yield from _leaves(f"{path}.{field.name}", field.type)
    elif pa.types.is_map(kind):
        yield from ((f"{path}.", leaf) for _, leaf in _leaves(path, kind.item_type))
    elif hasattr(kind, "value_type"):  # any list, or a dictionary
        yield from _leaves(path, kind.value_type)
    else:
        yield path, kind
