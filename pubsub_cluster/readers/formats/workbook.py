"""Excel workbooks (.xlsx). One sheet is read, like the CSV file that it would be saved as.

openpyxl is used rather than calamine, which is faster: it streams rows, so one distant cell cannot exhaust
memory, and it shows number formats and formulas, which leading zeros and missing results depend on.
"""

from __future__ import annotations

import contextlib
import datetime
import re
import warnings
import zipfile
from collections.abc import Callable, Iterator
from functools import cached_property, partial
from itertools import chain, islice
from typing import IO, Any, TypeAlias

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.readers.blocks import Block
from pubsub_cluster.readers.csv_dialect import SAMPLE_ROWS, CsvDialect, Row, dialect_of_rows
from pubsub_cluster.readers.formats.csv_cells import SAMPLE_CELLS, NumberCell, TextCell
from pubsub_cluster.readers.formats.table_rows import NumberedRows, TableRows, check_header, note_totals
from pubsub_cluster.readers.source import LINE_SIZE_BYTES_MAX, Source, too_long

UNPACKED_SIZE_BYTES_MAX = 1 << 30
HELD_SIZE_BYTES_MAX = 128 << 20
"""For the parts other than sheets and pictures, such as the shared strings, which are held in memory."""
ROWS_MAX = 1 << 20
"""Excel's own limit."""
SHEETS_SHOWN_MAX = 10

Choice: TypeAlias = Callable[[list["Sheet"]], tuple["Sheet", list["Sheet"]]]
"""Returns the sheet to read, and those that might have been meant."""

_STREAMED_PART = re.compile(r"xl/(worksheets/[^/]*\.xml|media/.*|pivotCache/pivotCacheRecords.*)")
_ZERO_PADDED = re.compile(r"00[-0 ]*")
_SPLIT = "Save the sheet as CSV, which has no such limit."


class _Uncomputed(str):
    """A formula without a stored result."""


def is_workbook(head: bytes) -> bool:
    """Return whether a file is a zip archive; the `Unpacker` opens all but workbooks."""
    return head.startswith(b"PK\x03\x04")


def read_workbook(source: Source, choose: Choice | None = None) -> Iterator[Block]:
    """Read one event per row of the sheet that the options name, or that `choose` picks."""
    with source.stream.random_access() as file, contextlib.ExitStack() as stack:
        _check_size(file)
        book = _opened(file, stack, has_results=True)
        with_formulas = partial(_opened, file, stack, has_results=False)
        sheets = [Sheet(source, each, with_formulas) for each in book.worksheets]
        if not sheets:
            return
        sheet, candidates = choose(sheets) if choose else _event_sheet(source, sheets)
        others = [each.name for each in candidates if each is not sheet]
        if others and sheet.name != source.options.sheet:
            shown = ", ".join(map(repr, others[:SHEETS_SHOWN_MAX]))
            source.note(f"only the sheet {sheet.name!r} was read, not {shown}. --sheet names another.")
        yield from sheet.blocks()


def sheet_named(name: str, sheets: list[Sheet]) -> Sheet:
    """Return a sheet by its name, or raise `EventError`."""
    for sheet in sheets:
        if sheet.name == name:
            return sheet
    names = [each.name for each in sheets[:SHEETS_SHOWN_MAX]]
    raise EventError("the workbook has no such sheet", seen=name, limit=names, remedy="Check --sheet.")


def _event_sheet(source: Source, sheets: list[Sheet]) -> tuple[Sheet, list[Sheet]]:
    """Pass over hidden and empty sheets, and covers without a table."""
    if source.options.sheet is not None:
        return sheet_named(source.options.sheet, sheets), []
    filled = [each for each in sheets if each.dialect]
    visible = [each for each in filled if each.is_visible]
    tables = [each for each in visible if each.dialect and each.dialect.is_regular and each.dialect.sample]
    return next(chain(tables, visible, filled, sheets)), filled


