"""Expressions in Python's own syntax.

::

    (attr("origin") == "JFK") & attr("dest").is_in(["LAX", "SFO"]) & ~(attr("carrier") == "UA")

`attr` names an attribute, its operators and methods make a `Condition`, and ``& | ~`` combine conditions.
Python's ``and``, ``or``, ``not`` and chained comparisons ask for a truth value, which a condition does not
have before an event is there; asking raises `TypeError`. A condition is only a wrapper:
`Condition.expression` is the tree, and everything that takes an expression takes either (`to_expression`).
"""

import copy
from collections.abc import Iterable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cached_property, lru_cache
from typing import Any, Literal, TypeAlias, Unpack
from uuid import UUID

import msgspec
import numpy as np

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.dialects.search_box import check_options, read_search
from pubsub_cluster.language.dialects.search_tokens import encodable
from pubsub_cluster.language.expression import (
    And,
    Arithmetic,
    Atom,
    Constant,
    Expression,
    Inside,
    Is,
    Modifiers,
    Not,
    Operator,
    Or,
    Path,
    Presence,
    Quantified,
    Reference,
    Term,
    Within,
    at_path,
)
from pubsub_cluster.language.syntax.comparisons import compare, number_exists, on_reference
from pubsub_cluster.language.syntax.geojson import read_area
from pubsub_cluster.language.syntax.json_form import expression_from_any, expression_to_json
from pubsub_cluster.language.syntax.text_form import format_text
from pubsub_cluster.language.syntax.wellformed import (
    check_atom,
    check_computed,
    check_path,
    check_tree,
)
from pubsub_cluster.language.syntax.written import confirm
from pubsub_cluster.language.timestamps import base_time, iso_text
from pubsub_cluster.language.values import base_value, python_scalar

type ConstantLike = Constant | date | time | timedelta | Decimal | UUID | Enum
_Pending: TypeAlias = "Expression | dict[str, Any] | tuple[type[And | Or], _Pending, _Pending]"
"""A tree, a JSON form that is known to be valid, or a connective with two of these."""
_PLAIN = frozenset({str, int, float, bool})
_NUMBERS = frozenset({int, float})
_PENDING_DEPTH_MAX = 64  # pending nodes of a condition; making its tree recurses at most this deep
_SAFE_NUMBER, _SAFE_SIZE, _SAFE_MEMBERS = 2**53, 256, 64  # constants below these need no further check
_KEPT_MAX = 256  # attributes, points and options of searches that are cached
_SAFE_SEARCH_SIZE = 4_096  # characters times fields: far below the limits, so that no text is refused


class Condition:
    """An expression that can be combined with ``&``, ``|`` and ``~``.

    Attributes
    ----------
    written : dict or None
        Its JSON form if it contains a `search`, whose typed text the tree does not have.
    """

    # Only the JSON form is sent to a cluster. So the usual builders make that, and the tree on demand.
    __slots__ = ("_pending_depth", "_tree", "written")

    def __init__(self, expression: Expression, written: dict[str, Any] | None = None) -> None:
        self._tree: _Pending = expression
        self._pending_depth, self.written = 0, written

    @property
    def expression(self) -> Expression:
        """The tree."""
        if self._pending_depth:
            self.expression = _tree_of(self._tree)
        return self._tree  # type: ignore[return-value]  # without a pending depth, it is an expression

    @expression.setter
    def expression(self, tree: Expression) -> None:
        self._tree, self._pending_depth = tree, 0

    @property
    def _json(self) -> dict[str, Any] | None:
        """The JSON form, if the builders have made it in place of the tree."""
        return self._tree if type(self._tree) is dict else None

    def __and__(self, other: Condition) -> Condition:
        """Both hold; a chain of ``&`` makes one conjunction."""
        return self._joined(And, "and", other) if isinstance(other, Condition) else NotImplemented

    def __or__(self, other: Condition) -> Condition:
        """At least one holds; a chain of ``|`` makes one disjunction."""
        return self._joined(Or, "or", other) if isinstance(other, Condition) else NotImplemented

    def _joined(self, connective: type[And | Or], key: str, other: Condition) -> Condition:
        left: Any = self.written or self._tree
        right: Any = other.written or other._tree
        written, depth = None, self._pending_depth + other._pending_depth
        if self.written or other.written:
            left = left if type(left) is dict else expression_to_json(self.expression)
            right = right if type(right) is dict else expression_to_json(other.expression)
            written = {key: [*left.get(key, (left,)), *right.get(key, (right,))]}
        elif type(left) is type(right) is dict and depth < _PENDING_DEPTH_MAX:
            return _pending({key: [*left.get(key, (left,)), *right.get(key, (right,))]}, depth + 1, None)
        if 0 < depth < _PENDING_DEPTH_MAX:
            return _pending((connective, self._tree, other._tree), depth + 1, written)
        return Condition(_tree_of((connective, self._tree, other._tree)), written)

    def __invert__(self) -> Condition:
        """Plain negation: true wherever the condition is false, also where the attribute is missing."""
        return Condition(Not(self.expression), self.written and {"not": self.written})

    def __bool__(self) -> bool:
        raise TypeError(
            "a condition has no truth value before there is an event; combine conditions with `&`, `|` and "
            "`~` (in parentheses) instead of `and`, `or` and `not`, and write `a < x < b` as `.between(a, b)`"
        )

    def __repr__(self) -> str:
        return f"<Condition {format_text(self.expression)}>"


