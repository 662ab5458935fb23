"""Converts the cells of a CSV file or a worksheet to values.

A column's type comes from the schema or from its first values, and decides which value an event shows. It
does not decide what a cell equals: the cell's other readings go with it (`language.cells`).
"""

import enum
import re
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import groupby, islice
from typing import Any

import msgspec

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.base.shell import shell_word
from pubsub_cluster.language.cells import KIND_OF, KINDS, NUMBER, TEXT, TRUTH, Further, Row, line_of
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
    split_amount,
)
from pubsub_cluster.readers.source import Source
from pubsub_cluster.readers.truth_values import TRUTH_VALUES

SAMPLE_CELLS = 500
MISSING = frozenset({"", "NA", "N/A", "n/a", "#N/A", "NaN", "nan", "NULL", "null", "None", "\\N", "-"})
"""Missing values in columns that are not text. In text, only an empty cell is missing: NA is a country."""
GUARD_STARTS = "'="
DAY_NUMBER = re.compile(r"[345]\d{4}([.,]\d+)?")  # 1982 to 2064 in a spreadsheet

_BOOLEANS = {"true": True, "false": False}
# Exports write these so that a spreadsheet neither runs a formula nor drops a leading zero.
_GUARD = re.compile(r"""="(?P<text>[^"]*)"|'(?P<digits>\d+)|'(?P<signed>[-+=@].*(?<!'))""", re.DOTALL)
# Postal codes, telephone numbers, article numbers and guarded text would not survive as numbers.
_CODE = re.compile(r"""0\d+|\+\d{8,}|\d+E\d+|'\d+|=".*""")
_QUANTITY = re.compile(r"[-+]?\d[\d.,]*\s[^\d\s]{1,4}")
_DATE_NAME = re.compile(r"(?i)(\b|_)(date|day|datum|timestamp)(\b|_)")
_NOT_PLAIN = re.compile(r"[^-\d.,nul]|\d{19}")
_decode_numbers = msgspec.json.Decoder(list[int | float | None]).decode
_USUAL_MARKS = {";": ",", ",": "."}  # by separator
_POINT_CURRENCIES = ("$", "£", "¥", "₹")  # whoever writes $1,200 means more than a thousand


class NumberCell(str):
    """A cell that its file stores as a number, so that it has no decimal mark to detect."""

    number: int | float


class Kind(enum.Enum):
    """What the cells of a column show."""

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
    """A named column, its position in a row, and what its cells have shown so far.

    Attributes
    ----------
    readings : list of int
        The `cells.KINDS` of the further readings that rules may need.
    decimal, currency : str or None
    may_have_thousands : bool
        Its numbers without a mark are all below 1,000, so 12.500 among them may be over a thousand.
    """

    def __init__(self, name: str, idx: int, source: Source) -> None:
        self.name, self.idx = name, idx
        options = source.options
        self.decimal = options.decimal
        self.currency: str | None = None
        self.may_have_thousands = False
        declared = None if options.schema is None else options.schema.get(name)
        self.domain = None if declared is None else str(declared.domain)
        self.kind = Kind.UNKNOWN if self.domain is None else _DECLARED.get(self.domain, Kind.TEXT)
        if name in options.text_columns or "*" in options.text_columns:
            self.kind = Kind.VERBATIM
        wanted = options.readings if options.readings and self.kind is Kind.UNKNOWN else ()
        self.readings = [kind for kind in KINDS if Further(name, kind) in wanted]


