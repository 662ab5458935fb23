"""Reads a search from the column ``expr`` of a table, which holds typed text and the JSON form alike.

Any typed text must stay a valid rule, so a cell counts as the JSON form only if it is a valid one.
"""

from __future__ import annotations

from typing import Any

import msgspec

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.dialects.search_box import translate_search
from pubsub_cluster.language.lint.findings import Finding
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS

CELL_KEY = "search cell"
"""Spark passes a cell as ``{CELL_KEY: text}``, because a filter with a dialect is read as typed text."""


def search_of_cell(cell: str, limits: Limits) -> tuple[dict[str, Any], list[Finding]]:
    """Return the wrapped filter, and a finding if the cell looks like the JSON form but is not valid."""
    typed = {"dialect": "search", "filter": cell}
    if not (cell.lstrip().startswith("{") and '"text"' in cell):
        return typed, []
    try:
        given = msgspec.json.decode(cell)
        translate_search(given, limits)
    except (PubSubError, UnicodeEncodeError, *DECODE_ERRORS) as error:
        message = f"this is searched for as typed text, because it is no valid search in JSON form: {error}"
        return typed, [Finding("search_as_text", message)]
    return typed | {"filter": given}, []


def marked_cell(expression: bytes) -> str | None:
    """Return the cell in an expression that has `CELL_KEY`, or None for any other expression."""
    if not expression.startswith(b'{"%b":' % CELL_KEY.encode()):
        return None
    return msgspec.json.decode(expression, type=dict[str, str])[CELL_KEY]
