"""Reads the cells of a table's column ``enabled``."""

from __future__ import annotations

from typing import Any

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.readers.formats.csv_cells import MISSING
from pubsub_cluster.readers.rules.file_kinds import BOOLEANS

CELL_BOOLEANS = BOOLEANS | {"1.0": True, "0.0": False, "1,0": True, "0,0": False}
"""pandas writes a column of ones and zeros in this way if it has an empty cell."""
EMPTY_CELLS = frozenset(map(str.lower, MISSING)) - {"#n/a"}
"""In lower case. A spreadsheet's error may have replaced a false value, so it is not among them."""

_CELL_SHOWN_MAX = 40


def is_enabled(cell: Any) -> bool | None:
    """Return what a cell such as ``yes`` or ``0`` means; None if it is empty. Raises `ExpressionError`."""
    word = str(cell).strip().lower()
    if word not in CELL_BOOLEANS and cell is not None and word not in EMPTY_CELLS:
        raise ExpressionError(
            "the cell in the column enabled is not a truth value",
            seen=str(cell)[:_CELL_SHOWN_MAX],
            limit="true, false, yes, no, t, f, y, n, on, off, 1, 0 or an empty cell",
            remedy="Correct it. If the column is not meant to pause rules, rename it.",
        )
    return CELL_BOOLEANS.get(word)
