"""Rewrites a query where capitals matter.

A predicate ignores the case of all its words or of none. So a phrase in which one word needs capitals becomes
two conditions: the phrase in any case, and that word in capitals.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from pubsub_cluster.base.limits import WORD_PATTERN_LENGTH_MAX
from pubsub_cluster.language.dialects.search_query import Group, Query, Words, group_of

_START, _END = r"(?<![^\W_])(?<![.&'\u2019])", r"(?!\.?(?:[^\W_]|\*)|&|-\d)"  # not in ASP.NET, AT&T or MIG-29
_CLOSED = re.compile(rf"{_START}[A-Z]{{2,5}}{_END}")
_DOTTED = re.compile(rf"{_START}[A-Za-z](?:\.[A-Za-z]){{1,4}}{_END}\.?")
ABBREVIATION = re.compile(f"{_CLOSED.pattern}|{_DOTTED.pattern}")
_POSSESSIVE = re.compile(r"['\u2019]s$")
_PROXIMITY = re.compile(r" ~\d+$")


def with_capitals(query: Query) -> Query:
    """Let exact words in capitals need capitals. In a phrase, a single one may be title case: "A Star"."""
    if isinstance(query, Group):
        return Group(query.operator, tuple(map(with_capitals, query.operands)))
    if not query.is_exact:
        return query
    if query.pattern.isupper():
        return _cased(query.pattern, query.field)
    if _PROXIMITY.search(query.pattern):  # the parser has set its terms beside it
        return query
    words = [_POSSESSIVE.sub("", word) for word in query.pattern.split()]
    needed = [word for word in words if word.isupper() and sum(map(str.isupper, word)) > 1]
    return group_of("AND", [query, *[_cased(word, query.field) for word in needed]])


def with_abbreviations(query: Query, is_excluded: bool = False) -> Query:
    """Let ``US`` also find "U.S.", and the reverse. Exclusions stay as typed, so no match is lost."""
    if isinstance(query, Words):
        if is_excluded or not ABBREVIATION.search(query.pattern):
            return query
        return group_of("OR", [query, *_respelt(query)])
    if query.operator == "NOT":
        return Group("NOT", (with_abbreviations(query.operands[0], not is_excluded),))
    return group_of(query.operator, [with_abbreviations(one, is_excluded) for one in query.operands])


def _respelt(words: Words) -> Iterator[Query]:
    """The other spelling needs capitals, or ``U.S.`` would find "us", and ``AT`` "a T-shirt"."""
    for form in _CLOSED, _DOTTED:
        needed = [_cased(_other_spelling(one), words.field) for one in form.finditer(words.pattern)]
        pattern = form.sub(_other_spelling, words.pattern)
        if form.fullmatch(words.pattern):
            yield needed[0]
        elif needed and len(pattern) <= WORD_PATTERN_LENGTH_MAX:
            capitals = group_of("OR" if "|" in pattern else "AND", needed)
            yield group_of("AND", [words._replace(pattern=pattern), capitals])


def _other_spelling(found: re.Match[str]) -> str:
    return found[0].replace(".", "").upper() if "." in found[0] else ".".join(found[0])


def _cased(pattern: str, field: str | None) -> Words:
    return Words(pattern, field, is_exact=True, keeps_case=True)
