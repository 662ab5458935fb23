"""Excel workbooks (.xlsx). One sheet is read, like the CSV file that it would be saved as."""

from __future__ import annotations

import zipfile
from collections.abc import Callable, Iterator
from functools import cached_property
from itertools import chain, islice, takewhile
from typing import TypeAlias

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.dialects.exports import Incomplete
from pubsub_cluster.readers.blocks import Block
from pubsub_cluster.readers.csv_dialect import SAMPLE_ROWS, CsvDialect, Row, dialect_of_rows
from pubsub_cluster.readers.formats.csv_cells import SAMPLE_CELLS
from pubsub_cluster.readers.formats.table_rows import NumberedRows, TableRows, check_header, note_totals
from pubsub_cluster.readers.formats.workbook_cells import cell_text, number_format
from pubsub_cluster.readers.formats.workbook_xml import (
    SPLIT_REMEDY,
    SheetPart,
    StoredCell,
    WorkbookXml,
    damaged,
)
from pubsub_cluster.readers.source import LINE_SIZE_BYTES_MAX, Source, too_long

UNPACKED_SIZE_BYTES_MAX = 1 << 30
ROWS_MAX = 1 << 20
"""Excel's own limit."""
SHEETS_SHOWN_MAX = 10

Choice: TypeAlias = Callable[[list["Sheet"]], tuple["Sheet", list["Sheet"]]]
"""Returns the sheet to read, and those that might have been meant."""


class _Uncomputed(str):
    """A formula without a stored result."""


def is_workbook(head: bytes) -> bool:
    """Return whether a file is a zip archive; the `Unpacker` opens all but workbooks."""
    return head.startswith(b"PK\x03\x04")


