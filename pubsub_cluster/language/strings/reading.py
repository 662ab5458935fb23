"""Defines words, accents and stems by rewriting texts and constants for the plain string tests.

The naive matcher rewrites whole texts. Workers take only the versions of single words from here.

Stems and accents conflict. A stemmer needs the accents to recognise the ending of "meublée", yet "securite",
which lacks them, gets another stem than "sécurité". With both modifiers a text is therefore written twice,
stemmed before and after removing accents, and so is the phrase. Adding one of the two never loses a match.

The two versions also hold the two meanings of a word such as "women's", which is "womens" in the first and
"women" in the second. A third version is like the second, but split at apostrophes: "o neill" for "O'Neill".
A version that equals the one before it is left out, so most texts have only one.

For ``matches words``, three more versions are like the third, but `regrouped`: "wifi 6" for "Wi-Fi6".
"""

import re
from functools import cache, lru_cache
from itertools import groupby
from typing import NamedTuple

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.strings.accents import unaccented, unaccented_like, unaccented_regex
from pubsub_cluster.language.strings.spellings import (
    LEGAL_SIGNS,
    NUMBER_END,
    WITH_POINTS,
    at_hyphens,
    may_regroup,
    needs_apostrophe,
    parts_of,
    pieces_of,
    regrouped,
    unaccented_word,
    with_split_numbers,
    with_split_thousands,
    with_whole_numbers,
    without_apostrophes,
)
from pubsub_cluster.language.strings.stems import STEMMED_LENGTH_MAX, lowered, stem, stemmer_of
from pubsub_cluster.language.strings.words import GAP, LETTER, class_of, spaced_words, with_optional_gaps

WORDS_KEPT_MAX, KEPT_LENGTH_MAX = 16_384, 40
BEFORE_STEM = "/"
VERSIONS_OF_COMPOUNDS = 6
_ONLY_PREFIXES = re.compile(r"(?:[^\W_]++\*[ |]*+)+(?:~\d+)?")
_SPELT_DIFFERENTLY = re.compile("['`,.\x80-\U0010ffff]")
_LEGAL_SIGN = re.compile(f"[{LEGAL_SIGNS}]")


class Reading(NamedTuple):
    """How a predicate reads a text. Predicates with the same reading are searched together."""

    by_words: bool = False
    ignore_accents: bool = False
    stemmed: str | None = None
    compounds: bool = False
    # A stem may be shorter than a prefix, so a pattern with both kinds reads "panels/panel".
    keeps_endings: bool = False
    whole_numbers: bool = False
    points: bool = False  # they are words; only with `compounds`

    @property
    def joins(self) -> bool:
        """Whether words are joined at apostrophes and within numbers."""
        return self.ignore_accents or self.stemmed is not None or self.compounds

    def spaced(self, text: str) -> str:
        """Return the words of a text, not yet rewritten."""
        return spaced_words(text, self.joins, self.compounds, self.points)

    def text(self, text: str) -> str:
        """Return a text as it is searched."""
        if self.by_words:
            return self.words(self.spaced(text))
        return unaccented(text) if self.ignore_accents else text

    def words(self, spaced: str) -> str:
        """Return spaced words as they are searched. Two spaces keep a phrase within one version."""
        words = "".join(self._versions(spaced))
        return with_whole_numbers(words) if self.whole_numbers else words

    def phrases(self, phrase: str) -> tuple[str, ...]:
        """Return the substrings that stand for a phrase; raises `ExpressionError` if it has no word."""
        if self.by_words and (plain := self.plain_word(phrase)):
            return (f" {plain}",)
        versions = self._versions(spaced_words(phrase, self.joins))
        if " " in versions:
            raise ExpressionError(
                "the phrase has no word", seen=phrase, remedy="Use `contains` for punctuation."
            )
        if "," in versions[0]:
            versions = tuple(dict.fromkeys([*versions, *map(with_split_thousands, versions)]))
        if self.whole_numbers:
            versions = tuple(map(with_whole_numbers, versions))
        if GAP not in versions[0]:
            return versions
        return tuple([each for version in versions for each in with_optional_gaps(version)])

    def pattern(self, operator: str, pattern: str) -> str:
        """Return a constant of any operator but ``contains words`` as it is searched for."""
        if not self.ignore_accents:
            return pattern
        return {"like": unaccented_like, "matches": unaccented_regex}.get(operator, unaccented)(pattern)

    def versions_of(self, word: str) -> tuple[str, ...]:
        """Return what a word becomes in each version, with its space; nothing if it is left out."""
        if not self.compounds:
            return self._three_versions(word)
        if plain := self.plain_word(word):
            return (plain,) * VERSIONS_OF_COMPOUNDS
        three = self._with_endings if self.keeps_endings else self._three_versions
        if not may_regroup(word):
            versions = three(word)
            return versions + versions[2:] * 3
        apart, groupings = at_hyphens(word), regrouped(word)
        known = {one: three(one) for one in set(apart).union(*groupings)}
        return (
            *["".join([known[one][version] for one in apart]) for version in range(3)],
            *["".join([known[one][2] for one in grouping]) for grouping in groupings],
        )

    def _with_endings(self, word: str) -> tuple[str, ...]:
        if plain := _reading(True, self.ignore_accents, self.stemmed).plain_word(word):
            return (f"{word.lower()}{BEFORE_STEM}{plain}",) * 3
        unstemmed = Reading(True, self.ignore_accents).versions_of(lowered(word, self.stemmed))
        found = []
        for own, version in zip(unstemmed, self._three_versions(word), strict=True):
            stems = version.split()  # French stems split "l'eau" in more versions
            wholes = next((one for one in map(str.split, (own, *unstemmed)) if len(one) == len(stems)), stems)
            found.append("".join(map(_with_stem, wholes, stems)))
        return tuple(found)

    def _three_versions(self, word: str) -> tuple[str, ...]:
        if plain := self.plain_word(word):
            return plain, plain, plain
        if word.isascii() and word.isdigit():  # nothing to split
            return (f"{self._stem(word)} ",) * 3
        firsts, seconds = [], []
        for closed, base in parts_of(word, self.stemmed):
            first = closed if self.stemmed is None else stem(closed, self.stemmed)
            first = unaccented_word(first) if self.ignore_accents else first
            base = self._before_stemming(base)
            firsts.append(first)
            seconds.append(first if base == closed else self._stem(base))
        first = _joined(firsts)
        second = first if seconds == firsts else _joined(seconds)
        pieces, ending = pieces_of(word)
        if not pieces:
            return first, second, second
        thirds = [self._stem(self._before_stemming(piece)) for piece in pieces]
        third = _joined([*thirds, ending if self.stemmed is None else ending.lower()])
        return (third,) * 3 if self.compounds and needs_apostrophe(word) else (first, second, third)

    def plain_word(self, word: str) -> str | None:
        """Return the only version of a word of ASCII letters, as most are; None for other words."""
        if not (word.isascii() and word.isalpha()) or self.stemmed == "turkish" or self.keeps_endings:
            return None
        written = word if self.stemmed is None else stem(word, self.stemmed)
        return f"{written} " if written.isascii() and written.isalpha() else None

    def plain_words(self, words: list[str]) -> list[str | None]:
        """Return `plain_word` of many words, with one call of the stemmer. Very long ones may give None."""
        if self.stemmed is None or self.stemmed == "turkish" or self.keeps_endings:
            return list(map(self.plain_word, words))
        kept = [
            one.lower() if one.isascii() and one.isalpha() and len(one) <= STEMMED_LENGTH_MAX else ""
            for one in words
        ]
        stems = stemmer_of(self.stemmed).stemWords(kept)
        return [f"{one} " if one.isascii() and one.isalpha() else None for one in stems]

    def _before_stemming(self, word: str) -> str:
        if not self.ignore_accents:
            return word
        word = unaccented_word(word)
        return word if self.stemmed is None else word.replace("I", "i")  # dotless in Turkish

    def _stem(self, word: str) -> str:
        word = without_apostrophes(word if self.stemmed is None else stem(word, self.stemmed))
        return unaccented_word(word) if self.ignore_accents else word

    def _versions(self, spaced: str) -> tuple[str, ...]:
        if not self.joins or (
            self.stemmed is None and not self.compounds and not _SPELT_DIFFERENTLY.search(spaced)
        ):
            return (spaced,)
        words = [
            _kept_versions(self, word) if len(word) <= KEPT_LENGTH_MAX else self.versions_of(word)
            for word in spaced.split()
        ]
        versions = map(
            "".join, zip(" " * (VERSIONS_OF_COMPOUNDS if self.compounds else 3), *words, strict=True)
        )
        return tuple([version for version, _ in groupby(versions)])


