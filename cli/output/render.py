"""Tables, numbers and nested results as text for a terminal; pure functions from values to lines."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from pubsub_cluster.system.log_setup import printable as printable

if TYPE_CHECKING:
    from rich.console import Console, ConsoleOptions, RenderResult
    from rich.measure import Measurement

CELL_WIDTH_MAX = 120
COLUMN_WIDTH_MIN = 8
WIDTH_MIN = 40
WIDTH_UNKNOWN = 120
COLUMN_GAP = 2


def number(value: float) -> str:
    """Format a number with thousands separators; floats below 100 get three significant digits."""
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, int):
        return f"{value:,}"
    if value != value or value in (float("inf"), float("-inf")):
        return str(value)
    if abs(value) >= 100:
        return f"{value:,.0f}"
    return f"{value:.3g}"


def counted(count: int, one: str, many: str | None = None) -> str:
    """Return a number with its noun, in the plural (`many`, by default with an s) unless it is 1."""
    return f"{count:,} {one if count == 1 else many or one + 's'}"


def size(size_bytes: float) -> str:
    """Return a size in binary units: ``1.5 GiB``."""
    for unit in ("B", "KiB", "MiB", "GiB"):
        if abs(size_bytes) < 1024:
            return f"{size_bytes:.0f} {unit}" if unit == "B" else f"{size_bytes:.1f} {unit}"
        size_bytes /= 1024
    return f"{size_bytes:.1f} TiB"


def text(value: Any) -> str:
    """Return one cell."""
    if value is None:
        return "-"
    if isinstance(value, bool | int | float):
        return number(value)
    if isinstance(value, list | tuple):
        return ", ".join(text(item) for item in value) or "none"
    return printable(str(value))


def terminal_width() -> int:
    """Return the terminal's width, at least `WIDTH_MIN`, or `WIDTH_UNKNOWN` without a terminal."""
    return max(WIDTH_MIN, shutil.get_terminal_size((WIDTH_UNKNOWN, 24)).columns)


def table(
    headers: Sequence[str],
    rows: Sequence[Sequence[Any]],
    indent: str = "  ",
    width_max: int | None = None,
) -> str:
    """Return rows under headers; columns of numbers are set to the right.

    Parameters
    ----------
    headers : sequence of str
    rows : sequence of sequences
        As many cells as headers each.
    width_max : int, optional
        Cells of text are shortened, the widest first, until a line fits into so many characters; where it
        does not all the same, each row becomes a block of lines, one for each column.
    """
    from rich.cells import cell_len
    from rich.console import Console
    from rich.rule import Rule
    from rich.table import Column, Table

    headers = [printable(header) for header in headers]
    cells = [[shorten(text(cell), CELL_WIDTH_MAX) for cell in row] for row in rows]
    numeric = [_is_numeric([row[i] for row in rows]) for i in range(len(headers))]
    widths = [max(1, *map(cell_len, column)) for column in zip(headers, *cells, strict=True)]
    gaps = COLUMN_GAP * (len(headers) - 1)
    width = sum(widths) + gaps
    if width_max is not None:
        width = width_max - len(indent)
        least = [full if numeric[i] else min(full, COLUMN_WIDTH_MIN) for i, full in enumerate(widths)]
        if sum(least) + gaps > width and cells:
            return _stacked(headers, cells, indent, width_max)
    columns = [Column(justify="right", no_wrap=True) if is_number else Column() for is_number in numeric]
    grid = Table.grid(*columns, padding=(0, COLUMN_GAP, 0, 0))
    grid.add_row(*map(_Cell, headers))
    grid.add_row(*[Rule(characters="-")] * len(headers))
    for row in cells:
        grid.add_row(*map(_Cell, row))
    lines = Console(width=width, height=1).render_lines(grid, pad=False)
    return "\n".join(indent + "".join(part.text for part in line).rstrip() for line in lines)


class _Cell:
    """A rich renderable of literal text on one line, cut with dots that every encoding can print."""

    def __init__(self, content: str) -> None:
        self._content = content

    def __rich_measure__(self, console: Console, options: ConsoleOptions) -> Measurement:
        from rich.cells import cell_len
        from rich.measure import Measurement

        return Measurement(1, max(1, cell_len(self._content)))

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        from rich.segment import Segment

        shown = shorten(self._content, options.max_width)
        yield Segment(shown.rjust(options.max_width) if options.justify == "right" else shown)


def _stacked(headers: Sequence[str], rows: Sequence[Sequence[str]], indent: str, width_max: int) -> str:
    """Return a block of lines for each row: the names of the columns, and beside them the cells."""
    width = max(map(len, headers))
    room = max(width_max - len(indent) - width - 2, COLUMN_WIDTH_MIN)
    blocks = [
        [f"{indent}{name:<{width}}  {shorten(cell, room)}" for name, cell in zip(headers, row, strict=True)]
        for row in rows
    ]
    return "\n\n".join(map("\n".join, blocks))


def shorten(line: str, width_max: int) -> str:
    """Truncate a line to `width_max` with an ellipsis."""
    from rich.cells import cell_len, set_cell_size

    return line if cell_len(line) <= width_max else set_cell_size(line, width_max - 3) + "..."


def fields(pairs: dict[str, Any], indent: str = "  ", are_words: bool = True) -> str:
    """Return aligned ``name  value`` lines; `are_words` turns underscores in names into spaces."""
    width = max((len(name) for name in pairs), default=0)
    return "\n".join(
        f"{indent}{label(name) if are_words else name:<{width}}  {text(_named(name, value))}"
        for name, value in pairs.items()
    )


def label(name: str) -> str:
    """Return a field name as words."""
    return printable(name.replace("_", " "))


def nested(value: dict[str, Any], indent: str = "  ") -> str:
    """Return a nested result: plain fields first, then one block for each object or list of objects."""
    plain = {name: item for name, item in value.items() if not _is_block(item)}
    blocks = [fields(plain, indent)] if plain else []
    for name, item in value.items():
        if not _is_block(item) or not item:
            continue
        body = nested(item, indent + "  ") if isinstance(item, dict) else _records(item, indent + "  ")
        blocks.append(f"{indent}{label(name)}\n{body}")
    return "\n\n".join(blocks)


def _records(items: list[dict[str, Any]], indent: str) -> str:
    names = list(dict.fromkeys(name for item in items for name in item))
    rows = [[_named(name, item.get(name)) for name in names] for item in items]
    return table([label(name) for name in names], rows, indent, terminal_width())


def _named(name: str, value: Any) -> Any:
    """Prepare a value for display; a process id gets no thousands separators."""
    if name == "pid" and value is not None:
        return str(value)
    if isinstance(value, dict):
        return " ".join(f"{name}={text(item)}" for name, item in value.items())
    return value


def _is_block(value: Any) -> bool:
    return isinstance(value, dict) or (
        isinstance(value, list) and bool(value) and all(isinstance(item, dict) for item in value)
    )


def _is_numeric(column: Sequence[Any]) -> bool:
    known = [cell for cell in column if cell is not None]
    return bool(known) and all(isinstance(cell, int | float) and not isinstance(cell, bool) for cell in known)
