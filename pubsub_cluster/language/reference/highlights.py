"""Evaluates an expression on one event, and collects the places that decide its result."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache, partial
from typing import Any, NamedTuple, TypeAlias

import msgspec

from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.dialects.search_box import (
    Search,
    WordPredicate,
    check_options,
    predicate_of,
    query_of,
)
from pubsub_cluster.language.dialects.search_query import Group, Query, Words
from pubsub_cluster.language.documents import repair_key
from pubsub_cluster.language.event_tree import DocumentValues, element_values, tree_of, tree_of_document
from pubsub_cluster.language.events import event_reader
from pubsub_cluster.language.expression import (
    WORD_OPERATORS,
    And,
    Atom,
    Expression,
    Not,
    Or,
    Path,
    Quantified,
    full_name,
    with_full_names,
)
from pubsub_cluster.language.places.finders import Finder, finder_of
from pubsub_cluster.language.places.offsets import Span, merged
from pubsub_cluster.language.places.text import Text
from pubsub_cluster.language.places.words import word_finder
from pubsub_cluster.language.reference.naive import Values, compile_expression
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.values import Value

FINDERS_KEPT_MAX, KEPT_PATTERN_LENGTH_MAX = 16_384, 40
_STEP = "highlighting"


class Highlight(msgspec.Struct, frozen=True, gc=False):
    """A place in an event that made an expression match.

    Attributes
    ----------
    attribute : str
        The name that expressions use, such as ``comments.text``.
    start, end : int
        The place is ``value[start:end]`` of the original string.
    path : tuple of str and int
        The keys and list positions that lead to that string, such as ``("comments", 2, "text")``.
    """

    attribute: str
    start: int
    end: int
    path: Path


class _String(NamedTuple):
    number: int
    attribute: str
    path: Path
    canonical: Value
    text: Text


class _Scope(NamedTuple):
    """An event, or an element of one. `numbers` has the same structure, with each string's number."""

    values: Values
    numbers: Values
    strings: dict[str | None, list[_String]]  # by attribute; None has all


_Names: TypeAlias = tuple[str | None, ...]
_Places: TypeAlias = list[tuple[int, Sequence[Span]]]
Marker: TypeAlias = Callable[[_Scope, _Places], bool]
"""Returns whether an expression has the wanted truth, and only then adds its places, by string."""


class Document:
    """An event whose texts are read at most once. Raises `EventError` if it is not valid."""

    def __init__(self, event: Any, schema: Schema, limits: Limits) -> None:
        self._reader = event_reader(schema, limits)
        values, numbers = self._reader.flatten(event), DocumentValues()
        tree_of(values)  # now, because the caller may change the event later
        self._strings: list[_String] = []
        numbered = self._numbered(event, ())
        numbers.build_tree = lambda: tree_of_document(numbered, lambda _, number: number)
        self._scope = _Scope(values, numbers, _by_attribute(self._strings))

    def _numbered(self, value: Any, path: Path) -> Any:
        if isinstance(value, dict):
            return {key: self._numbered(one, (*path, key)) for key, one in value.items()}
        if isinstance(value, list | tuple):
            return [self._numbered(one, (*path, at)) for at, one in enumerate(value)]
        if not isinstance(value, str):
            return None if value is None else -1
        name = repair_key(full_name(path))
        canonical = self._reader.scalar(name, value)
        text = Text(canonical if isinstance(canonical, str) else value)
        self._strings.append(_String(len(self._strings), name, path, canonical, text))
        return len(self._strings) - 1

    def highlights(self, markers: Iterable[Marker]) -> list[Highlight]:
        """Return the places of those expressions that match, in the event's order and without overlaps."""
        places: _Places = []
        for marker in markers:
            marker(self._scope, places)
        by_string: dict[int, list[Span]] = {}
        for number, spans in places:
            by_string.setdefault(number, []).extend(spans)
        found = []
        for number in sorted(by_string):
            _, attribute, path, _, _ = self._strings[number]
            found += [Highlight(attribute, start, end, path) for start, end in merged(by_string[number])]
        return found


def _by_attribute(strings: list[_String]) -> dict[str | None, list[_String]]:
    found: dict[str | None, list[_String]] = {None: strings}
    for one in strings:
        found.setdefault(one.attribute, []).append(one)
    return found


