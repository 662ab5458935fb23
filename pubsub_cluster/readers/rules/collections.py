"""Splits a document that holds several rules into their items."""

from collections.abc import Callable, Iterator
from itertools import starmap
from typing import Any

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.dialects.exports import Collection, collection_of
from pubsub_cluster.protocol.disabled_rules import unless_disabled_and_invalid
from pubsub_cluster.protocol.subscription_lines import read_item
from pubsub_cluster.readers.gaps import page_gap
from pubsub_cluster.readers.rules.cloudformation import has_other_resources, template_items
from pubsub_cluster.readers.rules.parameters import Parameters
from pubsub_cluster.readers.rules.terraform import has_resources, terraform_items
from pubsub_cluster.readers.source import encode_record


def items_of(
    document: dict[str, Any],
    owner: str | None,
    on_note: Callable[[str], None],
    parameters: Parameters | None = None,
) -> Iterator[dict[str, Any] | CallerError | None]:
    """Yield the item or error of each rule in a template or list; None for a skipped one."""
    kind, is_empty = collection_of(document), True
    found: Iterator[Any]
    if kind is Collection.TEMPLATE:
        found = template_items(document, parameters or Parameters(), on_note)
    elif kind is Collection.TERRAFORM:
        found = terraform_items(document, on_note)
    else:
        found = iter(document["Rules" if kind is Collection.RULES else "EventSourceMappings"])
        for gap in filter(None, starmap(page_gap, document.items())):
            on_note(gap)
    for each in found:
        is_empty = False
        try:
            if not isinstance(each, CallerError):
                item = read_item(encode_record(each), owner, on_skip=on_note)
                each = unless_disabled_and_invalid(item, on_note)
            yield each
        except CallerError as error:
            yield error
    if is_empty:
        on_note(f"no rules were found in {kind}.")


def declares_other_things(document: dict[str, Any]) -> bool:
    """Return whether a template or list that gave no rule has other content, and so was not emptied."""
    kind = collection_of(document)
    if kind is Collection.TEMPLATE:
        return has_other_resources(document)
    if kind is Collection.TERRAFORM:
        return has_resources(document)
    return bool(document["Rules" if kind is Collection.RULES else "EventSourceMappings"])
