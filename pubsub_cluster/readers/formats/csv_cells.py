"""Converts CSV cells to values.

A column's type comes from the schema or from its first values. A cell that does not fit stays text and is
noted, so it costs neither its row nor its column.
"""

from __future__ import annotations

import enum
import math
import re
import shlex
from collections.abc import Sequence
from datetime import datetime
from itertools import islice
from typing import Any

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.readers.csv_dialect import AMBIGUOUS_NUMBER, CsvDialect, detect_decimal
from pubsub_cluster.readers.source import Source

SAMPLE_CELLS = 500
MISSING = frozenset({"", "NA", "N/A", "n/a", "#N/A", "NaN", "nan", "NULL", "null", "None", "\\N", "-"})
"""Missing values in columns that are not text. In text, only an empty cell is missing: NA is a country."""
BOOLEANS = {"true": True, "false": False}
_DECLARED_BOOLEANS = {**BOOLEANS, "1": True, "0": False, "yes": True, "no": False, "t": True, "f": False}

_GROUPING = " '\u00a0\u202f\u2019"
_NUMBERS = {
    mark: re.compile(
        rf"[-+]?(?=[{mark}]?\d)(\d*|[1-9]\d{{0,2}}([{other}{_GROUPING}]\d{{3}})+)([{mark}]\d*)?([eE][-+]?\d+)?"
    )
    for mark, other in (".,", ",.")
}
_TO_PYTHON = {mark: str.maketrans(mark, ".", other + _GROUPING) for mark, other in (".,", ",.")}
_NUMBER_LENGTH_MAX = 400
_CODE = re.compile(r"0\d+|\+\d{8,}")  # postal codes and telephone numbers
_QUANTITY = re.compile(r"[-+]?([$€£¥] ?-?\d[\d.,]*|\d[\d.,]*(\s?[%$€£¥]|\s[^\d\s]{1,4}|-))|\(\d[\d.,]*\)")
_UNSORTABLE_TIME = re.compile(r"\d{4}-\d\d-\d\d( \d\d:[-+\d:.Z]+|T[\d:.]+[-+][\d:]+)")
_DATE_NAME = re.compile(r"(?i)(\b|_)(date|day|datum|timestamp)(\b|_)")
_DAY_NUMBER = re.compile(r"[345]\d{4}([.,]\d+)?")  # 1982 to 2064 in a spreadsheet
_LOCAL_DATE = re.compile(
    r"(\d\d?([-./])\d\d?\2\d{4}|\d+/\d\d?/\d\d?|\d\d?[- ][A-Z][a-z]{2}[- ]\d{2,4})( .*)?"
)


class Kind(enum.Enum):
    """How the cells of a column are read."""

    UNKNOWN = "no values so far"
    VERBATIM = "text as written"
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
    "string": Kind.VERBATIM,
}


class Column:
    """A named column and its position in a row."""

    def __init__(self, name: str, idx: int, source: Source) -> None:
        self.name, self.idx = name, idx
        options = source.options
        declared = None if options.schema is None else options.schema.get(name)
        self.domain = None if declared is None else str(declared.domain)
        self.kind = Kind.UNKNOWN if self.domain is None else _DECLARED.get(self.domain, Kind.TEXT)
        if name in options.text_columns or "*" in options.text_columns:
            self.kind = Kind.VERBATIM