class Sheet:
    """A worksheet; `with_formulas` opens its workbook again, with formulas in place of their results."""

    def __init__(self, source: Source, sheet: Any, with_formulas: Callable[[], Any]) -> None:
        self.name: str = sheet.title
        self.is_visible: bool = sheet.sheet_state == "visible"
        self._source, self._sheet, self._with_formulas = source, sheet, with_formulas

    @cached_property
    def dialect(self) -> CsvDialect | None:
        """The layout of its table; None if it is empty."""
        header_line = self._source.options.header_line
        below = (row for row in self._rows(is_sample=True) if row[0] >= (header_line or 1))
        rows = list(islice(below, SAMPLE_ROWS))
        if not rows:
            return None
        width = max(len(cells) for _, cells in rows)
        padded = [Row(line, line + 1, _trimmed(cells) + [""] * (width - len(cells))) for line, cells in rows]
        # Numbers that are stored as text are written as in their author's locale, like those between `;`.
        return dialect_of_rows(padded, ";", has_header_first=header_line is not None)

    def blocks(self) -> Iterator[Block]:
        """Yield its rows as events, numbered as in the sheet."""
        if (dialect := self.dialect) is None:
            return
        check_header(self._source, dialect)
        table, width = TableRows(self._source, dialect), len(dialect.columns)
        rows: NumberedRows = []
        size_bytes, cells = 0, list[str]()
        for line, cells in self._rows(is_sample=False):
            if line < dialect.data_line or not self._is_computed(cells, line, dialect):
                continue
            if len(cells) > width and any(cells[width:]):
                self._source.note(f"line {line} has cells beyond the header, which were ignored.", "wide row")
            cells = cells[:width] + [""] * (width - len(cells))
            if table.fits(cells, line):
                rows.append((line, cells))
                size_bytes += width + sum(map(len, cells))
            if len(rows) >= 2 * SAMPLE_CELLS or size_bytes > LINE_SIZE_BYTES_MAX:
                yield from table.blocks(rows)
                rows, size_bytes = [], 0
        yield from table.blocks(rows)
        note_totals(self._source, ",".join([*cells, ""]))

    def _is_computed(self, cells: list[str], line: int, dialect: CsvDialect) -> bool:
        for name, cell in zip(dialect.columns, cells, strict=False):
            if name and type(cell) is _Uncomputed:
                remedy = "Open the workbook in a spreadsheet program and save it."
                error = EventError(
                    f"the formula in column {name!r} has no result", seen=str(cell), remedy=remedy
                )
                self._source.bad(line, error)
                return False
        return True

    def _rows(self, is_sample: bool) -> Iterator[tuple[int, list[str]]]:
        """Yield the rows that are not empty, without their last empty cells."""
        formulas, size_bytes = self._formula_rows(), 0
        for line, row in _numbered_rows(self._sheet):
            cells = list(map(_text, row))
            # A cell that is stored without a value has only a style, or a formula that was never computed.
            if blanks := [cell.column - 1 for cell in row if _is_blank(cell)]:
                written = next(found for at, found in formulas if at == line)
                for i in blanks:
                    if written[i].data_type == "f":
                        cells[i] = _Uncomputed(getattr(written[i].value, "text", written[i].value))
            for cell in () if is_sample else row:
                if cell.data_type == "e" and cell.value != "#N/A":
                    text = f"errors like {cell.value} in cell {cell.coordinate} were read as missing values."
                    self._source.note(text, topic="cell error")
            row_bytes = len(cells) + sum(map(len, cells))
            if row_bytes > LINE_SIZE_BYTES_MAX:
                raise too_long(f"row on line {line}", "Nothing after it was read.")
            if (size_bytes := size_bytes + row_bytes) > UNPACKED_SIZE_BYTES_MAX:  # cells share their strings
                raise EventError(
                    "the sheet is too large, in bytes", limit=UNPACKED_SIZE_BYTES_MAX, remedy=_SPLIT
                )
            while cells and not cells[-1].strip():
                cells.pop()
            if cells:
                yield line, cells

    def _formula_rows(self) -> Iterator[tuple[int, Any]]:
        yield from _numbered_rows(self._with_formulas()[self.name])


