"""Writes event files for the readers."""

import io
from typing import Any

from pyarrow import parquet


def written(table: Any, writer: Any = parquet.ParquetWriter) -> bytes:
    file = io.BytesIO()
    with writer(file, table.schema) as opened:
        opened.write_table(table)
    return file.getvalue()
