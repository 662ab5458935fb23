"""Splits a typed search into operators and terms, for `search_query` to parse.

A term of the full syntax is a pattern of words. Any typed text must be a valid search, so a part that cannot
mean what it seems to raises no error. It is recorded as a `Doubt`, of which the linter can warn.
"""

import enum
import re
import unicodedata
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from pubsub_cluster.base.limits import NEAR_WORDS_MAX, WORD_PATTERN_LENGTH_MAX
from pubsub_cluster.language.strings.reading import Reading
from pubsub_cluster.language.strings.spellings import NUMBER_END
from pubsub_cluster.language.strings.words import visible

QUOTES = '"“”„«»「」\uff02'
MINUS = "-\u2013\u2212\uff0d"
CURRENCIES = "$¢-¥\u20a0-\u20cf\uffe5"
PROXIMITY = r"(?i:w|near)/\d++|NEAR"
FIELD = r"[^\W\d][\w.-]*+:(?![\s/]|$)"
NEAR_WORDS = 10
"""The distance of ``NEAR`` without a number."""

_COMMA = re.compile(r"[;、\uff1b]|(?<!\d)[,\uff0c]|[,\uff0c](?!\d)")  # "bike,red" is no phrase
_SURROGATE = re.compile("[\ud800-\udfff]")
_LAST_DIGIT = re.compile(r"\d[\W_]*+$")
_PICTURES = ("So", "Cn")  # emoji, including those that are newer than this Python
_WORDS = Reading(by_words=True, ignore_accents=True)

_NARROW = str.maketrans("\uff08\uff09\uff0a\uff5c", "()*|")
_ESCAPE = re.compile(r'\\([-+&|!(){}\[\]^"~*?:\\/ ])')
_BOOST = re.compile(r"\^[\d.]++(?![^~])")  # it only ranks
# A minus right after a bracket or a quote is a hyphen: (re)-use, "smart"-watch.
_SIGN = re.compile(rf"\s*+[\[{{]*+(?:(?<![){QUOTES}])([{MINUS}]++|!(?!!))|\+(?=[\w({QUOTES}]))?")
# Brackets group here, so (-6) excludes. An amount that has them to itself is negative: (-2.5), (-10 °C).
_SIGN_OF_AMOUNT = re.compile(
    rf"(?<=[(\[{{])[{MINUS}](?=(?:[{CURRENCIES}]\d|\d*+[.,]\d|\d++ ?[%°℃℉\uff05{CURRENCIES}])"
    rf"[\w.,]*+(?: ?[%°℃℉\uff05{CURRENCIES}]\w?)?[)\]}}])"
)
_BODY = re.compile(
    rf"[\[{{]*+[{QUOTES}]([^{QUOTES}]*+)[{QUOTES}](\*?)(?:\^[\d.]++)?(?:~(\d*+)(?:\.\d++)?)?"
    rf"|([()]|\|++|&&|(?:AND|OR|NOT)(?=[{QUOTES}])|(?:(?!&&)[^\s()|])*)"
)
_NAME = re.compile(rf"([^\s()|{QUOTES}:&]++):\s*+(?=[^)|])")
_OTHER_FIELD, _PROXIMITY = re.compile(FIELD), re.compile(PROXIMITY)
_UNKNOWN = re.compile(r"(?i:pre|onear)/\d+|ADJ\d*|XOR|TO|[<>]=?\d.*|/.+/|[~/]\d+")
_FUZZY = re.compile(r"([^\d~][^~]*+)~[\d.]*+")  # not the range 10~20
_INNER_WILDCARD = re.compile(r"(?<=[^\s\d*?])[*?]++[^\W_]\S*+")  # not the size 120*60
_LEADING_WILDCARD = re.compile(r"(?<!\S)[*?]++[^\W_]")
_SEPARATOR = re.compile(r"[~|]|(?<![^\s~|*_])\*|\*(?=[^\W_])")


class Doubt(enum.Enum):
    """What is done with a part of a text that cannot mean what it may seem to."""

    FIELD = "is searched for as text, because the search has no such field"
    FUZZY = "finds only this spelling, not similar ones"
    WILDCARD = "has a wildcard that is not at the end of a word. All that follows one in a word is ignored"
    LEADING_WILDCARD = "is searched for without its first sign, because a wildcard cannot begin a word"
    LONE_STAR = "is ignored, because a star needs the beginning of a word"
    OPERATOR = "is not an operator here, and is searched for as text"
    LONE_OPERATOR = "is ignored, because a word is missing beside it"
    BRACKET = "has no partner"
    DEPTH = "is ignored, because brackets are nested too deeply"
    DISTANCE = "is read as AND, because its terms are too many, too complex or too far apart"
    LENGTH = "is too long for a star, so its end is ignored"


type Doubts = dict[Doubt, str]
"""The first text that raised each doubt."""


class Token(NamedTuple):
    """`kind` is a bracket, AND, OR, NOT, NEAR, "field" or "term"."""

    kind: str
    text: str
    distance: int = 0
    is_quoted: bool = False