def _with_stem(whole: str, its_stem: str) -> str:
    # Numbers and characters that are words by themselves stay single, and so stay substrings.
    has_stem = class_of(ord(its_stem[0])) == LETTER and not its_stem.replace(",", "").isdecimal()
    return f"{whole}{BEFORE_STEM}{its_stem} " if has_stem else f"{its_stem} "


def _joined(words: list[str]) -> str:
    return with_split_numbers("".join([f"{word} " for word in words if word]))


AS_WRITTEN = Reading()


def reading_of(predicate: Predicate) -> Reading:
    """Return the reading of a text predicate."""
    operator, ignore_accents, stemmed = predicate.text_operator, predicate.ignore_accents, predicate.stemmed
    if operator == "matches words":
        pattern = predicate.constants[0][1]
        assert isinstance(pattern, bytes)
        return reading_for(operator, pattern.decode(), ignore_accents, stemmed)
    if operator == "contains words" and (ignore_accents or stemmed):
        phrase = predicate.constants[0][1]
        if isinstance(phrase, bytes) and not phrase.isascii():
            return reading_for(operator, phrase.decode(), ignore_accents, stemmed)
    return _reading(operator == "contains words", ignore_accents, stemmed)


def reading_for(operator: str, pattern: str, ignore_accents: bool, stemmed: str | None) -> Reading:
    """Return the reading of a text operator. A phrase such as "™" needs one that keeps those signs."""
    if operator == "matches words":
        if WITH_POINTS.fullmatch(pattern):
            return _reading(True, ignore_accents, stemmed, compounds=True, points=True)
        keeps_endings = stemmed is not None and "*" in pattern
        # Prefixes need no stems, and need the language only for the capitals of "i" with and without a dot.
        if keeps_endings and ignore_accents and _ONLY_PREFIXES.fullmatch(pattern):
            stemmed, keeps_endings = None, False
        return _reading(True, ignore_accents, stemmed, True, keeps_endings, pattern.endswith(NUMBER_END))
    reading = _reading(operator == "contains words", ignore_accents, stemmed)
    if reading.by_words and _LEGAL_SIGN.search(pattern) and reading.text(pattern).isspace():
        return _reading(True, False, None)
    if reading.by_words and reading.joins and pattern.endswith(NUMBER_END):
        return reading._replace(whole_numbers=True)
    return reading


_reading = cache(Reading)
_kept_versions = lru_cache(WORDS_KEPT_MAX)(Reading.versions_of)
