"""Implements `highlight` and `excerpt`, which show a reader the places that made an event match.

Both need only the expression and the event, so a consumer can call them without a cluster. Recent expressions
and events are cached, so that repeated calls need not parse them again.
"""

import html
import re
from collections.abc import Iterable, Iterator
from functools import lru_cache
from itertools import islice
from typing import Any

import msgspec

from pubsub_cluster.base.errors import CallerError, ExpressionError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.calls.changes import expression_json
from pubsub_cluster.language.dialects import in_dialect
from pubsub_cluster.language.dialects.search_box import read_search
from pubsub_cluster.language.expression import Path
from pubsub_cluster.language.places.offsets import Span
from pubsub_cluster.language.places.passages import CONTEXT, PASSAGES, choose_strings, excerpt_pieces
from pubsub_cluster.language.reference.highlights import (
    Document,
    Highlight,
    Highlights,
    Marker,
    marker_of,
    search_marker,
)
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.json_form import expression_from_any

EXPRESSIONS_KEPT_MAX, KEPT_EXPRESSION_BYTES_MAX = 8_192, 1 << 10
EVENTS_KEPT_MAX, KEPT_EVENT_BYTES_MAX = 64, 16 << 10
"""Of larger events only the latest is kept."""
TAG_PATTERN = "^[a-z][a-z0-9-]{0,31}$"


def highlight(
    expression: Any,
    event: dict[str, Any],
    *,
    dialect: str | None = None,
    schema: Schema = EMPTY_SCHEMA,
    limits: Limits = DEFAULT_LIMITS,
) -> list[Highlight]:
    """Return the places in an event's strings that make an expression match; none if it does not match.

    They are in the event's order and do not overlap. Exclusions and failed branches have no places.

    Parameters
    ----------
    expression : str, dict, condition, or a list of them
        As for `subscribe`. A list, such as `QueueItem.expr`, gives the places of all that match.
    event : dict
    dialect : str, optional
        As for `subscribe`.
    schema, limits : optional
        The cluster's, if it declares attributes or has higher limits.

    Raises
    ------
    CallerError
        The expression or the event is not valid.
    """
    if expression is None:
        raise ExpressionError("there is no expression", remedy='Create the queue with include=["expr"].')
    caches = _DEFAULT if schema is EMPTY_SCHEMA and limits is DEFAULT_LIMITS else _caches_of(schema, limits)
    each = expression if isinstance(expression, list) else [expression]
    markers = [caches.marker(in_dialect(one, dialect)) for one in each if one is not None]
    return caches.document(event).highlights(markers)


def excerpt(
    event: dict[str, Any],
    highlights: Iterable[Highlight],
    attribute: str | None = None,
    *,
    tag: str = "mark",
    context: int = CONTEXT,
    passages: int = PASSAGES,
) -> str:
    """Return the sentences around an event's highlights as escaped HTML, with "…" for what is left out.

    Parameters
    ----------
    event : dict
    highlights : iterable of Highlight
        Given the very list that `highlight` returned, each required part of the expression is shown before
        any repetition, and words before filters.
    attribute : str, optional
        Show only this attribute, or its beginning if it has no highlight. By default, all attributes with
        highlights are shown.
    tag : str
        The name of the element around each highlight.
    context : int
        The most characters on each side of a highlight. A text of up to twice as many is shown whole.
    passages : int
        The most passages of one string, and the most strings.
    """
    if not (isinstance(tag, str) and re.fullmatch(TAG_PATTERN, tag)):
        raise CallerError("`tag` is not the name of an element", seen=tag, remedy='Write it like "b".')
    for name, value, least in ("context", context, 0), ("passages", passages, 1):
        if type(value) is not int or value < least:
            raise CallerError(f"`{name}` must be an integer of at least {least}", seen=value)
    shown = [pieces for _, pieces in excerpts_of(event, highlights, attribute, context, passages, passages)]
    if not shown and attribute is not None:
        shown = [excerpt_pieces(text, [], context) for text in islice(_strings(event, f"{attribute}."), 1)]
    return " … ".join(
        "".join(f"<{tag}>{one}</{tag}>" if at % 2 else one for at, one in enumerate(map(html.escape, pieces)))
        for pieces in shown
    )


