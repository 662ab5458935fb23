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
    "(?i)([cdjlmnst]|(?:jus|lors|puis|quoi)?qu|un|(?:a|be|co|da|de|ne|que|su)ll|quest|sant|senz|tutt|mezz)'(.+)"
)
_INNER_APOSTROPHE = re.compile(r"(?<=\D)'(?=.)|(?<=.)'(?=\D)")  # 5'10 is not 510
_POSSESSIVE = re.compile("(?<=.)'[sS]$")

_ARABIC_LETTERS = str.maketrans(
    "\u06a9\u06cc\u0649", "\u0643\u064a\u064a"
)  # Persian kaf and yeh; alef maksura
_GLOTTAL_SIGNS = re.compile("[\u02bb\u02bd-\u02bf]")  # the okina, and those of transliterated Arabic
_SMALL_DIGITS = "⁰¹²³⁴⁵⁶⁷⁸⁹₀₁₂₃₄₅₆₇₈₉"
_PLAIN_DIGITS = str.maketrans(_SMALL_DIGITS, "0123456789" * 2)
_DIGITS_AFTER_LETTER = re.compile(rf"(?<=[^\W\d{_SMALL_DIGITS}])[{_SMALL_DIGITS}]+")  # 10² is not 102


def parts_of(word: str) -> list[tuple[str, str]]:
    """Return the words that a joined word stands for, each without apostrophes and without a final 's.

    "Women's" gives ``[("Womens", "Women")]``, and "l'eau" gives ``[("l", "l"), ("eau", "eau")]``.
    """
    if word[0] in LEGAL_SIGNS:
        return []
    if not word.isascii():
        word = word.translate(_PLAIN_APOSTROPHE)
    if "'" not in word:
        return [(word, word)]
    parts = []
    if (elision := _ELISION.fullmatch(word)) and unaccented(elision[2])[:1].lower() in tuple("aehiouy"):
        parts, word = [(elision[1], elision[1])], elision[2]
    return [*parts, (without_apostrophes(word), _POSSESSIVE.sub("", word))]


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
