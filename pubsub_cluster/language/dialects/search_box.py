"""Translates what someone has typed into a search box: ``road bike -kids "carbon frame" red OR blue``.

Every text has a meaning. Where the meaning is in doubt, as with an unclosed quote, the search finds more
rather than less. The full syntax is read in `search_query`. The simple one, which stored searches may have,
is read here.
"""

import re
from collections.abc import Iterable
from dataclasses import replace
from typing import Annotated, Any, Literal

import msgspec

from pubsub_cluster.base.budget import spend_spellings
from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import Limits, check_limit
from pubsub_cluster.language.dialects.search_forms import (
    whole_number,
    with_abbreviations,
    with_capitals,
    with_numbers,
    with_points,
)
from pubsub_cluster.language.dialects.search_query import Group, Query, Words, parse_query
from pubsub_cluster.language.dialects.search_tokens import (
    CURRENCIES,
    MINUS,
    QUOTES,
    as_excluded,
    has_word,
    tidied,
)
from pubsub_cluster.language.dialects.trees import all_of, any_of
from pubsub_cluster.language.expression import And, Atom, Expression, Not, Operator, Or
from pubsub_cluster.language.names import check_name
from pubsub_cluster.language.strings.stems import check_language

RESPELT_TERMS_MAX = 4_000
"""Abbreviations stay as typed if a search would get more terms, which bounds the work for one."""

_MAY_ABBREVIATE = re.compile(r"[A-Z]{2}|\.[A-Za-z]")
_MAY_LEAD = re.compile(r"(?<![A-Za-z0-9])\.[A-Za-z]")
_MAY_BE_NUMBER = re.compile(r"[0-9](?<![A-Za-z0-9].)[0-9]*+(?![A-Za-z])")
_NEGATIVE_NUMBER = rf"[{MINUS}][{CURRENCIES}]?\.?[\d¼-¾]"  # as in "sleeping bag (-10°C)"
# A quote opens a phrase only at the start of a term, so the one in `27" monitor` does not.
_BRACKETS = rf"\+?[)\]}}]*+[(\[{{\uff08]++(?!{_NEGATIVE_NUMBER})(?=[{MINUS}]|\+?[{QUOTES}])"
_TERM = re.compile(
    rf"(?:{_BRACKETS})?([{MINUS}]*+)(?:{_BRACKETS})?"
    rf"(?:\+?[{QUOTES}]([^{QUOTES}]*+)[{QUOTES}]|(?:\+(?=[^\W\d]))?(\S*+))"
)
_QUOTE = re.compile(f"[{QUOTES}]")
_PLAIN_WORDS = re.compile("[A-Za-z0-9 ]*")

Term = tuple[bool, str, bool]
"""Whether it is excluded, its phrase, and whether that is exact."""
WordPredicate = tuple[Operator, str, bool, bool, str | None]
"""The operator, the pattern, whether case and accents are ignored, and the language of the stems."""


class Search(msgspec.Struct, forbid_unknown_fields=True):
    """A typed text, and how to search for it."""

    text: str
    fields: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)] | None = None
    stemmed: str | None = None
    ignore_accents: bool = True
    syntax: Literal["simple", "full"] = "full"
    exact_quotes: bool | None = None
    match_case: bool | None = None

    @property
    def has_exact_quotes(self) -> bool:
        """`exact_quotes`, or its default."""
        return self.syntax == "full" if self.exact_quotes is None else self.exact_quotes

    @property
    def has_capitals(self) -> bool:
        """`match_case`, or its default."""
        return self.syntax == "simple" if self.match_case is None else self.match_case

    @property
    def may_need_point(self) -> bool:
        """Whether a term may be a substring, which only the general compiler and marker can handle."""
        return "." in self.text and self.syntax == "full" and _MAY_LEAD.search(self.text) is not None

    @property
    def may_have_number(self) -> bool:
        """Whether a term may equal a number, which the quick marker cannot handle."""
        return self.fields is not None and _MAY_BE_NUMBER.search(self.text) is not None

    @property
    def may_be_exact(self) -> bool:
        """Whether `exact_quotes` can make a difference."""
        return self.has_exact_quotes and _QUOTE.search(self.text) is not None


def read_search(given: Any) -> Search:
    """Return the search of a text or an object; raises `ExpressionError`."""
    try:
        return Search(given) if isinstance(given, str) else msgspec.convert(given, Search)
    except msgspec.ValidationError as error:
        remedy = (
            "`text` is a string and `fields` a list of names; `stemmed` and `ignore_accents` may follow. "
            '`syntax` is "simple" or "full"; `exact_quotes` and `match_case` are true or false.'
        )
        raise ExpressionError("the search is not valid", seen=str(error), remedy=remedy) from None


def check_options(search: Search, limits: Limits) -> None:
    """Check the fields and the language; a text without a word gives no predicate that would be checked."""
    for name in search.fields or ():
        check_name(name, limits=limits)
    if search.stemmed is not None:
        check_language(search.stemmed)


def translate_search(given: Any, limits: Limits) -> Expression:
    """Return the tree of a typed text, or of an object that has the text and how to search for it.

    Raises
    ------
    ExpressionError
        The object is not valid, whatever its text.
    LimitError
        The text has thousands of different terms.
    """
    search = read_search(given)
    typed = _typed_query(search)
    tree, query = tree_of(typed, search, limits), _respelt(typed, search)
    if query == typed:
        return tree
    fields = _fields_of(search)
    spend_spellings(_atom_count(query, len(fields)) - _atom_count(typed, len(fields)))
    return _standing_for(_tree(query, search, fields), tree)


