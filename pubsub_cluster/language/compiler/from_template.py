"""Compiles rules with a check or a search: cuts out their constants and looks up a `Template` for the rest.

    POINT(lat, lon) WITHIN 500 m OF (48.1, 11.5) AND kind IN ("cafe", "bar")
                           ---       ----  ----              ---------------      four constants

The constants of a search are its words, phrases and whole numbers.

What is left is the rule's *fingerprint*. When a fingerprint has come several times, the parser reads it once
more with stand-ins for the constants, so the grammar is defined only there. A wrong cut is harmless: a
stand-in that does not come out of the parser as a constant prevents the template. All errors are left to the
general compiler.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Any, Final

from msgspec.structs import asdict

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.areas import corner_count
from pubsub_cluster.language.compiler.template import Meanings, Template, Unsuited
from pubsub_cluster.language.dialects.search_box import (
    Search,
    query_of,
    read_search,
    term_groups,
    text_of,
    tree_of,
)
from pubsub_cluster.language.dialects.search_forms import whole_number
from pubsub_cluster.language.dialects.search_query import Group, Query, Words
from pubsub_cluster.language.expression import (
    ARITHMETIC_OPERATORS,
    WORD_OPERATORS,
    Atom,
    Expression,
    has_computed,
    predicates_of,
)
from pubsub_cluster.language.names import utf8_size_bytes
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.geojson import read_area, to_geojson
from pubsub_cluster.language.syntax.json_form import expression_from_json
from pubsub_cluster.language.syntax.json_writer import expression_to_json
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.language.syntax.text_lexer import NUMBER, number_of, unquoted

FINGERPRINTS_MAX = 1_024
SIGHTINGS = 3
"""A template costs as much as compiling two rules, so a fingerprint must come this often to get one."""
SIZE_MAX = 4_096
"""Characters of a text; keys, values and list members of the JSON form."""

Fingerprint = tuple[Any, ...]
_Probe = Callable[[Fingerprint, list[Any]], Expression]

_STRING: Final = "|".join(rf"{q}[^{q}\\]*(?:(?:\\.|{q}{q})[^{q}\\]*)*{q}" for q in "\"'")
# A number before a slash stays in the fingerprint, because the parser refuses what looks like a date.
_SCALAR: Final = (
    rf"""{_STRING}|r"[^"]*"|r'[^']*'|{NUMBER}(?!/)|[0-9]+(?:\.[0-9]+)?(?=(?:km|mi|m)\s+(?i:of)\b)"""
)
_MEMBER: Final = rf"{_STRING}|{NUMBER}"
_LIST: Final = rf"(?:(?<=[Ii][Nn] )|(?<=[Ii][Nn]))\(\s*(?:{_MEMBER})(?:\s*,\s*(?:{_MEMBER}))*\s*\)"
_READ_BY_PARSER: Final = rf"""(?i:stemmed)\s*(?:{_STRING})|(?i:timestamp)\s*["'][0-9-]{{10}}["']"""
_KEPT: Final = rf"{_READ_BY_PARSER}|/?[\w.$@:][\w.$@:-]*|`[^`]*`|\[[0-9]+\]|[\s),=<>*+]+|."
# A list is one constant, whatever its length. After arithmetic, each member becomes a comparison instead.
_CUTS: Final = [
    re.compile(rf"((?:{_KEPT})*?)({constant}|\Z)", re.DOTALL).findall
    for constant in (f"{_LIST}|{_SCALAR}", _SCALAR)
]
_members: Final = re.compile(_MEMBER, re.DOTALL).findall
_before_regex: Final = re.compile(r"(?<![\w.$@:-])(?ai:matches)\s*\Z").search
# By a constant's first character. The sign matters, because `a -1` is a sum and `a 1` is an error.
_KINDS: Final = {"": "", "(": "list", "-": "negative", **dict.fromkeys("\"'r", "text")}
_AGAIN: Final = "again"

_CONSTANT_KEYS: Final = frozenset(
    {"value", "lo", "hi", "lat", "lon", "meters", "left", "right", *ARITHMETIC_OPERATORS}
)
_EXPANDING_KEYS: Final = frozenset({"$seq", "$str", "dialect"})  # the budget must see what they cost
_JSON_KINDS: Final = {str: "text", int: "number", float: "number"}
_PLAIN: Final = frozenset({str, int, float, bool})


