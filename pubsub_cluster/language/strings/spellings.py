"""Differences in the spelling of a word that ``stemmed`` and ``ignore accents`` disregard."""

from __future__ import annotations

import re

from pubsub_cluster.language.strings.accents import unaccented
from pubsub_cluster.language.strings.words import APOSTROPHES

LEGAL_SIGNS = "©®℗℠™"
"""They are left out, so that "LEGO® Star Wars" has the phrase "LEGO Star Wars"."""

_PLAIN_APOSTROPHE = str.maketrans(dict.fromkeys(f"{APOSTROPHES}\u02bc", "'"))
# French and Italian words that lose their vowel. UAX #29 suggests this break as its rule WB5a.
_ELISION = re.compile(
    "(?i)([cdjlmnst]|(?:jus|lors|puis|quoi)?qu|un|(?:a|be|co|da|de|ne|que|su)ll|quest|sant|senz|tutt|mezz|vent|trent)'(.+)"
)
_ELIDING_LANGUAGES = ("catalan", "french", "italian")
_GROUPED_NUMBER = re.compile(r",\d{3}(?:\D[^,]*)?$")
_INNER_APOSTROPHE = re.compile(r"(?<=\D)'(?=.)|(?<=.)'(?=\D)")  # 5'10 is not 510
_POSSESSIVE = re.compile("(?<=.)'[sS]$")

_ARABIC_LETTERS = str.maketrans(
    "\u06a9\u06cc\u0649", "\u0643\u064a\u064a"
)  # Persian kaf and yeh; alef maksura
_GLOTTAL_SIGNS = re.compile("[\u02bb\u02bd-\u02bf]")  # the okina, and those of transliterated Arabic
_SMALL_DIGITS = "⁰¹²³⁴⁵⁶⁷⁸⁹₀₁₂₃₄₅₆₇₈₉"
_PLAIN_DIGITS = str.maketrans(_SMALL_DIGITS, "0123456789" * 2)
_DIGITS_AFTER_LETTER = re.compile(rf"(?<=[^\W\d{_SMALL_DIGITS}])[{_SMALL_DIGITS}]+")  # 10² is not 102


def parts_of(word: str, language: str | None) -> list[tuple[str, str]]:
    """Return the two spellings of a joined word, in parts: closed up, and without what an apostrophe adds.

    "Women's" gives ``[("Womens", "Women")]``, and "L'Oréal" gives ``[("", "L"), ("LOréal", "Oréal")]``.
    """
    if word[0] in LEGAL_SIGNS:
        return []
    if word.count(",") > 1 and not _GROUPED_NUMBER.search(word):  # a list of sizes, such as 40,42,44
        return [part for one in word.split(",") for part in parts_of(one, language)]
    word = word.translate(_PLAIN_APOSTROPHE)
    if "'" not in word:
        return [(word, word)]
    elision = _ELISION.fullmatch(word)
    if elision is None or unaccented(elision[2])[:1].lower() not in tuple("aehiouy"):
        return [(without_apostrophes(word), _POSSESSIVE.sub("", word))]
    short, rest = elision.groups()
    if language in _ELIDING_LANGUAGES:  # their stemmers need both versions for accents
        return [(short, short), (without_apostrophes(rest), _POSSESSIVE.sub("", rest))]
    return [("", short), (without_apostrophes(word), _POSSESSIVE.sub("", rest))]


def without_apostrophes(word: str) -> str:
    """Return a word without the apostrophes within it, except between digits."""
    return _INNER_APOSTROPHE.sub("", word) if "'" in word else word


def unaccented_word(word: str) -> str:
    """Return `unaccented`, and also unify the letters and digits that keyboards write differently."""
    if word.isascii():
        return word
    word = unaccented(word).translate(_ARABIC_LETTERS)
    word = _GLOTTAL_SIGNS.sub("", word) or word
    return _DIGITS_AFTER_LETTER.sub(lambda digits: digits[0].translate(_PLAIN_DIGITS), word)
