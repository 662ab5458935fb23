"""CSV and TSV. The standard library defines the result; `csv_arrow` reads regular stretches faster."""

from __future__ import annotations

import csv
import io
import re
from collections.abc import Iterator
from functools import partial
from importlib.util import find_spec
from typing import Any

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.readers.blocks import Block
from pubsub_cluster.readers.columns import TABLE_COLUMNS_MAX, table_rows_max
from pubsub_cluster.readers.csv_dialect import SAMPLE_SIZE_BYTES, CsvDialect, detect_dialect
from pubsub_cluster.readers.formats.table_rows import NumberedRows, TableRows, check_header, note_totals
from pubsub_cluster.readers.source import LINE_SIZE_BYTES_MAX, Source, too_long

ARROW_SIZE_BYTES_MIN = 1 << 17
"""A smaller file is read in less time than pyarrow takes to import."""
HEADER_SIZE_BYTES_MAX = 1 << 20
"""The header ends within so many bytes of the start."""


def is_table(head: bytes) -> bool:
    """Return whether the text has a header and rows of the same width."""
    try:
        dialect = detect_dialect(head, encoding="utf-8")
    except EventError:
        return False
    # Prose and log lines have commas too, but column names are short and have no time of day.
    is_prose = any(name.count(" ") > 6 or re.search(r"\d:\d\d", name) for name in dialect.columns)
    has_rows = head.rstrip().count(b"\n") + 1 >= dialect.data_line
    return dialect.is_regular and dialect.has_names and not is_prose and (has_rows or not dialect.is_padded)


def dialect_of(source: Source) -> CsvDialect:
    """Return the dialect of a decoded source, as far as its options leave it open."""
    options = source.options
    source.wait_for_lines(options.header_line or 1)
    detect = partial(
        detect_dialect,
        encoding="utf-8",
        separator=options.separator,
        header_line=options.header_line,
    )
    dialect = detect(source.head)
    if len(source.head) >= SAMPLE_SIZE_BYTES and _may_be_cut(dialect, source.head):
        head = source.stream.head(lambda data: len(data) >= HEADER_SIZE_BYTES_MAX)[:HEADER_SIZE_BYTES_MAX]
        dialect = detect(head)
        if len(head) == HEADER_SIZE_BYTES_MAX and _may_be_cut(dialect, head):
            raise EventError(
                "the CSV header is too long, in bytes",
                limit=HEADER_SIZE_BYTES_MAX,
                remedy="Check its quotes and line ends, or export only the columns that subscriptions use.",
            )
    return dialect


def _may_be_cut(dialect: CsvDialect, head: bytes) -> bool:
    """Return whether the header reaches the end of `head`; in one of several lines, a quote may be open."""
    last_line = dialect.data_line - 1
    return head.count(b"\n") < last_line + (last_line > dialect.header_line)


def read_csv(source: Source) -> Iterator[Block]:
    """Read one event per row, numbered by the line on which the row starts."""
    if source.head.strip():
        csv.field_size_limit(max(csv.field_size_limit(), 2 * LINE_SIZE_BYTES_MAX))
        dialect = dialect_of(source)
        check_header(source, dialect)
        yield from _CsvFile(source, dialect).blocks()


def _open_row_pattern(dialect: CsvDialect) -> re.Pattern[str]:
    """Return a pattern for text that starts and ends within quotes, and ends no row in between."""
    separator = re.escape(dialect.separator)
    quoted, bare = '(?:[^"]++|"")*+', f"[^{separator}\\r\\n]*+"
    opening = ' *+"' if dialect.is_padded else '"'
    # `|(?!)`: before Python 3.11.5 a possessive group keeps the position of its last, failed repetition.
    return re.compile(
        f'{quoted}(?:"{bare}{separator}(?:(?!{opening}){bare}{separator}|(?!))*+{opening}{quoted}|(?!))*+'
    )


class _CsvFile:
    def __init__(self, source: Source, dialect: CsvDialect) -> None:
        self._source = source
        self._dialect = dialect
        self._table = TableRows(source, dialect)
        self._line = 1
        self._open_row = b""  # lines from `_line` on, whose closing quote has not come yet
        self._stays_open = _open_row_pattern(dialect).fullmatch
        is_large = len(source.head) >= ARROW_SIZE_BYTES_MIN
        self._uses_arrow = is_large and len(dialect.columns) <= TABLE_COLUMNS_MAX and find_spec("pyarrow")

    def blocks(self) -> Iterator[Block]:
        last = b""
        for text in self._source.whole_lines():
            if text is None or len(self._open_row) > LINE_SIZE_BYTES_MAX:
                raise too_long(f"row on line {self._line}", "Check its quotes. Nothing after it was read.")
            header_count = max(self._dialect.data_line - self._line, 0)
            parts = text.split(b"\n", header_count)
            self._line += min(len(parts), header_count)
            if len(parts) > header_count:
                last = parts[-1][-4096:].rstrip().rpartition(b"\n")[2] or last
                yield from self._stretch(parts[-1] + b"\n")
        if self._open_row:
            raise EventError(
                f"a quote in the row on line {self._line} is never closed",
                seen=self._open_row[:80].decode(errors="replace"),
                remedy="Close or double it. Nothing after it was read.",
            )
        note_totals(self._source, last.decode(errors="replace"))

    def _stretch(self, text: bytes) -> Iterator[Block]:
        if self._open_row and self._stays_open(text.decode()):
            self._open_row += text  # parsing the row again for each stretch would be quadratic
            return
        if self._uses_arrow:
            from pubsub_cluster.readers.formats.csv_arrow import read_table

            found = read_table(self._open_row + text, self._line, self._dialect, self._table.cells)
            if found is not None:
                self._line, self._open_row = found.next_line, found.rest
                step = table_rows_max(self._dialect.columns)
                for at in range(0, len(found.numbers), step):
                    yield self._source.block(
                        found.numbers[at : at + step], [], table=found.table[at : at + step]
                    )
                return
        rows = self._rows([line.decode() for line in io.BytesIO(text)])
        yield from self._table.blocks(rows)

    def _reader(self, lines: list[str], strict: bool = False) -> Any:
        dialect = self._dialect
        return csv.reader(
            lines, delimiter=dialect.separator, skipinitialspace=dialect.is_padded, strict=strict
        )

    def _rows(self, lines: list[str]) -> NumberedRows:
        """Parse the open row and the complete rows after it, and keep the lines of an incomplete last one."""
        first_line = self._line
        if self._open_row:  # as one item, because it may have millions of lines
            lines.insert(0, self._open_row.decode())
            self._line += self._open_row.count(b"\n") - 1
        reader = self._reader([*lines, ""])  # only an open quote reads the extra line
        rows: NumberedRows = []
        start = 0
        while start < len(lines):
            line = self._line + start if start else first_line
            try:
                cells = next(reader)
                if reader.line_num > len(lines):
                    break
                if reader.line_num > start + 1:  # a stray quote must not swallow rows unnoticed
                    next(self._reader(lines[start : reader.line_num], strict=True))
                if any(map(str.strip, cells)) and self._table.fits(cells, line):
                    rows.append((line, cells))
            except csv.Error as error:
                condition = f"the row up to line {self._line + reader.line_num - 1} is not valid CSV: {error}"
                self._source.bad(line, EventError(condition, remedy="Check its quotes and line ends."))
            start = reader.line_num
        self._line = self._line + start if start else first_line
        self._open_row = "".join(lines[start:]).encode()
        return rows
