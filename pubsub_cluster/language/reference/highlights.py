"""Evaluates an expression on one event, and collects the places that decide its result."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache, partial
from itertools import groupby, islice
from operator import itemgetter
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
from pubsub_cluster.language.event_tree import element_values
from pubsub_cluster.language.events import event_reader
from pubsub_cluster.language.expression import (
    TEXT_OPERATORS,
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
from pubsub_cluster.language.places.event_strings import EventStrings
from pubsub_cluster.language.places.finders import Finder, finder_of
from pubsub_cluster.language.places.offsets import Span, merged
from pubsub_cluster.language.places.passages import Parts
from pubsub_cluster.language.places.words import word_finder
from pubsub_cluster.language.reference.naive import Values, compile_expression
from pubsub_cluster.language.schema import Schema

FINDERS_KEPT_MAX, KEPT_PATTERN_LENGTH_MAX = 16_384, 40
PARTS_MAX, PART_SPANS_MAX = 64, 16  # that an excerpt chooses from
_STEP = "highlighting"
_PLACE_S = 1e-6  # to sort one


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


class Highlights(list[Highlight]):
    """Highlights that also know, by the path of each string, where it has the expression's required parts."""

    def __init__(
        self, highlights: Iterable[Highlight] = (), parts: Mapping[Path, Parts] | None = None
    ) -> None:
        super().__init__(highlights)
        self.parts = parts or {}


class _Scope(NamedTuple):
    """An event, or an element of one. `numbers` has the same structure, with each string's number."""

    values: Values
    numbers: Values
    by_attribute: Mapping[str | None, Sequence[int]]  # the numbers of its strings; None has all
    strings: EventStrings


_Names: TypeAlias = tuple[str | None, ...]
_WORDS, _FILTER, _OPTIONAL = range(3)
_Places: TypeAlias = list[tuple[int, list[tuple[int, Sequence[Span]]]]]
"""For each part of an expression, how much it says about the match, and its spans by string."""
Marker: TypeAlias = Callable[[_Scope, _Places], bool]
"""Returns whether an expression has the wanted truth, and only then adds its places."""


class Document:
    """An event that is read once for any number of expressions. Raises `EventError` if it is not valid."""

    def __init__(self, event: Any, schema: Schema, limits: Limits) -> None:
        self._strings = strings = EventStrings(event, event_reader(schema, limits))
        self._scope = _Scope(strings.values, strings.numbers, strings.by_attribute, strings)

    def highlights(self, markers: Iterable[Marker], count_max: int | None = None) -> Highlights:
        """Return the first places of the expressions that match, in the event's order, without overlaps."""
        places: _Places = []
        for marker in markers:
            marker(self._scope, places)
        parts: dict[Path, Parts] = {}
        return Highlights(list(islice(self._in_order(places, parts), count_max)), parts)

    def _in_order(self, places: _Places, parts: dict[Path, Parts]) -> Iterator[Highlight]:
        """Also fill in `Highlights.parts`."""
        places.sort(key=itemgetter(0))
        by_string: list[tuple[int, int, Sequence[Span]]] = []
        for part, (_, found) in enumerate(places):
            check_deadline(_STEP, _PLACE_S * (len(by_string) + len(found)))
            by_string += [(number, part, some) for number, some in found]
        by_string.sort(key=itemgetter(0))
        for number, own in groupby(by_string, itemgetter(0)):
            attribute, path = self._strings.attributes[number], self._strings.path(number)
            required = parts[path] = {}
            spans: set[Span] = set()  # many terms may have found the same ones
            for _, part, some in own:
                check_deadline(_STEP)
                spans.update(some)
                if some and part < PARTS_MAX and places[part][0] != _OPTIONAL:
                    required.setdefault(part, []).extend(some[:PART_SPANS_MAX])
            check_deadline(_STEP, _PLACE_S * len(spans))
            yield from (Highlight(attribute, start, end, path) for start, end in merged(spans))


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
        each: list[_Places] = []
        results = []
        for element in _elements(within, node.path, scope):
            each.append([])
            results.append(inner(element, each[-1]))
        if is_wanted := (all if node.every is wanted else any)(results):
            places += _of_alternatives(each)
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
    holding: list[_Places] = []
    for marker in markers:  # every alternative that holds is a reason
        own: _Places = []
        if marker(within, own):
            holding.append(own)
    places += holding[0] if len(holding) == 1 else _of_alternatives(holding)
    return bool(holding)


def _of_alternatives(each: list[_Places]) -> _Places:
    """Require only one: any of those that have a single part, or else the one with the fewest."""
    each = sorted(filter(None, each), key=len)
    if single := [one[0] for one in each if len(one) == 1]:
        each[: len(single)] = [
            [(min(rank for rank, _ in single), [one for _, some in single for one in some])]
        ]
    return [(_OPTIONAL if at else rank, found) for at, one in enumerate(each) for rank, found in one]


def _elements(within: _Scope, path: Path, scope: str | None) -> Iterator[_Scope]:
    each = element_values(within.values, path, scope), element_values(within.numbers, path, scope)
    for values, numbers in zip(*each, strict=True):
        own = [one for some in numbers.values() for one in some if type(one) is int and one >= 0]
        by_attribute: dict[str | None, list[int]] = {None: own}
        for number in own:
            by_attribute.setdefault(within.strings.attributes[number], []).append(number)
        yield _Scope(values, numbers, by_attribute, within.strings)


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
            strings, found = within.strings, []
            for number in within.by_attribute.get(name, ()):
                check_deadline(_STEP)
                if test({strings.attributes[number]: (strings.canonical[number],)}):
                    found.append((number, _listed(find(strings.text(number)))))
            if found:
                places.append((_WORDS if atom.operator in TEXT_OPERATORS else _FILTER, found))
        return True

    return mark


def _word_marker(names: _Names, predicate: WordPredicate, wanted: bool) -> Marker:
    make = _kept_word_marker if len(predicate[1]) <= KEPT_PATTERN_LENGTH_MAX else _new_word_marker
    return make(names, predicate, wanted)


def _new_word_marker(names: _Names, predicate: WordPredicate, wanted: bool) -> Marker:
    return partial(_words, names, word_finder(*predicate), wanted)


def _words(names: _Names, find: Finder, wanted: bool, within: _Scope, places: _Places) -> bool:
    """Decide from the places alone, because the naive matcher would read the text again."""
    strings, found = within.strings, []
    for name in names:
        for number in within.by_attribute.get(name, ()):
            check_deadline(_STEP)
            if type(strings.canonical[number]) is str and (spans := _listed(find(strings.text(number)))):
                if not wanted:
                    return False
                found.append((number, spans))
    if found:
        places.append((_WORDS, found))
    return bool(found) is wanted


def _listed(spans: Iterable[Span]) -> Sequence[Span]:
    """Do not copy the list that a text has for a word: every term with that word would hold a copy."""
    return spans if isinstance(spans, list | tuple) else list(spans)


_kept_word_marker = lru_cache(FINDERS_KEPT_MAX)(_new_word_marker)
