"""Reads the dates of ``valid_from`` and ``valid_until`` from cells, and in the formats that the user gave."""

import re

from pubsub_cluster.base.errors import ExpressionError, WindowError
from pubsub_cluster.language.date_formats import date_advice
from pubsub_cluster.language.record import WINDOW_KEYS
from pubsub_cluster.readers.blocks import object_in
from pubsub_cluster.readers.dates import DateReader
from pubsub_cluster.readers.source import encode_record

_DAY_NUMBER = re.compile(r"\d{5,7}([.,]\d+)?")  # up to 9999-12-31, which often stands for "never"


def with_iso_bounds(line: bytes, dates: DateReader) -> bytes:
    """Return an item with its bounds converted; any other line stays as it is."""
    if not dates.formats or b'"valid_' not in line:
        return line
    item = object_in(line, {})
    texts = {name: item[name] for name in WINDOW_KEYS if isinstance(item.get(name), str)}
    found = {name: date for name, text in texts.items() if (date := dates.iso(text))}
    return encode_record(item | found) if found and "expr" in item else line


def bound_of_cell(key: str, cell: str, is_workbook: bool) -> str:
    """Return a table's cell as a bound. Raises `ExpressionError` for a date that lost its format."""
    if _DAY_NUMBER.fullmatch(cell):  # as microseconds, it would be a moment of 1970
        remedy = "Format the column as dates, or write it like 2026-01-31."
        raise ExpressionError(f"{key} is a spreadsheet's day number", seen=cell, remedy=remedy)
    return cell.removesuffix("T00:00:00") if is_workbook else cell  # pandas shows a date with a time


def advise_format(error: WindowError, is_workbook: bool = False) -> None:
    """Give a remedy that fits a file: for a date in another format, or a workbook's time of day."""
    if is_workbook and error.condition.endswith("has no time zone"):
        error.remedy = f"A date cell has none. Leave out the time, or write text like {error.seen}Z for UTC."
        return
    advice = date_advice([error.seen]) if isinstance(error.seen, str) else None
    # A time of day also needs a zone, which the option cannot add.
    if advice and ("%M" not in advice or "%z" in advice.lower()):
        error.remedy = f"Write it like 2026-01-31, or, where the command has the option, use {advice}."
