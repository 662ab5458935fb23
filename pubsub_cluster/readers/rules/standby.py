"""Leaves out the disabled copy of an EventBridge rule, as the export of a standby region has it."""

from collections.abc import Iterable, Iterator
from typing import Any, TypeAlias

from pubsub_cluster.language.dialects import dialect_of
from pubsub_cluster.protocol.disabled_rules import is_disabled_rule
from pubsub_cluster.readers.blocks import Block, Note, OnNote

_Entry: TypeAlias = tuple[Block, int, dict[str, Any]]


def without_disabled_copies(entries: Iterable[_Entry], on_note: OnNote) -> Iterator[_Entry]:
    """Yield the entries in order, except disabled rules whose id another EventBridge rule has.

    Such a copy would take the id of the enabled rule, or pause it. That rule may come later, so all entries
    from the first disabled one on are held until the end.
    """
    ids: set[str] = set()
    held: list[tuple[_Entry, bool]] = []
    for entry in entries:
        item, is_disabled = entry[2], False
        is_rule = type(item["expr"]) is dict and dialect_of(item["expr"]) == "eventbridge"
        if is_rule and isinstance(item.get("id"), str) and not (is_disabled := is_disabled_rule(item)):
            ids.add(item["id"])
        if held or is_disabled:
            held.append((entry, is_disabled))
        else:
            yield entry
    for entry, is_disabled in held:
        if is_disabled:
            block, _, item = entry
            if item["id"] in ids:
                on_note(Note(block.path, f"skipped the disabled rule {item['id']}: another rule has its id."))
                continue
            ids.add(item["id"])
        yield entry
