"""The JSON form of expressions: `tests/vectors/FORMAT.md`, read strictly.

Shapes::

    {"and": [...]}   {"or": [...]}   {"not": x}
    {"attr": "a", "op": "exists"}
    {"attr": {"$number": "a"}, "op": "=", "value": 5}                    a number, or numeric text
    {"attr": "a", "op": "<", "value": 5, "reading": "plain"}             as in `Atom`; dialects compile to it
    {"attr": "a", "op": "<", "value": 5}
    {"attr": "a", "op": "in", "value": ["x", 2]}
    {"attr": "a", "op": "between", "lo": 1, "hi": 2, "hi_open": true}
    {"attr": "a", "op": "<", "value": {"$attr": "b"}}                    two attributes of the event
    {"any": true, "op": "contains", "value": "x", "ignore_case": true}   some attribute
    {"attr": "a", "op": "contains words", "value": "x", "ignore_accents": true, "stemmed": "english"}
    {"attr": ["items", 0, "sku"], "op": "=", "value": "x"}               a path with array positions
    {"attr": "items", "op": "any", "where": x}                           or "all"
    {"attr": "a", "op": "is present"}
    {"op": ">", "left": {"*": [{"$attr": "a"}, {"$number": "b"}]}, "right": 5}
    {"op": "within", "point": ["lat", "lon"], "meters": 5000, "lat": 52.5, "lon": 13.4}    or "attr"
    {"op": "inside", "point": ["lat", "lon"], "area": {"type": "Polygon", ...}}            or "attr"
    {"dialect": "sql", "filter": "a LIKE 'x%'"}                          a filter of another system

A constant may be tagged where JSON cannot carry it, or carries it at a risk: ``{"$float": "-Infinity"}``,
``{"$int": "9007199254740993"}``, ``{"$str": [["ab", 3]]}`` (repeated pieces), and in place of a list
``{"$seq": {"from": 0, "count": 3, "step": 2}}``. Writing uses `$float` for infinities and no other tag.
``{"$str": "100"}`` is mere text, even if it looks like a number, a time or a mistake.

An atom with one untagged constant takes a fast path. Everything else takes the general path, which produces
the error messages.
"""

import math
import re
from dataclasses import replace
from typing import Any, Final

from pubsub_cluster.base.budget import spend_expansion
from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import (
    DEFAULT_LIMITS,
    INT64_MAX,
    INT64_MIN,
    Limits,
    check_depth,
    check_limit,
)
from pubsub_cluster.language.areas import corner_count
from pubsub_cluster.language.expression import (
    ARITHMETIC_OPERATORS,
    COMPARISONS,
    ELEMENT,
    And,
    Arithmetic,
    Atom,
    Comparison,
    Computed,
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
    Reading,
    Reference,
    Within,
    at_path,
)
from pubsub_cluster.language.readings import plain
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.comparisons import compare, on_reference
from pubsub_cluster.language.syntax.geojson import read_area
from pubsub_cluster.language.syntax.json_writer import expression_to_json
from pubsub_cluster.language.syntax.text_hints import json_operator_hint
from pubsub_cluster.language.syntax.wellformed import (
    QUANTIFIER_LEVELS,
    WITH_LIST,
    WITH_TEXT,
    WITHOUT_CONSTANT,
    check_atom,
    check_computed,
    check_node_count,
    check_path,
    check_tree,
    checked_constant,
    common_type,
    list_node_count,
)
from pubsub_cluster.language.values import base_value

__all__ = ["expression_from_any", "expression_from_json", "expression_to_json"]

