"""Converts the cells of a CSV file or a worksheet to values.

A column's type comes from the schema or from its first values. A cell that does not fit stays text and is
noted, so it costs neither its row nor its column.
"""

from __future__ import annotations

import enum
import math
import re
import shlex
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Any

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.date_formats import formats_of
from pubsub_cluster.readers.columns import column_names
from pubsub_cluster.readers.csv_dialect import CsvDialect
from pubsub_cluster.readers.numerals import (
    AMBIGUOUS_NUMBER,
    MARK_NAMES,
    NUMBER_LENGTH_MAX,
    detect_decimal,
    marks_of,
    parse_number,
)
from pubsub_cluster.readers.source import Source

SAMPLE_CELLS = 500
MISSING = frozenset({"", "NA", "N/A", "n/a", "#N/A", "NaN", "nan", "NULL", "null", "None", "\\N", "-"})
"""Missing values in columns that are not text. In text, only an empty cell is missing: NA is a country."""
BOOLEANS = {"true": True, "false": False}
GUARD_STARTS = "'="
_DECLARED_BOOLEANS = {**BOOLEANS, "1": True, "0": False, "yes": True, "no": False, "t": True, "f": False}

# Exports write these so that a spreadsheet neither runs a formula nor drops a leading zero.
_GUARD = re.compile(r"""="(?P<text>[^"]*)"|'(?P<digits>\d+)|'(?P<signed>[-+=@].*(?<!'))""", re.DOTALL)
_CODE = re.compile(r"0\d+|\+\d{8,}")  # postal codes and telephone numbers
_CODE_WIDTH_MIN = 4  # 05 among 10 and 12 is a month or an amount
_QUANTITY = re.compile(r"[-+]?([$€£¥] ?-?\d[\d.,]*|\d[\d.,]*(\s?[%$€£¥]|\s[^\d\s]{1,4}|-))|\(\d[\d.,]*\)")
_DATE_NAME = re.compile(r"(?i)(\b|_)(date|day|datum|timestamp)(\b|_)")
DAY_NUMBER = re.compile(r"[345]\d{4}([.,]\d+)?")  # 1982 to 2064 in a spreadsheet
_USUAL_MARKS = {";": ",", ",": "."}  # by separator


class NumberCell(str):
    """A cell that its file stores as a number, so that it has no decimal mark to detect."""

    number: int | float


class TextCell(str):
    """A cell that its file marks as text."""


class Kind(enum.Enum):
    """How the cells of a column are read."""

    UNKNOWN = "no values so far"
    VERBATIM = "text as written"
    STRING = "declared text"
    TEXT = "text"
    NUMBER = "numbers"
    BOOLEAN = "true and false"
    DATE = "dates"
    TIMESTAMP = "timestamps"


_DECLARED = {
    "integer": Kind.NUMBER,
    "float": Kind.NUMBER,
    "boolean": Kind.BOOLEAN,
    "timestamp": Kind.TIMESTAMP,
    "string": Kind.STRING,
}


class Column:
    """A named column, its position in a row, and its decimal mark once that is known."""

    def __init__(self, name: str, idx: int, source: Source) -> None:
        self.name, self.idx = name, idx
        options = source.options
        self.decimal = options.decimal
        self.unnoted_codes: list[str] = []  # made it text, which needs a note if a stored number follows
        declared = None if options.schema is None else options.schema.get(name)
        self.domain = None if declared is None else str(declared.domain)
        self.kind = Kind.UNKNOWN if self.domain is None else _DECLARED.get(self.domain, Kind.TEXT)
        if name in options.text_columns or "*" in options.text_columns:
            self.kind = Kind.VERBATIM