class AnyAttribute:
    """Some attribute of the event, for text operators; use the instance `any_attribute`."""

    __slots__ = ()

    def prefix(self, text: str, *, ignore_case: bool = False, ignore_accents: bool = False) -> Condition:
        """The value begins with `text`."""
        return self._test(Operator.PREFIX, text, ignore_case=ignore_case, ignore_accents=ignore_accents)

    def suffix(self, text: str, *, ignore_case: bool = False, ignore_accents: bool = False) -> Condition:
        """The value ends with `text`."""
        return self._test(Operator.SUFFIX, text, ignore_case=ignore_case, ignore_accents=ignore_accents)

    def contains(self, text: str, *, ignore_case: bool = False, ignore_accents: bool = False) -> Condition:
        """`text` occurs in the value."""
        return self._test(Operator.CONTAINS, text, ignore_case=ignore_case, ignore_accents=ignore_accents)

    def contains_words(
        self,
        phrase: str,
        *,
        ignore_case: bool = False,
        ignore_accents: bool = False,
        stemmed: str | None = None,
    ) -> Condition:
        """The words of `phrase` occur in the value as whole words, one after the other.

        With a language such as ``"english"`` in `stemmed`, their stems are compared, regardless of case.
        """
        return self._test(
            Operator.WORDS, phrase, ignore_case=ignore_case, ignore_accents=ignore_accents, stemmed=stemmed
        )

    def matches_words(
        self,
        pattern: str,
        *,
        ignore_case: bool = False,
        ignore_accents: bool = False,
        stemmed: str | None = None,
    ) -> Condition:
        """As `contains_words`, with beginnings and nearness: ``"solar subsid* ~3"``.

        Words may be written together or apart, so ``"wifi"`` finds "Wi-Fi".
        """
        return self._test(
            Operator.WORD_PATTERN,
            pattern,
            ignore_case=ignore_case,
            ignore_accents=ignore_accents,
            stemmed=stemmed,
        )

    def like(self, pattern: str, *, ignore_case: bool = False, ignore_accents: bool = False) -> Condition:
        """The whole value fits `pattern`: ``*`` is any run, ``?`` one character, a backslash escapes."""
        return self._test(Operator.LIKE, pattern, ignore_case=ignore_case, ignore_accents=ignore_accents)

    def matches(self, pattern: str, *, ignore_case: bool = False, ignore_accents: bool = False) -> Condition:
        """The regular expression `pattern` (RE2 syntax) occurs in the value."""
        return self._test(Operator.MATCHES, pattern, ignore_case=ignore_case, ignore_accents=ignore_accents)

    def in_network(self, network: str) -> Condition:
        """The value is an IP address inside `network` (CIDR, version 4 or 6)."""
        return self._test(Operator.IN_NETWORK, network)

    def _test(self, operator: Operator, value: Any, **modifiers: Unpack[Modifiers]) -> Condition:
        return self._apply(Atom(None, operator, _constant(value), **modifiers))

    def _apply(self, atom: Atom) -> Condition:
        return _checked(atom)


