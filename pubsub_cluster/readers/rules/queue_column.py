"""Reads and writes the cells of a table's column ``queue``."""

from typing import Any

import msgspec

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.language.record import name_text
from pubsub_cluster.readers.rules.enabled_column import EMPTY_CELLS


def queue_of_cell(cell: Any) -> Any:
    """Return the ``queue`` of an item for a name, names with commas or a JSON array; None if it is empty."""
    if not isinstance(cell := name_text(cell), str):
        return cell
    if not (text := cell.strip()) or text.lower() in EMPTY_CELLS:
        return None
    if not text.startswith("["):
        return [name.strip() for name in text.split(",")] if "," in text else text
    try:
        return msgspec.json.decode(text, type=list[str])
    except msgspec.MsgspecError, UnicodeError:
        raise ExpressionError(
            "the cell in the column queue is not a JSON array of names",
            seen=text,
            remedy='Write mail,push or ["mail", "push"].',
        ) from None


def cell_of_queue(names: tuple[str, ...]) -> str | None:
    """Return a JSON array, in which a name such as ``null`` cannot pass for an empty cell."""
    return msgspec.json.encode(names).decode() if names else None
