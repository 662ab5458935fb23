"""A disabled rule of an AWS export matches nothing, so it must not make a load or a check fail."""

from collections.abc import Callable, Mapping
from typing import Any

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.dialects import in_dialect
from pubsub_cluster.language.syntax.json_form import expression_from_any


def is_disabled_rule(item: Mapping[str, Any]) -> bool:
    """Return whether an item is an EventBridge rule whose state is ``DISABLED``."""
    if item.get("enabled") is not False:
        return False
    return isinstance(metadata := item.get("metadata"), dict) and metadata.get("State") == "DISABLED"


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
