"""Removes accents and differences of width, for ``ignore accents``.

Only marks that writers commonly leave out are removed. Those of Indic scripts, Thai and kana spell other
words, as do most Cyrillic letters that Unicode decomposes.
"""

import re
import unicodedata

import re2

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.language.strings.composition import composed

# The diacritics that scripts share, except the stroke that negates a symbol; Hebrew and Arabic vowel signs.
_ACCENTS = re.compile(
    "[\u0300-\u0337\u0339-\u036f\u1ab0-\u1aff\u1dc0-\u1dff\ufe20-\ufe2f"
    "\u0591-\u05bd\u05bf\u05c1\u05c2\u05c4\u05c5\u05c7\u064b-\u065f\u0670]"
)
_CYRILLIC_LETTERS = re.compile("(?![ёЁѐЀѝЍ])[\u0400-\u052f]")
_LIGATURES = "ĳĲﬀﬁﬂﬃﬄﬅﬆ"
_WITHOUT_DECOMPOSITION = str.maketrans(
    dict(zip("øØłŁđĐðÐħĦŧŦ\u0131", "oOlLdDdDhHtTi", strict=True))
    | {"ß": "ss", "ẞ": "SS", "æ": "ae", "Æ": "AE", "œ": "oe", "Œ": "OE", "þ": "th", "Þ": "TH"}
)
_LIKE_ITEMS = re.compile(r"\\?([^\0-\x7f])|\\.", re.DOTALL)
_REGEX_ITEMS = re.compile(
    r"(?P<verbatim>\\Q.*?(?:\\E|\Z)|\\.|\[\^?\]?(?:\[:\^?[a-z]+:\]|\\.|[^]])*\]?)|[^\0-\x7f]", re.DOTALL
)


class _Unaccented(dict[int, str]):
    def __missing__(self, code_point: int) -> str:
        char = plain = chr(code_point)
        tag, *parts = unicodedata.decomposition(char).split(" ")
        if tag in ("<wide>", "<narrow>") or char in _LIGATURES:
            plain = "".join(chr(int(part, 16)) for part in parts).replace("\u017f", "s")
        elif not _CYRILLIC_LETTERS.match(char):
            plain = _ACCENTS.sub("", unicodedata.normalize("NFD", char)).translate(_WITHOUT_DECOMPOSITION)
            plain = composed(plain)
        if code_point <= 0xFFFF:
            self[code_point] = plain
        return plain


_UNACCENTED = _Unaccented()


def unaccented(text: str) -> str:
    """Return `text` in NFC, without accents and in the usual width. Case is kept."""
    if text.isascii():
        return text
    # The second pass joins half-width kana with their voicing marks.
    return composed(composed(text).translate(_UNACCENTED))


def unaccented_like(pattern: str) -> str:
    """Return the `like` pattern for unaccented texts. A full-width star does not become a wildcard."""

    def replaced(item: re.Match[str]) -> str:
        return re.sub(r"[*?\\]", r"\\\g<0>", unaccented(item[1])) if item[1] else item[0]

    return unaccented(_LIKE_ITEMS.sub(replaced, composed(pattern)))


def unaccented_regex(pattern: str) -> str:
    """Return the regular expression for unaccented texts.

    Raises
    ------
    ExpressionError
        A character class has an accent: without it, a range would mean something else.
    """

    def replaced(item: re.Match[str]) -> str:
        plain = unaccented(item[0])
        if plain == item[0]:
            return plain
        if item["verbatim"]:
            raise ExpressionError(
                "a character class or escape has a character that IGNORE ACCENTS removes from the text",
                seen=item[0],
                remedy="Write it without accents, as in [aou].",
            )
        return str(re2.escape(plain)) if len(plain) == 1 else f"(?:{plain})"

    return unaccented(_REGEX_ITEMS.sub(replaced, composed(pattern)))
