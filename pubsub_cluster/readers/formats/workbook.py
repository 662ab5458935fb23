"""Reads one sheet of an Excel workbook (.xlsx), with one event for each row.

Cells become text first (`workbook_cells`) and then take the same way as the cells of a CSV file, so a sheet
is read like the CSV file that it would be saved as. Unless the options name a sheet, the reader passes over
hidden and empty sheets, and over covers without a table.
"""

import zipfile
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import cached_property
from itertools import chain, count, islice
from typing import TypeAlias

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.dialects.exports import Incomplete
from pubsub_cluster.readers.blocks import Block
from pubsub_cluster.readers.csv_dialect import SAMPLE_ROWS, CsvDialect, Row, dialect_of_rows
from pubsub_cluster.readers.formats.csv_cells import SAMPLE_CELLS
from pubsub_cluster.readers.formats.table_rows import NumberedRows, TableRows, check_header
from pubsub_cluster.readers.formats.workbook_cells import cell_text, number_format
from pubsub_cluster.readers.formats.workbook_xml import (
    SPLIT_REMEDY,
    UNPACKED_SIZE_BYTES_MAX,
    SheetPart,
    StoredCell,
    WorkbookXml,
    damaged,
)
from pubsub_cluster.readers.source import LINE_SIZE_BYTES_MAX, Source, too_long

SHEETS_SHOWN_MAX = 10
HEADER_ROWS_MAX = 4

Choice: TypeAlias = Callable[[list["Sheet"]], tuple["Sheet", list["Sheet"]]]
"""Returns the sheet to read, and those that might have been meant."""


class _Uncomputed(str):
    """A formula without a stored result."""


