"""Snowball's stemmers, for ``stemmed``. Stems are never stored, so they may change with the library."""

import difflib
import threading

import Stemmer

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.language.values import fold

LANGUAGES: tuple[str, ...] = tuple(Stemmer.algorithms())

STEMMED_LENGTH_MAX = 100
"""Longer words are only folded, which bounds the time for one word."""

_of_thread = threading.local()  # a stemmer has state


def check_language(language: object) -> None:
    """Raise `ExpressionError` unless there is a stemmer of this name."""
    if language not in LANGUAGES:
        near = difflib.get_close_matches(str(language)[:32].lower(), LANGUAGES, 1)
        advice = f"Did you mean {near[0]!r}?" if near else f"Languages: {', '.join(LANGUAGES)}."
        raise ExpressionError("there is no stemmer for this language", seen=language, remedy=advice)


def lowered(word: str, language: str | None) -> str:
    """Return a word in the lower case of a language."""
    if language == "turkish":
        word = word.replace("I", "\u0131")
    return fold(word.replace("İ", "i"))


def stem(word: str, language: str) -> str:
    """Return the stem of a word in lower case, the only case that the stemmers know."""
    word = word.lower() if word.isascii() and language != "turkish" else lowered(word, language)
    if len(word) > STEMMED_LENGTH_MAX:
        return word
    return str(stemmer_of(language).stemWord(word)) or word


def stemmer_of(language: str) -> Stemmer.Stemmer:
    """Return this thread's stemmer."""
    stemmers: dict[str, Stemmer.Stemmer] = vars(_of_thread)
    if language not in stemmers:
        stemmers[language] = Stemmer.Stemmer(language, 0)
    return stemmers[language]