def _standing_for(wider: Expression, typed: Expression) -> Expression:
    """Return a tree that counts for the limits as the typed one does."""
    if isinstance(wider, Not) and isinstance(typed, Not):
        return Not(_standing_for(wider.child, typed.child))
    return replace(wider, typed=typed) if isinstance(wider, And | Or) else wider


def query_of(search: Search) -> Query:
    """Return what a search looks for."""
    return _respelt(_typed_query(search), search)


def _typed_query(search: Search) -> Query:
    if search.syntax == "full":
        return parse_query(search.text, search.fields or (), search.has_exact_quotes)[0]
    return Group(
        "AND", tuple([_either(group) for group in term_groups(search.text, search.has_exact_quotes)])
    )


def _respelt(query: Query, search: Search) -> Query:
    """Add the terms that nobody has typed. No limit counts them, so a correction that adds some goes here."""
    if search.syntax == "full" and _MAY_ABBREVIATE.search(search.text):
        wider = with_abbreviations(query)
        query = wider if _atom_count(wider, len(search.fields or "*")) <= RESPELT_TERMS_MAX else query
    query = with_capitals(query) if search.has_capitals and search.may_be_exact else query
    query = with_points(query) if search.may_need_point else query
    return with_numbers(query) if search.may_have_number else query


def _either(terms: Iterable[Term]) -> Query:
    each: list[Query] = []
    for is_excluded, phrase, is_exact in terms:
        words = Words(phrase, None, is_exact)
        each.append(Group("NOT", (words,)) if is_excluded else words)
    return Group("OR", tuple(each)) if each[1:] else each[0]


def tree_of(query: Query, search: Search, limits: Limits) -> Expression:
    """Return the tree of a query with the options of a search; raises as `translate_search` does."""
    check_options(search, limits)
    fields = _fields_of(search)
    check_limit(
        "nodes_per_subscription_max",
        _atom_count(query, len(fields)),
        limits.nodes_per_subscription_max,
        "different terms in a search, counted once for each field",
        "Limit the length of the search box.",
    )
    return _tree(query, search, fields)


def _fields_of(search: Search) -> list[str | None]:
    return [*dict.fromkeys(search.fields)] if search.fields else [None]


def predicate_of(words: Words, search: Search) -> WordPredicate:
    """Return how a search looks for one of its terms."""
    if words.is_substring:
        return Operator.CONTAINS, words.pattern, True, search.ignore_accents, None
    operator = Operator.WORD_PATTERN if search.syntax == "full" else Operator.WORDS
    stemmed = None if words.is_exact else search.stemmed
    return operator, words.pattern, not words.keeps_case, search.ignore_accents, stemmed


def _atom_count(query: Query, field_count: int) -> int:
    if isinstance(query, Words):
        return 1 if query.field else field_count
    return sum([_atom_count(one, field_count) for one in query.operands])


def _tree(query: Query, search: Search, fields: list[str | None]) -> Expression:
    if isinstance(query, Group):
        parts = [_tree(one, search, fields) for one in query.operands]
        return (
            Not(parts[0])
            if query.operator == "NOT"
            else (all_of if query.operator == "AND" else any_of)(parts)
        )
    names = [query.field] if query.field else fields
    if query.is_number:
        return any_of(Atom(name, Operator.EQ, whole_number(query.pattern), is_guess=True) for name in names)
    operator, pattern, case, accents, stemmed = predicate_of(query, search)
    return any_of(
        Atom(name, operator, pattern, ignore_case=case, ignore_accents=accents, stemmed=stemmed)
        for name in names
    )


def term_groups(text: str, exact_quotes: bool = False) -> list[tuple[Term, ...]]:
    """Return the distinct groups of terms, of each of which one must hold."""
    if _PLAIN_WORDS.fullmatch(text) and "or" not in text.lower().split():  # most searches
        return [((False, word, False),) for word in dict.fromkeys(text.split())]
    terms = [
        (bool(minus), phrase or word, exact_quotes and bool(phrase), not minus and word.lower() == "or")
        for minus, phrase, word in _TERM.findall(tidied(text))
        if has_word(phrase or word)
    ]
    last = max((at for at, (*_, is_or) in enumerate(terms) if not is_or), default=0)
    groups: list[list[Term]] = []
    is_joined = False
    for at, (is_excluded, phrase, is_exact, is_or) in enumerate(terms):
        if is_or and groups and at < last:
            is_joined = True
        elif not (is_or and phrase == "OR"):  # without two neighbours, only "or" is a word
            if not is_joined:
                groups.append([])
            groups[-1].append((is_excluded, as_excluded(phrase) if is_excluded else phrase, is_exact))
            is_joined = False
    return list(dict.fromkeys(tuple(dict.fromkeys(group)) for group in groups))


def text_of(groups: Iterable[Iterable[tuple[bool, str]]]) -> str:
    """Undo `term_groups`, for phrases without quotes."""
    return " ".join(" OR ".join(f'{"-" * minus}"{phrase}"' for minus, phrase in group) for group in groups)
