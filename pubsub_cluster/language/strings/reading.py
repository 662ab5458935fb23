"""Rewrites texts and constants so that words, accents and stems need only the plain string tests.

Stems and accents conflict. A stemmer needs the accents to recognise the ending of "meublée", yet "securite",
which lacks them, gets another stem than "sécurité". With both modifiers a text is therefore written twice,
stemmed before and after removing accents, and so is the phrase. Adding one of the two never loses a match.
"""

from __future__ import annotations

from functools import cache, lru_cache
from typing import NamedTuple

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.strings.accents import unaccented, unaccented_like, unaccented_regex
from pubsub_cluster.language.strings.stems import stem
from pubsub_cluster.language.strings.words import GAP, spaced_words, with_optional_gaps

WORDS_KEPT_MAX, KEPT_LENGTH_MAX = 16_384, 40


class Reading(NamedTuple):
    """How a predicate reads a text. Predicates with the same reading are searched together."""

    by_words: bool = False
    ignore_accents: bool = False
    stemmed: str | None = None

    def text(self, text: str) -> str:
        """Return a text as it is searched."""
        if self.by_words:
            return self.words(spaced_words(text))
        return unaccented(text) if self.ignore_accents else text

    def words(self, spaced: str) -> str:
        """Return spaced words as they are searched. Two spaces keep a phrase within one version."""
        return "".join(self._versions(spaced))

    def phrases(self, phrase: str) -> tuple[str, ...]:
        """Return the substrings that stand for a phrase; raises `ExpressionError` if it has no word."""
        versions = self._versions(spaced_words(phrase))
        if " " in versions:
            raise ExpressionError(
                "the phrase has no word", seen=phrase, remedy="Use `contains` for punctuation."
            )
        if GAP not in versions[0]:
            return versions
        return tuple([each for version in versions for each in with_optional_gaps(version)])

    def pattern(self, operator: str, pattern: str) -> str:
        """Return a constant of any operator but ``contains words`` as it is searched for."""
        if not self.ignore_accents:
            return pattern
        return {"like": unaccented_like, "matches": unaccented_regex}.get(operator, unaccented)(pattern)

    def versions_of(self, word: str) -> tuple[str, str]:
        """Return what a word becomes in the two versions, with its space; nothing if it had only accents."""
        first = second = word if self.stemmed is None else stem(word, self.stemmed)
        if self.ignore_accents:
            first = second = unaccented(first)
            if self.stemmed is not None and (not word.isascii() or "I" in word):  # dotless in Turkish
                second = unaccented(stem(unaccented(word).replace("I", "i"), self.stemmed))
        return first and f"{first} ", second and f"{second} "

    def _versions(self, spaced: str) -> tuple[str, ...]:
        if self.stemmed is None and (not self.ignore_accents or spaced.isascii()):
            return (spaced,)
        pairs = [
            _kept_versions(self, word) if len(word) <= KEPT_LENGTH_MAX else self.versions_of(word)
            for word in spaced.split()
        ]
        first, second = map("".join, zip((" ", " "), *pairs, strict=True))
        return (first,) if first == second else (first, second)


AS_WRITTEN = Reading()


def reading_of(predicate: Predicate) -> Reading:
    """Return the reading of a text predicate."""
    return _reading(predicate.text_operator == "contains words", predicate.ignore_accents, predicate.stemmed)


_reading = cache(Reading)
_kept_versions = lru_cache(WORDS_KEPT_MAX)(Reading.versions_of)
