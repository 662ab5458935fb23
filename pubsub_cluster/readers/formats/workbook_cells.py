"""Converts a cell of openpyxl to text, so that a sheet can be read like a CSV file.

The stored value alone does not say what the user sees. The number format decides whether a date has a time of
day, and whether a code has leading zeros. Numbers keep only the digits that Excel itself would show.
"""

from __future__ import annotations

import datetime
import re
from functools import lru_cache
from typing import Any

from openpyxl.utils.datetime import from_excel
from openpyxl.utils.escape import unescape

from pubsub_cluster.language.documents import repair_text
from pubsub_cluster.readers.formats.csv_cells import NumberCell

SIGNIFICANT_DIGITS = 15
"""Excel shows and exports no more, so ``=3*1.1`` is 3.3."""

# The built-in East Asian and Thai formats of dates and times (ECMA-376, numFmt), which openpyxl lacks.
_LOCAL_FORMATS = {
    **dict.fromkeys((*range(27, 37), *range(50, 59), *range(71, 75), 78, 80, 81), "d"),
    **dict.fromkeys((32, 33, 75, 76, 77), "h"),
    79: "[h]",
}
_LITERAL = re.compile(r'"[^"]*"|[\\_*].|\[[^\[\]]*\]')
_ZERO_PADDED = re.compile(r"00[-0 ]*")


def cell_text(cell: Any, epoch: datetime.datetime) -> str:
    """Return the text of a cell with a value; raise `OverflowError` for a date outside the calendar."""
    value = cell.value
    if isinstance(value, str):
        if "_x" not in value:
            return value
        # Escapes such as _x000D_ stand for UTF-16 code units.
        return repair_text(unescape(value))
    if isinstance(value, bool):
        return str(value).lower()
    code = ""
    if cell.has_style:
        code = _LOCAL_FORMATS.get(cell.style_array.numFmtId, "")
        if code and not cell.is_date:
            value = from_excel(value, epoch, timedelta=code == "[h]")
    has_hours, padding = _meaning(code or (cell.number_format if cell.has_style else ""))
    if isinstance(value, int | float):
        return _number(value, padding)
    if isinstance(value, datetime.timedelta):
        minutes, seconds = divmod(round(abs(total_s := value.total_seconds())), 60)
        return f"{'-' * (total_s <= -0.5)}{minutes // 60}:{minutes % 60:02}:{seconds:02}"
    if isinstance(value, datetime.datetime) and value.time() == datetime.time() and not has_hours:
        value = value.date()
    return str(value.isoformat())


@lru_cache(maxsize=1024)
def _meaning(code: str) -> tuple[bool, str]:
    """Return whether a number format shows hours, and its padding such as 000-0000."""
    code = code[:255]  # Excel's limit
    plain = code.replace("\\", "")
    has_hours = "h" in _LITERAL.sub("", code.lower()).partition(";")[0]
    return has_hours, plain if _ZERO_PADDED.fullmatch(plain) else ""


def _number(value: int | float, padding: str) -> str:
    if isinstance(value, float):
        if abs(value) < 10**SIGNIFICANT_DIGITS:
            value = float(f"{value:.{SIGNIFICANT_DIGITS}g}")
        if value == int(value) and abs(value) < 2**53:
            value = int(value)
    if padding and isinstance(value, int) and value >= 0:
        digits = list(str(value).zfill(padding.count("0")))
        shown = [digits.pop() if sign == "0" else sign for sign in reversed(padding)]
        return "".join([*digits, *reversed(shown)])
    cell = NumberCell(value)
    cell.number = value
    return cell
