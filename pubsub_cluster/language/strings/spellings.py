"""Differences in the spelling of a word that ``stemmed`` and ``ignore accents`` disregard."""

import re
from itertools import pairwise

from pubsub_cluster.language.strings.accents import unaccented
from pubsub_cluster.language.strings.words import APOSTROPHES, HYPHENS, NUMBER_SEPARATORS, POINTS

LEGAL_SIGNS = "©®℗℠™"
"""They are left out, so that "LEGO® Star Wars" has the phrase "LEGO Star Wars"."""

NUMBER_END = "\u2016"
"""At the end of a phrase: it must not end within a number. Otherwise it is a separator like any other."""
WITH_POINTS = re.compile(rf"[A-Z](?:\.[A-Z]){{1,4}}{NUMBER_END}")
"""A whole pattern in which that mark asks for the points, so that "M/L" does not have it."""
SPLIT_POINT, JOINED_POINT = " ,", ",,"
"""They have the same length, so that a batch's texts keep their offsets."""

_PLAIN_APOSTROPHE = str.maketrans(dict.fromkeys(f"{APOSTROPHES}\u02bc", "'"))
# French and Italian words that lose their vowel. UAX #29 suggests this break as its rule WB5a.
_ELISION = re.compile(
    "(?i)([cdjlmnst]|(?:jus|lors|puis|quoi)?qu|un|(?:a|be|co|da|de|ne|que|su)ll|quest|sant|senz|tutt|mezz|vent|trent)'(.+)"
)
_ELIDING_LANGUAGES = ("catalan", "french", "italian")
_GROUPED_NUMBER = re.compile(  # 1,250,000, or in India 12,50,000
    r"(?<![\d,])(?:\d{1,3}(?:,\d{3})+|\d\d?(?:,\d\d)+,\d{3})(?:[^\d,][^,]*)?$"
)
_INNER_APOSTROPHE = re.compile(r"(?<=\D)'(?=.)|(?<=.)'(?=\D)")  # 5'10 is not 510
_POSSESSIVE = re.compile("(?<=.)'[sS]$")
_NEGATION = re.compile("(?i).+n't")  # "can't" does not have "can"
_CONTRACTION = re.compile("(?i)(.+)'(m|d|re|ve|ll)")  # "I'm" does not have the size "M"
_LIKE_ANOTHER_WORD = re.compile("(?i)(?:i|she|we)'d|(?:i|s?he|we)'ll|i've|(?:we|who)'re")
_NUMBER = re.compile(rf"\d+(?:[{NUMBER_SEPARATORS}]\d+)*")
_NUMBER_SEPARATOR = re.compile(f"[{NUMBER_SEPARATORS}]")
_THOUSANDS = re.compile(r"(?!0)\d{1,3}(\D)\d{3}(?:\1\d{3})*(?!\d|\1)")
_THOUSANDS_MARK = re.compile(r"(?<=\d),")

_ARABIC_LETTERS = str.maketrans(
    "\u06a9\u06cc\u0649", "\u0643\u064a\u064a"
)  # Persian kaf and yeh; alef maksura
_GLOTTAL_SIGNS = re.compile("[\u02bb\u02bd-\u02bf]")  # the okina, and those of transliterated Arabic
_SMALL_DIGITS = "⁰¹²³⁴⁵⁶⁷⁸⁹₀₁₂₃₄₅₆₇₈₉"
_PLAIN_DIGITS = str.maketrans(_SMALL_DIGITS, "0123456789" * 2)
_DIGITS_AFTER_LETTER = re.compile(rf"(?<=[^\W\d{_SMALL_DIGITS}])[{_SMALL_DIGITS}]+")  # 10² is not 102

_HYPHEN = re.compile(f"[{HYPHENS}]")
_HYPHEN_OR_DIGIT = re.compile(rf"[\d{HYPHENS}]|.[{POINTS}]")
_HYPHEN_AT_DIGIT = rf"(?<=\d)[{HYPHENS}]|[{HYPHENS}](?=\d)"  # 1-2 is not 12
_LETTER = rf"[^\W\d{_SMALL_DIGITS}]"
_INNER_POINT = re.compile(rf"(?<=\D)[{POINTS}]|[{POINTS}](?=\D)")
_POINT_IN_NAME = re.compile(rf"(?<={_LETTER}{{2}})[{POINTS}](?={_LETTER}{{2,}}+(?!\d))")  # "U.S." is not "us"
_LETTER_OR_MARK = rf"[^\s\d{_SMALL_DIGITS}{APOSTROPHES}{NUMBER_SEPARATORS}]"  # within a joined word
_LETTER_AT_DIGIT = re.compile(rf"(?<=\d)(?={_LETTER})|(?<={_LETTER_OR_MARK})(?=\d)")
# Letters and digits must alternate three times, which they do not in an account or a part number.
_HEX_ID = (
    r"(?i:(?:(?<![^\W_])|(?<=0x))"
    rf"(?:[0-9a-f]{{8}}(?:[{HYPHENS}][0-9a-f]{{4}}){{3}}[{HYPHENS}][0-9a-f]{{12}}"
    r"|(?=(?:[0-9]++|[a-f]++){4})[0-9a-f]{12,}+))(?![^\W_])"
)
_ID = re.compile(_HEX_ID)
_ID_OR_CUT = re.compile(rf"[{HYPHENS}]?{_HEX_ID}[{HYPHENS}]?|{_HYPHEN_AT_DIGIT}|{_LETTER_AT_DIGIT.pattern}")


