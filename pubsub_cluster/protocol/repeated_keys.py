"""Refuses a repeated key in JSON rules. A decoder keeps the last value, which may lose or resume a rule.

Repeats within an expression are left alone: in an EventBridge pattern, the last value counts by definition.
"""

import json
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any

from pubsub_cluster.base.errors import ExpressionError

_LISTS = ("Rules", "EventSourceMappings")
_has_escaped_letter = re.compile(rb"\\u00[4-7]").search


class _Object(dict[str, Any]):
    def __init__(self, pairs: list[tuple[str, Any]]) -> None:
        super().__init__(pairs)
        self.pairs = pairs


def refuse_repeated_member(line: bytes, names: Iterable[str]) -> None:
    """Like `refuse_repeated_key`, for one rule with these members. Few valid lines are parsed again."""
    for name in names:
        if line.count(b'"%b"' % name.encode()) > 1:
            return refuse_repeated_key(line)
    return refuse_repeated_key(line) if _has_escaped_letter(line) else None


def refuse_repeated_key(document: bytes) -> None:
    """Raise `ExpressionError` if a rule, a list of rules or a template repeats a key."""
    try:
        root = json.loads(document, object_pairs_hook=_Object)
    except ValueError, RecursionError:
        return  # reported when the rules are read
    for key in _repeated_keys(root):
        raise ExpressionError(
            f"the key {key[:80]!r} occurs twice in one object", remedy="Merge the two, or separate them."
        )


def _repeated_keys(root: Any) -> Iterator[str]:
    yield from _repeats(root)
    for name in _LISTS:
        if isinstance(rules := _member(root, name), list):
            for rule in rules:
                yield from _repeats(rule)
    if isinstance(resources := _member(root, "Resources"), dict):
        yield from _repeats(resources)
        for resource in resources.values():
            properties = _member(resource, "Properties")
            yield from _repeats(resource)
            yield from _repeats(properties)
            yield from _repeats(_member(properties, "Events"))


def _member(value: Any, name: str) -> Any:
    return value.get(name) if isinstance(value, dict) else None


def _repeats(value: Any) -> list[str]:
    if not isinstance(value, _Object) or len(value) == len(value.pairs):
        return []
    counts = Counter(key for key, _ in value.pairs)
    return [key for key, count in counts.items() if count > 1]