class TemplateCompiler:
    """Compiles rules with a check or a search under one schema and its limits. Not thread-safe."""

    def __init__(self, schema: Schema, limits: Limits) -> None:
        self._schema, self._limits = schema, limits
        # A probe's lists have one member, so it must leave room for those of a real rule.
        self._size_max = min(SIZE_MAX, limits.nodes_per_subscription_max // 2)
        nodes_max = limits.nodes_per_subscription_max - self._size_max
        self._probe_limits = replace(limits, nodes_per_subscription_max=nodes_max)
        self._templates: dict[
            Fingerprint, Template | int | None
        ] = {}  # or how often the fingerprint has come
        self._meanings: Meanings = {}

    def normal_form(self, given: Any) -> NormalForm | None:
        """Return the normal form of an expression in text or JSON form; None: use the general compiler."""
        return self._of_text(given) if isinstance(given, str) else self._of_json(given)

    def _of_text(self, text: str) -> NormalForm | None:
        if len(text) > self._size_max or utf8_size_bytes(text) < 0:
            return None
        for cut in _CUTS:
            pieces, lexemes = zip(*cut(text), strict=True)
            kinds = tuple([_KINDS.get(lexeme[:1], "number") for lexeme in lexemes])
            if "words" in text.lower():
                kinds = _with_repeated_phrases(pieces, lexemes, kinds)
            template = self._template((pieces, kinds), self._text_probe)
            if template is not None or "list" not in kinds:
                break
        if not isinstance(template, Template):
            return None
        try:
            given = [
                _constant(lexeme, piece)
                for piece, lexeme, kind in zip(pieces, lexemes, kinds, strict=True)
                if kind and kind != _AGAIN
            ]
            return template.normal_form(given)
        except Unsuited, PubSubError:
            return None

    def _of_json(self, obj: Any) -> NormalForm | None:
        fingerprint: list[Any] = []
        given: list[Any] = []
        try:
            if _cut_json(obj, False, fingerprint, given, self._size_max) < 0:
                return None
            template = self._template(tuple(fingerprint), self._json_probe)
            return template.normal_form(given) if isinstance(template, Template) else None
        except Unsuited, PubSubError, RecursionError:
            return None

    def _template(self, fingerprint: Fingerprint, probe_of: _Probe) -> Template | int | None:
        """Return a fingerprint's template; a number if it has none yet, and None if it cannot have one."""
        known = self._templates.get(fingerprint, 0)
        if not isinstance(known, int):
            return known
        if not known and len(self._templates) >= FINGERPRINTS_MAX:
            self._templates.clear()
        known = self._templates[fingerprint] = (
            known + 1 if known + 1 < SIGHTINGS else self._made(fingerprint, probe_of)
        )
        return known

    def _made(self, fingerprint: Fingerprint, probe_of: _Probe) -> Template | None:
        stand_ins: list[Any] = []
        try:
            probe = probe_of(fingerprint, stand_ins)
            if has_computed(probe) or any(
                type(one) is Atom and one.operator in WORD_OPERATORS for one, _ in predicates_of(probe)
            ):
                return Template(probe, stand_ins, self._schema, self._limits, self._meanings)
        except Unsuited, PubSubError:
            pass
        return None

    def _text_probe(self, fingerprint: Fingerprint, stand_ins: list[Any]) -> Expression:
        text = ""
        for piece, kind in zip(*fingerprint, strict=True):
            text += piece
            if kind:
                constant = stand_ins[-1] if kind == _AGAIN else _stand_in(kind, stand_ins)
                text += f"({constant[0]!r})" if kind == "list" else repr(constant)
        return parse_text(text, self._schema, self._probe_limits)

    def _json_probe(self, fingerprint: Fingerprint, stand_ins: list[Any]) -> Expression:
        return expression_from_json(
            _joined_json(iter(fingerprint), stand_ins, self._limits), self._probe_limits
        )


def _with_repeated_phrases(
    pieces: Sequence[str], lexemes: Sequence[str], kinds: Sequence[str]
) -> tuple[str, ...]:
    """Mark each phrase that repeats the constant before it, so that the template can join their fields."""
    marked = list(kinds)
    for at in range(1, len(kinds)):
        is_same = kinds[at] == "text" and lexemes[at] == lexemes[at - 1]
        # A backslash means something else after MATCHES.
        if is_same and "\\" not in lexemes[at] and pieces[at].rstrip()[-5:].lower() == "words":
            marked[at] = _AGAIN
    return tuple(marked)


def _stand_in(kind: str, stand_ins: list[Any]) -> Any:
    """Add and return a constant that no rule has. A number is valid as degrees and as a distance."""
    number = 20.0123456789 + len(stand_ins) / 997
    if kind == "area":  # no side of its box is another stand-in
        stand_ins.append(
            read_area(
                {
                    "type": "Polygon",
                    "coordinates": [[[number, 2 * number], [number + 7, 2 * number], [number, 3 * number]]],
                }
            )
        )
        return to_geojson(stand_ins[-1])
    text = f"stand-in {number}x"  # a search rewrites an excluded phrase that ends with a digit
    numbers = {"number": number, "negative": -number, "whole": int(number * 1e12)}
    stand_ins.append({**numbers, "text": text, "list": (text,)}[kind])
    return stand_ins[-1]


def _constant(lexeme: str, before: str = "") -> Any:
    first = lexeme[0]
    if first in "\"'":
        return unquoted(lexeme, lexeme, 0, "\\" in lexeme and _before_regex(before) is not None)
    if first == "(":
        return tuple(map(_constant, _members(lexeme)))
    return lexeme[2:-1] if first == "r" else number_of(lexeme, lexeme, 0)


def _cut_json(obj: Any, is_constant: bool, fingerprint: list[Any], given: list[Any], room: int) -> int:
    """Append a value to `fingerprint` in prefix order, and its constants to `given`; return the room left."""
    kind = type(obj)
    if room < 0:
        raise Unsuited
    if kind is dict:
        if obj.get("dialect") == "search" and len(obj) == 2:
            return _cut_search(read_search(obj.get("filter")), fingerprint, given, room)
        fingerprint += dict, len(obj)
        for key, value in obj.items():
            if type(key) is not str or key in _EXPANDING_KEYS:
                raise Unsuited
            if key == "area":
                fingerprint += key, None, key
                given.append(read_area(value, room))
                room -= corner_count(given[-1])
            elif type(value) is str and key not in _CONSTANT_KEYS:  # the usual case, without a call
                fingerprint += key, str, value
                room -= 1 + len(value)
            elif key in _CONSTANT_KEYS and (name := _JSON_KINDS.get(type(value))):
                fingerprint += key, None, name
                given.append(value)
                room -= 1 + len(key)
            elif key == "value" and type(value) is list and len(value) <= room:
                if not _PLAIN.issuperset(map(type, value)):
                    raise Unsuited
                fingerprint += key, None, "list"
                given.append(tuple(value))
                room -= 1 + len(value)
            else:
                fingerprint.append(key)
                room = _cut_json(value, key in _CONSTANT_KEYS, fingerprint, given, room - len(key))
    elif kind is list:
        fingerprint += list, len(obj)
        for value in obj:
            room = _cut_json(value, is_constant, fingerprint, given, room)
    elif is_constant and kind in _JSON_KINDS:
        fingerprint += None, _JSON_KINDS[kind]
        given.append(obj)
    elif kind in _PLAIN:
        fingerprint += kind, obj
        room -= len(obj) if kind is str else 0
    else:
        raise Unsuited
    return room - 1


def _cut_search(search: Search, fingerprint: list[Any], given: list[Any], room: int) -> int:
    fields = search.fields or ("",)
    room -= len(search.text) * len(fields) + len("".join(fields)) + len(search.stemmed or "")
    if room < 0 or search.may_need_point:
        raise Unsuited
    if search.syntax == "full" or search.may_be_exact or search.may_have_number:
        query = _cut_query(query_of(search), given)
        fingerprint += Group, (query, search.fields, search.stemmed, search.ignore_accents, search.syntax)
        return room
    signs = []
    for group in term_groups(search.text):
        are_excluded, phrases, _ = zip(*group, strict=True)
        signs.append(are_excluded)
        given += phrases
    fingerprint += Search, (tuple(signs), search.fields, search.stemmed, search.ignore_accents, search.syntax)
    return room


def _cut_query(query: Query, given: list[Any]) -> Fingerprint:
    """Return a query without its patterns, and append these to `given` from left to right."""
    if isinstance(query, Words):
        given.append(whole_number(query.pattern) if query.is_number else query.pattern)
        return query[1:]
    return query.operator, tuple([_cut_query(one, given) for one in query.operands])


def _joined_query(fingerprint: Fingerprint, stand_ins: list[Any]) -> Query:
    """Undo `_cut_query`, with stand-ins for the patterns."""
    if len(fingerprint) != len(Group._fields):
        words = Words("", *fingerprint)
        return words._replace(pattern=str(_stand_in("whole" if words.is_number else "text", stand_ins)))
    return Group(fingerprint[0], tuple([_joined_query(one, stand_ins) for one in fingerprint[1]]))


def _joined_json(fingerprint: Iterator[Any], stand_ins: list[Any], limits: Limits) -> Any:
    """Undo `_cut_json`, with stand-ins for the constants."""
    kind, detail = next(fingerprint), next(fingerprint)
    if kind is dict:
        return {next(fingerprint): _joined_json(fingerprint, stand_ins, limits) for _ in range(detail)}
    if kind is list:
        return [_joined_json(fingerprint, stand_ins, limits) for _ in range(detail)]
    if kind is Search:
        signs, *options = detail
        text = text_of([(sign, _stand_in("text", stand_ins)) for sign in group] for group in signs)
        return {"dialect": "search", "filter": asdict(Search(text, *options))}
    if kind is Group:
        query = _joined_query(detail[0], stand_ins)
        return expression_to_json(tree_of(query, Search("", *detail[1:]), limits))
    if kind is not None:
        return detail
    constant = _stand_in(detail, stand_ins)
    return list(constant) if detail == "list" else constant
