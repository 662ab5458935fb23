"""Detects how a CSV file was saved: encoding, separator and title rows.

`csv.Sniffer` is not used because title rows and decimal commas mislead it.
"""

from __future__ import annotations

import contextlib
import csv
import io
import re
from dataclasses import dataclass, replace
from itertools import islice
from typing import NamedTuple

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.readers.encodings import detect_encoding

SAMPLE_SIZE_BYTES = 1 << 18
SAMPLE_ROWS = 200
SEPARATORS = "\t;,|"
REGULAR_SHARE_MIN = 0.8

_VALUE = re.compile(r"[-+]?\d[-+\d.,:/ TZ]*")
_EXCEL_HINT = re.compile(r'"?sep=(.)"?\r?\n', re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class CsvDialect:
    """The layout of a CSV file. Fields are quoted with ``"``, which is doubled inside them.

    Attributes
    ----------
    encoding : str
        A Python codec; ``cp1252`` is a guess for anything that is not Unicode.
    separator : str
    header_line, data_line : int
        The first line of the header and the line after it, from 1.
    columns : tuple of str
        Trimmed names; empty for an unnamed column.
    sample : list of list of str
        The trimmed cells of the first rows below the header.
    is_padded : bool
        A space follows each separator.
    is_regular : bool
        There are several columns, and nearly all rows have as many as the header.
    has_names : bool
        False if the header has numbers or dates, and so is probably data.
    """

    encoding: str
    separator: str
    header_line: int
    data_line: int
    columns: tuple[str, ...]
    sample: list[list[str]]
    is_padded: bool
    is_regular: bool
    has_names: bool


class Row(NamedTuple):
    """The cells of a row, its first line, and the line after it."""

    line: int
    next_line: int
    cells: list[str]


def detect_dialect(
    sample: bytes,
    *,
    encoding: str | None = None,
    separator: str | None = None,
    header_line: int | None = None,
) -> CsvDialect:
    """Detect the dialect from a file's first `SAMPLE_SIZE_BYTES`; the other arguments override detection.

    Raises
    ------
    EventError
        The sample has no row that could be the header.
    """
    encoding = encoding or detect_encoding(sample)
    text = sample.decode(encoding, "replace").removeprefix("\ufeff")
    if len(sample) >= SAMPLE_SIZE_BYTES:
        text = text[: text.rfind("\n") + 1] or text
    first_line = header_line or 1
    if hint := _EXCEL_HINT.match(text):
        separator, first_line = separator or hint[1], max(first_line, 2)
    lines = io.StringIO(text, newline="").readlines()
    candidates = separator or [each for each in SEPARATORS if each in text] or ","
    tables = {each: _rows(lines, each, first_line) for each in candidates}
    separator = max(tables, key=lambda each: _score(tables[each]))
    rows = tables[separator]
    if not rows:
        raise EventError("the CSV file has no header", remedy="Check the file and --header-line.")
    found = dialect_of_rows(rows, separator, has_header_first=header_line is not None)
    is_padded = 0 < len(found.columns) - 1 <= lines[found.header_line - 1].count(f"{separator} ")
    return replace(found, encoding=encoding, is_padded=is_padded)


def dialect_of_rows(rows: list[Row], separator: str, has_header_first: bool) -> CsvDialect:
    """Find the header among the first rows of a table that are not empty."""
    header, *body = rows if has_header_first else rows[_header_idx(rows) :]
    width = len(header.cells)
    regular_count = sum(len(row.cells) == width for row in body)
    return CsvDialect(
        "utf-8",
        separator,
        header.line,
        header.next_line,
        tuple(map(str, header.cells)),
        [row.cells for row in body],
        is_padded=False,
        is_regular=width > 1 and regular_count >= int(REGULAR_SHARE_MIN * len(body) + 0.5),
        has_names=has_header_first or _is_names(header),
    )


def _rows(lines: list[str], separator: str, first_line: int) -> list[Row]:
    """Parse the first rows, leaving out empty ones."""
    reader = csv.reader(lines[first_line - 1 :], delimiter=separator, skipinitialspace=True)
    rows, line = [], first_line
    with contextlib.suppress(csv.Error):  # a huge field ends the sample
        for cells in islice(reader, SAMPLE_ROWS):
            row = Row(line, first_line + reader.line_num, [cell.strip() for cell in cells])
            if any(row.cells):
                rows.append(row)
            line = row.next_line
    return rows


def _score(rows: list[Row]) -> tuple[bool, int, int]:
    """Rate a separator: it should split a header, and many rows into as many fields."""
    if not rows:
        return False, 0, 0
    header = rows[_header_idx(rows)]
    width = len(header.cells)
    return width > 1, sum(len(row.cells) == width for row in rows), width


def _header_idx(rows: list[Row]) -> int:
    """Find the first row that names nearly all the columns in use below it; titles are narrower."""
    filled = [{i for i, cell in enumerate(row.cells) if cell} for row in rows]
    for i, row in enumerate(rows[:-1]):
        # The first column may be an index without a name, as pandas writes it.
        named = filled[i] | {0}
        below = filled[i + 1 :]
        covered_count = sum(cells <= named for cells in below)
        widest = max(map(len, below))
        is_wide = len(filled[i]) * 3 >= widest * 2
        # Export details end with an empty row, and may outnumber the rows of a short table.
        is_preamble = not is_wide and any(
            len(filled[j]) == widest and rows[j].line > rows[j - 1].next_line and _is_names(rows[j])
            for j in range(i + 1, len(rows))
        )
        if covered_count * 2 > len(below) and not is_preamble:
            return i if _is_names(row) else _widest_names_idx(rows, filled, i)
    return _widest_names_idx(rows, filled, max(len(rows) - 2, 0))


def _widest_names_idx(rows: list[Row], filled: list[set[int]], last_idx: int) -> int:
    return max(range(last_idx + 1), key=lambda i: (len(filled[i]) > 1 and _is_names(rows[i]), len(filled[i])))


def _is_names(row: Row) -> bool:
    return not any(map(_VALUE.fullmatch, row.cells))
