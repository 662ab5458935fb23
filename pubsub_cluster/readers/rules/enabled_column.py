"""Reads the cells of a table's column ``enabled``."""

from typing import Any

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.readers.formats.csv_cells import MISSING
from pubsub_cluster.readers.truth_values import TRUTH_VALUES

EMPTY_CELLS = frozenset(map(str.lower, MISSING)) - {"#n/a"}
"""In lower case. A spreadsheet's error may have replaced a false value, so it is not among them."""

_CELL_SHOWN_MAX = 40


def is_enabled(cell: Any) -> bool | None:
    """Return what a cell such as ``yes`` or ``0`` means; None if it is empty. Raises `ExpressionError`."""
    word = str(cell).strip().lower()
    if word not in TRUTH_VALUES and cell is not None and word not in EMPTY_CELLS:
        raise ExpressionError(
            "the cell in the column enabled is not a truth value",
            seen=str(cell)[:_CELL_SHOWN_MAX],
            limit="true, false, yes, no, t, f, y, n, on, off, 1, 0 or an empty cell",
            remedy="Correct it. If the column is not meant to pause rules, rename it.",
        )
    return TRUTH_VALUES.get(word)
