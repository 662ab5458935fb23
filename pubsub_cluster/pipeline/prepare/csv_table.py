"""Parses CSV files into the text columns that `tables.validate` checks.

Numbers, booleans and timestamps are rewritten in one plain spelling. Rows are numbered without the header and
blank lines, and one with another number of fields than the header is rejected.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator
from typing import NamedTuple
from urllib.parse import quote

import pyarrow as pa
from pyspark.sql import DataFrame
from pyspark.sql import types as T

from pubsub_cluster.base.errors import EventError, PubSubError
from pubsub_cluster.language.schema import EMPTY_SCHEMA, DomainKind
from pubsub_cluster.pipeline.io.csv_files import CsvFile, csv_files, whole_files
from pubsub_cluster.pipeline.io.positions import FILE, ROW
from pubsub_cluster.pipeline.prepare.tables import CORRUPT
from pubsub_cluster.readers.csv_dialect import CsvDialect
from pubsub_cluster.readers.formats.csv_cells import CellReader, Column
from pubsub_cluster.readers.formats.csv_rows import CsvParser, dialect_of
from pubsub_cluster.readers.formats.table_totals import Totals
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.readers.source import Source

STAND_IN_SEPARATOR = "\x01"
"""Replaces a separator of several characters, which `csv` does not take."""

_ROWS_PER_BATCH = 8_192


class CsvTable(NamedTuple):
    """Reads files as one table.

    Attributes
    ----------
    columns : list of str
        Of all files together; a file may have them in any order, or lack some.
    options : ReadOptions
        Its schema declares the columns under their names in the files.
    missing : str or None
        Text that stands for a missing value in any column.
    separator : str
        As the user gave it.
    """

    columns: list[str]
    options: ReadOptions
    missing: str | None = None
    separator: str = ""

    def read(self, lines: DataFrame, file_count: int) -> DataFrame:
        """Return the rows of the files in a DataFrame of lines."""
        fields = [T.StructField(name, T.StringType()) for name in (*self.columns, CORRUPT, FILE)]
        schema = T.StructType([*fields, T.StructField(ROW, T.LongType())])
        return whole_files(lines, file_count).mapInArrow(self.batches, schema)

    def batches(self, lines: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
        """Parse a task's files."""
        for file in csv_files(lines):
            source = file.source(self.options)
            if source.head.strip():
                dialect = dialect_of(source)
                cells = CellReader(source, dialect)
                records, first = _records(source, dialect, cells), 1
                while some := list(itertools.islice(records, _ROWS_PER_BATCH)):
                    yield self._batch(file, some, cells, first)
                    first += len(some)

    def _batch(
        self, file: CsvFile, records: list[list[str] | str], cells: CellReader, first: int
    ) -> pa.RecordBatch:
        count = len(records)
        found: dict[str, list[str | None]] = {name: [None] * count for name in self.columns}
        for column in cells.columns:
            if column.name in found:
                texts = ["" if isinstance(record, str) else record[column.idx] for record in records]
                plain = {text: self._plain(text, column, cells) for text in dict.fromkeys(texts)}
                found[column.name] = [plain[text] for text in texts]
        for name, value in file.partition.items():
            if name in found:
                found[name] = [self._spelled(name, value)] * count
        found[CORRUPT] = [record if isinstance(record, str) else None for record in records]
        found[FILE] = [quote(file.path, safe="/:")] * count
        arrays = {name: pa.array(texts, pa.string()) for name, texts in found.items()}
        return pa.RecordBatch.from_pydict({**arrays, ROW: pa.array(range(first, first + count), pa.int64())})

    def _plain(self, text: str, column: Column, cells: CellReader) -> str | None:
        if text in ("", self.missing):
            return None
        if len(self.separator) > 1:
            text = text.replace(STAND_IN_SEPARATOR, self.separator)
        try:
            value = text if column.domain is None else cells.value(column, text, 0)
        except PubSubError as error:
            return f"{text} ({error.remedy})"
        return None if value is None else self._spelled(column.name, value)

    def _spelled(self, name: str, value: object) -> str:
        declared = (self.options.schema or EMPTY_SCHEMA).get(name)
        if declared is None or declared.domain is not DomainKind.TIMESTAMP:
            return str(value)
        try:
            return str(declared.canonical_value(value if isinstance(value, int | float) else str(value)))
        except PubSubError:
            return f"{value} (out of range)" if isinstance(value, int) else str(value)


def _records(source: Source, dialect: CsvDialect, cells: CellReader) -> Iterator[list[str] | str]:
    """Yield the cells of each row, or a text to report in place of a malformed one."""
    found: list[tuple[int, list[str] | str]] = []

    def reject(line: int, error: EventError) -> None:
        found.append((line, f"line {line}: {error.condition}. {error.remedy}"))

    parser, totals = CsvParser(source, dialect, reject), Totals(source, cells.columns)
    named_count = max(at + 1 for at, name in enumerate(dialect.columns) if name)
    try:
        for text in parser.stretches():
            for line, row in totals.without_totals(list(parser.rows(text))):
                fits = len(row) >= named_count and not any(row[len(dialect.columns) :])
                found.append((line, row if fits else dialect.separator.join(row)))
            yield from (record for _, record in sorted(found, key=lambda pair: pair[0]))
            found.clear()
    except EventError as error:
        yield f"{error.condition}. {error.remedy}"