class Operand:
    """An attribute, or arithmetic on attributes, to be compared."""

    __slots__ = ("_term",)

    def __init__(self, term: Term) -> None:
        self._term = term

    def __eq__(self, value: ConstantLike | Operand) -> Condition:  # type: ignore[override]
        """The value equals a constant, or a value of another attribute."""
        return self._compare(Operator.EQ, value)

    def __ne__(self, value: ConstantLike | Operand) -> Condition:  # type: ignore[override]
        """There is a value of the constant's kind (unlike with ``~(a == value)``), and none equals it."""
        return self._compare(Operator.NE, value)

    def __lt__(self, value: ConstantLike | Operand) -> Condition:
        return self._compare(Operator.LT, value)

    def __le__(self, value: ConstantLike | Operand) -> Condition:
        return self._compare(Operator.LE, value)

    def __gt__(self, value: ConstantLike | Operand) -> Condition:
        return self._compare(Operator.GT, value)

    def __ge__(self, value: ConstantLike | Operand) -> Condition:
        return self._compare(Operator.GE, value)

    __hash__ = None  # type: ignore[assignment]  # equality makes conditions, so it cannot find keys

    def __add__(self, other: float | Operand) -> Operand:
        return Operand(Arithmetic("+", self._term, _term(other)))

    def __radd__(self, other: float) -> Operand:
        return Operand(Arithmetic("+", _term(other), self._term))

    def __sub__(self, other: float | Operand) -> Operand:
        return Operand(Arithmetic("-", self._term, _term(other)))

    def __rsub__(self, other: float) -> Operand:
        return Operand(Arithmetic("-", _term(other), self._term))

    def __mul__(self, other: float | Operand) -> Operand:
        return Operand(Arithmetic("*", self._term, _term(other)))

    def __rmul__(self, other: float) -> Operand:
        return Operand(Arithmetic("*", _term(other), self._term))

    def __truediv__(self, other: float | Operand) -> Operand:
        return Operand(Arithmetic("/", self._term, _term(other)))

    def __rtruediv__(self, other: float) -> Operand:
        return Operand(Arithmetic("/", _term(other), self._term))

    def __mod__(self, other: float | Operand) -> Operand:
        return Operand(Arithmetic("%", self._term, _term(other)))

    def __rmod__(self, other: float) -> Operand:
        return Operand(Arithmetic("%", _term(other), self._term))

    def __neg__(self) -> Operand:
        return 0 - self

    def _compare(self, operator: Operator, value: Any, **modifiers: Unpack[Modifiers]) -> Condition:
        return _checked(compare(operator, self._term, _term(value), **modifiers))


class NumericAttribute(Operand):
    """An attribute whose strings are read as numbers; made by `NamedAttribute.as_number`."""

    __slots__ = ("_path",)

    def __init__(self, path: Path) -> None:
        super().__init__(Reference(path, as_number=True))
        self._path = path

    def between(self, lo: float, hi: float, *, lo_open: bool = False, hi_open: bool = False) -> Condition:
        """The number lies between `lo` and `hi`, the ends included unless they are open."""
        ends: dict[str, Any] = {"lo": _term(lo), "hi": _term(hi)}
        test = Atom(None, Operator.BETWEEN, **ends, lo_open=lo_open, hi_open=hi_open)
        return _checked(on_reference(Reference(self._path, as_number=True), test))

    def exists(self) -> Condition:
        """The attribute has a number, or a string that spells one. Zero and negative numbers count."""
        return _checked(number_exists(self._path))

    def not_exists(self) -> Condition:
        """The attribute is missing, or has only values such as null and ``"N/A"``."""
        return ~self.exists()


