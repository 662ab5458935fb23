"""Translates what someone has typed into a search box: ``road bike -kids "carbon frame" red OR blue``.

Every text has a meaning. Where the meaning is in doubt, as with an unclosed quote, the search finds more
rather than less.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterable
from typing import Annotated, Any

import msgspec

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import Limits, check_limit
from pubsub_cluster.language.dialects.trees import all_of, any_of
from pubsub_cluster.language.expression import Atom, Expression, Not, Operator
from pubsub_cluster.language.names import check_name
from pubsub_cluster.language.strings.reading import Reading
from pubsub_cluster.language.strings.stems import check_language
from pubsub_cluster.language.strings.words import visible

_QUOTES = '"“”„«»「」\uff02'
_MINUS = "-\u2013\u2212\uff0d"
# A quote opens a phrase only at the start of a term, so the one in `27" monitor` does not.
_TERM = re.compile(rf"([{_MINUS}]*+)(?:\+?[{_QUOTES}]([^{_QUOTES}]*+)[{_QUOTES}]|(?:\+(?=[^\W\d]))?(\S*+))")
_COMMA = re.compile(r"[;、\uff1b]|(?<!\d)[,\uff0c]|[,\uff0c](?!\d)")  # "bike,red" is no phrase
_PLAIN_WORDS = re.compile("[A-Za-z0-9 ]*")
_SURROGATE = re.compile("[\ud800-\udfff]")
_PICTURES = ("So", "Cn")  # emoji, including those that are newer than this Python
_WORDS = Reading(by_words=True, ignore_accents=True)

Term = tuple[bool, str]
"""Whether it is excluded, and its phrase."""


class Search(msgspec.Struct, forbid_unknown_fields=True):
    """A typed text, and how to search for it."""

    text: str
    fields: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)] | None = None
    stemmed: str | None = None
    ignore_accents: bool = True


def read_search(given: Any) -> Search:
    """Return the search of a text or an object; raises `ExpressionError`."""
    try:
        return Search(given) if isinstance(given, str) else msgspec.convert(given, Search)
    except msgspec.ValidationError as error:
        remedy = "`text` is a string and `fields` a list of names; `stemmed` and `ignore_accents` may follow."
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
    check_options(search, limits)
    fields: list[str | None] = [*dict.fromkeys(search.fields)] if search.fields else [None]
    modifiers: dict[str, Any] = {"ignore_accents": search.ignore_accents, "stemmed": search.stemmed}

    def found(is_excluded: bool, phrase: str) -> Expression:
        anywhere = any_of(
            Atom(name, Operator.WORDS, phrase, ignore_case=True, **modifiers) for name in fields
        )
        return Not(anywhere) if is_excluded else anywhere

    groups = term_groups(search.text)
    check_limit(
        "nodes_per_subscription_max",
        sum(map(len, groups)) * len(fields),
        limits.nodes_per_subscription_max,
        "different terms in a search, counted once for each field",
        "Limit the length of the search box.",
    )
    return all_of(any_of(found(*term) for term in group) for group in groups)


def encodable(text: str) -> str:
    """Return a text with a space in place of each lone surrogate, which UTF-8 cannot encode."""
    return _SURROGATE.sub(" ", text)


def term_groups(text: str) -> list[tuple[Term, ...]]:
    """Return the distinct groups of terms, of each of which one must hold."""
    if _PLAIN_WORDS.fullmatch(text) and "or" not in text.lower().split():  # most searches
        return [((False, word),) for word in dict.fromkeys(text.split())]
    terms = [
        (bool(minus), phrase or word, not minus and word.lower() == "or")
        for minus, phrase, word in _TERM.findall(_COMMA.sub(" ", visible(encodable(text))))
        if _has_word(phrase or word)
    ]
    last = max((at for at, (_, _, is_or) in enumerate(terms) if not is_or), default=0)
    groups: list[list[Term]] = []
    is_joined = False
    for at, (is_excluded, phrase, is_or) in enumerate(terms):
        if is_or and groups and at < last:
            is_joined = True
        elif not (is_or and phrase == "OR"):  # without two neighbours, only "or" is a word
            if not is_joined:
                groups.append([])
            groups[-1].append((is_excluded, phrase))
            is_joined = False
    return list(dict.fromkeys(tuple(dict.fromkeys(group)) for group in groups))


def text_of(groups: Iterable[Iterable[Term]]) -> str:
    """Undo `term_groups`, for phrases without quotes."""
    return " ".join(" OR ".join(f'{"-" * minus}"{phrase}"' for minus, phrase in group) for group in groups)


def _has_word(phrase: str) -> bool:
    """A lone sign, as in "bike & helmet", would be a word for ``contains words``, but is none here."""
    if phrase.isascii():
        return any(map(str.isalnum, phrase))
    words = _WORDS.text(phrase)
    return any(char.isalnum() or unicodedata.category(char) in _PICTURES for char in words)
