"""Finds the places of words, phrases, prefixes and proximity. `word_patterns.is_found` defines a match."""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator
from functools import partial

from pubsub_cluster.language.expression import Operator
from pubsub_cluster.language.places.offsets import Span
from pubsub_cluster.language.places.text import Text, Words
from pubsub_cluster.language.strings.reading import Reading, reading_for
from pubsub_cluster.language.strings.word_patterns import (
    SKIP,
    WordPattern,
    found_in,
    pattern_for,
)

_STEP = "finding words"


def word_finder(
    operator: Operator, written: str, ignore_case: bool, ignore_accents: bool, stemmed: str | None
) -> Callable[[Text], Iterable[Span]]:
    """Return the finder of a word predicate. It finds something exactly if the predicate holds."""
    reading = reading_for(operator.value, written, ignore_accents, stemmed)
    if ignore_case and (plain := reading.plain_word(written)):  # most are, and need no pattern
        return partial(_token_spans, plain.rstrip().lower(), reading, True)
    pattern = pattern_for(written, ignore_case, stemmed, reading)
    is_folded, tokens = pattern.is_folded, " ".join(pattern.terms[0]).split()
    if len(pattern.terms) == len(tokens) == 1 and SKIP not in tokens[0]:
        return partial(_token_spans, tokens[0], reading, is_folded)
    return lambda text: _spans(pattern, text.words(reading, is_folded))


def _token_spans(token: str, reading: Reading, is_folded: bool, text: Text) -> Iterable[Span]:
    return text.words(reading, is_folded).by_token.get(token, ())


def _spans(pattern: WordPattern, words: Words) -> Iterator[Span]:
    for version, offsets in words.versions:
        for start, stop in found_in(pattern, _STEP, version):
            first, last = bisect_right(offsets, start) - 1, bisect_right(offsets, stop - 2) - 1
            yield words.spans[first][0], words.spans[last][1]