class NamedAttribute(Operand, AnyAttribute):
    """One attribute by its name; made by `attr`."""

    __slots__ = ("_name", "_path")
    __iter__ = None  # `__getitem__` alone would make it an endless sequence

    def __init__(self, name: str, *steps: str | int) -> None:
        self._path: Path = (name, *steps)
        self._name = None if steps else name  # with it, an atom needs no `at_path`

    @property
    def _term(self) -> Term:  # made only when it is used
        return Reference(self._path)

    @_term.setter
    def _term(self, term: Term) -> None:
        """`pickle` and `copy` restore the inherited slot."""
        assert isinstance(term, Reference)
        self._path = term.path
        self._name = str(term.path[0]) if len(term.path) == 1 else None

    def __getitem__(self, step: str | int) -> NamedAttribute:
        """An array position or a member: ``attr("items")[0]["sku"]``."""
        steps: list[Any] = list(self._path)
        if isinstance(step, str) and isinstance(steps[-1], str):
            step = f"{steps.pop()}.{step}"
        steps.append(base_value(step))
        return NamedAttribute(*steps)

    def equals(
        self, value: ConstantLike | NamedAttribute, *, ignore_case: bool = False, ignore_accents: bool = False
    ) -> Condition:
        """Like ``==``, optionally ignoring case or accents."""
        return self._compare(Operator.EQ, value, ignore_case=ignore_case, ignore_accents=ignore_accents)

    def not_equals(
        self, value: ConstantLike | NamedAttribute, *, ignore_case: bool = False, ignore_accents: bool = False
    ) -> Condition:
        """Like ``!=``, optionally ignoring case or accents."""
        return self._compare(Operator.NE, value, ignore_case=ignore_case, ignore_accents=ignore_accents)

    def is_in(
        self, values: Iterable[ConstantLike], *, ignore_case: bool = False, ignore_accents: bool = False
    ) -> Condition:
        """The value equals one of `values`."""
        return self._listed(Operator.IN, values, ignore_case, ignore_accents)

    def not_in(
        self, values: Iterable[ConstantLike], *, ignore_case: bool = False, ignore_accents: bool = False
    ) -> Condition:
        """There is a value that differs, within its kind, from every one of `values`."""
        return self._listed(Operator.NOT_IN, values, ignore_case, ignore_accents)

    def between(
        self, lo: ConstantLike, hi: ConstantLike, *, lo_open: bool = False, hi_open: bool = False
    ) -> Condition:
        """One value lies between `lo` and `hi`, the ends included unless they are open."""
        ends = {"lo": _bound(lo, not lo_open), "hi": _bound(hi, hi_open)}
        return self._apply(Atom(self._name, Operator.BETWEEN, **ends, lo_open=lo_open, hi_open=hi_open))

    def exists(self) -> Condition:
        """The event has the attribute."""
        return self._apply(Atom(None, Operator.EXISTS))

    def not_exists(self) -> Condition:
        """The event lacks the attribute."""
        return self._apply(Atom(None, Operator.NOT_EXISTS))

    def under(self, path: str) -> Condition:
        """The value is this node of the declared tree or a descendant."""
        return self._test(Operator.UNDER, path)

    def any(self, condition: Condition) -> Condition:
        """Some element satisfies `condition`, whose names are relative; ``attr("@")`` is the element."""
        return self._quantify(condition, every=False)

    def all(self, condition: Condition) -> Condition:
        """Every element satisfies `condition`; true if there is none."""
        return self._quantify(condition, every=True)

    def is_null(self) -> Condition:
        """The attribute is missing, null or an empty array."""
        return ~self.is_not_null()

    def is_not_null(self) -> Condition:
        """The attribute has a value or an object."""
        return _checked(Is(self._path, Presence.NOT_NULL))

    def is_json_null(self) -> Condition:
        """The event has an explicit null here."""
        return _checked(Is(self._path, Presence.JSON_NULL))

    def is_present(self) -> Condition:
        """The key is there, whatever its value."""
        return _checked(Is(self._path, Presence.PRESENT))

    def is_object(self) -> Condition:
        """The event has an object here."""
        return _checked(Is(self._path, Presence.OBJECT))

    def as_number(self) -> NumericAttribute:
        """The value as a number, also if it is a string such as ``"25"``."""
        return NumericAttribute(self._path)

    def within(self, *, meters: float, lat: float, lon: float) -> Condition:
        """This GeoJSON point is at most `meters` from (`lat`, `lon`)."""
        return Point(self._path).within(meters=meters, lat=lat, lon=lon)

    def inside(self, area: Any) -> Condition:
        """This GeoJSON point is in an area; see `Point.inside`."""
        return Point(self._path).inside(area)

    def __repr__(self) -> str:
        return f"attr({self._path[0]!r})" + "".join(f"[{step!r}]" for step in self._path[1:])

    def _compare(self, operator: Operator, value: Any, **modifiers: Unpack[Modifiers]) -> Condition:
        is_safe = -_SAFE_NUMBER < value < _SAFE_NUMBER if type(value) in _NUMBERS else _is_safe(value)
        if is_safe and not modifiers and _is_safe(self._name):
            return _pending({"attr": self._name, "op": operator._value_, "value": value}, 1, None)
        if type(value) in _PLAIN and self._name is not None:
            return _checked(Atom(self._name, operator, value, **modifiers))
        if isinstance(value, Operand):
            return super()._compare(operator, value, **modifiers)
        if operator in (Operator.EQ, Operator.NE) and len(_spellings(value)) > 1:
            listed = Operator.IN if operator is Operator.EQ else Operator.NOT_IN
            return self._apply(Atom(None, listed, _spellings(value), **modifiers))
        return self._test(operator, _bound(value, operator in (Operator.GE, Operator.LT)), **modifiers)

    def _listed(self, operator: Operator, values: Iterable[Any], case: bool, accents: bool) -> Condition:
        is_short = type(values) is list and len(values) <= _SAFE_MEMBERS
        if is_short and case is accents is False and _is_safe(self._name) and all(map(_is_safe, values)):
            return _pending({"attr": self._name, "op": operator._value_, "value": list(values)}, 1, None)
        members = _constants(values)
        return self._apply(Atom(self._name, operator, members, ignore_case=case, ignore_accents=accents))

    def _apply(self, atom: Atom) -> Condition:
        return _checked(at_path(self._path, atom) if atom.attribute is None else atom)

    def _quantify(self, condition: Condition, every: bool) -> Condition:
        whole = _checked(Quantified(self._path, to_expression(condition), every))
        if isinstance(condition, Condition) and condition.written:
            whole.written = expression_to_json(whole.expression) | {"where": condition.written}
        return whole