def at_hyphens(word: str) -> list[str]:
    """Return the words of a compound."""
    return _HYPHEN.split(_INNER_POINT.sub("-", word))


def may_regroup(word: str) -> bool:
    """Return False for most words that `at_hyphens` and `regrouped` leave whole."""
    return _HYPHEN_OR_DIGIT.search(word) is not None and not word.isdecimal()


def regrouped(word: str) -> tuple[list[str], list[str], list[str]]:
    """Return a compound with its digits set apart and its hyphens closed up: all, the odd and the even ones.

    "Wi-Fi-Router6" gives ``["WiFiRouter", "6"]``, ``["WiFi", "Router", "6"]``, ``["Wi", "FiRouter", "6"]``.
    A UUID or a long hexadecimal id is split only at its hyphens: its runs of digits mean nothing.
    The point of a name such as "Node.js" counts as a hyphen. Without real ones, the third result keeps the
    name's parts apart, so that they are found beside a word that is split at its digits.
    """
    hyphenated = _POINT_IN_NAME.sub("-", word)
    closed, odd, even = _closed_up(hyphenated)
    if hyphenated != word and not _HYPHEN.search(_ID_OR_CUT.sub(_cut, word)):
        even = _closed_up(word)[0]
    return closed, odd, even


def _closed_up(word: str) -> tuple[list[str], list[str], list[str]]:
    word = _INNER_POINT.sub(" ", word)
    closed, odd, even = list[str](), list[str](), list[str]()
    for run in _ID_OR_CUT.sub(_cut, word).split():
        pieces = _HYPHEN.split(run)
        closed.append("".join(pieces))
        if len(pieces) <= 2:  # a single hyphen is closed in all three, so that most words need only one
            odd.append(closed[-1])
            even.append(closed[-1])
            continue
        for found, each in (odd, pieces), (even, ["", *pieces]):
            found.extend("".join(each[at : at + 2]) for at in range(0, len(each), 2))
    return closed, odd, even


def _cut(found: re.Match[str]) -> str:
    follows_0x = found.string.endswith(("x", "X"), 0, found.start())
    return " " * follows_0x + _HYPHEN.sub(" ", found[0]) or " "


def with_cut_ids(phrase: str) -> str:
    """Return a phrase with its ids split as they are within a longer word, such as Git's "g3f7db29c41e8"."""
    return _ID.sub(lambda found: _LETTER_AT_DIGIT.sub(" ", found[0]), phrase)


def parts_of(word: str, language: str | None) -> list[tuple[str, str]]:
    """Return the two spellings of a joined word, in parts: closed up, and without what an apostrophe adds.

    "Women's" gives ``[("Womens", "Women")]``, and "L'Oréal" gives ``[("", "L"), ("LOréal", "Oréal")]``.
    """
    if word[0] in LEGAL_SIGNS:
        return []
    if _is_list(word):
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


def pieces_of(word: str) -> tuple[list[str], str]:
    """Return the pieces between a word's apostrophes, and an English contraction that follows them.

    "O'Neill's" gives ``(["O", "Neill"], "")``, and "John'll" gives ``(["John"], "'ll")``. There are no pieces
    if the word stays whole. Those of a list are its neighbours in pairs, so that "40,42,44" has "42,44".
    """
    if _is_list(word) and not _INNER_APOSTROPHE.search(word.translate(_PLAIN_APOSTROPHE)):
        return list(map(",".join, pairwise(word.split(",")))), ""
    word = _POSSESSIVE.sub("", word.translate(_PLAIN_APOSTROPHE))
    if not _INNER_APOSTROPHE.search(word) or _NEGATION.fullmatch(word):
        return [], ""
    contraction = _CONTRACTION.fullmatch(word)
    word, ending = (word, "") if contraction is None else (contraction[1], f"'{contraction[2]}")
    return [piece for piece in _INNER_APOSTROPHE.split(word) if piece], ending


def needs_apostrophe(word: str) -> bool:
    """Return whether a contraction is another word when closed up, as "she'll" is and "you're" is not."""
    return _LIKE_ANOTHER_WORD.fullmatch(word.translate(_PLAIN_APOSTROPHE)) is not None


def with_split_numbers(words: str) -> str:
    """Return `words` with "17.4" and "17,4" as "17 ,4": it has the word "17", but not the word "4".

    Thousands stay together, so "1.500,25" becomes "1,500 ,25".
    """
    return _NUMBER.sub(_split_number, words) if _NUMBER_SEPARATOR.search(words) else words


def with_whole_numbers(words: str) -> str:
    """Join the numbers that `with_split_numbers` has split, so that "17.4" no longer has the word "17"."""
    return words.replace(SPLIT_POINT, JOINED_POINT)


def with_split_thousands(phrase: str) -> str:
    """Return a phrase with its thousands split too, because "192.168" may begin "192.168.0.1"."""
    return _THOUSANDS_MARK.sub(" ,", phrase)


def _is_list(word: str) -> bool:
    return word.count(",") > 1 and not _GROUPED_NUMBER.search(word)  # sizes, such as 40,42,44


def _split_number(number: re.Match[str]) -> str:
    thousands = _THOUSANDS.match(number[0])
    size = 0 if thousands is None else thousands.end()
    return _NUMBER_SEPARATOR.sub(",", number[0][:size]) + _NUMBER_SEPARATOR.sub(" ,", number[0][size:])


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
