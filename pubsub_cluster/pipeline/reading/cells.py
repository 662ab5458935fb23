"""Reads the cells of a row in the standard form (`rows.COLUMNS`) as the parts of a subscription."""

from __future__ import annotations

from typing import Any

import msgspec

from pubsub_cluster.base.errors import ExpressionError, PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.dialects.search_box import translate_search
from pubsub_cluster.language.lint.findings import Finding
from pubsub_cluster.language.record import standard_item
from pubsub_cluster.protocol.batch.payload import DECODE_ERRORS
from pubsub_cluster.readers.rules.queue_column import queue_of_cell

CELL_KEY = "search cell"
"""Spark passes a cell as ``{CELL_KEY: text}``, because a filter with a dialect is read as typed text."""


def item_of_cells(
    name: str | None,
    owner: str | None,
    valid_from: int | None,
    valid_until: int | None,
    metadata: str | None,
    enabled: bool | None,
    queue: str | None,
) -> dict[str, Any]:
    """Return a subscription without its expressions, for `record_of`; raises `CallerError`."""
    item: dict[str, Any] = {"id": name} if owner is None else {"id": name, "owner": owner}
    if (valid_from, valid_until, metadata, enabled) != (None, None, None, None):  # else it is quicker
        item |= {"valid_from": valid_from, "valid_until": valid_until, "enabled": enabled}
        try:
            item["metadata"] = None if metadata is None else msgspec.json.decode(metadata)
        except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
            raise ExpressionError("the metadata is not JSON", seen=str(error)) from None
    if queue is not None:
        item["queue"] = queue_of_cell(queue)
    return standard_item(item)


def expression_bytes(text: str | None) -> bytes:
    """Return the stored JSON bytes of an expression given in JSON or text form."""
    if text is None:
        raise ExpressionError("the expression is missing", remedy='Give it as "expr".')
    if text.lstrip().startswith(("{", '"')):
        return text.strip().encode()
    return msgspec.json.encode(text)


def with_search_read(expression: bytes, limits: Limits) -> tuple[bytes, list[Finding]]:
    """Apply `search_of_cell` to an expression that has `CELL_KEY`; any other stays as it is."""
    if not expression.startswith(b'{"%b":' % CELL_KEY.encode()):
        return expression, []
    try:
        cell = msgspec.json.decode(expression, type=dict[str, str])[CELL_KEY]
    except DECODE_ERRORS:  # a user's cell that only starts like that; compiling refuses it
        return expression, []
    search, findings = search_of_cell(cell, limits)
    return msgspec.json.encode(search), findings


def search_of_cell(cell: str, limits: Limits) -> tuple[dict[str, Any], list[Finding]]:
    """Return the wrapped filter, and a finding if the cell looks like the JSON form but is not valid.

    A column holds typed text and the JSON form alike. Any typed text must stay a valid rule, so a cell counts
    as the JSON form only if it is a valid one.
    """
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