class CellReader:
    """The types and decimal marks of one table's columns."""

    def __init__(self, source: Source, dialect: CsvDialect) -> None:
        names = column_names(dialect.columns, source.options.lower_names)
        self.columns = [Column(name, i, source) for i, name in enumerate(names) if name]
        self.dates = source.dates
        self._separator = dialect.separator
        self._source = source
        self._knows_rules = isinstance(source.options.readings, frozenset)
        self._examples = self._detect_marks(dialect.sample)

    def events(self, rows: Sequence[tuple[int, list[str]]]) -> Iterator[tuple[int, bytes]]:
        """Convert numbered rows of cells to the JSON of events."""
        reaching = [cells for _, cells in rows]  # short rows are not padded: the header may be far wider
        for column in self.columns:
            if column.kind is Kind.UNKNOWN:
                reaching = [cells for cells in reaching if len(cells) > column.idx]
                self.infer(column, [cells[column.idx] for cells in reaching])
        idxs = [column.idx for column in self.columns]
        for width, run in groupby(rows, lambda row: len(row[1])):
            lines, table = zip(*run, strict=True)
            by_column = list(zip(*table, strict=True))
            members, errors = dict[str | Further, list[Any]](), dict[int, EventError]()
            for column in self.columns[: bisect_left(idxs, width)]:
                cells = by_column[column.idx]
                members |= self._plain_numbers(column, cells) or self._members(column, cells, lines, errors)
            values = zip(*members.values(), strict=True) if members else [()] * len(lines)
            for line, row in zip(lines, Row.many(members, values), strict=True):
                if line in errors:
                    self._source.bad(line, errors[line])
                else:
                    yield line, line_of(row)

    def infer(self, column: Column, cells: Sequence[str]) -> None:
        """Choose the type of an undeclared column, if `cells` has values."""
        sample = list(islice((cell for cell in cells if _bare(cell) not in MISSING), SAMPLE_CELLS))
        if not sample:
            return
        numbers = [cell for cell in sample if marks_of(_numeral(cell))]
        self._learn_mark(column, numbers)
        if self.dates.formats and any(map(self.dates.iso, map(_bare, sample))):
            column.kind, column.readings = Kind.DATE, []
        elif 2 * len(numbers) >= len(sample) and not any(_CODE.fullmatch(cell.strip()) for cell in numbers):
            column.kind = Kind.NUMBER
            self._note_numbers(column, numbers)
        elif 2 * sum(_bare(cell).lower() in _BOOLEANS for cell in sample) > len(sample):
            column.kind = Kind.BOOLEAN
        else:
            column.kind = Kind.TEXT
            self._note_text(column, list(map(_bare, sample)))

    def reading(self, column: Column, kind: int, cell: str) -> Any:
        """Return a cell's reading of one kind, or None if it has none."""
        cell = _bare(cell)
        if kind == TEXT:
            return str(cell)
        return TRUTH_VALUES.get(cell.lower()) if kind == TRUTH else self._number(column, cell)

    def value(self, column: Column, cell: str, line: int) -> Any:
        """Return what a cell shows, or None if it is missing. Raises `EventError` for an ambiguous number."""
        kind = column.kind
        if kind is Kind.VERBATIM:
            return str(cell) or None
        if type(cell) is NumberCell and kind is Kind.NUMBER:
            return cell.number
        cell = str(cell) if kind is Kind.STRING else cell.strip()
        if cell[:1] in GUARD_STARTS and _GUARD.fullmatch(cell):
            self._source.note(
                f"cells like {cell[:40]} on line {line} were read without their guard against spreadsheets. "
                f"--text {shell_word(column.name)} keeps it.",
                topic="guard",
            )
            cell = _bare(cell)
        if kind is Kind.TEXT:
            return cell or None
        if kind is Kind.STRING:
            return (self.dates.formats and not cell.isdecimal() and self.dates.iso(cell)) or cell or None
        if cell in MISSING:
            return None
        value: Any
        if kind is Kind.NUMBER:
            if type(value := self.plain_number(column, cell)) is str and self._number(column, cell) is None:
                value = None
        elif kind is Kind.BOOLEAN:
            value = (TRUTH_VALUES if column.domain else _BOOLEANS).get(cell.lower())
        elif (value := self.dates.iso(cell)) is None and kind is Kind.TIMESTAMP:
            value = self._number(column, cell)
        if value is None:
            self._note_misfit(column, cell, line)
        return cell if value is None else value

    def plain_number(self, column: Column, cell: str) -> int | float | str | None:
        """Return what a bare cell shows among numbers: a code stays text, and so does a list like 38,40."""
        if cell in MISSING:
            return None
        other = {".": ",", ",": "."}.get(column.decimal or "")
        has_other_mark = other is not None and other in cell and marks_of(_numeral(cell)) == other
        if column.domain is None and (has_other_mark or _CODE.fullmatch(cell)):
            return cell
        return cell if (number := self._number(column, cell)) is None else number

    def is_point_plain(self, column: Column) -> bool:
        """Return whether 1.234 is a fraction in a column that shows no decimal mark of its own."""
        # Semicolons suggest a locale in which it is over a thousand.
        is_usual = self._separator != ";" and "," not in self._examples
        return is_usual and (bool(self._examples) or not column.may_have_thousands)

    def _members(
        self, column: Column, cells: Sequence[str], lines: Sequence[int], errors: dict[int, EventError]
    ) -> dict[str | Further, list[Any]]:
        """Return a column's values and further readings by name, converting each distinct cell once."""
        known: dict[str, list[Any]] = {}
        rows, missing = [], [None] * (1 + len(column.readings))
        for cell, line in zip(cells, lines, strict=True):
            if (found := known.get(cell)) is None or type(cell) is NumberCell:
                try:
                    shown = KIND_OF.get(type(value := self.value(column, cell, line)))
                    further = [
                        None if shown in (None, kind) else self.reading(column, kind, cell)
                        for kind in column.readings
                    ]
                    found = known[cell] = [value, *further]
                except EventError as error:
                    found = missing
                    errors.setdefault(line, error)
            rows.append(found)
        names: list[str | Further] = [column.name, *(Further(column.name, kind) for kind in column.readings)]
        return {
            name: list(one)
            for name, one in zip(names, zip(*rows, strict=True), strict=True)
            if one.count(None) < len(one)
        }

    def _plain_numbers(self, column: Column, cells: Sequence[str]) -> dict[str | Further, list[Any]] | None:
        """As `_members`, ten times as fast, if the cells are numbers as JSON writes them."""
        if column.kind is not Kind.NUMBER or column.domain == "integer":
            return None
        text = ",".join([cell or "null" for cell in cells])
        if (
            _NOT_PLAIN.search(text)
            or ("." in text and column.decimal != ".")
            or text.count(",") >= len(cells)
        ):
            return None
        try:
            values = _decode_numbers(f"[{text}]")
        except msgspec.DecodeError:
            return None
        members: dict[str | Further, list[Any]] = {column.name: values}
        if TEXT in column.readings:
            members[Further(column.name, TEXT)] = [
                None if one is None else str(cell) for one, cell in zip(values, cells, strict=True)
            ]
        if TRUTH in column.readings and not TRUTH_VALUES.keys().isdisjoint(cells):
            members[Further(column.name, TRUTH)] = list(map(TRUTH_VALUES.get, cells))
        return members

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
                numbers = [cell for cell in cells[column.idx] if marks_of(_numeral(cell))]
                self._learn_mark(column, numbers)
                if column.decimal and len(numbers) * 2 >= len(cells[column.idx]):
                    examples.setdefault(column.decimal, column.name)
        return examples

    def _learn_mark(self, column: Column, numbers: Sequence[str]) -> None:
        numerals = [_numeral(cell) for cell in numbers if type(cell) is not NumberCell]
        column.decimal = column.decimal or detect_decimal(numerals, self._separator)
        lengths = [len(digits) for each in numerals if (digits := each.lstrip("+-")).isdecimal()]
        # A program that writes 2 instead of 2.000 also writes 1.125, but never 12.500.
        last_digits = {each[-1] for each in numerals if AMBIGUOUS_NUMBER.fullmatch(each)}
        is_trimmed = self._separator == "," and bool(last_digits) and "0" not in last_digits
        column.may_have_thousands = 0 < max(lengths, default=0) < 4 and not is_trimmed

    def _number(self, column: Column, cell: str) -> int | float | None:
        """Return the number that a cell spells. If that is ambiguous, and it may matter, refuse the row."""
        if type(cell) is NumberCell:
            return cell.number
        if cell.isdecimal() and len(cell) <= NUMBER_LENGTH_MAX:
            return int(cell)
        numeral, unit = split_amount(cell)
        if not (marks := marks_of(numeral)):
            return None
        try:
            if unit not in ("", "%", column.currency) and column.domain is None:
                self._check_currency(column, cell, unit)
            if AMBIGUOUS_NUMBER.fullmatch(numeral):
                mark = column.decimal = column.decimal or self._assumed_mark(column, numeral, unit)
            else:
                mark = self._source.options.decimal or (column.domain and column.decimal) or marks[0]
                if len(marks) == 1 and column.decimal is None:
                    column.decimal = mark
        except EventError as error:
            is_used = NUMBER in column.readings if self._knows_rules else column.kind is not Kind.TEXT
            if is_used or column.domain:
                raise
            if not self._knows_rules:
                self._source.note(f"{error.condition}, so {cell!r} is only text. {error.remedy}", column.name)
            return None
        number = parse_number(numeral, mark)
        is_whole = column.domain == "integer" and isinstance(number, float) and number.is_integer()
        return int(number or 0) if is_whole else number

    def _check_currency(self, column: Column, cell: str, currency: str) -> None:
        if column.currency is not None:
            raise EventError(
                f"column {column.name!r} mixes the currencies {column.currency} and {currency}",
                seen=cell,
                remedy=f"Keep it as text with --text {shell_word(column.name)}, or declare it as a float in "
                "a schema to compare the bare amounts.",
            )
        column.currency = currency

    def _assumed_mark(self, column: Column, numeral: str, unit: str) -> str:
        """Other columns may be versions or references, so they count only if nothing contradicts them."""
        if "," in numeral and unit.endswith(_POINT_CURRENCIES) and self._separator != ";":
            return "."
        if "." in numeral and unit in ("", "%") and self.is_point_plain(column):
            return "."
        if len(self._examples) == 1:
            [(mark, other)] = self._examples.items()
            if mark == _USUAL_MARKS.get(self._separator, mark):
                self._source.note(
                    f"{numeral} in column {column.name!r} was read as {parse_number(numeral, mark)}, because "
                    f"{other!r} has a decimal {MARK_NAMES[mark]}. --decimal overrides this.",
                    topic=f"mark of {column.name}",
                )
                return mark
        raise EventError(
            f"the mark in column {column.name!r} may separate decimals or thousands",
            seen=numeral,
            remedy="Name the decimal mark with --decimal , or --decimal .",
        )

    def _note_numbers(self, column: Column, numbers: list[str]) -> None:
        if _DATE_NAME.search(column.name) and all(map(DAY_NUMBER.fullmatch, numbers)):
            self._source.note(
                f"column {column.name!r} may hold a spreadsheet's day numbers, like {numbers[0]}. "
                "To compare them as dates, save them like 2026-01-31."
            )

    def _note_misfit(self, column: Column, cell: str, line: int) -> None:
        if column.kind in (Kind.DATE, Kind.TIMESTAMP) and formats_of(cell):
            self._note_text(column, [cell])
        elif column.domain is None and column.kind is not Kind.BOOLEAN:  # a schema refuses the event
            start = f"column {column.name!r} has {column.kind.value}"
            self._source.note(f"{start}, but {cell[:40]!r} on line {line} is only text.", column.name)

    def _note_text(self, column: Column, sample: list[str]) -> None:
        """Say so if a text column looks as if it would be compared as numbers or dates."""
        quantities = [cell for cell in sample if _QUANTITY.fullmatch(cell) and not marks_of(_numeral(cell))]
        if formats_of(example := sample[0]) and not example.isdecimal():
            advice = self.dates.remedy(sample)
        elif len(quantities) * 4 > len(sample):
            example, advice = quantities[0], "To compare them as numbers, remove units and words."
        else:
            return
        self._source.note(
            f"column {column.name!r} was read as text: it has values like {example[:40]!r}. {advice}",
            topic=column.name,
        )


def _numeral(cell: str) -> str:
    return split_amount(_bare(cell))[0]


def _bare(cell: str) -> str:
    """Return a cell without the spaces and the guard around it."""
    if type(cell) is not str:
        return cell
    cell = cell.strip()
    if cell[:1] not in GUARD_STARTS or (found := _GUARD.fullmatch(cell)) is None:
        return cell
    return found["signed"] or found["digits"] or found["text"]
