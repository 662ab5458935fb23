"""Parses the full syntax of a search: ``(solar OR wind) subsid* NOT title:"op ed"``.

From the tightest to the loosest, the operators are NOT, NEAR, AND, OR and the space. So ``bike red OR blue``
means what it does in the simple syntax, and ``a AND b OR c`` what it does in Boolean algebra.
"""

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple, TypeAlias

from pubsub_cluster.base.limits import NEAR_TERMS_MAX, NEAR_WORDS_MAX, WORD_PATTERN_LENGTH_MAX
from pubsub_cluster.language.dialects.search_tokens import (
    Doubt,
    Doubts,
    Token,
    as_excluded,
    has_word,
    tokens_of,
)

BRACKETS_MAX = 16
"""Deeper ones are ignored. Each adds up to five levels to a rule, which must stay within its limit."""

_BINARY = ("OR", "AND", "NEAR")
_NOT_PLAIN = re.compile(
    r"[^A-Za-z0-9 *-]|\*[^ ]|[^ ]-|-(?![a-z]++(?![^ ]))"
    r"|(?<![^ ])(?:\*|(?:AND|NOT|NEAR|XOR|TO|ADJ\d*|[Oo][Rr])\b)"
)


class Words(NamedTuple):
    """A pattern to find in one field, or without one in any of the search's."""

    pattern: str
    field: str | None = None
    is_exact: bool = False  # not stemmed
    keeps_case: bool = False
    is_substring: bool = False
    is_number: bool = False  # it equals a number, and is not looked for in text


class Group(NamedTuple):
    """AND or OR of any number of queries, or NOT of one."""

    operator: str
    operands: tuple[Query, ...]


Query: TypeAlias = Words | Group
_EMPTY = Group("AND", ())


def parse_query(text: str, fields: Sequence[str], exact_quotes: bool = False) -> tuple[Query, Doubts]:
    """Return the meaning of any text, and where it is in doubt."""
    doubts: Doubts = {}
    if len(text) <= WORD_PATTERN_LENGTH_MAX and not _NOT_PLAIN.search(text):  # most searches
        terms = [
            Group("NOT", (Words(word[1:]),)) if word[0] == "-" else Words(word)
            for word in dict.fromkeys(text.split())
        ]
        return terms[0] if len(terms) == 1 else Group("AND", tuple(terms)), doubts
    tokens = _repaired(_balanced(tokens_of(text, fields, doubts), doubts), doubts)
    return _with_exclusions(_Parser(tokens, doubts, exact_quotes).sequence(None), False), doubts


def _with_exclusions(query: Query, is_excluded: bool) -> Query:
    """Apply `as_excluded` to the phrases of whole words that are under an odd number of NOTs."""
    if isinstance(query, Group):
        is_excluded ^= query.operator == "NOT"
        return Group(query.operator, tuple([_with_exclusions(one, is_excluded) for one in query.operands]))
    if not is_excluded or "*" in query.pattern or "~" in query.pattern:
        return query
    return query._replace(pattern=as_excluded(query.pattern))


def _balanced(tokens: Iterable[Token], doubts: Doubts) -> list[Token]:
    """Return the tokens with brackets in pairs, and one more closing bracket as their end."""
    kept, depth = [], 0
    for token in tokens:
        depth += token.kind == "("
        if token.kind not in ("(", ")") or 0 < depth <= BRACKETS_MAX:
            kept.append(token)
        else:
            doubts.setdefault(Doubt.DEPTH if depth else Doubt.BRACKET, token.text)
        depth -= token.kind == ")" and depth > 0
    if depth:
        doubts.setdefault(Doubt.BRACKET, "(")
    return kept + [Token(")", ")")] * (min(depth, BRACKETS_MAX) + 1)


def _repaired(tokens: list[Token], doubts: Doubts) -> list[Token]:
    """Return the tokens without operators that lack an operand. A lone "or" in lower case is a word."""
    kept: list[Token] = []

    def drop(token: Token) -> None:
        if token.text in ("or", "Or"):
            kept.append(Token("term", token.text))
        else:
            doubts.setdefault(Doubt.LONE_OPERATOR, token.text)

    for token in tokens:
        while token.kind == ")" and kept and kept[-1].kind not in ("term", "(", ")"):
            drop(kept.pop())
        if token.kind in _BINARY and not (kept and kept[-1].kind in ("term", ")")):
            drop(token)
        else:
            kept.append(token)
    return kept


