"""Finds a repeated key in a JSON document of rules. A decoder keeps the last value, so rules would be lost.

Other repeats are left alone: in an EventBridge pattern, for example, the last value counts by definition.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Container, Iterator
from typing import Any

from pubsub_cluster.language.dialects.exports import Incomplete

_LISTS = ("Rules", "EventSourceMappings")
_KEYS_OF_RULES = frozenset({"Resources", *_LISTS, "Properties", "Events", "expr", "EventPattern", "UUID"})


class _Object(dict[str, Any]):
    def __init__(self, pairs: list[tuple[str, Any]]) -> None:
        super().__init__(pairs)
        self.pairs = pairs


def repeated_key_gap(document: bytes) -> Incomplete | None:
    """Return a note if a repeated key hides a rule of a template or a list, or joins two rules into one."""
    try:
        root = json.loads(document, object_pairs_hook=_Object)
    except (ValueError, RecursionError):
        return None  # reported when the rules are read
    if (key := next(_hiding_keys(root), None)) is None:
        return None
    return Incomplete(
        f"the key {key[:80]!r} occurs twice in one object, and only its last value was read. "
        "Merge the two, or separate them."
    )


def _hiding_keys(root: Any) -> Iterator[str]:
    yield from _repeats(root, _KEYS_OF_RULES)
    for name in _LISTS:
        if isinstance(rules := _member(root, name), list):
            for rule in rules:
                yield from _repeats(rule, _KEYS_OF_RULES)
    if isinstance(resources := _member(root, "Resources"), dict):
        yield from _repeats(resources)
        for resource in resources.values():
            properties = _member(resource, "Properties")
            yield from _repeats(resource, _KEYS_OF_RULES)
            yield from _repeats(properties, _KEYS_OF_RULES)
            yield from _repeats(_member(properties, "Events"))


def _member(value: Any, name: str) -> Any:
    return value.get(name) if isinstance(value, dict) else None


def _repeats(value: Any, among: Container[str] | None = None) -> list[str]:
    if not isinstance(value, _Object) or len(value) == len(value.pairs):
        return []
    counts = Counter(key for key, _ in value.pairs)
    return [key for key, count in counts.items() if count > 1 and (among is None or key in among)]
