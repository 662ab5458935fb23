"""The patterns of ``matches words``: ``"e-bike batter*"``, or ``"solar|wind subsid* ~3"`` for proximity.

A pattern has *terms*: one if it is a phrase, several if they must be near each other. Each term becomes its
*spellings*, which are substrings of a text that a `Reading` has rewritten, apart from `SKIP`.
"""

import math
import re
from collections import deque
from collections.abc import Iterator
from functools import lru_cache
from heapq import merge
from itertools import product
from typing import NamedTuple

from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import NEAR_TERMS_MAX, NEAR_WORDS_MAX, WORD_PATTERN_LENGTH_MAX, check_limit
from pubsub_cluster.language.predicate import Predicate
from pubsub_cluster.language.strings.reading import (
    BEFORE_STEM,
    KEPT_LENGTH_MAX,
    WORDS_KEPT_MAX,
    Reading,
    reading_of,
)
from pubsub_cluster.language.strings.spellings import with_cut_ids, with_split_thousands, with_whole_numbers
from pubsub_cluster.language.strings.words import (
    GAP,
    OPTIONAL_GAPS_MAX,
    UNSPACED,
    class_of,
    with_optional_gaps,
)
from pubsub_cluster.language.values import fold

SKIP = "\0"
"""In a spelling: the rest of a word, or of its part before `BEFORE_STEM`."""
UNCOUNTED = f"{GAP},'"
"""What starts with one of these adds no distance: a gap, the decimals of a number, and "'ll"."""
MIXED_SPELLINGS_MAX = 16
"""If the versions of a phrase's words combine in more ways, all words take the same version."""

_STEP_S = 1e-8  # per character of a spelling and of a text, at worst
_ASCII_WORD = re.compile("[A-Za-z0-9]")
_DIGIT = re.compile(r"\d")
_MISPLACED_STAR = re.compile(r"(?<![^\s|*_])\*|\*[^\W_]")
# A text's "m²" is read as "m2" and never split, so "50m2" must also be looked for as "50 m2".
_BEFORE_UNIT = re.compile(r"(?<=\d)(?=[^\W\d_]{1,2}[23](?![^\W_]))")
_WORDS = Reading(by_words=True, ignore_accents=True, compounds=True)


class WordPattern(NamedTuple):
    """The spellings of each term, and how many other words may stand among the terms."""

    terms: list[list[str]]
    distance: int
    is_folded: bool

    @property
    def is_literal(self) -> bool:
        """Whether it is enough to find the only literal of a spelling."""
        return len(self.terms) == 1 and all(len(literals_in(one)) == 1 for one in self.terms[0])


def has_signs(predicate: Predicate) -> bool:
    """Return whether a predicate is of ``matches words``, and more than a phrase of whole words."""
    pattern = predicate.constants[0][1] if predicate.text_operator == "matches words" else None
    return isinstance(pattern, bytes) and (b"*" in pattern or b"~" in pattern)


def split_pattern(pattern: str) -> tuple[list[list[str]], int]:
    """Return the phrases of each term, and the distance; raises `ExpressionError` and `LimitError`."""
    terms, distance = [[pattern]], 0
    if "*" in pattern or "~" in pattern:
        remedy = "Join several patterns by AND or OR."
        what = "characters in a pattern of words with * or ~"
        check_limit("word_pattern_length_max", len(pattern), WORD_PATTERN_LENGTH_MAX, what, remedy)
        words, tilde, number = pattern.partition("~")
        if _MISPLACED_STAR.search(words) or (tilde and not (number.strip().isdecimal() and words.strip())):
            raise ExpressionError(
                "the pattern of words is not valid",
                seen=pattern,
                remedy='A star ends a word, and a distance ends the pattern: "solar subsid* ~3".',
            )
        if tilde:
            terms, distance = [term.split("|") for term in words.split()], int(number.strip())
            check_limit("near_terms_max", len(terms), NEAR_TERMS_MAX, "terms that must be near", remedy)
            check_limit("near_words_max", distance, NEAR_WORDS_MAX, "words of distance", remedy)
    for term in terms:
        for phrase in term:
            if not _ASCII_WORD.search(phrase) and _WORDS.text(phrase).isspace():
                raise ExpressionError(
                    "a term has no word", seen=pattern, remedy="Use `contains` for punctuation."
                )
    return terms, distance


def word_pattern(pattern: str, ignore_case: bool, reading: Reading) -> WordPattern:
    """Return a pattern as it is searched for; raises as `split_pattern` does."""
    if plain := reading.plain_word(pattern):  # most patterns
        return WordPattern([[f" {fold(plain) if ignore_case else plain}"]], 0, ignore_case)
    terms, distance = split_pattern(pattern)
    if _DIGIT.search(pattern):
        terms = [
            list(
                dict.fromkeys(
                    [*term, *[_BEFORE_UNIT.sub(" ", one) for one in term], *map(with_cut_ids, term)]
                )
            )
            for term in terms
        ]
    spelt = ([one for phrase in term for one in _spellings(phrase, reading)] for term in terms)
    distinct = [list(dict.fromkeys(map(fold, term) if ignore_case else term)) for term in spelt]
    return WordPattern(distinct, distance, ignore_case)


def word_pattern_of(predicate: Predicate) -> WordPattern:
    """Return the pattern of a predicate with either operator on words."""
    constant = predicate.constants[0][1]
    assert isinstance(constant, bytes)
    return pattern_for(constant.decode(), predicate.ignore_case, predicate.stemmed, reading_of(predicate))


