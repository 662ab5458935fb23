"""Splits text into words for ``contains words``.

Both the text and the phrase are rewritten with one space around each word, which turns the search for a
phrase into the search for a substring. In scripts that are read character by character, `GAP` stands between
two that were not adjacent.

With stems or without accents, words are *joined*: "women's" and "2.5" are one word each, as in Unicode's
rules for word boundaries (UAX #29). Without these modifiers they are two. For ``matches words``,
*compounds* such as "Wi-Fi" and "Node.js" are joined too.
"""

import re
import unicodedata
from itertools import chain, product

from pubsub_cluster.language.strings.composition import composed

SEPARATOR, LETTER, SINGLE, UNSPACED, MARK, IGNORED = range(6)
"""Classes of characters: between words; part of a word; a word by itself; the same, but sensitive to
separators; part of the preceding word; invisible."""

APOSTROPHES = "'`\u00b4\u05f3\u2018\u2019\uff07"  # many people type an accent for one
NUMBER_SEPARATORS = ".,\u066b\u066c\uff0e\uff0c"
POINTS = ".\uff0e"
"""Where an abbreviation is looked for with its points, each of these is a word."""
MIDDLE_DOTS = "\u00b7\u30fb\uff65"
HYPHENS = f"{MIDDLE_DOTS}\u05be\u2010\u2011\uff0d-"
PATTERN_SIGNS = "~|\uff5e\uff5c"
"""A pattern cannot ask for these symbols, so for ``matches words`` they are separators."""
KATAKANA = "".join(map(chr, [*range(0x30A1, 0x30FB), 0x30FC, *range(0xFF66, 0xFFA0)]))

GAP = "."
OPTIONAL_GAPS_MAX = 4
"""Each gap of a phrase doubles its spellings. With more, a text must have all of them or none."""

CLASSIFIED_MAX = 0x34000
"""Above are only `TAGS` and separators."""
TAGS = range(0xE0000, 0xE1000)

# Thai, Lao, Myanmar, Khmer, kana and Han have no spaces, and Hangul has none before particles.
_UNSPACED = re.compile(
    "[\u0e00-\u0eff\u1000-\u109f\u1100-\u11ff\u1780-\u17ff\u3005-\u30ff\u3131-\u318e\u31f0-\u31ff"
    "\u3400-\u9fff\uac00-\ud7ff\uf900-\ufaff\uff66-\uffdc\U00020000-\U00033fff]"
)
_VARIATION_SELECTORS = range(0xFE00, 0xFE10)
_ZERO_WIDTH_SPACE, _KEYCAP, _HALF_WIDTH_VOICING = "\u200b", "\u20e3", "\uff9e\uff9f"
_SIGNS = "#%&@\uff03\uff05\uff06\uff20"

# A character is first replaced by its template. Control characters are separators, so they can be markers.
_TEMPLATES = (" ", "{}", " {}\n", "\v{}\f", "\0{}", "")
_MARKS_AFTER_WORD = re.compile("([\n\f])((?:\0.)++)")
_SEPARATED = re.compile("\f ++\v")
_JOINERS = APOSTROPHES + NUMBER_SEPARATORS
# Only after katakana: between Han characters, the dot separates the items of a list.
_DOTS_IN_NAME = re.compile(f"(?<=[{KATAKANA}]\f)[{MIDDLE_DOTS}](?=\v)")


def _loose_joiners(between_letters: str, between_digits: str = NUMBER_SEPARATORS) -> re.Pattern[str]:
    joiners = between_digits + between_letters
    return re.compile(
        rf"[{between_letters}](?:(?<![^\s{joiners}].)|(?![^\s\0{joiners}]))"
        rf"|[{between_digits}](?:(?<!\d.)|(?!\d))"
    )


