"""Reads slices of Parquet files by row group and reports unreadable data."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import pyarrow as pa

from pubsub_cluster.pipeline.io.parquet_files import FILE_ERRORS, open_file
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.matching.plan import FileSlice


def read_slice(
    one: FileSlice, expected: Mapping[str, pa.DataType], rejects: Rejects
) -> Iterator[tuple[int, pa.Table]]:
    """Yield the first row number and the table of each row group in a slice.

    Parameters
    ----------
    one : FileSlice
    expected : mapping of str to pyarrow.DataType
        Columns that are read; a file without one of them is left out.
    rejects : Rejects
        Receives read errors. Only a file's first slice reports errors of the whole file.
    """
    try:
        file = open_file(one.path)
    except FILE_ERRORS as error:
        if one.start == 0:
            rejects.add(one.path, "the file cannot be read as Parquet", 0, None, error)
        return
    with file:
        lacking = lacking_columns(file.schema_arrow, expected)
        if lacking:
            if one.start == 0:
                rejects.add(one.path, lacking, file.metadata.num_rows)
            return
        first_row = 0
        for group in range(file.num_row_groups):
            rows = file.metadata.row_group(group).num_rows
            if rows and one.has_rows(first_row, rows, file.metadata.num_rows):
                try:
                    table = file.read_row_group(group, columns=list(expected), use_threads=False)
                except FILE_ERRORS as error:
                    rejects.add(one.path, "a row group cannot be read", rows, f"row {first_row}", error)
                else:
                    yield first_row, table
            first_row += rows


def lacking_columns(schema: pa.Schema, expected: Mapping[str, pa.DataType]) -> str:
    """Describe missing or mistyped columns; return an empty string if there are none."""
    missing = [name for name in expected if name not in schema.names]
    if missing:
        return f"the file has no column {', '.join(missing[:5])}"
    other = [name for name, kind in expected.items() if schema.field(name).type != kind]
    if other:
        name = other[0]
        return f"the column {name} is {schema.field(name).type}, but {expected[name]} in the first file"
    return ""