def _check_size(file: IO[bytes]) -> None:
    """Go by the sizes that the archive declares; `zipfile` reads no more than those."""
    with zipfile.ZipFile(file) as archive:
        parts = archive.infolist()
    held = [each for each in parts if not _STREAMED_PART.fullmatch(each.filename)]
    for what, some, limit in (
        ("the workbook unpacks", parts, UNPACKED_SIZE_BYTES_MAX),
        ("the workbook's texts and styles unpack", held, HELD_SIZE_BYTES_MAX),
    ):
        if (size_bytes := sum(each.file_size for each in some)) > limit:
            raise EventError(f"{what} to too many bytes", seen=size_bytes, limit=limit, remedy=_SPLIT)


@contextlib.contextmanager
def _parsing() -> Iterator[None]:
    try:
        with warnings.catch_warnings(action="ignore"):  # about features that would be lost on saving
            yield
    except Exception as error:  # openpyxl has no class of its own for damaged files
        remedy = "Open it in a spreadsheet program and save it again, or as CSV."
        raise EventError("the Excel workbook cannot be read", seen=str(error)[:200], remedy=remedy) from None


def _opened(file: IO[bytes], stack: contextlib.ExitStack, has_results: bool) -> Any:
    from openpyxl import load_workbook

    with _parsing():
        book = load_workbook(file, read_only=True, data_only=has_results, keep_links=False)
    stack.callback(book.close)
    return book


def _numbered_rows(sheet: Any) -> Iterator[tuple[int, Any]]:
    sheet.reset_dimensions()  # some programs declare A1:A1
    rows = enumerate(sheet.iter_rows(), 1)
    while True:
        with _parsing():
            some = list(islice(rows, 64))
        if not some:
            return
        if some[-1][0] > ROWS_MAX:
            raise EventError("the sheet has too many rows", limit=ROWS_MAX, remedy=_SPLIT)
        yield from some


def _is_blank(cell: Any) -> bool:
    return cell.value is None and cell.data_type == "n" and hasattr(cell, "column")


def _trimmed(cells: list[str]) -> list[str]:
    return [cell.strip() if type(cell) is str else cell for cell in cells]


def _text(cell: Any) -> str:
    value = cell.value
    if value is None or cell.data_type == "e":
        return ""
    if isinstance(value, bool):
        return str(value).lower()
    try:
        shape = cell.number_format or ""
    except IndexError:  # a style that the workbook lacks
        shape = ""
    if isinstance(value, int | float):
        return _number(value, shape)
    if isinstance(value, datetime.datetime) and value.time() == datetime.time() and "h" not in shape.lower():
        value = value.date()
    if isinstance(value, datetime.date | datetime.time):
        return value.isoformat()
    if isinstance(value, datetime.timedelta):
        minutes, seconds = divmod(round(value.total_seconds()), 60)
        return f"{minutes // 60}:{minutes % 60:02}:{seconds:02}"
    return TextCell(value) if shape == "@" and value.isdecimal() else str(value)


def _number(value: int | float, shape: str) -> str:
    if isinstance(value, float) and value.is_integer() and abs(value) < 2**53:
        value = int(value)
    shape = shape.replace("\\", "")
    if isinstance(value, int) and value >= 0 and _ZERO_PADDED.fullmatch(shape):
        digits = list(str(value).zfill(shape.count("0")))
        shown = [digits.pop() if sign == "0" else sign for sign in reversed(shape)]
        return TextCell("".join([*digits, *reversed(shown)]))
    cell = NumberCell(value)
    cell.number = value
    return cell
