"""Cuts the JSON form into conditions, and compiles those that are new.

The source text of a condition is its object without the outer braces. msgspec validates the usual ones.
"""

from __future__ import annotations

import re
from functools import cached_property, partial
from typing import TYPE_CHECKING, Annotated, Any, ClassVar, Final, Literal, cast

import msgspec
from msgspec.structs import astuple

from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN, Limits
from pubsub_cluster.language.compiler.any_parts import AnyParts
from pubsub_cluster.language.compiler.canonical import THRESHOLDS, threshold
from pubsub_cluster.language.compiler.circle_parts import CircleParts
from pubsub_cluster.language.compiler.clause_plan import ATOM
from pubsub_cluster.language.compiler.parts import (
    SOURCE_SIZE_MAX,
    Declined,
    Part,
    PartCache,
    conjunction,
    disjunction,
    negation,
)
from pubsub_cluster.language.compiler.search_parts import SearchParts
from pubsub_cluster.language.compiler.vocabulary import Vocabulary
from pubsub_cluster.language.dialects.search_box import Search
from pubsub_cluster.language.expression import COMPARISONS, Atom, Expression, Operator
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.json_form import expression_from_json
from pubsub_cluster.language.syntax.wellformed import WITH_LIST

if TYPE_CHECKING:
    from pubsub_cluster.language.compiler.sql_parts import SqlParts

DEPTH_MAX = 8
"""Levels of new connectives in a condition."""
LEVELS_NEEDED = 48
"""The least `nesting_depth_max` that allows `DEPTH_MAX` new levels above those of a cached condition."""


