"""Reads slices of local files in a Python worker: Parquet by row group, and NDJSON by byte range."""

import codecs
import dataclasses
import posixpath
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.matching.documents import NdjsonReader, with_members
from pubsub_cluster.pipeline.matching.events import FILE_SHIFT, Events, table_events
from pubsub_cluster.pipeline.matching.plan import FileSlice
from pubsub_cluster.readers.formats.tables import int96_types

EVENTS_ENCODED_MAX = 1 << 16
"""Events encoded at a time; trades per-column call overhead against memory."""

NESTED_EVENTS_ENCODED_MAX = 1 << 12
"""Nested events are encoded as documents, which take far more memory."""

READ_ERRORS = (pa.ArrowException, OSError, EOFError)
NOT_PARQUET = "the file cannot be read as Parquet"
CHUNK_BYTES = 4 << 20


def open_parquet(path: str) -> pq.ParquetFile:
    """Open a local file; raises one of `READ_ERRORS`."""
    # In nanoseconds, the default, Spark's INT96 timestamps overflow after the year 2262.
    return pq.ParquetFile(pa.OSFile(path), pre_buffer=False, coerce_int96_timestamp_unit="us")


def raise_unless_damage(error: BaseException) -> None:
    """Raise an error again if it is the system's. pyarrow's `OSError` for bad content has no number."""
    if isinstance(error, MemoryError) or getattr(error, "errno", None) is not None:
        raise error


@dataclasses.dataclass(frozen=True)
class SliceReader:
    """Turns task numbers into the events of those tasks' slices.

    Attributes
    ----------
    tasks : sequence of bytes
        From `pack_tasks`.
    columns : frozenset of str
        The attribute columns. A file may lack any of them.
    event_id : str or None
        With None, events are numbered.
    partitions : mapping
        Values of partition columns, by folder and name.
    """

    tasks: Sequence[bytes]
    columns: frozenset[str]
    event_id: str | None
    partitions: Mapping[str, Mapping[str, object]] = dataclasses.field(default_factory=dict)

    def __call__(self, numbers: Iterable[pa.RecordBatch], rejects: Rejects) -> Iterator[Events]:
        """Yield events, and add what is damaged to `rejects`."""
        for one in slices_of(self.tasks, numbers):
            for first_row, table in self._row_groups(one, rejects):
                yield from self._events(table, one, first_row, rejects)

    def _row_groups(self, one: FileSlice, rejects: Rejects) -> Iterator[tuple[int, pa.Table]]:
        try:
            file = open_parquet(one.path)
        except READ_ERRORS as error:
            raise_unless_damage(error)
            if one.start == 0:
                rejects.add(one.path, NOT_PARQUET, 0, None, error)
            return
        with file:
            names = [
                name for name in file.schema_arrow.names if name in self.columns or name == self.event_id
            ]
            zoned = int96_types(file)
            first_row = 0
            for group in range(file.num_row_groups):
                rows = file.metadata.row_group(group).num_rows
                if rows and one.has_rows(first_row, rows, file.metadata.num_rows):
                    try:
                        table = file.read_row_group(group, columns=names, use_threads=False)
                    except READ_ERRORS as error:
                        raise_unless_damage(error)
                        rejects.add(one.path, "a row group cannot be read", rows, f"row {first_row}", error)
                    else:
                        for at, name in enumerate(table.schema.names):
                            if name in zoned and name in names:
                                table = table.set_column(at, name, table.column(at).cast(zoned[name]))
                        yield first_row, table
                first_row += rows

    def _events(self, table: pa.Table, one: FileSlice, first_row: int, rejects: Rejects) -> Iterator[Events]:
        is_nested = any(map(pa.types.is_nested, table.schema.types))
        step = NESTED_EVENTS_ENCODED_MAX if is_nested else EVENTS_ENCODED_MAX
        constants = self.partitions.get(posixpath.dirname(one.path), {})
        for start in range(0, table.num_rows, step):
            count = min(step, table.num_rows - start)
            piece = table.slice(start, count)
            found = {
                name: _array(column) for name, column in zip(piece.schema.names, piece.columns, strict=True)
            }
            found |= {name: pa.repeat(value, count) for name, value in constants.items()}
            if self.event_id is None:
                ids = pa.array(np.arange(count) + (one.file_idx << FILE_SHIFT) + first_row + start)
            else:
                ids = found.get(self.event_id, pa.nulls(count))
            columns = {name: values for name, values in found.items() if name in self.columns}
            yield from table_events(columns, ids, one.path, first_row + start, rejects)


def pack_tasks(tasks: Iterable[Sequence[FileSlice]]) -> list[bytes]:
    """Encode each task's slices. Every task receives them all, and so decodes only its own."""
    return list(map(msgspec.msgpack.encode, tasks))


def slices_of(tasks: Sequence[bytes], numbers: Iterable[pa.RecordBatch]) -> Iterator[FileSlice]:
    """Yield the slices of the packed tasks with these numbers."""
    for batch in numbers:
        for number in batch.column(0).to_pylist():
            yield from msgspec.msgpack.decode(tasks[number], type=list[FileSlice])


def _array(column: pa.ChunkedArray) -> pa.Array:
    return column.chunk(0) if column.num_chunks == 1 else pa.concat_arrays(column.chunks)


@dataclasses.dataclass(frozen=True)
class LineSliceReader:
    """As `SliceReader`, for uncompressed NDJSON with an id member."""

    tasks: Sequence[bytes]
    lines: NdjsonReader
    partitions: Mapping[str, Mapping[str, Any]]

    def __call__(self, numbers: Iterable[pa.RecordBatch], rejects: Rejects) -> Iterator[Events]:
        """Yield events. The engine reports malformed lines."""
        for one in slices_of(self.tasks, numbers):
            values = self.partitions.get(posixpath.dirname(one.path), {})
            members = {name: value for name, value in values.items() if value is not None}
            for lines in read_lines(one):
                yield self.lines.events(with_members(lines, members), None, one.path)


def read_lines(one: FileSlice) -> Iterator[list[bytes]]:
    """Yield the lines that start within a slice, without blank ones."""
    with open(one.path, "rb", buffering=1 << 16) as file:
        if one.start:
            file.seek(one.start - 1)
            file.readline()
        while (at := file.tell()) < one.stop and (lines := file.readlines(min(CHUNK_BYTES, one.stop - at))):
            if file.tell() - len(lines[-1]) >= one.stop:
                lines.pop()
            if at == 0:
                lines[0] = lines[0].removeprefix(codecs.BOM_UTF8)
            if kept := [line for line in lines if line and not line.isspace()]:
                yield kept
