"""A text that is read once into words with positions, however many predicates look at it."""

import re
from collections.abc import Callable
from functools import cached_property, lru_cache
from itertools import accumulate
from typing import NamedTuple

from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.language.places.offsets import READING_STEP, Normalised, Span
from pubsub_cluster.language.strings.accents import unaccented
from pubsub_cluster.language.strings.composition import composed
from pubsub_cluster.language.strings.reading import (
    KEPT_LENGTH_MAX,
    VERSIONS_OF_COMPOUNDS,
    WORDS_KEPT_MAX,
    Reading,
)
from pubsub_cluster.language.strings.spellings import with_whole_numbers
from pubsub_cluster.language.strings.words import GAP, visible
from pubsub_cluster.language.values import fold

READINGS_KEPT_MAX = 8
_CHARACTER_S = 1e-6  # to split a text, which cannot be interrupted
_EMOJI = "[\u2190-\u2bff\U0001f000-\U0001faff]"
_EMOJI_SEQUENCE = re.compile(f"{_EMOJI}(?:[\ufe0f\U0001f3fb-\U0001f3ff]|\u200d{_EMOJI})+")
_NOT_ASCII = re.compile(r"[^\0-\x7f]")


class Text:
    """One string of an event."""

    def __init__(self, original: str) -> None:
        self.original = original
        self._words: dict[tuple[Reading, bool], Words] = {}

    @cached_property
    def unaccented(self) -> Normalised:
        """What ``ignore accents`` compares."""
        return Normalised(self.original, unaccented)

    def words(self, reading: Reading, is_folded: bool) -> Words:
        """Return the words in one reading."""
        words = self._words.get((reading, is_folded))
        if words is None:
            if len(self._words) >= READINGS_KEPT_MAX:
                self._words.clear()
            words = self._words[reading, is_folded] = Words(self.original, reading, is_folded)
        return words


class Words:
    """The words of a text in one reading.

    Attributes
    ----------
    spans : list of Span
        Where each word is in the original.
    by_token : dict
        The spans of the words that have a token, such as a stem, in any version.
    """

    def __init__(self, text: str, reading: Reading, is_folded: bool) -> None:
        check_deadline(READING_STEP, _CHARACTER_S * len(text))
        words, kept = reading.spaced(text).split(), _kept_forms(reading, is_folded)
        self.spans = _spans(text, words)
        self._forms = [
            kept(word) if len(word) <= KEPT_LENGTH_MAX else _forms(word, reading, is_folded) for word in words
        ]
        self.by_token: dict[str, list[Span]] = {}
        spans_of = self.by_token.setdefault
        for forms, span in zip(self._forms, self.spans, strict=True):
            for token in forms.tokens:
                spans_of(token, []).append(span)

    @cached_property
    def versions(self) -> list[tuple[str, list[int]]]:
        """Each distinct version of the text, and the offset in it of the space before each word."""
        distinct = dict.fromkeys(zip(*[forms.versions for forms in self._forms], strict=True))
        return [(f" {''.join(one)}", list(accumulate(map(len, one), initial=0))) for one in distinct]


class _Forms(NamedTuple):
    versions: tuple[str, ...]
    tokens: tuple[str, ...]


def _forms(word: str, reading: Reading, is_folded: bool) -> _Forms:
    check_deadline(READING_STEP, 10 * _CHARACTER_S * len(word) * (not word.isalpha()))
    if is_folded and reading.compounds and (plain := reading.plain_word(word)):
        plain = plain.lower()
        return _Forms((plain,) * VERSIONS_OF_COMPOUNDS, (plain.rstrip(),))
    versions = reading.versions_of(word) if reading.joins else (f"{word} ",)
    if reading.whole_numbers:
        versions = tuple(map(with_whole_numbers, versions))
    joined = "".join(set(versions))
    if is_folded and fold(joined) != joined:
        versions, joined = tuple(map(fold, versions)), fold(joined)
    return _Forms(versions, tuple(set(joined.split())))


@lru_cache(READINGS_KEPT_MAX)
def _kept_forms(reading: Reading, is_folded: bool) -> Callable[[str], _Forms]:
    return lru_cache(WORDS_KEPT_MAX)(lambda word: _forms(word, reading, is_folded))


def _composed(text: str) -> str:
    unusual = "".join(set(_NOT_ASCII.findall(text)))  # much quicker than `visible` on a whole article
    return composed(text if visible(unusual) == unusual else visible(text))


def _spans(text: str, words: list[str]) -> list[Span]:
    """Locate the words. Only separators lie between them, so each is at its next occurrence."""
    normal = Normalised(text, _composed)
    find, end, spans = normal.text.index, 0, []
    for word in words:
        start = end if word == GAP else find(word, end)
        end = start + len(word)
        spans.append((start, end))
    if normal.is_changed:
        spans = list(map(normal.original, spans))
    # A tag within an emoji sequence would break it into several pictures.
    sequences = () if text.isascii() else _EMOJI_SEQUENCE.finditer(text)
    whole = {at: one.span() for one in sequences for at in range(*one.span())}
    if whole:
        spans = [(whole.get(one[0], one)[0], whole.get(one[1] - 1, one)[1]) for one in spans]
    return spans