class Point:
    """An event's position on the earth; made by `point`."""

    def __init__(self, *paths: Path, as_numbers: tuple[bool, bool] = (False, False)) -> None:
        self._paths, self._as_numbers = paths, as_numbers

    @cached_property
    def _safe_names(self) -> list[str | int] | None:
        """The latitude and the longitude, if both are plain names."""
        names = [step for path in self._paths for step in path]
        is_plain = len(names) == len(self._paths) == 2 and not any(self._as_numbers)
        return names if is_plain and all(map(_is_safe, names)) else None

    def within(self, *, meters: float, lat: float, lon: float) -> Condition:
        """The point is at most `meters` from (`lat`, `lon`)."""
        names = self._safe_names
        are_numbers = type(lat) in _NUMBERS and type(lon) in _NUMBERS and type(meters) in _NUMBERS
        if names and are_numbers and -90 <= lat <= 90 and -180 <= lon <= 180 and 0 <= meters < _SAFE_NUMBER:
            obj = {"point": names.copy(), "op": "within", "meters": meters, "lat": lat, "lon": lon}
            return _pending(obj, 1, None)
        circle = Within(self._paths, _constant(lat), _constant(lon), _constant(meters), self._as_numbers)
        check_computed(circle)
        return Condition(circle)

    def inside(self, area: Any) -> Condition:
        """The point is in `area`, or on its border.

        That is a GeoJSON Polygon, MultiPolygon, Feature or collection of them: as a dict, as text, or as an
        object with ``__geo_interface__``, such as Shapely's. Its positions have the longitude first.
        """
        for path in self._paths:
            check_path(path)
        return Condition(Inside(self._paths, read_area(area), self._as_numbers))


