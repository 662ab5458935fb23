"""Reads the atoms and connectives of the text form without tokens, for `text_parts`.

One regular expression cuts a text into predicates and the connectives between them::

    level = "warn" AND NOT (region IN ("a", "b") OR load > 3)
    --------------          --------------------    --------      three source texts

The connectives alone are the text's *shape*. The parser reads each shape and each attribute name once, so
precedence, nesting limits and the rules for names are defined only there. This module raises no error: for a
wrong text or a rare construct (intervals, ANY ATTRIBUTE) or a computed predicate it returns None, and
the caller uses `pubsub_cluster.language.syntax.text_form.parse_text`.
"""

import contextlib
import json
import math
import re
from collections.abc import Callable
from dataclasses import replace
from functools import lru_cache, partial
from typing import Final, NamedTuple, cast

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.compiler.clause_plan import AND, ATOM, END, NOT, OR
from pubsub_cluster.language.expression import (
    And,
    Atom,
    Constant,
    Expression,
    Modifiers,
    Not,
    Operator,
    Or,
    Reading,
)
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.text_cursor import timestamp_constant
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.language.syntax.text_lexer import BARE_NAME, NUMBER, WORD_END, number_of, unquoted
from pubsub_cluster.language.syntax.wellformed import WITH_LIST, WITH_TEXT, check_atom
from pubsub_cluster.language.syntax.written import number_mistake

SHAPES_MAX = 512
NAMES_MAX = 4_096
KEY_SIZE_MAX = 256
"""Characters of a shape or name that is cached."""
LONG_LIST_SIZE = 32
"""Characters of a list from which the JSON decoder reads it faster."""


def _keyword(*words: str) -> str:
    alternatives = "|".join(words).replace(" ", r"\s+")
    return f"(?ai:{alternatives}){WORD_END}"


def _in_quotes(quote: str) -> str:
    return rf"{quote}[^{quote}\\]*(?:\\.[^{quote}\\]*)*{quote}"


_NAME: Final = rf"(?:{BARE_NAME.pattern}){WORD_END}|{_in_quotes('`')}"
_VALUE: Final = "(?:{})".format("|".join([*map(_in_quotes, "\"'"), NUMBER, _keyword("true", "false")]))
_TIME: Final = rf"{_keyword('timestamp')}\s*'[0-9: .+TZ-]+'"
_SCALAR: Final = f"(?:{_VALUE}|{_TIME})"
_EXISTS: Final = _keyword("exists", r"not\s+exists")
_IN: Final = _keyword("in", r"not\s+in")
_MODIFIER: Final = rf"{_keyword('ignore case', 'ignore accents')}|{_keyword('stemmed')}\s*{_VALUE}"
_PREDICATE: Final = rf"""
    (?P<leading>{_EXISTS})\s*(?P<existing>{_NAME})
  | (?:(?P<name>{_NAME})|{_keyword("number")}\((?P<numeric>{_NAME})\))\s*(?:
        (?: (?P<test><=|>=|!=|<>|[=<>]|{_keyword(*sorted(WITH_TEXT))})\s*(?P<value>{_SCALAR})
          | (?P<member>{_IN})\s*\(\s*(?P<values>{_VALUE}(?:\s*,\s*{_VALUE})*)\s*\)
          | (?P<comparison><=|>=|!=|<>|[=<>])\s*(?P<other>{_NAME})
        )(?P<modifiers>(?:\s*(?:{_MODIFIER})){{0,3}})
      | {_keyword("between")}\s*(?P<lo>{_SCALAR})\s*{_keyword("and")}\s*(?P<hi>{_SCALAR})
      | (?P<trailing>{_EXISTS})
    )"""
_UNGROUPED: Final = re.sub(r"\?P<\w+>", "?:", _PREDICATE)
_CONNECTIVES: Final = rf"(?:[\s()]|{_keyword('and', 'or')}|{_keyword('not')}(?!\s+{_keyword('exists')}))*"

# The last alternative takes all that is left, so no character is skipped and a wrong text is scanned once.
_pieces: Final = re.compile(rf"({_CONNECTIVES})({_UNGROUPED})|(.+)", re.VERBOSE | re.DOTALL).findall
_parts: Final = re.compile(_PREDICATE, re.VERBOSE | re.DOTALL).fullmatch
_values: Final = re.compile(_VALUE, re.DOTALL).findall
_is_doubtful: Final = re.compile(r"\A0|,(?:\s*0|\d{3})").search
_OPERATORS: Final = {operator.value: operator for operator in Operator} | {"<>": Operator.NE}


class Shape(NamedTuple):
    """The connectives of a text; the value of each atom in `tree` is the index of a predicate."""

    tree: Expression
    formula: str  # see `clause_plan`
    is_operand: bool  # an AND beside it would take all of it, within the limit on nesting