class CellReader:
    """The types and decimal marks of one table's columns.

    Attributes
    ----------
    is_point_plain : bool
        1.234 is a fraction in a column that shows no decimal mark of its own.
    stores_numbers : bool
        The file has a type for numbers, so a number that is stored as text may be meant as text.
    """

    def __init__(self, source: Source, dialect: CsvDialect) -> None:
        names = column_names(dialect.columns, source.options.lower_names)
        self.columns = [Column(name, i, source) for i, name in enumerate(names) if name]
        self.dates, self.stores_numbers = source.dates, False
        self._separator = dialect.separator
        self._source = source
        self._examples = self._detect_marks(dialect.sample)
        # Semicolons suggest a locale in which 1.234 is over a thousand.
        self.is_point_plain = self._separator != ";" and "," not in self._examples

    def events(self, rows: Sequence[tuple[int, list[str]]]) -> Iterator[tuple[int, dict[str, Any]]]:
        """Convert numbered rows of cells to events."""
        reaching = [cells for _, cells in rows]  # short rows are not padded: the header may be far wider
        for column in self.columns:
            if column.kind is Kind.UNKNOWN:
                reaching = [cells for cells in reaching if len(cells) > column.idx]
                self.infer(column, [cells[column.idx] for cells in reaching])
        idxs = [column.idx for column in self.columns]
        for line, cells in rows:
            try:
                event = {
                    column.name: value
                    for column in self.columns[: bisect_left(idxs, len(cells))]
                    if (value := self.value(column, cells[column.idx], line)) is not None
                }
            except EventError as error:
                self._source.bad(line, error)
            else:
                yield line, event

    def infer(self, column: Column, cells: Sequence[str]) -> None:
        """Choose the type of an undeclared column, if `cells` has values."""
        sample = list(islice((cell for cell in map(_bare, cells) if cell not in MISSING), SAMPLE_CELLS))
        if not sample:
            return
        half = len(sample) / 2
        numbers = [cell for cell in sample if marks_of(cell)]
        are_booleans = sum(cell.lower() in BOOLEANS for cell in sample) > half
        if are_booleans and self.stores_numbers:  # a stray 7.25 is no code, even if it is formatted as Text
            numbers = [cell for cell in numbers if cell.lstrip("+").isdecimal()]
        if self.dates.formats and any(map(self.dates.iso, sample)):
            column.kind = Kind.DATE
        elif _are_codes(numbers, self.stores_numbers):
            column.kind = Kind.TEXT
            self._note_codes(column, numbers)
        elif len(numbers) >= half:
            column.kind = Kind.NUMBER
            column.decimal = column.decimal or self._mark_of(numbers)
            self._note_numbers(column, numbers)
        elif are_booleans:
            column.kind = Kind.BOOLEAN
        else:
            column.kind = Kind.TEXT
            self._note_text(column, sample, len(numbers))

    def value(self, column: Column, cell: str, line: int) -> Any:
        """Return a cell's value, or None if it is missing. Raises `EventError` for an ambiguous number."""
        kind = column.kind
        if kind is Kind.VERBATIM:
            return str(cell) or None
        if type(cell) is NumberCell and kind is Kind.NUMBER:
            return cell.number
        if column.unnoted_codes and type(cell) is NumberCell:
            self._note_codes(column, [*column.unnoted_codes, cell])
        is_marked = type(cell) is TextCell
        cell = str(cell) if kind is Kind.STRING else cell.strip()
        if cell[:1] in GUARD_STARTS and _GUARD.fullmatch(cell):
            self._source.note(
                f"cells like {cell[:40]} on line {line} were read without their guard against spreadsheets. "
                f"--text {shlex.quote(column.name)} keeps it.",
                topic="guard",
            )
            cell = str(_bare(cell))
        if kind is Kind.TEXT:
            return cell or None
        if kind is Kind.STRING:
            return (self.dates.formats and not cell.isdecimal() and self.dates.iso(cell)) or cell or None
        if cell in MISSING:
            return None
        value: Any
        if kind is Kind.NUMBER:
            value = self._number(column, cell)
            if is_marked and value is not None and column.domain is None:
                self._source.note(
                    f"column {column.name!r} has numbers, so {cell[:40]!r} on line {line} was read as one, "
                    f"although it is formatted as text. --text {shlex.quote(column.name)} keeps all as text.",
                    topic=f"text in {column.name}",
                )
        elif kind is Kind.BOOLEAN:
            value = (_DECLARED_BOOLEANS if column.domain else BOOLEANS).get(cell.lower())
        elif (value := self.dates.iso(cell)) is None and kind is Kind.TIMESTAMP:
            value = self._number(column, cell)
        if value is None:
            self._note_misfit(column, cell, line)
        return cell if value is None else value

    def _detect_marks(self, rows: Sequence[Sequence[str]]) -> dict[str, str]:
        """Set the marks that the first rows show, and return a column of numbers for each of them."""
        cells: dict[int, list[str]] = defaultdict(list)
        for row in rows:
            for i, cell in enumerate(map(_bare, row)):
                if cell not in MISSING:
                    cells[i].append(cell)
        examples: dict[str, str] = {}
        for column in self.columns:
            if column.decimal is None and column.kind in (Kind.UNKNOWN, Kind.NUMBER, Kind.TIMESTAMP):
                numbers = [cell for cell in cells[column.idx] if marks_of(cell)]
                column.decimal = self._mark_of(numbers)
                if column.decimal and len(numbers) * 2 >= len(cells[column.idx]):
                    examples.setdefault(column.decimal, column.name)
        return examples

    def _mark_of(self, cells: Sequence[str]) -> str | None:
        return detect_decimal((cell for cell in cells if type(cell) is not NumberCell), self._separator)

    def _number(self, column: Column, cell: str) -> int | float | None:
        if len(cell) > NUMBER_LENGTH_MAX or (cell[0] in "0+" and not column.domain and _CODE.fullmatch(cell)):
            return None
        if cell.isdecimal():
            return int(cell)
        if column.decimal is None:
            is_ambiguous = AMBIGUOUS_NUMBER.fullmatch(cell.replace("\u2212", "-"))
            column.decimal = self._assumed_mark(column, cell) if is_ambiguous else self._mark_of([cell])
        number = parse_number(cell, column.decimal or ".")
        if not isinstance(number, float):
            return number
        if column.domain == "integer" and number.is_integer():
            return int(number)
        return number if math.isfinite(number) else None

    def _assumed_mark(self, column: Column, cell: str) -> str:
        """Other columns may be versions or references, so they count only if nothing contradicts them."""
        if "." in cell and self.is_point_plain:
            return "."
        if len(self._examples) == 1:
            [(mark, other)] = self._examples.items()
            if mark == _USUAL_MARKS.get(self._separator, mark):
                self._source.note(
                    f"{cell} in column {column.name!r} was read as {parse_number(cell, mark)}, because "
                    f"{other!r} has a decimal {MARK_NAMES[mark]}. --decimal overrides this.",
                    topic=f"mark of {column.name}",
                )
                return mark
        raise EventError(
            f"the mark in column {column.name!r} may separate decimals or thousands",
            seen=cell,
            remedy="Name the decimal mark with --decimal , or --decimal .",
        )

    def _note_numbers(self, column: Column, numbers: list[str]) -> None:
        if _DATE_NAME.search(column.name) and all(map(DAY_NUMBER.fullmatch, numbers)):
            self._source.note(
                f"column {column.name!r} may hold a spreadsheet's day numbers, like {numbers[0]}. "
                "To compare them as dates, save them like 2026-01-31."
            )
        elif column.decimal == self._separator == "," and "." in self._examples:
            self._source.note(
                f"column {column.name!r} was read with a decimal comma, and {self._examples['.']!r} with a "
                "point. If one of them holds no numbers, name it with --text."
            )
        elif self.stores_numbers and (pair := _equal_numbers(numbers, column.decimal or ".")):
            self._source.note(
                f"the texts {pair[0]!r} and {pair[1]!r} in column {column.name!r} were read as the same "
                f"number. --text {shlex.quote(column.name)} keeps them apart."
            )

    def _note_codes(self, column: Column, numbers: list[str]) -> None:
        """Say so if a column became text although it has stored numbers, or what may be amounts."""
        marked = list(filter(_is_code, numbers))
        amounts = [cell for cell in marked if not cell.lstrip("+").isdecimal()]
        column.unnoted_codes = marked[:1]
        if amounts or any(type(cell) is NumberCell for cell in numbers):
            column.unnoted_codes = []
            example = (amounts or marked)[0]
            self._source.note(
                f"column {column.name!r} was read as text: it has text cells like {example[:40]!r}. "
                "To compare it as numbers, convert those cells, or declare it in a schema.",
                topic=column.name,
            )

    def _note_misfit(self, column: Column, cell: str, line: int) -> None:
        if column.kind in (Kind.DATE, Kind.TIMESTAMP) and formats_of(cell):
            self._note_text(column, [cell], 0)
        elif column.domain is None:  # otherwise the schema refuses the event
            start = f"column {column.name!r} has {column.kind.value}"
            advice = f"Correct such cells, or keep the column as text with --text {shlex.quote(column.name)}."
            mark = marks_of(cell) if column.kind is Kind.NUMBER else ""
            if column.decimal and mark in MARK_NAMES and mark != column.decimal:
                start += f" with a decimal {MARK_NAMES[column.decimal]}"
                advice += f" For a decimal {MARK_NAMES[mark]}, use --decimal {mark}"
            self._source.note(f"{start}, but {cell[:40]!r} on line {line} is text. {advice}", column.name)

    def _note_text(self, column: Column, sample: list[str], number_count: int) -> None:
        """Say so if a text column looks as if it would be compared as numbers or dates."""
        if formats_of(example := sample[0]):
            advice = self.dates.remedy(sample)
        elif (number_count + sum(map(bool, map(_QUANTITY.fullmatch, sample)))) * 4 > len(sample):
            example = next(cell for cell in sample if not marks_of(cell))
            advice = "To compare them as numbers, remove units and words."
        else:
            return
        self._source.note(
            f"column {column.name!r} was read as text: it has values like {example[:40]!r}. {advice}",
            topic=column.name,
        )