_OPERATORS: Final = {operator.value: operator for operator in Operator}
_COMPARISONS: Final = {operator.value: operator for operator in COMPARISONS}
# The fast path's operators, by the type of their single constant.
_PLAIN_OPERATORS: Final[dict[type, dict[str, Operator]]] = {
    str: {operator.value: operator for operator in COMPARISONS | WITH_TEXT},
    int: _COMPARISONS,
    float: _COMPARISONS,
    bool: {"=": Operator.EQ, "!=": Operator.NE},
}
_PRESENCES: Final = tuple(presence.value for presence in Presence)
_NO_OPERATORS: Final[dict[str, Operator]] = {}
_ATTRIBUTE_KEYS: Final = frozenset({"attr", "any", "op"})
_RANGE_KEYS: Final = _ATTRIBUTE_KEYS | {"lo", "hi", "lo_open", "hi_open"}
_VALUE_KEYS: Final = _ATTRIBUTE_KEYS | {"value", "ignore_case", "ignore_accents", "stemmed"}
_SEQUENCE_KEYS: Final = {"from", "count", "step"}
_FLOAT_TEXT: Final = re.compile(r"-?(?:[0-9]+(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?|Infinity|NaN)")
_INT_TEXT: Final = re.compile(r"-?[0-9]{1,20}")
_FLOAT_TEXT_SIZE_MAX: Final = 1_000


def expression_from_json(obj: Any, limits: Limits = DEFAULT_LIMITS) -> Expression:
    """Read the JSON form, given as Python objects.

    Parameters
    ----------
    obj : dict
        As a JSON decoder gives it; the decoder must keep integers exact.
    limits : Limits

    Returns
    -------
    Expression
        A well-formed tree (`pubsub_cluster.language.syntax.wellformed`).

    Raises
    ------
    ExpressionError
        Not of this form; the error names what was seen.
    LimitError
        Too many nodes, nested too deep, or a name or string too long.
    """
    return _Reader(limits).node(obj, 0)


def expression_from_any(
    obj: Any, limits: Limits = DEFAULT_LIMITS, schema: Schema | None = None
) -> Expression:
    """Read an expression given as text (`pubsub_cluster.language.syntax.text_form`) or in the JSON form."""
    if isinstance(obj, str):
        from pubsub_cluster.language.syntax.text_form import parse_text

        return parse_text(obj, schema, limits)
    return expression_from_json(obj, limits)


