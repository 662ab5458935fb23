"""A disabled rule of an AWS export matches nothing, so an unsupported pattern in it must not fail a load."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.dialects import in_dialect
from pubsub_cluster.language.syntax.json_form import expression_from_any


def unless_disabled_and_invalid(
    item: dict[str, Any] | None, on_note: Callable[[str], None] | None
) -> dict[str, Any] | None:
    """Return an exported item; None, with a note, if it is disabled and its pattern would be refused."""
    if item is None or item.get("enabled", True):
        return item
    try:
        expression_from_any(in_dialect(item["expr"], item.get("dialect")))
    except CallerError as error:
        if on_note is not None:
            name = item.get("id", "without a name")
            on_note(f"skipped the disabled rule {name}, whose pattern is refused: {error.condition}.")
        return None
    return item
