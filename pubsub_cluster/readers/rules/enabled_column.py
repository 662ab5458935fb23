"""Decides whether a table's column ``enabled`` pauses rules, or is metadata such as a date of activation."""

from __future__ import annotations

import itertools
import re
from collections.abc import Container, Iterable, Iterator
from contextlib import suppress
from typing import Any

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.readers.blocks import Block, Note, OnNote, parse_line
from pubsub_cluster.readers.rules.file_kinds import BOOLEANS

_has_column = re.compile(rb'"enabled"\s*:', re.IGNORECASE).search
_CELL_SHOWN_MAX = 40


def truth_value(cell: Any) -> bool | None:
    """Return what a cell such as ``yes`` or ``0`` means; None if it is no truth value."""
    return BOOLEANS.get(str(cell).strip().lower())


def is_other_value(cell: Any) -> bool:
    """Return whether a cell is neither empty nor a truth value."""
    return cell is not None and truth_value(cell) is None and bool(str(cell).strip())


def no_switch_reason(cell: Any) -> str:
    """Return the part of a note that explains why the column pauses no rule."""
    return (
        f"{str(cell)[:_CELL_SHOWN_MAX]!r} is not a truth value, so the column enabled pauses no rule. "
        "To pause rules, write only true or false in it."
    )


def with_enabled_role(
    blocks: Iterable[Block], tables: Container[str], on_note: OnNote
) -> Iterator[tuple[Block, bool]]:
    """Yield each block, and whether its file's column ``enabled`` has only truth values and empty cells.

    The last row can decide that, so the blocks of a table that has the column are held until it is known.
    `tables` are the names of the formats that have columns.
    """
    held: list[Block] = []
    metadata_paths: set[str] = set()
    for block in blocks:
        if held and block.path != held[0].path:
            yield from zip(held, itertools.repeat(True))
            held = []
        if block.format not in tables or block.path in metadata_paths:
            yield block, False
        elif other := next(_other_values(block), None):
            number, cell = other
            metadata_paths.add(block.path)
            on_note(Note(block.path, f"row {number}: {no_switch_reason(cell)} It is kept as metadata."))
            yield from zip([*held, block], itertools.repeat(False))
            held = []
        elif held or any(map(_has_column, block.lines)):
            held.append(block)
        else:
            yield block, True
    yield from zip(held, itertools.repeat(True))


def _other_values(block: Block) -> Iterator[tuple[int, Any]]:
    for number, line in zip(block.numbers, block.lines, strict=True):
        if _has_column(line):
            with suppress(EventError):  # reported when the row is read
                for name, cell in (parse_line(line) or {}).items():
                    if name.lower() == "enabled" and is_other_value(cell):
                        yield number, cell