def read_workbook(source: Source, choose: Choice | None = None) -> Iterator[Block]:
    """Read one event per row of the sheet that the options name, or that `choose` picks."""
    with source.stream.random_access() as file, zipfile.ZipFile(file) as archive:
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
    return next(chain(tables, visible, (each for each in sheets if each.is_visible), sheets)), filled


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
        self._columns: list[int] = []  # the sheet's number of each column of the dialect
        self._merged: dict[int, tuple[int, str]] = {}  # by column, the last row and text of a merged cell
        self._has_results = False  # a formula with a result other than 0 was seen

    @cached_property
    def dialect(self) -> CsvDialect | None:
        """The layout of its table; None if it is empty."""
        header_line = self._source.options.header_line
        first = header_line or 1
        near = (row for row in self._rows(is_sample=True) if row[0] > first - HEADER_ROWS_MAX)
        rows = list(islice(near, SAMPLE_ROWS))
        tall = {(top, last) for top, last in self._spans(dict(rows)) if 0 < last - top < HEADER_ROWS_MAX}
        start = min((top for top, last in tall if top <= first <= last), default=first)
        if not (rows := [row for row in rows if row[0] >= start]):
            return None
        # Unused columns are left out, so that a distant cell costs no more than a near one.
        used = sorted({column for _, cells in rows for column in cells})
        table = [Row(line, line + 1, [cells.get(at, "").strip() for at in used]) for line, cells in rows]
        # Numbers that are stored as text are written as in their author's locale, like those between `;`.
        found = dialect_of_rows(table, ";", has_header_first=header_line is not None)
        spans = dict(sorted(one for one in tall if one[0] <= found.header_line))
        if spans and not (found.units_line and all(found.columns)):  # short names may pass for units
            found = dialect_of_rows(_joined(table, spans), ";", has_header_first=header_line is not None)
        kept = [i for i, name in enumerate(found.columns) if name or i == 0]  # the first may be an index
        self._columns = [used[i] for i in kept]
        sample = [[cells[i] for i in kept] for cells in found.sample]
        return replace(found, columns=tuple(found.columns[i] for i in kept), sample=sample)

    def _spans(self, rows: dict[int, dict[int, str]]) -> Iterator[tuple[int, int]]:
        """Yield the first and last row of each merged cell, and of names that stand alone beside a group."""
        yield from ((top, last) for (top, _), last in self._last_rows.items())
        grouped = {top for (top, _), last in self._last_rows.items() if top == last and top in rows}
        for top in grouped:
            names = rows.get(last := next(line for line in count(top) if line not in grouped), {}).keys()
            lone = {at for at in rows[top] if (top, at) not in self._last_rows}
            has_values = any(lone & cells.keys() for line, cells in rows.items() if line > last)
            if has_values and lone.isdisjoint(names) and names - rows[top].keys():
                yield top, last

    @cached_property
    def _last_rows(self) -> dict[tuple[int, int], int]:
        return self._book.last_merged_rows(self._part)

    def blocks(self) -> Iterator[Block]:
        """Yield its rows as events, numbered as in the sheet."""
        if (dialect := self.dialect) is None:
            return
        check_header(self._source, dialect)
        table, columns = TableRows(self._source, dialect), set(self._columns)
        rows: NumberedRows = []
        size_bytes = 0
        for line, filled in self._rows(is_sample=False):
            if line < dialect.data_line:
                continue
            if stray := filled.keys() - columns:
                self._source.note(
                    f"cells like {_reference(line, min(stray))} are in a column without a name, and were "
                    "ignored. Check --header-line.",
                    topic="stray cell",
                )
            if columns.isdisjoint(filled):
                continue
            cells = [filled.get(at) or self._merged.get(at, (0, ""))[1] for at in self._columns]
            if self._is_computed(cells, line, dialect) and table.fits(cells, line):
                rows.append((line, cells))
                size_bytes += len(cells) + sum(map(len, cells))
            if len(rows) >= 2 * SAMPLE_CELLS or size_bytes > LINE_SIZE_BYTES_MAX:
                yield from table.blocks(rows)
                rows, size_bytes = [], 0
        yield from table.blocks(rows)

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

    def _rows(self, is_sample: bool) -> Iterator[tuple[int, dict[int, str]]]:
        """Yield the rows that are not empty, as texts by the number of their column."""
        size_bytes, last_rows = 0, {} if is_sample else self._last_rows
        if last_rows and (dialect := self.dialect):  # a merged title or name does not reach into the table
            last_rows = {first: last for first, last in last_rows.items() if first[0] >= dialect.data_line}
        for line, stored in self._book.rows(self._part):
            cells = {at: text for at in stored if (text := self._text(stored[at], line, is_sample)).strip()}
            row_bytes = len(cells) + sum(map(len, cells.values()))
            if last_rows:
                self._merged = {at: held for at, held in self._merged.items() if held[0] >= line}
                row_bytes += sum(len(text) for _, text in self._merged.values())
                self._merged |= {
                    at: (last_rows[line, at], cells[at]) for at in cells if (line, at) in last_rows
                }
            if row_bytes > LINE_SIZE_BYTES_MAX:
                raise too_long(f"row on line {line}", "Nothing after it was read.")
            if (size_bytes := size_bytes + row_bytes) > UNPACKED_SIZE_BYTES_MAX:  # cells share their strings
                raise EventError(
                    "the sheet is too large, in bytes", limit=UNPACKED_SIZE_BYTES_MAX, remedy=SPLIT_REMEDY
                )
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
                raise damaged(f"cell {_reference(line, cell.column)}: {error}") from None
        if not is_sample:
            self._note_error(value, cell, line)
        return ""

    def _note_error(self, value: str, cell: StoredCell, line: int) -> None:
        text = f"errors like {value} in cell {_reference(line, cell.column)} were read as missing values"
        if self._is_decisive(cell, line):
            gap = Incomplete(f"{text}, which drops or changes a rule. Correct or clear them.")
            self._source.note(gap, topic="error in a rule")
        else:
            self._source.note(f"{text}.", topic="cell error")

    def _is_decisive(self, cell: StoredCell, line: int) -> bool:
        if not self.decisive_columns or self.dialect is None or line < self.dialect.header_line:
            return False
        # An error in the header may have replaced the name of such a column.
        return line < self.dialect.data_line or any(
            self._columns[i] == cell.column for i in self.decisive_columns
        )

    def _has_result(self, cell: StoredCell, line: int, is_sample: bool) -> bool:
        """XlsxWriter, and so pandas, stores 0 for each formula unless the program gives it the result."""
        if not cell.value:
            return cell.kind == "str"  # the result is an empty text
        if cell.value != "0" or cell.kind != "n" or not self._book.asks_for_calculation:
            self._has_results = True
        elif self._has_results and not is_sample:
            self._source.note(
                f"formulas like that in cell {_reference(line, cell.column)} have the result 0, but may "
                "never have been computed. Open the workbook in a spreadsheet program and save it.",
                topic="zero result",
            )
        return self._has_results


def _joined(rows: list[Row], last_lines: dict[int, int]) -> list[Row]:
    """Join the rows that a merged cell spans, as in a header of two rows. A column's lowest name wins."""
    joined: list[Row] = []
    for row in rows:
        if joined and row.line <= last_lines.get(joined[-1].line, 0):
            line, _, above = joined.pop()
            row = Row(line, row.next_line, [b or a for a, b in zip(above, row.cells, strict=True)])
        joined.append(row)
    return joined


def _reference(line: int, column: int) -> str:
    letters = ""
    while column:
        column, letter_idx = divmod(column - 1, 26)
        letters = chr(ord("A") + letter_idx) + letters
    return f"{letters}{line}"