class _Reader:
    """Parses one JSON expression and counts its nodes."""

    __slots__ = ("limits", "name_size_max", "node_count", "string_size_max")

    def __init__(self, limits: Limits) -> None:
        self.limits = limits
        self.name_size_max = limits.name_size_bytes_max
        self.string_size_max = limits.string_size_bytes_max
        self.node_count = 1

    def node(self, obj: Any, depth: int) -> Expression:
        """Read one node below `depth` connectives; its parent has counted it."""
        if type(obj) is not dict:
            raise ExpressionError("an expression is not an object", seen=obj, remedy=_SHAPES)
        if "dialect" in obj:
            return self.filter(obj, depth)
        if "op" in obj:
            return self.plain_atom(obj) or self.predicate(obj, depth)
        if len(obj) != 1:
            raise ExpressionError(
                "an object is neither a connective nor a predicate", seen=obj, remedy=_SHAPES
            )
        ((connective, body),) = obj.items()
        depth += 1
        check_depth(depth, self.limits)
        if connective == "not":
            self.count(1)
            return Not(self.node(body, depth))
        if connective != "and" and connective != "or":
            raise ExpressionError(
                "unknown connective", seen=connective, limit=["and", "or", "not"], remedy=_SHAPES
            )
        if type(body) is not list:
            raise ExpressionError(f"`{connective}` takes a list of expressions", seen=body)
        self.count(len(body))
        children = tuple([self.node(child, depth) for child in body])
        return And(children) if connective == "and" else Or(children)

    def filter(self, obj: dict[str, Any], depth: int) -> Expression:
        """Translate a filter in a dialect. Its nodes and levels count towards the limits of the whole."""
        from pubsub_cluster.language.dialects.translate import translate

        tree = translate(obj, self.limits)
        self.count(check_tree(tree, self.limits, depth) - 1)
        return tree

    def plain_atom(self, obj: dict[str, Any]) -> Atom | None:
        """Read an atom of attribute, operator and one plain constant, or return None: the hot path."""
        value: Any = obj.get("value")
        operator_text = obj["op"]
        name = obj.get("attr")
        if len(obj) != 3 or type(operator_text) is not str or type(name) is not str:
            return None
        kind = type(value)
        operator = _PLAIN_OPERATORS.get(kind, _NO_OPERATORS).get(operator_text)
        if operator is None or not name or not name.isascii() or len(name) > self.name_size_max:
            return None
        if kind is int:
            fits = INT64_MIN <= value <= INT64_MAX
        elif kind is str:
            fits = value.isascii() and len(value) <= self.string_size_max
        else:
            fits = value == value
        return Atom(name, operator, value) if fits else None

    def predicate(self, obj: dict[str, Any], depth: int) -> Expression:
        """Read any object that has an operator."""
        if "reading" in obj:
            return self.with_reading(obj, depth)
        operator = obj["op"]
        node: Computed
        if operator in ("any", "all"):
            name, where = _members(obj, "attr", "where")
            check_depth(depth + QUANTIFIER_LEVELS, self.limits)
            self.count(1)
            node = Quantified(self.path(name), self.node(where, depth + QUANTIFIER_LEVELS), operator == "all")
        elif operator == "is null":
            return self.node({"not": {**obj, "op": Presence.NOT_NULL.value}}, depth)
        elif operator in _PRESENCES:
            node = Is(self.path(*_members(obj, "attr")), Presence(operator))
        elif operator == "within":
            node = Within(*map(base_value, self.point_and(obj, "lat", "lon", "meters")))
        elif operator == "inside":
            point, area, as_numbers = self.point_and(obj, "area")
            node = Inside(point, read_area(area, self.limits.nodes_per_subscription_max), as_numbers)
            self.count(corner_count(node.area) - 1)
        elif _is_conversion(obj.get("attr")):
            subject = Reference(self.path(obj["attr"]["$number"]), as_number=True)
            return self.checked(on_reference(subject, self.atom({**obj, "attr": ELEMENT})), depth)
        elif "left" in obj:
            left, right = (self.term(side, depth) for side in _members(obj, "left", "right"))
            node = Comparison(_operator(operator), left, right)
            if any(isinstance(side, Reference) and side.as_number for side in (left, right)):
                return self.checked(compare(node.operator, left, right), depth)
        elif type(obj.get("attr")) is list and len(obj["attr"]) > 1:
            path, atom = self.path(obj["attr"]), self.atom({**obj, "attr": ELEMENT})
            if atom.other is None:
                return at_path(path, atom)
            return compare(atom.operator, Reference(path), Reference((atom.other,)), **_modifiers(obj))
        elif type(obj.get("attr")) is list:
            return self.atom({**obj, "attr": self.path(obj["attr"])[0]})
        else:
            return self.atom(obj)
        check_computed(node, self.limits, depth)
        return node

    def checked(self, node: Expression, depth: int) -> Expression:
        """Check a predicate that was put together from parts which are counted already."""
        check_tree(node, self.limits, depth)
        return node

    def with_reading(self, obj: dict[str, Any], depth: int) -> Expression:
        """Read a comparison, range or list that states its reading."""
        if obj["reading"] not in tuple(Reading):
            raise ExpressionError("unknown reading", seen=obj["reading"], limit=list(map(str, Reading)))
        node = self.predicate({key: value for key, value in obj.items() if key != "reading"}, depth)
        if not isinstance(node, Atom | Comparison):
            raise ExpressionError("this predicate takes no `reading`", seen=obj)
        return self.checked(replace(node, reading=Reading(obj["reading"])), depth)

    def point_and(self, obj: dict[str, Any], *keys: str) -> list[Any]:
        """Return the paths of a predicate's point, its other members, and which paths have `$number`."""
        key = "attr" if "attr" in obj else "point"
        point, *others = _members(obj, key, *keys)
        if key == "point" and (type(point) is not list or len(point) != 2):
            raise ExpressionError("`point` lists the attributes of latitude and longitude", seen=point)
        if key == "attr":
            return [(self.path(point),), *others, (False, False)]
        paths = tuple([self.path(one["$number"] if _is_conversion(one) else one) for one in point])
        return [paths, *others, tuple(map(_is_conversion, point))]

    def path(self, value: Any) -> Path:
        """Read a name, or a list of names and positions."""
        path = tuple(value) if type(value) is list else (value,)
        check_path(path, self.limits)
        return path

    def term(self, value: Any, depth: int) -> Any:
        """Read one side of a comparison."""
        self.count(1)
        if type(value) is not dict or len(value) != 1:
            return self.constant(value)
        ((key, body),) = value.items()
        if key in ("$attr", "$number"):
            return Reference(self.path(body), as_number=key == "$number")
        if key not in ARITHMETIC_OPERATORS:
            return self.constant(value)
        if type(body) is not list or len(body) != 2:
            raise ExpressionError(f"`{key}` takes a list of two terms", seen=body)
        check_depth(depth + 1, self.limits)
        return Arithmetic(key, self.term(body[0], depth + 1), self.term(body[1], depth + 1))

    def atom(self, obj: dict[str, Any]) -> Atom:
        """Parse any atom, with full validation."""
        operator = _operator(obj["op"])
        attribute = self.attribute(obj, operator)
        if operator in WITHOUT_CONSTANT:
            _check_keys(obj, _ATTRIBUTE_KEYS, operator)
            atom = Atom(attribute, operator)
        elif operator is Operator.BETWEEN:
            _check_keys(obj, _RANGE_KEYS, operator)
            atom = Atom(
                attribute,
                operator,
                lo=self.constant(_required(obj, "lo", operator)),
                hi=self.constant(_required(obj, "hi", operator)),
                lo_open=_flag(obj, "lo_open"),
                hi_open=_flag(obj, "hi_open"),
            )
        else:
            _check_keys(obj, _VALUE_KEYS, operator)
            value = _required(obj, "value", operator)
            modifiers = _modifiers(obj)
            if type(value) is dict and "$attr" in value:
                other = _untagged(value)
                if other is None:
                    raise ExpressionError("`$attr` needs the name of an attribute", seen=value)
                atom = Atom(attribute, operator, other=other, **modifiers)
            elif operator in WITH_LIST:
                atom = Atom(attribute, operator, self.members(value, operator), **modifiers)
            else:
                atom = Atom(attribute, operator, self.constant(value), **modifiers)
        check_atom(atom, self.limits)
        return plain(atom) if any(map(_has_text_tag, obj.values())) else atom

    def attribute(self, obj: dict[str, Any], operator: Operator) -> str | None:
        """Read the attribute's name; None is any attribute."""
        name = obj.get("attr")
        is_any = _flag(obj, "any")
        if name is None:
            if not is_any:
                raise ExpressionError(
                    f"`{operator}` has no attribute",
                    seen=obj,
                    remedy='Give "attr": a name; for text operators "any": true means any attribute.',
                )
            return None
        if is_any:
            raise ExpressionError("an atom has both `attr` and `any`", seen=obj, remedy="Leave one out.")
        return name  # type: ignore[no-any-return]  # `check_atom` checks it

    def members(self, value: Any, operator: Operator) -> tuple[Constant, ...]:
        """Read the list of ``in`` and ``not in``."""
        if type(value) is dict and "$seq" in value:
            value = self.sequence(_untagged(value))
        elif type(value) is not list:
            raise ExpressionError(f"`{operator}` takes a list", seen=value)
        self.count(list_node_count(len(value)) - 1)
        if common_type(value, self.string_size_max):
            return tuple(value)
        return tuple([self.constant(member) for member in value])

    def sequence(self, body: Any) -> list[int]:
        """Read the body of `$seq`; its size is checked before any member exists."""
        if (
            type(body) is not dict
            or body.keys() != _SEQUENCE_KEYS
            or {type(n) for n in body.values()} != {int}
        ):
            raise ExpressionError("`$seq` needs integers `from`, `count` and `step`", seen=body)
        first, count, step = body["from"], body["count"], body["step"]
        if count < 0:
            raise ExpressionError("the count of a `$seq` is negative", seen=body)
        check_node_count(self.node_count + list_node_count(count) - 1, self.limits)
        spend_expansion(count)
        return [first + step * idx for idx in range(count)]

    def constant(self, value: Any) -> Constant:
        """Read one constant, tagged or plain."""
        if type(value) is not dict:
            return checked_constant(
                value if type(value) in _PLAIN_OPERATORS else base_value(value), self.limits
            )
        body = _untagged(value)
        if "$int" in value and type(body) is str and _INT_TEXT.fullmatch(body):
            return checked_constant(int(body), self.limits)
        if (
            "$float" in value
            and type(body) is str
            and len(body) <= _FLOAT_TEXT_SIZE_MAX
            and _FLOAT_TEXT.fullmatch(body)
        ):
            number = float(body)
            if math.isinf(number) and not body.endswith("Infinity"):
                raise ExpressionError(
                    "a number is too large for a float", seen=body, remedy="Write Infinity if you mean it."
                )
            return checked_constant(number, self.limits)
        if "$str" in value and type(body) in (str, list):
            return checked_constant(body if type(body) is str else self.pieces(body), self.limits)
        raise ExpressionError(
            "an object is not a constant",
            seen=value,
            limit=["$int", "$float", "$str", "$seq (in a list's place)", "$attr"],
        )

    def pieces(self, pieces: list[Any]) -> str:
        """Join the pieces of `$str`; the size is checked before the text is made."""
        size = 0
        for piece in pieces:
            if type(piece) is not list or [type(part) for part in piece] != [str, int] or piece[1] < 0:
                raise ExpressionError("a piece of `$str` is not a [string, count] pair", seen=piece)
            size += len(piece[0]) * piece[1]
        check_limit(
            "string_size_bytes_max", size, self.string_size_max, "characters in `$str`", "Shorten the string."
        )
        spend_expansion(size)
        return "".join([text * count for text, count in pieces if text])

    def count(self, node_count: int) -> None:
        """Count nodes that are about to be read."""
        self.node_count += node_count
        if self.node_count > self.limits.nodes_per_subscription_max:
            check_node_count(self.node_count, self.limits)


