"""Reads Parquet and Arrow IPC, both files and streams, through the optional pyarrow.

Rows are read a batch at a time and handed on as Arrow tables, so that columns can be matched without becoming
JSON.
"""

import contextlib
import io
from collections.abc import Iterable, Iterator
from typing import Any

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.extras import install_advice
from pubsub_cluster.protocol.batch.pandas_index import PandasIndex
from pubsub_cluster.readers.blocks import Block
from pubsub_cluster.readers.columns import TABLE_COLUMNS_MAX, check_columns, table_rows_max
from pubsub_cluster.readers.source import Source
from pubsub_cluster.readers.streams import CHUNK_SIZE_BYTES, unreadable

TABLE_ROWS_MAX = 1 << 15
TABLE_SIZE_BYTES = 4 << 20
_ARROW_FILE = b"ARROW1\0\0"


def is_parquet(head: bytes) -> bool:
    """Return whether a file starts as Parquet does, and not with a column named PAR1."""
    return head.startswith(b"PAR1") and b"\0" in head


def is_arrow(head: bytes) -> bool:
    """Return whether a file starts as an Arrow file or stream does."""
    return head.startswith((_ARROW_FILE, b"\xff\xff\xff\xff"))


def read_parquet(source: Source) -> Iterator[Block]:
    """Read Parquet, a few megabytes of rows at a time."""
    with _arrow("Parquet") as arrow, source.stream.random_access() as file:
        from pyarrow import parquet

        from pubsub_cluster.readers.formats.tables import encoded_parquet_columns, int96_types

        # In nanoseconds, the default, Spark's INT96 timestamps overflow after the year 2262.
        opened = parquet.ParquetFile(
            file, buffer_size=CHUNK_SIZE_BYTES // 16, pre_buffer=False, coerce_int96_timestamp_unit="us"
        )
        check_columns(opened.schema.names)
        _refuse_encoded(encoded_parquet_columns(opened))
        groups = map(opened.metadata.row_group, range(opened.num_row_groups))
        row_bytes = max(
            (each.total_byte_size // each.num_rows for each in groups if each.num_rows), default=0
        )
        batches = opened.iter_batches(_rows_per_table(row_bytes), use_threads=False)
        if zoned := int96_types(opened):
            schema = arrow.schema([(one.name, zoned.get(one.name, one.type)) for one in opened.schema_arrow])
            batches = (batch.cast(schema) for batch in batches)
        index = PandasIndex(opened.schema_arrow, lambda: opened.metadata.num_rows)
        yield from _blocks(source, batches, index)


def read_arrow(source: Source, validates: bool = False) -> Iterator[Block]:
    """Read an Arrow file or stream, one record batch at a time. pyarrow trusts it, unless `validates`."""

    def checked(batch: Any) -> Any:
        if validates:
            batch.validate(full=True)
        return batch

    with _arrow("Arrow") as arrow:
        if not source.head.startswith(_ARROW_FILE):
            stream = arrow.ipc.open_stream(io.BufferedReader(source.stream))
            yield from _blocks(source, map(checked, stream), PandasIndex(stream.schema, None))
            return
        with source.stream.random_access() as file:
            opened = arrow.ipc.open_file(file)
            numbers = range(opened.num_record_batches)
            index = PandasIndex(opened.schema, lambda: sum(len(opened.get_batch(at)) for at in numbers))
            yield from _blocks(source, map(checked, map(opened.get_batch, numbers)), index)


@contextlib.contextmanager
def _arrow(format_name: str) -> Iterator[Any]:
    try:
        import pyarrow
    except ImportError:
        raise EventError(f"reading {format_name} needs pyarrow", remedy=install_advice("arrow")) from None
    try:
        yield pyarrow
    except (pyarrow.ArrowException, OverflowError) as error:
        raise unreadable(error) from None


def _refuse_encoded(columns: Iterable[tuple[str, str]]) -> None:
    for name, kind in columns:
        remedy = "Write the file again without it, or with the column cast to text, a number or a struct."
        raise EventError(f"column {name!r} has the type {kind}, which cannot be decoded", remedy=remedy)


def _rows_per_table(row_bytes: int) -> int:
    return min(TABLE_ROWS_MAX, TABLE_SIZE_BYTES // (row_bytes + 1) + 1)


def _blocks(source: Source, batches: Iterable[Any], index: PandasIndex) -> Iterator[Block]:
    from pubsub_cluster.readers.formats.tables import encoded_arrow_columns, event_table, is_flat, table_lines

    number = 1
    for batch in map(index.restored, filter(len, batches)):
        check_columns(names := batch.schema.names)
        if number == 1:
            _refuse_encoded(encoded_arrow_columns(batch.schema))
        step = min(_rows_per_table(batch.get_total_buffer_size() // len(batch)), table_rows_max(names))
        for first in range(0, len(batch), step):
            table = event_table(batch.slice(first, step), source.path, source.options.schema)
            numbers = range(number, number := number + len(table))
            if table.num_columns <= TABLE_COLUMNS_MAX and is_flat(table):
                yield source.block(numbers, [], has_line_numbers=False, table=table)
            else:
                yield source.block(numbers, table_lines(table), has_line_numbers=False)
