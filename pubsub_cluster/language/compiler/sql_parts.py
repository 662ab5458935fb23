"""Compiles SQL selectors condition by condition: an AND is true if each of its operands is."""

import re
from dataclasses import replace
from typing import Final

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.compiler.clause_plan import ATOM
from pubsub_cluster.language.compiler.parts import (
    Declined,
    Part,
    PartCache,
    conjunction,
)
from pubsub_cluster.language.compiler.text_parts import text_conditions
from pubsub_cluster.language.compiler.vocabulary import Vocabulary
from pubsub_cluster.language.dialects.sql import translate_selector
from pubsub_cluster.language.dialects.sql_lexer import tokens_of
from pubsub_cluster.language.dialects.sql_logic import as_in_sql
from pubsub_cluster.language.expression import (
    Atom,
    Constant,
    Operator,
    predicates_of,
)
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.wellformed import check_atom, check_tree

LEVELS_MAX = 16
"""Of one condition."""
PART_CACHE_MAX = 65_536

_NAME: Final = r"(?!(?i:and|or|not|between|in|like|escape|is|null|true|false)\b)[A-Za-z_]\w*"
_STRING, _NUMBER = r"'[^']*'", r"(?:0|[1-9]\d{0,17})(?:\.\d{1,18})?"
_LIST: Final = "|".join(rf"{one}(?:, ?{one})*" for one in (_STRING, _NUMBER))
_plain: Final = re.compile(
    rf"({_NAME})(?: ?(=|<=?|>=?) ?({_STRING}|{_NUMBER})| IN ?\(({_LIST})\))", re.ASCII
).fullmatch
_members: Final = re.compile(rf"{_STRING}|{_NUMBER}", re.ASCII).findall
# A computed predicate needs a check. The linter reads the text of a division and of a scope.
_DECLINED_KINDS: Final = frozenset({"IS", "*", "/", "%", "scope"})
_DECLINED_WORDS: Final = "user.", "sys.", "exists"
_DEPTH_CHANGES: Final = {"(": 1, ")": -1}


class SqlParts:
    """Compiles selectors of the dialect ``sql``; raises `Declined` or `CallerError`."""

    def __init__(self, schema: Schema, limits: Limits, vocabulary: Vocabulary) -> None:
        self._schema = schema
        self._limits = replace(limits, nesting_depth_max=LEVELS_MAX)
        self._part_cache = PartCache(vocabulary)  # apart, because the text form reads some differently

    def part(self, selector: str) -> Part:
        """Compile a selector."""
        part_cache = self._part_cache
        if len(part_cache) >= PART_CACHE_MAX:
            part_cache.clear()
        formula = ""
        numbers: list[int] = []
        for source in selector.split(" AND ") if " OR " in selector else text_conditions(selector):
            known = part_cache.get(source)
            if isinstance(known, int):
                formula += ATOM
                numbers.append(known)
            elif part := known or self._plain_atom(source):
                formula += part.formula
                numbers += part.numbers
            else:
                return self._tokenised(selector)
        return Part(formula, numbers)

    def _plain_atom(self, source: str) -> Part | None:
        """Compile the usual comparisons and lists without the parser."""
        if (found := _plain(source)) is None:
            return None
        name, sign, value, members = found.groups()
        if sign:
            atom = Atom(name, Operator(sign), _constant(value))
        else:
            atom = Atom(name, Operator.IN, tuple(map(_constant, _members(members))))
        check_atom(atom, self._limits)
        return self._part_cache.keep_atom(source, as_in_sql(atom), self._schema)

    def _tokenised(self, selector: str) -> Part:
        part_cache, keep = self._part_cache, self._part_cache.keep
        operands = _operands(selector)
        if operands is None:  # it would mean something else beside an AND, so it is not remembered
            return self._parsed(selector)
        return conjunction(
            [
                part_cache.part(one) or self._plain_atom(one) or keep(one, self._parsed(one))
                for one in operands
            ]
        )

    def _parsed(self, source: str) -> Part:
        tree = translate_selector(source, self._limits)
        if check_tree(tree, self._limits) > len(source):  # the rule's size must bound its nodes
            raise Declined
        if any(isinstance(one, Atom) and one.other for one, _ in predicates_of(tree)):
            raise Declined
        return self._part_cache.of_tree(tree, self._schema, len(source))


def _operands(selector: str) -> list[str] | None:
    """Return the source texts of the operands of the outer AND; None for an outer OR."""
    if "--" in selector or "/*" in selector:  # a comment
        raise Declined
    operands, start, depth, has_or, is_between = [], 0, 0, False, False
    for kind, value, position in tokens_of(selector):
        if kind in _DECLINED_KINDS or (kind == "word" and value.lower().startswith(_DECLINED_WORDS)):
            raise Declined
        depth += _DEPTH_CHANGES.get(kind, 0)
        if depth:
            continue
        has_or |= kind == "OR"
        if kind == "BETWEEN" or (kind == "AND" and is_between):
            is_between = kind == "BETWEEN"
        elif kind in ("AND", "end"):
            operands.append(selector[start:position].strip())
            start = position + len(kind)
    if depth:
        raise Declined
    return None if has_or else operands


def _constant(lexeme: str) -> Constant:
    return lexeme[1:-1] if lexeme[0] == "'" else float(lexeme) if "." in lexeme else int(lexeme)
