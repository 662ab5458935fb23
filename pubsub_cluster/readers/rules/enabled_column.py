"""Decides whether a table's column ``enabled`` pauses rules, or is metadata such as a date of activation."""

from __future__ import annotations

import itertools
import re
from collections.abc import Container, Iterable, Iterator
from contextlib import suppress
from typing import Any

from pubsub_cluster.base.errors import EventError, ExpressionError
from pubsub_cluster.readers.blocks import Block, Note, OnNote, parse_line
from pubsub_cluster.readers.formats.csv_cells import MISSING
from pubsub_cluster.readers.rules.file_kinds import BOOLEANS

CELL_BOOLEANS = BOOLEANS | {"1.0": True, "0.0": False, "1,0": True, "0,0": False}
"""pandas writes a column of ones and zeros in this way if it has an empty cell."""
EMPTY_CELLS = frozenset(map(str.lower, MISSING)) - {"#n/a"}
"""In lower case. A spreadsheet's error may have replaced a false value, so it is not among them."""

_has_column = re.compile(rb'"enabled"\s*:', re.IGNORECASE).search
_CELL_SHOWN_MAX = 40


def truth_value(cell: Any) -> bool | None:
    """Return what a cell such as ``yes`` or ``0`` means; None if it is no truth value."""
    return CELL_BOOLEANS.get(str(cell).strip().lower())


def is_other_value(cell: Any) -> bool:
    """Return whether a cell is neither empty nor a truth value."""
    return cell is not None and truth_value(cell) is None and str(cell).strip().lower() not in EMPTY_CELLS


def no_switch_reason(cell: Any) -> str:
    """Return the part of a note that explains why the column pauses no rule."""
    return (
        f"{str(cell)[:_CELL_SHOWN_MAX]!r} is not a truth value, so the column enabled pauses no rule. "
        "To pause rules, write only true or false in it."
    )


def odd_cell_error(cell: Any) -> ExpressionError:
    """Return the error for a row of a column that pauses other rules."""
    return ExpressionError(
        "the cell in the column enabled is not a truth value",
        seen=str(cell)[:_CELL_SHOWN_MAX],
        limit="true, false, yes, no, on, off, 1, 0 or an empty cell",
        remedy="Correct it. If the column is not meant to pause rules, rename it.",
    )


def with_enabled_role(
    blocks: Iterable[Block], tables: Container[str], on_note: OnNote
) -> Iterator[tuple[Block, bool]]:
    """Yield each block, and whether its file's column ``enabled`` pauses rules.

    It does unless it has other values than truth values, and no false one. The last row can decide that, so
    the blocks of a table that has the column are held until it is known. `tables` are the names of the
    formats that have columns.
    """
    for path, of_file in itertools.groupby(blocks, lambda block: block.path):
        held: list[Block] = []
        other: tuple[int, Any] | None = None
        has_false = False
        for block in of_file:
            if block.format not in tables:
                yield block, False
                continue
            for number, cell in () if has_false else _cells(block):
                has_false |= truth_value(cell) is False
                if other is None and is_other_value(cell):
                    other = number, cell
            if not has_false and (held or any(map(_has_column, block.lines))):
                held.append(block)
            else:
                yield from zip([*held, block], itertools.repeat(True))
                held = []
        yield from zip(held, itertools.repeat(other is None))
        if other is not None and not has_false:
            on_note(Note(path, f"row {other[0]}: {no_switch_reason(other[1])} It is kept as metadata."))


def _cells(block: Block) -> Iterator[tuple[int, Any]]:
    for number, line in zip(block.numbers, block.lines, strict=True):
        if _has_column(line):
            with suppress(EventError):  # reported when the row is read
                for name, cell in (parse_line(line) or {}).items():
                    if name.lower() == "enabled":
                        yield number, cell