_SHAPES: Final = (
    'Shapes: {"and": [...]}, {"or": [...]}, {"not": x}, {"attr": name, "op": operator, "value": constant}.'
    " For an EventBridge pattern or an SNS policy, name its dialect."
)


def _operator(text: Any) -> Operator:
    operator = _OPERATORS.get(text) if type(text) is str else None
    if operator is None:
        raise ExpressionError(
            "unknown operator",
            seen=text,
            limit=[*_OPERATORS, "any", "all", "is null", *_PRESENCES, "within", "inside"],
            remedy=json_operator_hint(text),
        )
    return operator


def _has_text_tag(value: Any) -> bool:
    if type(value) is list:
        return dict in map(type, value) and any(map(_has_text_tag, value))
    return type(value) is dict and type(value.get("$str")) is str


def _is_conversion(value: Any) -> bool:
    return type(value) is dict and value.keys() == {"$number"}


def _required(obj: dict[str, Any], key: str, operator: Operator) -> Any:
    if key not in obj:
        raise ExpressionError(f"`{operator}` needs `{key}`", seen=obj)
    return obj[key]


def _members(obj: dict[str, Any], *keys: str) -> list[Any]:
    """Return the members of a predicate that must have exactly these, beside its operator."""
    _check_keys(obj, frozenset({"op", *keys}), obj["op"])
    return [_required(obj, key, obj["op"]) for key in keys]


def _flag(obj: dict[str, Any], key: str) -> bool:
    value = obj.get(key, False)
    if type(value) is not bool:
        raise ExpressionError(f"`{key}` is neither true nor false", seen=value)
    return value


def _modifiers(obj: dict[str, Any]) -> Modifiers:
    return Modifiers(
        ignore_case=_flag(obj, "ignore_case"),
        ignore_accents=_flag(obj, "ignore_accents"),
        stemmed=obj.get("stemmed"),
    )


def _check_keys(obj: dict[str, Any], allowed: frozenset[str], operator: Operator) -> None:
    unknown = sorted(str(key) for key in obj.keys() - allowed)
    if unknown:
        raise ExpressionError(
            f"a predicate with `{operator}` has unknown members", seen=unknown, limit=sorted(allowed)
        )


def _untagged(value: dict[str, Any]) -> Any:
    if len(value) != 1:
        raise ExpressionError("a tagged constant must have exactly one member", seen=value)
    return next(iter(value.values()))
