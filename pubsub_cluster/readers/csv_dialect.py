"""Detects how a CSV file was saved: its separator, and the lines above its header.

`csv.Sniffer` is not used because title rows and decimal commas mislead it.
"""

import contextlib
import io
import re
from collections import Counter
from dataclasses import dataclass, replace
from typing import NamedTuple

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.readers.csv_quotes import Splitter, csv
from pubsub_cluster.readers.options import ReadOptions

SAMPLE_SIZE_BYTES = 1 << 18
SAMPLE_ROWS = 200
SEPARATORS = "\t;,|"
REGULAR_SHARE_MIN = 0.8
NOTE_ROWS_MAX = 30

_VALUE = re.compile(r"[-+]?\d[-+\d.,:/ TZ]*")
_NO_NAME = re.compile(r"(?i)\W*(n/?a|nan|null|none|\\N)?")
_UNIT = re.compile(r"[\[(]\D[^\])]{0,20}[\])]|[^\d#\s]{1,4}(/\D{1,3}\d?)?")
_EXCEL_HINT = re.compile(r'"?sep=(.)"?\r?\n', re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class CsvDialect:
    """The layout of a CSV file.

    Attributes
    ----------
    separator : str
    header_line, data_line : int
        The first line of the header and the line after it, from 1.
    columns : tuple of str
        Trimmed names; empty for an unnamed column.
    titles : list of str
        The cells above the header.
    sample : list of list of str
        The trimmed cells of the first rows below the header.
    is_padded : bool
        A space follows each separator.
    is_regular : bool
        There are several columns, and nearly all rows have as many as the header.
    has_names : bool
        False if the header has numbers or dates, and so is probably data.
    rival_line, units_line : int
        A later line that may as well be the header, and a line of units that ends the header; or 0.
    """

    separator: str
    header_line: int
    data_line: int
    columns: tuple[str, ...]
    titles: list[str]
    sample: list[list[str]]
    is_padded: bool
    is_regular: bool
    has_names: bool
    rival_line: int = 0
    units_line: int = 0


class Row(NamedTuple):
    """The cells of a row, its first line, and the line after it."""

    line: int
    next_line: int
    cells: list[str]


def detect_dialect(sample: bytes, options: ReadOptions) -> CsvDialect:
    """Detect the dialect from the first `SAMPLE_SIZE_BYTES` of UTF-8, as far as the options leave it open.

    Raises
    ------
    EventError
        The sample has no row that could be the header.
    """
    text = sample.decode(errors="replace").replace("\0", "")  # rows with zeros are refused later
    if len(sample) >= SAMPLE_SIZE_BYTES:
        text = text[: text.rfind("\n") + 1] or text
    separator, header_line = options.separator, options.header_line
    first_line = header_line or 1
    if hint := _EXCEL_HINT.match(text):
        separator, first_line = separator or hint[1], max(first_line, 2)
    lines = io.StringIO(text, newline="").readlines()
    candidates = separator or [each for each in SEPARATORS if each in text] or ","
    tables = {each: _rows(lines, Splitter(each, 0, True, options.quotes), first_line) for each in candidates}
    separator = _best_separator(tables, has_header_first=header_line is not None)
    rows = tables[separator]
    if not rows:
        raise EventError("the CSV file has no header", remedy="Check the file and --header-line.")
    found = dialect_of_rows(rows, separator, has_header_first=header_line is not None)
    is_padded = 0 < len(found.columns) - 1 <= lines[found.header_line - 1].count(f"{separator} ")
    return replace(found, is_padded=is_padded)


def dialect_of_rows(rows: list[Row], separator: str, has_header_first: bool) -> CsvDialect:
    """Find the header among the first rows of a table that are not empty."""
    header_idx, rival_line = (0, 0) if has_header_first else _header_place(rows)
    header, *body = rows[header_idx:]
    units = body.pop(0) if body and _is_units(body[0], body[1:NOTE_ROWS_MAX]) else None
    width = len(header.cells)
    regular_count = sum(len(row.cells) >= width and not any(row.cells[width:]) for row in body)
    return CsvDialect(
        separator,
        header.line,
        (units or header).next_line,
        tuple(map(str, header.cells)),
        [cell for row in rows[:header_idx] for cell in row.cells if cell],
        [row.cells for row in body],
        is_padded=False,
        is_regular=width > 1 and regular_count >= int(REGULAR_SHARE_MIN * len(body) + 0.5),
        has_names=has_header_first or _is_names(header),
        rival_line=rival_line,
        units_line=units.line if units else 0,
    )


def _rows(lines: list[str], splitter: Splitter, line: int) -> list[Row]:
    """Parse the first rows from `line` on, leaving out empty ones."""
    rows: list[Row] = []
    with contextlib.suppress(csv.Error):  # a huge field ends the sample
        while line <= len(lines) and len(rows) < SAMPLE_ROWS:
            reader = splitter.reader(lines[i] for i in range(line - 1, len(lines)))
            cells, count = next(reader), reader.line_num
            if count > 1 and rows:
                text = "".join(lines[line - 1 : line - 1 + min(count, SAMPLE_ROWS)])
                if splitter._replace(width=len(rows[-1].cells)).spans_rows(text):
                    cells, count = lines[line - 1].split(splitter.separator), 1
            if any(cells := [cell.strip() for cell in cells]):
                rows.append(Row(line, line + count, cells))
            line += count
    return rows


def _best_separator(tables: dict[str, list[Row]], has_header_first: bool) -> str:
    """Choose the separator that splits a header, and most rows into no more cells than that has."""
    fitting: dict[str, list[int]] = {}  # lines, because a wrong separator makes several rows of one
    widths: dict[str, int] = {}
    for separator, rows in tables.items():
        below = rows if has_header_first or not rows else rows[_header_place(rows)[0] :]
        if below and (width := len(below[0].cells)) > 1:
            kept = (row for row in below if len(row.cells) > 1 and not any(row.cells[width:]))
            fitting[separator] = [line for row in kept for line in range(row.line, row.next_line)]
            widths[separator] = width
    if not fitting:
        return max(tables, key=lambda each: sum(len(row.cells) == 1 for row in tables[each]))
    # Notes above the table have commas too, so the lines from the last likely header on count first.
    most = max(map(len, fitting.values()))
    likely = [separator for separator, lines in fitting.items() if 2 * len(lines) >= most]
    start = max(fitting[separator][0] for separator in likely)
    stop = min(tables[separator][-1].next_line for separator in likely)

    def score(separator: str) -> tuple[int, int, int]:
        lines = [line for line in fitting[separator] if line < stop]
        return sum(line >= start for line in lines), len(lines), widths[separator]

    return max(likely, key=score)


def _header_place(rows: list[Row]) -> tuple[int, int]:
    """Return the header's index and `CsvDialect.rival_line`. Notes may be as wide as the table."""
    first = _header_idx(rows)
    for i in range(first + 1, min(len(rows) - 1, first + NOTE_ROWS_MAX)):
        row, above, below = rows[i], rows[first:i], rows[i + 1 : i + NOTE_ROWS_MAX]
        width = _filled_count(row)
        if width < max(2, *map(_filled_count, below)) - (not row.cells[0]) or not _is_names(row):
            continue
        if row.cells == above[0].cells:
            break
        typed = _typed_columns(below)
        if any(at >= len(row.cells) or _NO_NAME.fullmatch(row.cells[at]) for at in typed):
            continue
        # Above values, ``#note`` needs no space to be a comment; above words, ``#id,name`` is the header.
        is_note = re.compile(r"#.|.*:$" if typed else r"#[# ]|.*:$").match
        is_apart = row.line > above[-1].next_line and below[0].line == row.next_line
        if all(is_note(each.cells[0]) for each in above) and not is_note(row.cells[0]):
            return i, 0
        if is_apart and not _is_names(above[0]):
            return i, 0
        if typed and not _is_names(below[0]):
            has_like_rows = any(typed <= _value_columns(each) for each in above)
            is_narrow = max(map(_filled_count, above)) < min(map(_filled_count, below))
            if is_narrow or (not has_like_rows and (is_apart or not _is_names(above[0]))):
                return i, 0
            if is_apart:
                return first, row.line
    return first, 0


def _is_units(row: Row, below: list[Row]) -> bool:
    """Return whether a row has only short words or signs, and has them only above numbers and dates."""
    typed = _typed_columns(below) if len(row.cells) > 1 else ()
    filled = {i: cell for i, cell in enumerate(row.cells) if cell.strip("-[]()")}
    has_unit = any(cell in "$€£¥%" or not _NO_NAME.fullmatch(cell) for cell in filled.values())
    return has_unit and all(i in typed and _UNIT.fullmatch(cell) for i, cell in filled.items())


def _typed_columns(rows: list[Row]) -> set[int]:
    counts = Counter(i for row in rows for i in _value_columns(row))
    return {i for i, count in counts.items() if 2 * count > len(rows)}


def _filled_count(row: Row) -> int:
    return sum(map(bool, row.cells))


def _value_columns(row: Row) -> set[int]:
    return {i for i, cell in enumerate(row.cells) if _VALUE.fullmatch(cell)}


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