_COMMAS = re.sub(f"[{POINTS}]", "", NUMBER_SEPARATORS)
_LOOSE_JOINERS = _loose_joiners(APOSTROPHES)
_LOOSE_IN_COMPOUNDS = _loose_joiners(POINTS + APOSTROPHES + HYPHENS, _COMMAS)
_LOOSE_BESIDE_POINTS = _loose_joiners(APOSTROPHES + HYPHENS, _COMMAS)


def class_of(code_point: int) -> int:
    """Return the class of a character."""
    if code_point >= CLASSIFIED_MAX:
        return IGNORED if code_point in TAGS else SEPARATOR
    char = chr(code_point)
    category = unicodedata.category(char)
    if code_point in _VARIATION_SELECTORS or (category == "Cf" and char != _ZERO_WIDTH_SPACE):
        return IGNORED
    if category[0] == "M" or char in _HALF_WIDTH_VOICING:
        return SINGLE if char == _KEYCAP else MARK
    if category[0] in "LN":
        return UNSPACED if _UNSPACED.match(char) else LETTER
    # Unassigned characters are mostly newer emoji and Han, so the class rarely depends on Python's version.
    return SINGLE if category in ("Sc", "Sm", "So", "Cn") or char in _SIGNS else SEPARATOR


class _ByClass(dict[int, str]):
    def __init__(self, templates: tuple[str, ...]) -> None:
        self._templates = templates

    def __missing__(self, code_point: int) -> str:
        written = self._templates[class_of(code_point)].format(chr(code_point))
        if code_point <= 0xFFFF:
            self[code_point] = written
        return written


_SPACING = _ByClass(_TEMPLATES)
_JOINING = _ByClass(_TEMPLATES)
_JOINING.update({ord(char): char for char in _JOINERS})
_COMPOUNDING = _ByClass(_TEMPLATES)
_COMPOUNDING.update({ord(char): char for char in _JOINERS + HYPHENS})
_COMPOUNDING.update({ord(char): " " for char in PATTERN_SIGNS})
_WITH_POINTS = _ByClass(_TEMPLATES)
_WITH_POINTS.update(_COMPOUNDING | {ord(char): _TEMPLATES[SINGLE].format(char) for char in POINTS})
_VISIBLE = _ByClass(("{}",) * IGNORED + ("",))


def visible(text: str) -> str:
    """Return `text` without the characters that are ignored, such as direction marks."""
    return text.translate(_VISIBLE)


def spaced_words(text: str, joins: bool = False, compounds: bool = False, points: bool = False) -> str:
    """Return the words of `text` in NFC, with one space before, between and after them."""
    spacing = _COMPOUNDING if compounds else _JOINING if joins else _SPACING
    loose = _LOOSE_IN_COMPOUNDS if compounds else _LOOSE_JOINERS
    if points:
        spacing, loose = _WITH_POINTS, _LOOSE_BESIDE_POINTS
    if text.isascii():
        marked = text.translate(spacing)
        return spaced((loose.sub(" ", marked) if joins else marked).split())
    marked = composed(visible(text)).translate(spacing)
    marked = _MARKS_AFTER_WORD.sub(r"\2\1", marked)
    marked = _DOTS_IN_NAME.sub("", marked) if compounds else marked
    marked = (loose.sub(" ", marked) if joins else marked).replace("\0", "")
    return spaced(_SEPARATED.sub(f" {GAP} ", marked).split())


def spaced(words: list[str]) -> str:
    """Return `words` with one space before, between and after them."""
    return " ".join(["", *words, ""])


def with_optional_gaps(phrase: str) -> list[str]:
    """Return a spaced phrase with and without each of its gaps."""
    first, *rest = phrase.split(f" {GAP} ")
    if len(rest) > OPTIONAL_GAPS_MAX:
        return [phrase, " ".join([first, *rest])]
    choices = product((f" {GAP} ", " "), repeat=len(rest))
    return ["".join([first, *chain(*zip(joints, rest, strict=True))]) for joints in choices]