def read_workbook(source: Source, choose: Choice | None = None) -> Iterator[Block]:
    """Read one event per row of the sheet that the options name, or that `choose` picks."""
    with source.stream.random_access() as file, zipfile.ZipFile(file) as archive:
        # `zipfile` reads no more than the sizes that the archive declares.
        if (size_bytes := sum(each.file_size for each in archive.infolist())) > UNPACKED_SIZE_BYTES_MAX:
            condition = "the workbook unpacks to too many bytes"
            raise EventError(condition, seen=size_bytes, limit=UNPACKED_SIZE_BYTES_MAX, remedy=SPLIT_REMEDY)
        book = WorkbookXml(archive)
        sheets = [Sheet(source, book, each) for each in book.sheets]
        sheet, candidates = choose(sheets) if choose else _event_sheet(source, sheets)
        others = [each.name for each in candidates if each is not sheet]
        if others and sheet.name != source.options.sheet:
            shown = ", ".join(map(repr, others[:SHEETS_SHOWN_MAX]))
            text = f"only the sheet {sheet.name!r} was read, not {shown}. Choose one with --sheet."
            source.note(Incomplete(text))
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
    """A worksheet.

    Attributes
    ----------
    decisive_columns : set of int
        The positions of the columns in which an error such as ``#REF!`` must not pass for an empty cell.
    """

    def __init__(self, source: Source, book: WorkbookXml, part: SheetPart) -> None:
        self.name, self.is_visible = part.name, part.is_visible
        self.decisive_columns: set[int] = set()
        self._source, self._book, self._part = source, book, part
        self._has_gap = False  # an error in such a column was reported
        self._has_results = False  # a formula with a result other than 0 was seen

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

    def titles(self) -> list[str]:
        """Return the cells above the header."""
        header_line = self.dialect.header_line if self.dialect else 0
        above = takewhile(lambda row: row[0] < header_line, self._rows(is_sample=True))
        return [cell for _, cells in above for cell in cells]

    def blocks(self) -> Iterator[Block]:
        """Yield its rows as events, numbered as in the sheet."""
        if (dialect := self.dialect) is None:
            return
        check_header(self._source, dialect)
        table, width = TableRows(self._source, dialect), len(dialect.columns)
        table.cells.stores_numbers = True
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
                remedy = "Open the workbook in a spreadsheet program, recalculate it and save it."
                error = EventError(
                    f"the formula in column {name!r} has no result", seen=str(cell), remedy=remedy
                )
                self._source.bad(line, error)
                return False
        return True

    def _rows(self, is_sample: bool) -> Iterator[tuple[int, list[str]]]:
        """Yield the rows that are not empty, without their last empty cells."""
        size_bytes = 0
        for row_count, (line, stored) in enumerate(self._book.rows(self._part), 1):
            if max(line, row_count) > ROWS_MAX:
                raise EventError("the sheet has too many rows", limit=ROWS_MAX, remedy=SPLIT_REMEDY)
            cells: list[str] = []
            for cell in stored:
                if not (text := self._text(cell, line, is_sample)):
                    continue
                if cell.column_idx != len(cells):
                    cells += [""] * (cell.column_idx + 1 - len(cells))
                    cells[cell.column_idx] = text
                else:
                    cells.append(text)
            row_bytes = len(cells) + sum(map(len, cells))
            if row_bytes > LINE_SIZE_BYTES_MAX:
                raise too_long(f"row on line {line}", "Nothing after it was read.")
            if (size_bytes := size_bytes + row_bytes) > UNPACKED_SIZE_BYTES_MAX:  # cells share their strings
                raise EventError(
                    "the sheet is too large, in bytes", limit=UNPACKED_SIZE_BYTES_MAX, remedy=SPLIT_REMEDY
                )
            while cells and not cells[-1].strip():
                cells.pop()
            if cells:
                yield line, cells

    def _text(self, cell: StoredCell, line: int, is_sample: bool) -> str:
        if cell.formula is not None and not self._has_result(cell, line, is_sample):
            return _Uncomputed(f"={cell.formula}")
        if not (value := cell.value):
            return ""
        if cell.kind != "e":
            shape = number_format(self._book.number_formats.get(cell.style, 0))
            try:
                return cell_text(cell.kind, value, shape, self._book.counts_from_1904)
            except OverflowError:
                value = "#VALUE!"
            except ValueError as error:
                raise damaged(f"cell {_reference(cell, line)}: {error}") from None
        if not is_sample:
            self._note_error(value, cell, line)
        return ""

    def _note_error(self, value: str, cell: StoredCell, line: int) -> None:
        text = f"errors like {value} in cell {_reference(cell, line)} were read as missing values"
        if not self._is_decisive(cell, line):
            self._source.note(f"{text}.", topic="cell error")
        elif not self._has_gap:
            self._has_gap = True
            self._source.note(Incomplete(f"{text}, which drops or changes a rule. Correct or clear them."))

    def _is_decisive(self, cell: StoredCell, line: int) -> bool:
        if not self.decisive_columns or self.dialect is None or line < self.dialect.header_line:
            return False
        # An error in the header may have replaced the name of such a column.
        return line < self.dialect.data_line or cell.column_idx in self.decisive_columns

    def _has_result(self, cell: StoredCell, line: int, is_sample: bool) -> bool:
        """XlsxWriter, and so pandas, stores 0 for each formula unless the program gives it the result."""
        if cell.value is None or (cell.kind == "n" and not cell.value):
            return False
        if cell.value != "0" or cell.kind != "n" or not self._book.asks_for_calculation:
            self._has_results = True
        elif self._has_results and not is_sample:
            self._source.note(
                f"formulas like that in cell {_reference(cell, line)} have the result 0, but may never have "
                "been computed. Open the workbook in a spreadsheet program and save it.",
                topic="zero result",
            )
        return self._has_results


def _reference(cell: StoredCell, line: int) -> str:
    letters, number = "", cell.column_idx + 1
    while number:
        number, letter_idx = divmod(number - 1, 26)
        letters = chr(ord("A") + letter_idx) + letters
    return f"{letters}{line}"


def _trimmed(cells: list[str]) -> list[str]:
    return [cell.strip() if type(cell) is str else cell for cell in cells]