class CellReader:
    """The column types and decimal mark of one file."""

    def __init__(self, source: Source, dialect: CsvDialect) -> None:
        self.columns = [Column(name, i, source) for i, name in enumerate(dialect.columns) if name]
        self.decimal = dialect.decimal
        self.separator = dialect.separator
        self.date_format = source.options.date_format
        self._source = source

    def infer(self, column: Column, cells: Sequence[str]) -> None:
        """Choose the type of an undeclared column, if `cells` has values."""
        present = (cell for cell in map(str.strip, cells) if cell not in MISSING)
        sample = list(islice(present, SAMPLE_CELLS))
        if not sample:
            return
        half = len(sample) / 2
        numbers = [cell for cell in sample if _is_number(cell)]
        if self.date_format and any(map(self._date, sample)):
            column.kind = Kind.DATE
        elif any(map(_CODE.fullmatch, numbers)):
            column.kind = Kind.TEXT
        elif len(numbers) >= half:
            column.kind = Kind.NUMBER
            self.decimal = self.decimal or detect_decimal(numbers, self.separator)
            if _DATE_NAME.search(column.name) and all(map(_DAY_NUMBER.fullmatch, numbers)):
                self._source.note(
                    f"column {column.name!r} may hold a spreadsheet's day numbers, like {numbers[0]}. "
                    "To compare them as dates, save them like 2026-01-31."
                )
        elif sum(cell.lower() in BOOLEANS for cell in sample) > half:
            column.kind = Kind.BOOLEAN
        else:
            column.kind = Kind.TEXT
            self._note_text(column, sample, len(numbers))

    def value(self, column: Column, cell: str, line: int) -> Any:
        """Return a cell's value, or None if it is missing. Raises `EventError` for an ambiguous number."""
        kind = column.kind
        if kind is Kind.VERBATIM:
            return cell or None
        cell = cell.strip()
        if kind is Kind.TEXT:
            return cell or None
        if cell in MISSING:
            return None
        value: Any
        if kind is Kind.NUMBER:
            value = self._number(column, cell)
        elif kind is Kind.BOOLEAN:
            value = (_DECLARED_BOOLEANS if column.domain else BOOLEANS).get(cell.lower())
        elif (value := self._date(cell)) is None and kind is Kind.TIMESTAMP:
            if _LOCAL_DATE.fullmatch(cell):
                self._note_text(column, [cell], 0)
            value = self._number(column, cell)
        if value is not None:
            return value
        if column.domain is None:  # otherwise the schema refuses the event
            self._source.note(
                f"column {column.name!r} has {kind.value}, but {cell[:40]!r} on line {line} is text. "
                f"Correct such cells, or keep the column as text with --text {shlex.quote(column.name)}.",
                topic=column.name,
            )
        return cell

    def _number(self, column: Column, cell: str) -> int | float | None:
        if len(cell) > _NUMBER_LENGTH_MAX or (
            cell[0] in "0+" and not column.domain and _CODE.fullmatch(cell)
        ):
            return None
        if cell.isdecimal():
            return int(cell)
        cell = cell.replace("\u2212", "-")
        if self.decimal is None:
            self.decimal = detect_decimal([cell], self.separator)
            # Semicolons suggest a locale in which 1.234 is over a thousand.
            if AMBIGUOUS_NUMBER.fullmatch(cell) and ("," in cell or self.separator == ";"):
                raise EventError(
                    f"the mark in column {column.name!r} may separate decimals or thousands",
                    seen=cell,
                    remedy="Name the decimal mark with --decimal , or --decimal .",
                )
        mark = self.decimal or "."
        found = _NUMBERS[mark].fullmatch(cell)
        if found is None:
            return None
        text = cell.translate(_TO_PYTHON[mark])
        if not found[3] and not found[4]:
            return int(text)
        number = float(text)
        if column.domain == "integer" and number.is_integer():
            return int(number)
        return number if math.isfinite(number) else None

    def _date(self, cell: str) -> str | None:
        if self.date_format is None:
            return None
        try:
            parsed = datetime.strptime(cell, self.date_format)
        except (ValueError, re.error):
            return None
        has_time = re.search("%[HIXc]", self.date_format)
        return parsed.isoformat().replace("+00:00", "Z") if has_time else parsed.date().isoformat()

    def _note_text(self, column: Column, sample: list[str], number_count: int) -> None:
        """Say so if a text column looks as if it would be compared as numbers or dates."""
        if _LOCAL_DATE.fullmatch(example := sample[0]):
            advice = "To compare them as dates, give their format, for example --date-format %d/%m/%Y."
        elif _UNSORTABLE_TIME.fullmatch(example):
            advice = "To compare them as times, declare the column as a timestamp in a schema."
        elif (number_count + sum(map(bool, map(_QUANTITY.fullmatch, sample)))) * 4 > len(sample):
            example = next(cell for cell in sample if not _is_number(cell))
            advice = "To compare them as numbers, remove units and words."
        else:
            return
        self._source.note(
            f"column {column.name!r} was read as text: it has values like {example[:40]!r}. {advice}",
            topic=column.name,
        )


def _is_number(cell: str) -> bool:
    cell = cell.replace("\u2212", "-")
    # Three points make an IP address more often than a billion.
    return bool(_NUMBERS["."].fullmatch(cell) or (cell.count(".") != 3 and _NUMBERS[","].fullmatch(cell)))
