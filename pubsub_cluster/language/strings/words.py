"""Splits text into words for ``contains words``.

Both the text and the phrase are rewritten with one space around each word, which turns the search for a
phrase into the search for a substring.
"""

from __future__ import annotations

import re
import unicodedata

from pubsub_cluster.base.errors import ExpressionError

SEPARATOR, LETTER, SINGLE = range(3)
"""Classes of characters: between words, part of a word, and a word by itself."""

CLASSIFIED_MAX = 0x34000
"""Above are only tags, variation selectors and private use: separators."""

# Scripts without spaces: Thai, Lao, Myanmar, Khmer, kana and Han.
_UNSPACED = re.compile(
    "[\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u3005-\u30ff\u31f0-\u31ff\u3400-\u9fff\uf900-\ufaff"
    "\uff66-\uff9f\U00020000-\U00033fff]"
)
_VARIATION_SELECTORS = range(0xFE00, 0xFE10)


def class_of(code_point: int) -> int:
    """Return `SEPARATOR`, `LETTER` or `SINGLE`."""
    char = chr(code_point)
    category = unicodedata.category(char)
    if code_point >= CLASSIFIED_MAX or code_point in _VARIATION_SELECTORS:
        return SEPARATOR
    if category[0] in "LMN":
        return SINGLE if _UNSPACED.match(char) else LETTER
    # Unassigned characters are mostly newer emoji and Han, so the class rarely depends on Python's version.
    return SINGLE if category in ("Sc", "Sm", "So", "Cn") or char in "#%&@" else SEPARATOR


class _Spacing(dict[int, str]):
    def __missing__(self, code_point: int) -> str:
        spaced = (" ", chr(code_point), f" {chr(code_point)} ")[class_of(code_point)]
        if code_point <= 0xFFFF:
            self[code_point] = spaced
        return spaced


_SPACING = _Spacing()


def spaced_words(text: str) -> str:
    """Return the words of `text` with one space before, between and after them."""
    return " ".join(["", *text.translate(_SPACING).split(), ""])


def phrase_needle(phrase: str) -> str:
    """Return `spaced_words` of a phrase; raises `ExpressionError` if it has no word."""
    needle = spaced_words(phrase)
    if needle == " ":
        raise ExpressionError("the phrase has no word", seen=phrase, remedy="Use `contains` for punctuation.")
    return needle