def marker_of(node: Expression, schema: Schema, scope: str | None = None, wanted: bool = True) -> Marker:
    """Compile a well-formed expression; raises as `compile_expression` does."""
    check_deadline(_STEP)
    if isinstance(node, Atom):
        return _atom_marker(with_full_names(node, scope), schema, wanted)
    if isinstance(node, Not):
        marker = marker_of(node.child, schema, scope, not wanted)
        return _unmarked(marker) if isinstance(node.child, Not) else marker
    if isinstance(node, And | Or):
        markers = [marker_of(child, schema, scope, wanted) for child in node.children]
        return partial(_all if isinstance(node, And) is wanted else _any, markers)
    test = compile_expression(node, schema, scope)
    if not isinstance(node, Quantified):
        return lambda within, _: test(within.values) is wanted
    inner = marker_of(node.condition, schema, full_name(node.path, scope), wanted)

    def mark(within: _Scope, places: _Places) -> bool:
        own: _Places = []
        results = [inner(element, own) for element in _elements(within, node.path, scope)]
        if is_wanted := (all if node.every is wanted else any)(results):
            places += own
        return is_wanted

    return mark


def search_marker(search: Search) -> Marker:
    """Return `marker_of` a short search's tree, for the default schema and limits, without building it."""
    return _query_marker(query_of(search), search, _checked_fields(search.fields, search.stemmed), True)


@lru_cache(64)
def _checked_fields(fields: tuple[str, ...] | None, stemmed: str | None) -> _Names:
    check_options(Search("", fields, stemmed), DEFAULT_LIMITS)
    return tuple(dict.fromkeys(fields)) if fields else (None,)


def _query_marker(query: Query, search: Search, fields: _Names, wanted: bool) -> Marker:
    check_deadline(_STEP)
    if isinstance(query, Words):
        return _word_marker((query.field,) if query.field else fields, predicate_of(query, search), wanted)
    if query.operator != "NOT":
        markers = [_query_marker(one, search, fields, wanted) for one in query.operands]
        return partial(_all if (query.operator == "AND") is wanted else _any, markers)
    (operand,) = query.operands
    marker = _query_marker(operand, search, fields, not wanted)
    return _unmarked(marker) if isinstance(operand, Group) and operand.operator == "NOT" else marker


def _unmarked(marker: Marker) -> Marker:
    """Drop the places of a double negation, which is a search's side condition, such as capitals."""
    return lambda within, _: marker(within, [])


def _all(markers: list[Marker], within: _Scope, places: _Places) -> bool:
    count = len(places)
    for marker in markers:
        if not marker(within, places):
            del places[count:]
            return False
    return True


def _any(markers: list[Marker], within: _Scope, places: _Places) -> bool:
    is_found = False
    for marker in markers:  # every alternative that holds is a reason
        is_found |= marker(within, places)
    return is_found


def _elements(within: _Scope, path: Path, scope: str | None) -> Iterator[_Scope]:
    known: dict[Value, _String] = {one.number: one for one in within.strings[None]}
    each = element_values(within.values, path, scope), element_values(within.numbers, path, scope)
    for values, numbers in zip(*each, strict=True):
        strings = [known[one] for some in numbers.values() for one in some if one in known]
        yield _Scope(values, numbers, _by_attribute(strings))


def _atom_marker(atom: Atom, schema: Schema, wanted: bool) -> Marker:
    name = atom.attribute
    if atom.operator in WORD_OPERATORS:
        if name is not None and schema.resolve(name) is not None:
            compile_expression(atom, schema)  # refuses a domain other than strings
        predicate = atom.operator, str(atom.value), atom.ignore_case, atom.ignore_accents, atom.stemmed
        return _word_marker((name,), predicate, wanted)
    test = compile_expression(atom, schema)
    find = finder_of(atom) if wanted else None

    def mark(within: _Scope, places: _Places) -> bool:
        check_deadline(_STEP)
        if test(within.values) is not wanted:
            return False
        if find is not None:
            for one in within.strings.get(name, ()):
                if test({one.attribute: (one.canonical,)}):
                    places.append((one.number, list(find(one.text))))
        return True

    return mark


def _word_marker(names: _Names, predicate: WordPredicate, wanted: bool) -> Marker:
    make = _kept_word_marker if len(predicate[1]) <= KEPT_PATTERN_LENGTH_MAX else _new_word_marker
    return make(names, predicate, wanted)


def _new_word_marker(names: _Names, predicate: WordPredicate, wanted: bool) -> Marker:
    return partial(_words, names, word_finder(*predicate), wanted)


def _words(names: _Names, find: Finder, wanted: bool, within: _Scope, places: _Places) -> bool:
    """Decide from the places alone, because the naive matcher would read the text again."""
    is_found = False
    for name in names:
        check_deadline(_STEP)
        for one in within.strings.get(name, ()):
            if type(one.canonical) is str and (spans := list(find(one.text))):
                if not wanted:
                    return False
                places.append((one.number, spans))
                is_found = True
    return is_found is wanted


_kept_word_marker = lru_cache(FINDERS_KEPT_MAX)(_new_word_marker)