def pattern_for(written: str, ignore_case: bool, stemmed: str | None, reading: Reading) -> WordPattern:
    """As `word_pattern_of`, given the parts of the predicate."""
    if reading.compounds:
        return word_pattern(written, ignore_case or stemmed is not None, reading)
    phrases = reading.phrases(written)
    return WordPattern([list(map(fold, phrases) if ignore_case else phrases)], 0, ignore_case)


def literals_in(spelling: str) -> list[str]:
    """Return what a text must contain to have a spelling, the longest first."""
    return sorted(spelling.removesuffix(f"{SKIP} ").split(SKIP), key=len, reverse=True)


def is_found(pattern: WordPattern, written: str, text: str) -> bool:
    """Return whether a rewritten text has a pattern. `written` names it if time runs out."""
    text = fold(text) if pattern.is_folded else text
    check_deadline(written)
    terms = [[one for one in term if literals_in(one)[0] in text] for term in pattern.terms]
    if not all(terms):
        return False
    versions = text[1:-1].split("  ")
    pattern = pattern._replace(terms=terms)
    return any(next(found_in(pattern, written, f" {version} "), None) for version in versions)


def found_in(pattern: WordPattern, written: str, version: str) -> Iterator[tuple[int, int]]:
    """Yield the span, with its spaces, of each occurrence that has all other terms within the distance."""
    terms, distance, _ = pattern
    latest: dict[int, int] = {}  # by term: the number of other words before its latest occurrence
    waiting: deque[tuple[int, int, int]] = deque()
    other_count = covered = 0
    each = [_occurrences(one, number, written, version) for number, term in enumerate(terms) for one in term]
    for start, stop, number in merge(*each):
        if len(terms) > 1:
            other_count += sum(word[0] not in UNCOUNTED for word in version[covered:start].split())
        latest[number], covered = other_count, max(covered, stop)
        waiting.append((other_count, start, stop))
        while other_count - waiting[0][0] > distance:
            waiting.popleft()
        if len(latest) == len(terms) and other_count - min(latest.values()) <= distance:
            yield from (one[1:] for one in waiting)
            waiting.clear()


def _occurrences(spelling: str, number: int, written: str, text: str) -> Iterator[tuple[int, int, int]]:
    check_deadline(written)
    at = -1
    if SKIP not in spelling:
        while (at := text.find(spelling, at + 1)) >= 0:
            check_deadline(written)
            yield at, at + len(spelling), number
    elif literals_in(spelling)[0] in text:
        source = re.escape(spelling).replace(SKIP + BEFORE_STEM, f"[^ {BEFORE_STEM}]*+{BEFORE_STEM}")
        search = re.compile(source.replace(SKIP, "[^ ]*+")).search
        check_deadline(written, _STEP_S * len(spelling) * len(text))
        while found := search(text, at + 1):
            check_deadline(written)
            at = found.start()
            yield at, found.end(), number


def _spellings(phrase: str, reading: Reading) -> list[str]:
    if plain := reading.plain_word(phrase.removesuffix("*")):
        return [f" {_wanted(plain, phrase.endswith('*'))}"]
    words = [
        (_kept_versions if len(word) <= KEPT_LENGTH_MAX else _versions)(word, is_prefix, reading)
        for word, is_prefix in _words_of(phrase, reading)
    ]
    distinct = [dict.fromkeys(versions) for versions in words]
    gap_count = min(sum(f"{GAP} " in versions for versions in distinct), OPTIONAL_GAPS_MAX)
    may_mix = math.prod(map(float, map(len, distinct))) * 2**gap_count <= MIXED_SPELLINGS_MAX
    found = [f" {''.join(one)}" for one in (product(*distinct) if may_mix else zip(*words, strict=True))]
    if reading.points:  # they look like gaps, but are not optional
        return found
    found += list(map(with_split_thousands, found))
    if reading.whole_numbers:
        found = list(map(with_whole_numbers, found))
    return [each for one in dict.fromkeys(found) if one != " " for each in with_optional_gaps(one)]


def _words_of(phrase: str, reading: Reading) -> list[tuple[str, bool]]:
    """Return the joined words of a phrase, and whether a star follows each."""
    found: list[tuple[str, bool]] = []
    for piece in phrase.split("*"):
        words = reading.spaced(piece).split()
        if found:
            found[-1] = found[-1][0], True
            if words and class_of(ord(found[-1][0][0])) == class_of(ord(words[0][0])) == UNSPACED:
                words.insert(0, GAP)
        found += [(word, False) for word in words]
    return found


def _versions(word: str, is_prefix: bool, reading: Reading) -> tuple[str, ...]:
    versions = reading.versions_of(word)
    wanted = {version: _wanted(version, is_prefix) for version in set(versions)}
    return tuple([wanted[version] for version in versions])


_kept_versions = lru_cache(WORDS_KEPT_MAX)(_versions)


def _wanted(version: str, is_prefix: bool) -> str:
    """Return a version of a word with `SKIP` for what is not compared: the stem, or all but the stem."""
    parts = [part.partition(BEFORE_STEM) for part in version.split()]
    if not (is_prefix and parts):
        return "".join([f"{SKIP}{mark}{stem} " if mark else f"{whole} " for whole, mark, stem in parts])
    before = [f"{whole}{mark}{SKIP} " if mark else f"{whole} " for whole, mark, _ in parts[:-1]]
    return "".join([*before, f"{parts[-1][0]}{SKIP} "])
