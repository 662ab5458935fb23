"""Compiles the JSON form to a normal form in one pass, caching predicates.

Predicates repeat heavily: 200,000 flight alerts have only a few thousand distinct ones. This fast path looks
them up and builds no tree. Unusual shapes, inputs near a limit and all errors fall back to
`expression_from_json` and `normalise`, which define the result and the error messages.

Without this module, loading JSON rules with an OR takes 1.6 times the CPU time.
"""

from __future__ import annotations

from typing import Any, Final, TypeAlias

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.language.compiler.canonical import Literal, canonical_literal
from pubsub_cluster.language.compiler.from_template import TemplateCompiler
from pubsub_cluster.language.compiler.normalise import (
    Node,
    Predicates,
    joined,
    normalise,
)
from pubsub_cluster.language.expression import WORD_OPERATORS, Atom, Presence
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.json_form import expression_from_json

LITERALS_KEPT_MAX = 65_536
PLAIN_CONSTANTS: Final = frozenset({str, int, float, bool})
_WORDS: Final = tuple(WORD_OPERATORS)  # compared with values that may have no hash
_PRESENCES: Final = ("is null", *Presence)

# The type is part of the key: 1, 1.0 and True are equal in Python and differ here.
_Key: TypeAlias = tuple[str, str, type, Any]


class _Fallback(Exception):
    """Raised to leave the fast path."""


class JsonCompiler:
    """Compiles JSON expressions for one schema and set of limits. Not thread-safe."""

    def __init__(self, schema: Schema = EMPTY_SCHEMA, limits: Limits = DEFAULT_LIMITS) -> None:
        self._schema = schema
        self._limits = limits
        self._literals: dict[_Key, Literal | None] = {}
        self._nodes_left = 0
        self.templates = TemplateCompiler(schema, limits)

    def normal_form(self, obj: Any) -> NormalForm:
        """Return ``normalise(expression_from_json(obj))``, with its errors.

        Parameters
        ----------
        obj : object
            An expression in JSON form, as a decoder gives it.
        """
        self._nodes_left = self._limits.nodes_per_subscription_max
        predicates = Predicates(self._schema, self._limits)
        try:
            root = self._node(obj, False, self._limits.nesting_depth_max, predicates)
            if self._nodes_left <= 0:
                raise _Fallback
        except (_Fallback, PubSubError):
            form = self.templates.normal_form(obj) if type(obj) is dict else None
            return form or normalise(expression_from_json(obj, self._limits), self._schema, self._limits)
        return predicates.normal_form(root)

    def _node(self, obj: Any, negated: bool, depth_left: int, predicates: Predicates) -> Node:
        self._nodes_left -= 1
        if type(obj) is not dict or depth_left <= 0 or self._nodes_left <= 0:
            raise _Fallback
        if "op" in obj:
            return predicates.code(self._literal(obj), negated)
        if len(obj) != 1:
            raise _Fallback
        ((connective, body),) = obj.items()
        if connective == "not":
            return self._node(body, not negated, depth_left - 1, predicates)
        if (connective != "and" and connective != "or") or type(body) is not list:
            raise _Fallback
        if connective == "or" and any([one.get("op") in _WORDS for one in body if type(one) is dict]):
            raise _Fallback  # they may become one predicate
        children = [self._node(child, negated, depth_left - 1, predicates) for child in body]
        return joined((connective == "and") is not negated, children)

    def _literal(self, obj: dict[str, Any]) -> Literal | None:
        name, operator, value = obj.get("attr"), obj["op"], obj.get("value")
        if len(obj) == 3 and type(value) in PLAIN_CONSTANTS and type(name) is str and type(operator) is str:
            key = (name, operator, type(value), value)
            try:
                return self._literals[key]
            except KeyError:
                literal = self._read(obj)
            if len(self._literals) >= LITERALS_KEPT_MAX:
                self._literals.clear()
            self._literals[key] = literal
            return literal
        if "where" in obj or "left" in obj or "meters" in obj or (value is None and operator in _PRESENCES):
            raise _Fallback
        if type(value) is dict and "$attr" not in value:
            raise _Fallback  # a tag may stand for any number of members
        if type(value) is list:
            self._nodes_left -= len(value)
            if dict in map(type, value):
                raise _Fallback  # a later fallback would charge its tags to the budget twice
        return self._read(obj)

    def _read(self, obj: dict[str, Any]) -> Literal | None:
        atom = expression_from_json(obj, self._limits)
        if not isinstance(atom, Atom):
            raise _Fallback
        return canonical_literal(atom, self._schema)
