"""Reads CSV and TSV files, with one event for each row.

The standard library's parser defines the result, and `csv_arrow` reads regular stretches faster. Exports
differ in how they quote, so quotes are read as Excel writes them until a row contradicts that. `csv_dialect`
finds the separator and the header, and `csv_cells` converts the cells to values.
"""

from __future__ import annotations

import io
import re
from collections.abc import Callable, Iterator, Sequence
from importlib.util import find_spec
from itertools import pairwise
from typing import TYPE_CHECKING

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.readers.blocks import Block
from pubsub_cluster.readers.columns import TABLE_COLUMNS_MAX, column_key, table_rows_max
from pubsub_cluster.readers.csv_dialect import SAMPLE_SIZE_BYTES, CsvDialect, detect_dialect
from pubsub_cluster.readers.csv_quotes import OPEN, Parsed, Splitter
from pubsub_cluster.readers.encodings import invalid_line
from pubsub_cluster.readers.formats.table_rows import TableRows, check_header
from pubsub_cluster.readers.gaps import last_row_gap
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.readers.source import LINE_SIZE_BYTES_MAX, Source, too_long

if TYPE_CHECKING:
    from pubsub_cluster.readers.formats.csv_arrow import Rows

ARROW_SIZE_BYTES_MIN = 1 << 17
"""A smaller file is read in less time than pyarrow takes to import."""
HEADER_SIZE_BYTES_MAX = 1 << 20
"""The header ends within so many bytes of the start."""
_QUOTES_REMEDY = "Correct the quotes, or name their style with --quotes double, backslash or none."
_ZEROS_REMEDY = "A crash leaves them in place of lost data. Restore it, remove them, or check --encoding."


def is_table(head: bytes) -> bool:
    """Return whether the text has a header and rows of the same width."""
    try:
        dialect = detect_dialect(head, ReadOptions())
    except EventError:
        return False
    # Prose and log lines have commas too, but column names are short and have no time of day.
    is_prose = any(name.count(" ") > 6 or re.search(r"\d:\d\d", name) for name in dialect.columns)
    has_rows = head.rstrip().count(b"\n") + 1 >= dialect.data_line
    return dialect.is_regular and dialect.has_names and not is_prose and (has_rows or not dialect.is_padded)


def dialect_of(source: Source) -> CsvDialect:
    """Return the dialect of a decoded source, as far as its options leave it open."""
    source.wait_for_lines(source.options.header_line or 1)
    dialect = detect_dialect(source.head, source.options)
    if len(source.head) >= SAMPLE_SIZE_BYTES and _may_be_cut(dialect, source.head):
        head = source.stream.head(lambda data: len(data) >= HEADER_SIZE_BYTES_MAX)[:HEADER_SIZE_BYTES_MAX]
        dialect = detect_dialect(head, source.options)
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


def checked_dialect(source: Source) -> CsvDialect:
    """Return the dialect, or raise `EventError` if the header cannot name the columns."""
    dialect = dialect_of(source)
    lines = source.stream.head(bool).split(b"\n", dialect.data_line - 1)[: dialect.data_line - 1]
    if (idx := invalid_line(b"\n".join(lines))) is not None:
        raise source.not_text(f"line {idx + 1}")
    if any(b"\0" in line for line in lines):
        raise EventError("the header has zero bytes in or above it", remedy=_ZEROS_REMEDY)
    check_header(source, dialect)
    return dialect


def read_csv(source: Source) -> Iterator[Block]:
    """Read one event per row, numbered by the line on which the row starts."""
    if not source.head.strip():
        return
    dialect = checked_dialect(source)
    table, parser = TableRows(source, dialect), CsvParser(source, dialect, source.bad)
    is_large = len(source.head) >= ARROW_SIZE_BYTES_MIN
    uses_arrow = is_large and len(dialect.columns) <= TABLE_COLUMNS_MAX and find_spec("pyarrow")
    for text in parser.stretches():
        if uses_arrow and (found := parser.arrow_rows(text, table)):
            step = table_rows_max(dialect.columns)
            for at in range(0, len(found.numbers), step):
                yield source.block(found.numbers[at : at + step], [], table=found.table[at : at + step])
        else:
            yield from table.blocks(
                [(line, cells) for line, cells in parser.rows(text) if table.fits(cells, line)]
            )