def _equal_numbers(numbers: list[str], mark: str) -> tuple[str, str] | None:
    """Return two texts that differ only as text, such as the versions 3.1 and 3.10."""
    first: dict[int | float, str] = {}
    for cell in numbers:
        number = None if type(cell) is NumberCell else parse_number(cell, mark)
        if number is not None and first.setdefault(number, cell) != cell:
            return first[number][:40], cell[:40]
    return None


def _is_code(cell: str) -> bool:
    return type(cell) is TextCell or (type(cell) is not NumberCell and _CODE.fullmatch(cell) is not None)


def _are_codes(numbers: list[str], stores_numbers: bool) -> bool:
    """Return whether cells that look like numbers are text, such as postal codes or versions.

    In CSV, one such cell decides. In a workbook it may be an accident, so a minority decides only if it looks
    like codes: a spreadsheet stores 5512 as a number, and 00417 as text.
    """
    marked = list(filter(_is_code, numbers))
    if not marked or not stores_numbers or 2 * len(marked) > len(numbers):
        return bool(marked)
    codes = list(filter(_CODE.fullmatch, marked))
    whole_count = sum(cell.lstrip("+").isdecimal() for cell in numbers)
    if any(type(cell) is NumberCell for cell in numbers):
        return whole_count == len(numbers) and any(len(cell) >= _CODE_WIDTH_MIN for cell in codes)
    return bool(codes) or (2 * whole_count >= len(numbers) and any(map(str.isdecimal, marked)))


def _bare(cell: str) -> str:
    """Return a cell without the spaces and the guard around it."""
    if type(cell) is not str:
        return cell
    cell = cell.strip()
    if cell[:1] not in GUARD_STARTS or (found := _GUARD.fullmatch(cell)) is None:
        return cell
    return found["signed"] or TextCell(found["digits"] or found["text"])
