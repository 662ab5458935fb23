"""Numbers as people write them, with a decimal point or comma and with marks between thousands."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable

AMBIGUOUS_NUMBER = re.compile(r"[-+]?[1-9][0-9]{0,2}[.,][0-9]{3}")
"""``1,234`` and ``1.234``: the mark may separate decimals or thousands."""
MARK_NAMES = {".": "point", ",": "comma"}
NUMBER_LENGTH_MAX = 400

_GROUPING = " '\u00a0\u202f\u2019"
_NUMBERS = {
    mark: re.compile(
        rf"[-+]?(?=[{mark}]?\d)(\d*|[1-9]\d{{0,2}}([{other}{_GROUPING}]\d{{3}})+)([{mark}]\d*)?([eE][-+]?\d+)?"
    )
    for mark, other in (".,", ",.")
}
_TO_PYTHON = {mark: str.maketrans(mark, ".", other + _GROUPING) for mark, other in (".,", ",.")}


def parse_number(cell: str, mark: str) -> int | float | None:
    """Return the number that `cell` is with this decimal mark, or None."""
    cell = cell.replace("\u2212", "-")
    if len(cell) > NUMBER_LENGTH_MAX or (found := _NUMBERS[mark].fullmatch(cell)) is None:
        return None
    text = cell.translate(_TO_PYTHON[mark])
    return float(text) if found[3] or found[4] else int(text)


def marks_of(cell: str) -> str:
    """Return the decimal marks with which `cell` is a number."""
    cell = cell.replace("\u2212", "-")
    point = "." if _NUMBERS["."].fullmatch(cell) else ""
    # Three points make an IP address more often than a billion.
    return f"{point}," if cell.count(".") != 3 and _NUMBERS[","].fullmatch(cell) else point


def detect_decimal(cells: Iterable[str], separator: str) -> str | None:
    """Return the decimal mark that most unambiguous numbers use; None if there is no majority."""
    votes = Counter(marks_of(cell) for cell in cells if "." in cell or "," in cell)
    if votes["."] == votes[","]:
        # Between commas, a quoted "1,2" is more likely a list than a reason to read 1.5 as text.
        return "." if votes["."] and separator == "," else None
    return "." if votes["."] > votes[","] else ","