def _open_row_pattern(dialect: CsvDialect) -> re.Pattern[str]:
    """Return a pattern for text that starts and ends within quotes, and ends no row in between."""
    separator = re.escape(dialect.separator)
    quoted, bare = '(?:[^"]++|"")*+', f"[^{separator}\\r\\n]*+"
    opening = ' *+"' if dialect.is_padded else '"'
    return re.compile(
        f'{quoted}(?:"{bare}{separator}(?:(?!{opening}){bare}{separator})*+{opening}{quoted})*+'
    )


class CsvParser:
    """Splits the lines below a header into rows of cells.

    Quotes are read as Excel writes them until a row contradicts that. Another style then takes over if it
    explains the row and would have changed no earlier one. Otherwise the row goes to `on_bad`.
    """

    def __init__(
        self, source: Source, dialect: CsvDialect, on_bad: Callable[[int, EventError], None]
    ) -> None:
        self._source, self._dialect, self._on_bad = source, dialect, on_bad
        self._splitter = Splitter(
            dialect.separator, len(dialect.columns), dialect.is_padded, source.options.quotes
        )
        if source.holds_rules:
            own = (i for i, name in enumerate(dialect.columns, 1) if column_key(name) == "expr")
            self._splitter = self._splitter._replace(rule_width=max(next(own, 0), 2))
        self._ruled_out: set[str] = set()  # styles in which the text so far would have had other cells
        self._line = 1
        self._open_row = b""  # lines from `_line` on, whose closing quote has not come yet
        self._stays_open = _open_row_pattern(dialect).fullmatch

    def stretches(self) -> Iterator[bytes]:
        """Yield whole lines for `rows` or `arrow_rows`, and no lines once an open quote has to end."""
        for text in self._source.whole_lines():
            if text is not None and len(self._open_row) > LINE_SIZE_BYTES_MAX and self._may_be_stray():
                yield b""
            if text is None or len(self._open_row) > LINE_SIZE_BYTES_MAX:
                raise too_long(f"row on line {self._line}", f"{_QUOTES_REMEDY} Nothing after it was read.")
            if header_count := max(self._dialect.data_line - self._line, 0):
                parts = text.split(b"\n", header_count)
                self._rule_out(
                    b"\n".join(parts[max(self._dialect.header_line - self._line, 0) : header_count])
                )
                self._line += min(len(parts), header_count)
                if len(parts) <= header_count:
                    continue
                text = parts[-1]
            text += b"\n"
            if self._open_row and self._splitter.quotes != "backslash" and self._stays_open(_decoded(text)):
                self._open_row += text  # parsing the row again for each stretch would be quadratic
            else:
                yield text
        if self._open_row and self._may_be_stray():
            yield b""
        if self._open_row:
            raise EventError(
                f"a quote in the row on line {self._line} is never closed",
                seen=self._open_row[:80].decode(errors="replace"),
                remedy=f"{_QUOTES_REMEDY} Nothing after it was read.",
            )

    def rows(self, text: bytes) -> Iterator[tuple[int, list[str]]]:
        """Parse the open row and those after it, and keep the lines of an incomplete last one."""
        whole = self._open_row + text
        lines = io.StringIO(_decoded(whole), newline="\n").readlines()
        rows = list(self._splitter.rows(lines))
        closed = rows[:-1] if text and rows[-1].fault == OPEN else rows
        if self._splitter.quotes is None and any(row.fault for row in closed):
            style = self._splitter.other_quotes(lines, closed)
            if style and style not in self._ruled_out:
                self._splitter = self._splitter._replace(quotes=style)
                rows = list(self._splitter.rows(lines))
        stop = rows.pop().start if rows[-1].fault == OPEN else len(lines)
        first_line, self._line = self._line, self._line + stop
        self._open_row = "".join(lines[stop:]).encode(errors="surrogateescape")
        self._rule_out(whole[: len(whole) - len(self._open_row)])
        needs_look = self._needs_look(whole)
        may_be_cut = self._source.holds_rules and self._source.lacks_line_end
        for row in rows:
            line = first_line + row.start
            if (row.fault or needs_look) and (error := self._error(row, lines, first_line)):
                self._on_bad(line, error)
            elif any(map(str.strip, row.cells)):
                if may_be_cut and row is rows[-1] and len(row.cells) < self._splitter.width:
                    self._source.note(last_row_gap(len(row.cells), self._splitter.width))
                yield line, row.cells

    def arrow_rows(self, text: bytes, table: TableRows) -> Rows | None:
        """Read a stretch with pyarrow; return None if it needs `rows`."""
        from pubsub_cluster.readers.formats.csv_arrow import read_table

        whole, quotes = self._open_row + text, self._splitter.quotes
        if (quotes == "none" and b'"' in whole) or (quotes == "backslash" and b"\\" in whole):
            return None
        if not text or self._needs_look(whole):
            return None
        found = read_table(whole, self._line, self._dialect, table.cells)
        if found is None or self._joins_rows(whole, found.numbers, found.next_line):
            return None
        if not table.totals.takes(found.table):
            return None
        self._line, self._open_row = found.next_line, found.rest
        self._rule_out(whole[: len(whole) - len(found.rest)])
        return found

    def _joins_rows(self, text: bytes, numbers: Sequence[int], next_line: int) -> bool:
        if self._splitter.quotes is not None or len(numbers) == next_line - self._line:
            return False
        lines = text.decode().split("\n")
        spans = pairwise(number - self._line for number in (*numbers, next_line))
        return any(self._splitter.spans_rows("\n".join(lines[a:b])) for a, b in spans if b > a + 1)

    def _may_be_stray(self) -> bool:
        start = [_decoded(self._open_row[: self._open_row.index(b"\n") + 1])]
        style = self._splitter.other_quotes(start, [Parsed(0, 1, [], OPEN)])
        return self._splitter.quotes is None and style not in (None, *self._ruled_out)

    def _rule_out(self, text: bytes) -> None:
        if b'"' in text and "none" not in self._ruled_out and self._splitter.has_quoted_cell(_decoded(text)):
            self._ruled_out.add("none")
        if b"\\" in text and re.search(rb'\\["\\\n%b]' % re.escape(self._dialect.separator.encode()), text):
            self._ruled_out.add("backslash")

    def _needs_look(self, text: bytes) -> bool:
        return b"\0" in text or invalid_line(text) is not None or self._may_lose_phrase(text)

    def _error(self, row: Parsed, lines: list[str], first_line: int) -> EventError | None:
        text, fault = "".join(lines[row.start : row.stop]), row.fault
        span = f"the row up to line {first_line + row.stop - 1}"
        what = "the row" if row.stop == row.start + 1 else span
        if "\0" in text:
            return EventError(f"{what} has zero bytes", remedy=_ZEROS_REMEDY)
        if invalid_line(text.encode(errors="surrogateescape")) is not None:
            return self._source.not_text(what)
        if not fault and self._may_lose_phrase(text.encode()):
            fault = "its quotes may be part of the expression"
        if not fault:
            return None
        return EventError(f"{span} is not valid CSV: {fault}", seen=text[:80], remedy=_QUOTES_REMEDY)

    def _may_lose_phrase(self, text: bytes) -> bool:
        """Return whether a rule has quotes that no spreadsheet would add, as around a search's phrase."""
        if not self._source.holds_rules or self._dialect.separator != "\t" or self._splitter.quotes:
            return False
        idx = [*map(str.lower, self._dialect.columns), "expr"].index("expr")
        phrase = rb'(?m)^([^\t\n]*\t){%d}"[-\w\x80-\xff]+( [-\w\x80-\xff]+)+"(\t|\r?$)' % idx
        return re.search(phrase, text) is not None and not re.search(rb'(?i)"expr"', self._source.head)


def _decoded(text: bytes) -> str:
    return text.decode(errors="surrogateescape")