class _Parser:
    def __init__(self, tokens: list[Token], doubts: Doubts, exact_quotes: bool) -> None:
        self._pending, self._doubts, self._exact_quotes = tokens[::-1], doubts, exact_quotes

    def sequence(self, field: str | None) -> Query:
        """Read up to and including a closing bracket."""
        operands = []
        while self._pending[-1].kind != ")":
            operands.append(self._binary(0, field))
        self._pending.pop()
        return group_of("AND", operands)

    def _binary(self, level: int, field: str | None) -> Query:
        if level == len(_BINARY):
            return self._operand(field)
        operands, operators = [self._binary(level + 1, field)], []
        while self._pending[-1].kind == _BINARY[level]:
            operators.append(self._pending.pop())
            operands.append(self._binary(level + 1, field))
        if not operators:
            return operands[0]
        if _BINARY[level] == "NEAR":
            return self._near(operands, sum(one.distance for one in operators), operators[0].text)
        return group_of(_BINARY[level], operands)

    def _operand(self, field: str | None) -> Query:
        is_excluded = False
        while (token := self._pending.pop()).kind in ("NOT", "field"):
            is_excluded ^= token.kind == "NOT"
            field = token.text if token.kind == "field" else field
        is_exact = token.is_quoted and self._exact_quotes
        found = self.sequence(field) if token.kind == "(" else Words(token.text, field, is_exact)
        if token.distance:
            words = [Words(word, field, is_exact) for word in token.text.split() if has_word(word)]
            found = self._near(words, token.distance, f"~{token.distance}") if words[1:] else found
        return Group("NOT", (found,)) if is_excluded and found != _EMPTY else found

    def _near(self, operands: Sequence[Query], distance: int, typed: str) -> Query:
        """Return one pattern for operands that are phrases or choices of phrases."""
        choices = [_flattened("OR", one) for one in operands]
        terms = [
            [one for one in each if isinstance(one, Words) and "~" not in one.pattern] for each in choices
        ]
        fields = {one.field for term in terms for one in term} - {None}
        # A field holds for the whole pattern only if some term can be nowhere else.
        is_one_place = not fields or (
            len(fields) == 1 and any(all(one.field for one in term) for term in terms)
        )
        written = ["|".join(["_".join(one.pattern.split()) for one in term]) for term in terms]
        pattern = " ".join([*written, f"~{distance}"])
        is_small = len(terms) <= NEAR_TERMS_MAX and len(pattern) <= WORD_PATTERN_LENGTH_MAX
        if terms == choices and is_one_place and is_small and distance <= NEAR_WORDS_MAX:
            return _proximity(pattern, next(iter(fields), None), terms)
        self._doubts.setdefault(Doubt.DISTANCE, typed)
        return group_of("AND", operands)


def _proximity(pattern: str, field: str | None, terms: list[list[Words]]) -> Query:
    """A pattern compares all its words in one way, so a term that asks for more is also required alone."""
    is_exact = all(one.is_exact for term in terms for one in term)
    stricter = [
        group_of("OR", [one._replace(field=field) for one in term])
        for term in terms
        if any(one.is_exact and not (is_exact and one.pattern.islower()) for one in term)
    ]
    return group_of("AND", [Words(pattern, field, is_exact), *map(side_condition, stricter)])


def side_condition(query: Query) -> Query:
    """Return a query that only narrows another. Negated twice, it means the same but is not highlighted."""
    return Group("NOT", (Group("NOT", (query,)),))


def _flattened(operator: str, query: Query) -> list[Query]:
    return list(query.operands) if isinstance(query, Group) and query.operator == operator else [query]


def group_of(operator: str, operands: Iterable[Query]) -> Query:
    """Join the distinct operands; empty brackets count for nothing."""
    kept = tuple({each: None for one in operands if one != _EMPTY for each in _flattened(operator, one)})
    return Group(operator, kept) if kept[1:] else kept[0] if kept else _EMPTY