def encodable(text: str) -> str:
    """Return a text with a space in place of each lone surrogate, which UTF-8 cannot encode."""
    return text if type(text) is str and text.isascii() else _SURROGATE.sub(" ", text)


def tidied(text: str) -> str:
    """Return a typed text without invisible characters, and with spaces for commas."""
    return _COMMA.sub(" ", visible(encodable(text)))


def has_word(phrase: str) -> bool:
    """A lone sign, as in "bike & helmet", would be a word for ``contains words``, but is none here."""
    if phrase.isascii():
        return any(map(str.isalnum, phrase))
    words = _WORDS.text(phrase)
    return any(char.isalnum() or unicodedata.category(char) in _PICTURES for char in words)


def as_excluded(phrase: str) -> str:
    """Return the phrase to exclude: ``6`` finds "6.1 inch", but ``-6`` must not hide it."""
    return phrase + NUMBER_END if _LAST_DIGIT.search(phrase) else phrase


def tokens_of(text: str, fields: Sequence[str], doubts: Doubts) -> Iterator[Token]:
    """Yield the tokens of a text in the full syntax, and add to `doubts`."""
    text = _ESCAPE.sub(_unescaped, tidied(text).translate(_NARROW))
    text = _SIGN_OF_AMOUNT.sub("", text)
    names = {name.lower(): name for name in fields} | {name: name for name in fields}
    at, follows_not = 0, False
    while at < len(text):
        before, at = _prefixes(text, at, names, doubts)
        body = _BODY.match(text, at)
        assert body
        at, (phrase, star, distance, word) = body.end(), body.groups()
        if phrase is not None:
            token = Token("term", _pattern(phrase + star, doubts), _distance(distance or "0"), is_quoted=True)
        else:
            token = _token(_BOOST.sub("", word), bool(before), doubts)
        if token.text:
            yield from before if token.kind in ("term", "(") else ()
            yield token
            follows_not = token.kind == "NOT"
        elif follows_not and body[0]:  # or NOT would exclude the next term
            yield from (Token("(", "("), Token(")", ")"))
            follows_not = False
        if word == "*" and before and before[-1].kind == "field":
            doubts.setdefault(Doubt.LONE_STAR, f"{before[-1].text}:*")


def _prefixes(text: str, at: int, names: dict[str, str], doubts: Doubts) -> tuple[list[Token], int]:
    """Read the signs and the field in front of a term or a bracket."""
    found = []
    while sign := _SIGN.match(text, at):
        at = sign.end()
        if sign[1]:
            found.append(Token("NOT", sign[1]))
        name = _NAME.match(text, at)
        if not name or not (field := names.get(name[1]) or names.get(name[1].lower())):
            break
        found.append(Token("field", field))
        at = name.end()
    if other := _OTHER_FIELD.match(text, at):
        doubts.setdefault(Doubt.FIELD, other[0])
    return found, at


def _token(word: str, has_prefix: bool, doubts: Doubts) -> Token:
    if word in ("(", ")"):
        return Token(word, word)
    if word.startswith(("|", "&&")):
        return Token("AND" if word == "&&" else "OR", word)
    if not has_prefix and (word in ("AND", "NOT") or word.lower() == "or"):
        return Token(word.upper(), word)
    if not has_prefix and _PROXIMITY.fullmatch(word):
        return Token("NEAR", word, _distance(word.partition("/")[2] or str(NEAR_WORDS)))
    if _UNKNOWN.fullmatch(word):
        doubts.setdefault(Doubt.OPERATOR, word)
    if fuzzy := _FUZZY.fullmatch(word):
        doubts.setdefault(Doubt.FUZZY, word)
        word = fuzzy[1]
    return Token("term", _pattern(word, doubts))


def _pattern(typed: str, doubts: Doubts) -> str:
    """Return a word or a phrase with no sign of ``matches words`` but the stars that end a word."""

    def shortened(wildcard: re.Match[str]) -> str:
        if unicodedata.category(typed[wildcard.start() - 1])[0] not in "LM":
            return wildcard[0]
        doubts.setdefault(Doubt.WILDCARD, typed)
        return "*"

    if _LEADING_WILDCARD.search(typed):
        doubts.setdefault(Doubt.LEADING_WILDCARD, typed)
    pattern = _SEPARATOR.sub(" ", _INNER_WILDCARD.sub(shortened, typed)).strip()
    if "*" in pattern and len(pattern) > WORD_PATTERN_LENGTH_MAX:
        doubts.setdefault(Doubt.LENGTH, typed)
        pattern = _SEPARATOR.sub(" ", f"{pattern[: WORD_PATTERN_LENGTH_MAX - 1]}*")
    return pattern if has_word(pattern) else ""


def _distance(digits: str) -> int:
    return int(digits) if len(digits) < 10 else NEAR_WORDS_MAX + 1


def _unescaped(escape: re.Match[str]) -> str:
    """Keep the signs that words have. An underscore separates words, and has no other meaning."""
    is_hyphen = escape[1] == "-" and escape.string[escape.start() - 1 : escape.start()].isalnum()
    return escape[1] if is_hyphen or escape[1] in "+&" else "_"
