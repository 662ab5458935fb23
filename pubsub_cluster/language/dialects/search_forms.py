"""Rewrites a query where capitals, points or numbers matter.

A predicate ignores the case of all its words or of none. So a phrase in which one word needs capitals becomes
two conditions: the phrase in any case, and that word in capitals.
"""

import re
from itertools import combinations

from pubsub_cluster.base.limits import INT64_MAX, WORD_PATTERN_LENGTH_MAX
from pubsub_cluster.language.dialects.search_query import Group, Query, Words, group_of, side_condition
from pubsub_cluster.language.strings.spellings import NUMBER_END
from pubsub_cluster.language.strings.words import HYPHENS

_START, _END = r"(?<![^\W_])(?<![.&'\u2019])", r"(?!\.?(?:[^\W_]|\*)|&|-\d)"  # not in ASP.NET, AT&T or MIG-29
_CLOSED = re.compile(rf"{_START}[A-Z]{{2,5}}{_END}")
_DOTTED = re.compile(rf"{_START}[A-Za-z](?:\.[A-Za-z]){{1,4}}{_END}\.?")
ABBREVIATION = re.compile(f"{_CLOSED.pattern}|{_DOTTED.pattern}")
MIXED_MAX = 3
"""Later abbreviations of a phrase are respelt only together with all others of their form."""
_BETWEEN_WORDS = re.compile(rf"[\s/_\u2013\u2014{HYPHENS}]")
_POSSESSIVE = re.compile(r"['\u2019]s$")
_AFTER_POINT = re.compile(r"(?<![^\s_/])\.[A-Za-z][A-Za-z0-9]*+")
_PROXIMITY = re.compile(r" ~\d+$")
_WHOLE_NUMBER = re.compile(rf"(0|[1-9][0-9]{{0,18}}){NUMBER_END}?")  # 007 is a code


def whole_number(pattern: str) -> int | None:
    """Return the number that a term is, if a rule can have it as a constant."""
    found = _WHOLE_NUMBER.fullmatch(pattern)
    return number if found and (number := int(found[1])) <= INT64_MAX else None


def with_numbers(query: Query) -> Query:
    """Let a term that is a whole number also equal that number, so that ``-2019`` excludes it too."""
    if isinstance(query, Group):
        return Group(query.operator, tuple(map(with_numbers, query.operands)))
    if whole_number(query.pattern) is None:
        return query
    return Group("OR", (query, Words(query.pattern, query.field, is_number=True)))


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
    words = [_POSSESSIVE.sub("", word) for word in _BETWEEN_WORDS.split(query.pattern)]
    needed = [word for word in words if word.isupper() and sum(map(str.isupper, word)) > 1]
    return group_of("AND", [query, *[side_condition(_cased(word, query.field)) for word in needed]])


def with_points(query: Query) -> Query:
    """Let a word that is typed with a leading point need it: ``.NET`` does not find "net salary"."""
    if isinstance(query, Group):
        return Group(query.operator, tuple(map(with_points, query.operands)))
    if not _PROXIMITY.search(query.pattern):
        points = [Words(one, query.field, is_substring=True) for one in _AFTER_POINT.findall(query.pattern)]
        return group_of("AND", [query, *map(side_condition, points)])
    terms = [[query._replace(pattern=one) for one in term.split("|")] for term in query.pattern.split()]
    stricter = [
        group_of("OR", map(with_points, term))
        for term in terms
        if any(_AFTER_POINT.search(one.pattern) for one in term)
    ]
    return group_of("AND", [query, *map(side_condition, stricter)])


def with_abbreviations(query: Query, is_excluded: bool = False) -> Query:
    """Let ``US`` also find "U.S.", and the reverse. Exclusions stay as typed, so no match is lost."""
    if isinstance(query, Words):
        if is_excluded or not ABBREVIATION.search(query.pattern):
            return query
        return (
            _near(query)
            if _PROXIMITY.search(query.pattern)
            else group_of("OR", [query, *_respelt(query).values()])
        )
    if query.operator == "NOT":
        return Group("NOT", (with_abbreviations(query.operands[0], not is_excluded),))
    return group_of(query.operator, [with_abbreviations(one, is_excluded) for one in query.operands])


def _near(words: Words) -> Query:
    """Add the other spellings to each term of a pattern with a distance."""
    *terms, distance = words.pattern.split()
    wider, conditions = [], []
    for term in terms:
        phrases = [words._replace(pattern=one) for one in term.split("|")]
        others = {pattern: query for one in phrases for pattern, query in _respelt(one).items()}
        wider.append("|".join([term, *others]))
        if others:
            conditions.append(side_condition(group_of("OR", [*phrases, *others.values()])))
    pattern = " ".join([*wider, distance])
    if len(pattern) > WORD_PATTERN_LENGTH_MAX:
        return words
    return group_of("AND", [words._replace(pattern=pattern), *conditions])


def _respelt(words: Words) -> dict[str, Query]:
    """The other spellings need capitals and their points, or ``U.S.`` would find "us", and ``ML`` "M/L"."""
    found: dict[str, Query] = {}
    for chosen in _choices(words.pattern):
        pattern = words.pattern
        for one in reversed(chosen):
            pattern = pattern[: one.start()] + _other_spelling(one) + pattern[one.end() :]
        capitals = group_of("AND", [_cased(_strictly(_other_spelling(one)), words.field) for one in chosen])
        if chosen[0][0] == words.pattern:
            found[pattern] = capitals
        elif len(pattern) <= WORD_PATTERN_LENGTH_MAX:
            found[pattern] = group_of("AND", [words._replace(pattern=pattern), side_condition(capitals)])
    return found


def _choices(phrase: str) -> list[tuple[re.Match[str], ...]]:
    """Return the sets of abbreviations to respell: "US GDP" is mostly written "U.S. GDP"."""
    if len(phrase) > WORD_PATTERN_LENGTH_MAX:
        return []
    each = list(ABBREVIATION.finditer(phrase))
    mixed = [one for size in range(1, MIXED_MAX + 1) for one in combinations(each[:MIXED_MAX], size)]
    return mixed + [alike for form in (_CLOSED, _DOTTED) if (alike := tuple(form.finditer(phrase)))]


def _other_spelling(found: re.Match[str]) -> str:
    return found[0].replace(".", "").upper() if "." in found[0] else ".".join(found[0])


def _strictly(spelling: str) -> str:
    """Return the pattern that `spellings.WITH_POINTS` describes, if there are points."""
    return spelling + NUMBER_END if "." in spelling else spelling


def _cased(pattern: str, field: str | None) -> Words:
    return Words(pattern, field, is_exact=True, keeps_case=True)