class TextCutter:
    """Reads text expressions under one schema and its limits.

    Parameters
    ----------
    schema : Schema
    limits : Limits
    """

    def __init__(self, schema: Schema, limits: Limits) -> None:
        self._schema = schema
        self._limits = limits
        self._shape = lru_cache(SHAPES_MAX)(partial(_shape, limits))
        self._name = lru_cache(NAMES_MAX)(partial(_name, schema, limits))
        # A text may be tried as a condition just before it is read as a whole.
        self.cut = lru_cache(1)(partial(_cut, limits, self._shape))

    def usual_atom(self, source: str) -> Atom | None:
        """Return one predicate; None if it is wrong or unusual."""
        try:
            return self.atom(source)
        except PubSubError:
            return None

    def atom(self, source: str) -> Atom | None:
        """Return one predicate; None if it is unusual. Raises `CallerError` if it is not well formed."""
        if (atom := self._atom(source)) is not None:
            check_atom(atom, self._limits)
        return atom

    def _atom(self, source: str) -> Atom | None:
        parts = _parts(source)
        if parts is None:
            return None
        leading, existing, name, numeric, *rest = parts.groups()
        test, value, member, values, sign, other, modifiers, lo, hi, trailing = rest
        if numeric:
            atom = (
                None
                if other or trailing or modifiers
                else self._atom(f"{numeric} {source[parts.end(4) + 1 :]}")
            )
            return atom and replace(atom, reading=Reading.NUMBER)
        name = name or existing
        if len(name) > KEY_SIZE_MAX or len(modifiers or "") + len(other or "") > KEY_SIZE_MAX:
            return None
        attribute = self._name(name)
        if other:
            folding = _modifiers(modifiers) if modifiers else Modifiers()
            return Atom(attribute, _OPERATORS[sign], other=self._name(other), **folding)
        if lo:
            return Atom(attribute, Operator.BETWEEN, lo=_constant(lo), hi=_constant(hi))
        operator = _OPERATORS[" ".join((test or member or leading or trailing).lower().split())]
        if (
            _is_doubtful(values) if values else value and value[0] == "0" and value.isdigit()
        ) and number_mistake(source):
            return None  # the linter reads the text only of rules that take the general path
        constants = _members(values) if operator in WITH_LIST else _constant(value) if value else None
        if modifiers:
            return Atom(attribute, operator, constants, **_modifiers(modifiers))
        return Atom(attribute, operator, constants)


def _cut(
    limits: Limits, shape_of: Callable[[str], Shape | None], text: str
) -> tuple[Shape, tuple[str, ...]] | None:
    """Return the shape of a text and the source texts of its predicates; None: use the parser."""
    # Every node takes a character at least, so a text of this size cannot have too many.
    if not 0 < len(text) <= limits.nodes_per_subscription_max:
        return None
    connectives, part_cache, rests = zip(*_pieces(text), strict=True)
    rest = rests[-1]
    if rest:
        if rest.replace(")", "").strip():
            return None
        connectives, part_cache = connectives[:-1], part_cache[:-1]
    template = "{}".join((*connectives, rest))
    shape = shape_of(template) if len(template) <= KEY_SIZE_MAX else None
    return None if shape is None else (shape, part_cache)


def _shape(limits: Limits, template: str) -> Shape | None:
    text = template.format(*[f" x = {index} " for index in range(template.count("{}"))])
    try:
        tree = parse_text(text, limits=limits)
    except PubSubError:
        return None
    return Shape(tree, _formula(tree), _is_operand(text, limits))


def _formula(tree: Expression) -> str:
    if isinstance(tree, Not):
        return NOT + AND + _formula(tree.child) + END
    if isinstance(tree, Or):
        return OR + "".join([AND + _formula(child) + END for child in tree.children]) + END
    return "".join(map(_formula, tree.children)) if isinstance(tree, And) else ATOM


def _is_operand(text: str, limits: Limits) -> bool:
    try:
        return type(parse_text(f"{text} AND x = 0", limits=limits)) is And
    except PubSubError:
        return False


def _name(schema: Schema, limits: Limits, lexeme: str) -> str | None:
    return cast(Atom, parse_text(f"EXISTS {lexeme}", schema, limits)).attribute


@lru_cache(SHAPES_MAX)
def _modifiers(text: str) -> Modifiers:
    atom = cast(Atom, parse_text(f'x CONTAINS WORDS "x" {text}'))
    return Modifiers(ignore_case=atom.ignore_case, ignore_accents=atom.ignore_accents, stemmed=atom.stemmed)


def _members(text: str) -> tuple[Constant, ...]:
    if len(text) >= LONG_LIST_SIZE and "\\" not in text:
        with contextlib.suppress(ValueError):  # a list that is also JSON means the same, unless it overflows
            members = json.loads(f"[{text}]")
            if math.inf not in members and -math.inf not in members:
                return tuple(members)
    return tuple(map(_constant, _values(text)))


def _constant(lexeme: str) -> Constant:
    first = lexeme[0]
    if first in "\"'":
        return unquoted(lexeme, lexeme, 0)
    if lexeme[-1] == "'":
        return timestamp_constant(lexeme[lexeme.index("'") + 1 : -1])
    return first in "tT" if first.isalpha() else number_of(lexeme, lexeme, 0)