def point(
    latitude: str | NamedAttribute | NumericAttribute, longitude: str | NamedAttribute | NumericAttribute
) -> Point:
    """The point in two attributes: ``point("lat", "lon").within(meters=500, lat=52.5, lon=13.4)``.

    For a coordinate that may be text, give ``attr("lat").as_number()``.
    """
    if type(latitude) is str and type(longitude) is str:
        return _kept_point((latitude,), (longitude,))
    as_numbers = isinstance(latitude, NumericAttribute), isinstance(longitude, NumericAttribute)
    return Point(_path_of(latitude), _path_of(longitude), as_numbers=as_numbers)


def _path_of(name: str | NamedAttribute | NumericAttribute) -> Path:
    return name._path if isinstance(name, NamedAttribute | NumericAttribute) else (name,)


any_attribute = AnyAttribute()
_kept_attribute = lru_cache(_KEPT_MAX)(NamedAttribute)
_kept_point = lru_cache(_KEPT_MAX)(Point)


def attr(name: str) -> NamedAttribute:
    """Refer to an attribute, to build conditions such as ``attr("price") > 10``.

    An invalid name raises `ExpressionError` when the first condition is built.
    """
    return _kept_attribute(name) if type(name) is str else NamedAttribute(name)


def search(
    text: str,
    fields: Iterable[str] | None = None,
    stemmed: str | None = None,
    ignore_accents: bool = True,
    syntax: Literal["simple", "full"] | None = None,
    exact_quotes: bool | None = None,
    match_case: bool | None = None,
) -> Condition:
    """The condition for what someone has typed into a search box: ``road bike -kids "carbon frame"``.

    Each word must occur in one of `fields`, or without them in any attribute. The stored rule has the text.
    It may also have AND, NOT, brackets, ``word*``, ``"a b"~3`` and ``field:word``, unless `syntax` is
    ``"simple"``. Quoted words are not stemmed, unless `exact_quotes` is false. With `match_case`, those in
    capitals need capitals.
    """
    options = stemmed, ignore_accents, syntax, exact_quotes, match_case
    if type(text) is str and type(fields) is list and len(text) * len(fields) <= _SAFE_SEARCH_SIZE:
        try:
            typed = _empty_search(*options, *fields).copy()
        except TypeError:  # an option has no hash, and is refused below
            pass
        else:
            typed["text"], typed["fields"] = encodable(text), fields.copy()
            written = {"dialect": "search", "filter": typed}
            return _pending(written, 1, written)
    return _checked_search(text, fields, options)


@lru_cache(_KEPT_MAX, typed=True)
def _empty_search(*given: Any) -> Any:
    """Return the filter of an empty text, given the five options of `search` and then its fields."""
    return to_json(_checked_search("", given[5:], given[:5]))["filter"]


def _checked_search(text: str, fields: Iterable[str] | None, options: tuple[Any, ...]) -> Condition:
    stemmed, ignore_accents, syntax, exact_quotes, match_case = options
    given: dict[str, Any] = {
        # With these values first, `stored_searches.unstated` finds them, so stating them repeats no alert.
        **({"syntax": syntax} if syntax == "simple" else {}),
        **({"exact_quotes": False} if exact_quotes is False else {}),
        **({"match_case": True} if match_case is True else {}),
        "text": encodable(text) if isinstance(text, str) else text,
        "fields": fields if fields is None or isinstance(fields, str) else list(fields),
        "stemmed": stemmed,
        "ignore_accents": ignore_accents,
        "syntax": syntax,
        "exact_quotes": exact_quotes,
        "match_case": match_case,
    }
    written = {"dialect": "search", "filter": {key: one for key, one in given.items() if one is not None}}
    typed = read_search(written["filter"])
    if type(text) is not str or len(text) * len(typed.fields or "*") > _SAFE_SEARCH_SIZE:
        return Condition(expression_from_any(written), written)
    check_options(typed, DEFAULT_LIMITS)
    return _pending(written, 1, written)