def excerpts_of(
    event: Any,
    highlights: Iterable[Highlight],
    attribute: str | None,
    context: int,
    passages: int,
    count: int,
) -> Iterator[tuple[str, list[str]]]:
    """Yield the attribute and the `excerpt_pieces` of the `count` strings that best show the match."""
    parts = highlights.parts if isinstance(highlights, Highlights) else {}
    by_path: dict[Path, list[Highlight]] = {}
    for one in highlights:
        if attribute in (None, one.attribute):
            by_path.setdefault(one.path, []).append(one)
    paths = list(by_path)
    for at, own in choose_strings([parts.get(path, {}) for path in paths], count).items():
        for name, text, spans in marked_texts(event, by_path[paths[at]]):
            yield name, excerpt_pieces(text, spans, context, passages, own)


def marked_texts(event: Any, highlights: Iterable[Highlight]) -> Iterator[tuple[str, str, list[Span]]]:
    """Yield the attribute, the text and the spans of each string that has highlights."""
    by_string: dict[tuple[str, Path], list[Span]] = {}
    for one in highlights:
        by_string.setdefault((one.attribute, one.path), []).append((one.start, one.end))
    for (attribute, path), spans in by_string.items():
        text = event
        try:
            for step in path:
                text = text[step]
        except LookupError, TypeError:
            text = None
        if not isinstance(text, str) or max(end for _, end in spans) > len(text):
            remedy = "Pass the event that `highlight` was given."
            raise CallerError("a highlight is outside the event", seen=list(path), remedy=remedy)
        yield attribute, text, spans


def _strings(value: Any, rest: str) -> Iterator[str]:
    """Yield the strings at `rest`, a name with a dot after each key."""
    if isinstance(value, dict):
        for key, member in value.items():
            if rest.startswith(f"{key}."):
                yield from _strings(member, rest.removeprefix(f"{key}."))
    elif isinstance(value, list | tuple):
        for member in value:
            yield from _strings(member, rest)
    elif isinstance(value, str) and not rest:
        yield value


def _is_search(given: Any) -> bool:
    return type(given) is dict and given.keys() == {"dialect", "filter"} and given["dialect"] == "search"


class _Caches:
    """Recent expressions and events. The keys are their contents, because callers may change them."""

    def __init__(self, schema: Schema, limits: Limits) -> None:
        self.schema, self.limits = schema, limits
        self._short, self._long = lru_cache(EXPRESSIONS_KEPT_MAX)(self._marker), lru_cache(16)(self._marker)
        self._documents: dict[bytes, Document] = {}
        self._latest: tuple[bytes, Document] | None = None

    def marker(self, expression: Any) -> Marker:
        data = expression_json(expression)
        return (self._short if len(data) <= KEPT_EXPRESSION_BYTES_MAX else self._long)(data)

    def _marker(self, data: bytes) -> Marker:
        given = msgspec.json.decode(data)
        # The length of a short search bounds the work, so it needs no tree to check against the limits.
        if self is _DEFAULT and len(data) <= KEPT_EXPRESSION_BYTES_MAX and _is_search(given):
            search = read_search(given["filter"])
            if not (search.may_need_point or search.may_have_number):
                return search_marker(search)
        return marker_of(expression_from_any(given, self.limits, self.schema), self.schema)

    def document(self, event: Any) -> Document:
        try:
            key = msgspec.msgpack.encode(event)
        except TypeError, ValueError, OverflowError, RecursionError:
            return Document(event, self.schema, self.limits)
        if (latest := self._latest) is not None and latest[0] == key:
            return latest[1]
        if (document := self._documents.get(key)) is None:
            document = Document(event, self.schema, self.limits)
            if len(self._documents) >= EVENTS_KEPT_MAX:
                self._documents.clear()
            if len(key) <= KEPT_EVENT_BYTES_MAX:
                self._documents[key] = document
        self._latest = key, document
        return document


_DEFAULT = _Caches(EMPTY_SCHEMA, DEFAULT_LIMITS)
_other = [_DEFAULT]


def _caches_of(schema: Schema, limits: Limits) -> _Caches:
    caches = _other[0]
    if (caches.schema, caches.limits) != (schema, limits):
        caches = _other[0] = _Caches(schema, limits)
    return caches