class _PlainAtom(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    """Stands in for an `Atom` without modifiers, which takes ten times as long to make."""

    attribute: Annotated[str, msgspec.Meta(min_length=1)] = msgspec.field(name="attr")
    operator: Operator = msgspec.field(name="op")
    value: Annotated[int, msgspec.Meta(ge=INT64_MIN, le=INT64_MAX)] | float | str | tuple[str, ...]
    other: ClassVar[None] = None
    ignore_case: ClassVar[bool] = False
    ignore_accents: ClassVar[bool] = False
    reading: ClassVar[None] = None
    lo: ClassVar[None] = None
    hi: ClassVar[None] = None
    is_on_text: ClassVar[bool] = False
    is_guess: ClassVar[bool] = False


class _Circle(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    op: Literal["within"]
    point: tuple[str, str]
    meters: int | float
    lat: int | float
    lon: int | float


class _Any(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    attr: str
    op: Literal["any"]
    where: msgspec.Raw


class _Filter(msgspec.Struct, forbid_unknown_fields=True, gc=False):
    dialect: Literal["search", "sql"]
    filter: Search | str


# Compact JSON, and the spacing of `json.dumps`.
_STYLES: Final = ((b'{"and":[{', b"},{"), (b'{"and": [{', b"}, {"))
_SEARCH_HEAD: Final = b'"dialect":"search","filter":{"text":"'
_NUMBERS: Final = int, float
_SPACE: Final = b" \t\r\n"
_connective: Final = re.compile(rb'[ \t\r\n]*"(and|or|not)"[ \t\r\n]*:').match
# Computed predicates and filters are not worth parsing here. A tag may stand for any number of members.
_is_no_atom: Final = re.compile(
    rb'"(?:where|left|area|dialect)":|"op": ?"is |\{\s*"(?!\$(?:attr|number)")'
).search
_may_replace_text: Final = re.compile(rb'"(?:text|filter)"\s*:|\\').search
_decode_atom: Final = msgspec.json.Decoder(_PlainAtom).decode
_decode_circle: Final = msgspec.json.Decoder(_Circle).decode
_decode_any: Final = msgspec.json.Decoder(_Any).decode
_decode_filter: Final = msgspec.json.Decoder(_Filter).decode
_decode_list: Final = msgspec.json.Decoder(list[msgspec.Raw]).decode


def json_conditions(data: bytes) -> list[bytes]:
    """Return the source texts of the operands of a rule's outer AND; without one, that of the whole rule."""
    for head, between in _STYLES:
        if data.startswith(head) and data.endswith(b"}]}") and data.find(b"[{", len(head)) < 0:
            return data[len(head) : -3].split(between)
    whole = _without_braces(data)
    found = _connective(whole)
    return _operands(whole[found.end() :]) if found and found[1] == b"and" else [whole]


class JsonParts:
    """Compiles conditions in the JSON form; raises `Declined`, `CallerError` or an error of the decoder."""

    def __init__(self, schema: Schema, limits: Limits, vocabulary: Vocabulary, part_cache: PartCache) -> None:
        self._schema, self._limits = schema, limits
        self._vocabulary, self._part_cache = vocabulary, part_cache
        self._depth_max = DEPTH_MAX if limits.nesting_depth_max >= LEVELS_NEEDED else 0
        self._plain_size_bytes_max = min(limits.name_size_bytes_max, limits.string_size_bytes_max)
        self._searches: dict[tuple[Any, ...], SearchParts] = {}  # by their options
        self._spelled_searches: dict[bytes, SearchParts] = {}  # the same, by all that follows their text
        self._circles: dict[tuple[str, str], CircleParts] = {}
        self._any = AnyParts[bytes](schema, limits, vocabulary, partial(_parsed_atom, limits), _tree_of)

    @cached_property
    def _sql(self) -> SqlParts:
        from pubsub_cluster.language.compiler.sql_parts import SqlParts  # few processes need the dialect

        return SqlParts(self._schema, self._limits, self._vocabulary)

    def part(self, source: bytes, depth: int = 0) -> Part:
        """Compile a new condition, which is `depth` levels below the outer AND."""
        start = source[:6]
        if start == b'"diale':
            text, _, options = source.removeprefix(_SEARCH_HEAD).partition(b'"')
            parts = self._spelled_searches.get(options) if text else None
            return (parts and parts.plain(text.decode())) or self._filter(source, text, options)
        if start != b'"attr"':
            if found := _connective(source):
                return self._compound(source, found[1], source[found.end() :], depth + 1)
            if not depth and source.find(b'"meters"') >= 0:
                return self._circle(_decode_circle(b"{%b}" % source))
        elif not depth and source.find(b'"where"') >= 0 and source.endswith(b"}"):
            return self._quantified(source, _decode_any(b"{%b}" % source))
        atom = self._atom(source)
        if (
            type(atom) is _PlainAtom
            and atom.operator in THRESHOLDS
            and isinstance(atom.value, _NUMBERS)
            and self._schema.resolve(atom.attribute) is None
        ):  # most new atoms
            number = self._vocabulary.add(threshold(atom.attribute, atom.operator, atom.value))
            return self._part_cache.keep(source, Part(ATOM, (number,)))
        return self._part_cache.keep_atom(source, cast(Atom, atom), self._schema)

    def _atom(self, source: bytes) -> Atom | _PlainAtom:
        if len(source) <= self._plain_size_bytes_max:
            try:
                plain = _decode_atom(b"{%b}" % source)
            except msgspec.ValidationError:
                pass
            else:
                if plain.operator in (WITH_LIST if type(plain.value) is tuple else COMPARISONS):
                    return plain
        return _parsed_atom(self._limits, source)

    def _compound(self, source: bytes, connective: bytes, body: bytes, depth: int) -> Part:
        # A filter has levels that its size does not show, and an OR may join a search's word with another.
        has_search = source.find(b'"diale') >= 0
        if depth > self._depth_max or (has_search and connective == b"or"):
            raise Declined
        operands = [_without_braces(body)] if connective == b"not" else _operands(body)
        parts = [self._part_cache.part(one) or self.part(one, depth) for one in operands]
        if connective == b"not":
            part = negation(parts[0])
        else:
            part = conjunction(parts) if connective == b"and" else disjunction(parts, self._vocabulary)
        return part if has_search else self._part_cache.keep(source, part)

    def _filter(self, source: bytes, text: bytes, options: bytes) -> Part:
        """Compile a filter; `text` and `options` are its pieces if it is spelled like a built search."""
        given = _decode_filter(b"{%b}" % source)
        if given.dialect != "search":
            if not self._depth_max or not isinstance(given.filter, str):
                raise Declined
            return self._sql.part(given.filter)
        search = Search(given.filter) if isinstance(given.filter, str) else given.filter
        parts = self._searches.get(key := astuple(search)[1:])
        if parts is None:
            parts = self._searches[key] = SearchParts(search, self._schema, self._limits, self._vocabulary)
        if (
            text.replace(b" ", b"").isalnum()
            and options not in self._spelled_searches
            and _are_only_options(options)
        ):
            self._spelled_searches[options] = parts
            self._vocabulary.room -= 1
        return parts.part(search)

    def _quantified(self, source: bytes, given: _Any) -> Part:
        where = bytes(given.where)
        atoms = json_conditions(where)
        if len(atoms) == 1 and _connective(where, 1):  # an AND of one has another shape than its atom
            raise Declined
        return self._any.part(source, given.attr, atoms)

    def _circle(self, circle: _Circle) -> Part:
        parts = self._circles.get(circle.point)
        if parts is None:
            point = tuple([(name,) for name in circle.point])
            parts = CircleParts(point, self._schema, self._limits, self._vocabulary)
            self._circles[circle.point] = parts
        return parts.part(circle.lat, circle.lon, circle.meters)


def _are_only_options(rest: bytes) -> bool:
    """Return whether the rest of a search's source text is short and surely has no second text or filter."""
    return len(rest) <= SOURCE_SIZE_MAX and not _may_replace_text(rest)


def _parsed_atom(limits: Limits, source: bytes) -> Atom:
    if _is_no_atom(source):
        raise Declined
    obj = msgspec.json.decode(b"{%b}" % source)
    atom = expression_from_json(obj, limits) if "op" in obj else None
    if type(atom) is not Atom:
        raise Declined
    return atom


def _tree_of(source: bytes, limits: Limits) -> Expression:
    return expression_from_json(msgspec.json.decode(b"{%b}" % source), limits)


def _operands(data: bytes) -> list[bytes]:
    return [_without_braces(bytes(one)) for one in _decode_list(data)]


def _without_braces(data: bytes) -> bytes:
    data = data.strip(_SPACE)
    if data[:1] != b"{" or data[-1:] != b"}":
        raise Declined
    return data[1:-1]
