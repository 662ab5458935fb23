"""Keeps the meaning of searches that were stored up to 0.8.0, when three options had other defaults.

Such a search gets one more member, which states its old default. All other bytes stay as they are, so that
`unstated` can undo the change. That matters because the state of an alert has a checksum of its rule, and a
different checksum would repeat the alert.
"""

import re
from collections.abc import Iterator
from typing import Any

import msgspec

from pubsub_cluster.language.dialects.search_tokens import QUOTES

_SIMPLE, _STEMMED_QUOTES, _CAPITALS = b'"syntax":"simple"', b'"exact_quotes":false', b'"match_case":true'
_OLD_DEFAULTS = re.compile(rb"\{(?:(?:%b|%b|%b),)+" % (_SIMPLE, _STEMMED_QUOTES, _CAPITALS))
_FORMER_STRING = re.compile(rb'\{"text":("(?:[^"\\]|\\.)*"),%b\}' % _SIMPLE)
_FILTER_KEY = b'"filter"'
_decode = msgspec.json.decode
_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
_items = msgspec.json.Decoder(list[msgspec.Raw]).decode


def may_have_search(data: bytes) -> bool:
    """Return False for most bytes that contain no search in JSON form."""
    return b'"search"' in data or b"\\u00" in data


def with_old_defaults(expression: bytes) -> bytes:
    """Return an expression of 0.8.0 or earlier, so that it means the same today."""
    if not may_have_search(expression):
        return expression
    try:
        searches = dict(_searches_in(expression))
    except msgspec.MsgspecError, ValueError, RecursionError:  # compiling it reports the fault
        return expression
    for node, given in searches.items():
        at = node.index(given, node.find(_FILTER_KEY) + len(_FILTER_KEY))
        expression = expression.replace(node, node[:at] + _stated(given) + node[at + len(given) :])
    return expression


def _searches_in(expression: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield each search with its filter, both as they are spelt."""
    pending = [expression.strip()]
    while pending:
        node = pending.pop()
        if node.startswith(b"["):
            pending += filter(may_have_search, map(bytes, _items(node)))
        elif node.startswith(b"{"):
            members = _members(node)
            if "dialect" not in members:
                pending += [bytes(members[key]) for key in ("and", "or", "not", "where") if key in members]
            elif _decode(members["dialect"]) == "search" and "filter" in members:
                yield node, bytes(members["filter"])


def _stated(given: bytes) -> bytes:
    if not given.startswith(b"{"):
        return b'{"text":%b,%b}' % (given, _SIMPLE)
    member = _missing_member(_decode(given))
    return b"{%b,%b" % (member, given[1:]) if member else given


def _missing_member(options: dict[str, Any]) -> bytes | None:
    if "syntax" not in options:
        return _SIMPLE  # it implies the other two
    if options["syntax"] == "simple" or set(QUOTES).isdisjoint(options.get("text", "")):
        return None
    if "exact_quotes" not in options:
        return _STEMMED_QUOTES
    return _CAPITALS if options["exact_quotes"] and "match_case" not in options else None


def unstated(expressions: list[bytes]) -> list[bytes]:
    """Return expressions without what `with_old_defaults` adds. Use them only for checksums."""
    joined = b"".join(expressions)
    if not any(member in joined for member in (_SIMPLE, _STEMMED_QUOTES, _CAPITALS)):
        return expressions
    return [_OLD_DEFAULTS.sub(b"{", _FORMER_STRING.sub(rb"\1", one)) for one in expressions]