def to_json(obj: Any) -> dict[str, Any]:
    """Return the JSON form of what `to_expression` takes; a `search` keeps its text."""
    tree = to_expression(obj)
    if isinstance(obj, Condition) and obj.written:
        return copy.deepcopy(obj.written)  # its parts belong to other conditions too
    # A bare tree comes from a program, such as the translation of Sigma, so nothing in it is mistyped.
    return confirm(expression_to_json(tree)) if obj is tree else expression_to_json(tree)


def to_expression(obj: Any, limits: Limits = DEFAULT_LIMITS) -> Expression:
    """Return the well-formed tree of a condition, a tree, a JSON object or a text.

    Raises
    ------
    ExpressionError
        None of these, or not well formed.
    LimitError
        Too many nodes, nested too deep, or a name or string too long.
    """
    if isinstance(obj, Condition):
        obj = obj.expression
    if isinstance(obj, Expression):
        check_tree(obj, limits)
        return obj
    if not isinstance(obj, str | dict):
        raise ExpressionError(
            "not an expression",
            seen=obj,
            limit="a condition built with `attr`, an expression tree, a JSON object or a string",
        )
    return expression_from_any(obj, limits)


def _checked(expression: Expression) -> Condition:
    if isinstance(expression, Atom):
        check_atom(expression)
    else:
        check_tree(expression)
    return Condition(expression)


def _term(value: Any) -> Any:
    return value._term if isinstance(value, Operand) else _constant(value)


def _pending(tree: _Pending, depth: int, written: dict[str, Any] | None) -> Condition:
    condition = object.__new__(Condition)
    condition._tree, condition._pending_depth, condition.written = tree, depth, written
    return condition


def _tree_of(pending: _Pending) -> Expression:
    if isinstance(pending, dict):
        return expression_from_any(pending)
    if not isinstance(pending, tuple):
        return pending
    connective, *sides = pending
    operands: list[Expression] = []
    for tree in map(_tree_of, sides):
        operands += tree.children if isinstance(tree, connective) and tree.typed is None else (tree,)
    return connective(tuple(operands))


def _is_safe(text: Any) -> bool:
    """Return whether something is surely valid both as a name and as a constant."""
    return type(text) is str and text.isascii() and 0 < len(text) <= _SAFE_SIZE


def _constants(values: Iterable[Any]) -> tuple[Constant, ...]:
    if isinstance(values, str | bytes):
        raise ExpressionError(
            "a list of values is needed, not a single string", seen=values, remedy="Put it in a list."
        )
    given = tuple(values)
    if _PLAIN.issuperset(map(type, given)):
        return given
    return tuple([constant for value in given for constant in _spellings(value)])


def _spellings(value: Any) -> tuple[Any, ...]:
    """Return the constants that equal a value: a datetime also equals its own ``isoformat()``."""
    constant = _constant(value)
    if isinstance(value, datetime) and value.isoformat() != constant:
        return constant, value.isoformat()
    return (constant,)


def _bound(value: Any, is_start: bool) -> Any:
    """Return the constant for one end of a range; `is_start` if the cut lies just before the value."""
    constant = _constant(value)
    # On an undeclared attribute times compare as strings, and "+" sorts before both a fraction and "Z".
    return (
        constant.replace("Z", "+00:00")
        if is_start and isinstance(value, datetime) and type(constant) is str
        else constant
    )


def _constant(value: Any) -> Any:
    """Convert a Python value as it is converted in an event; `check_atom` validates the result."""
    if type(value) in _PLAIN:
        return value
    if isinstance(value, Enum):
        return _constant(value.value)
    if isinstance(value, np.generic):
        value = python_scalar(value)
    if isinstance(value, date) and value == value:  # pandas.NaT is a datetime
        return iso_text(value)
    if isinstance(value, UUID | time | timedelta):
        return msgspec.to_builtins(value, enc_hook=base_time)
    return float(value) if isinstance(value, Decimal) and not value.is_nan() else base_value(value)
